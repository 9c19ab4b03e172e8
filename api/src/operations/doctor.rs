//! The propagation doctor.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{SearchFilter, SearchOrder, SearchRequest};

use super::{Backend, Operation, Route};
use crate::analysis::doctor::{Diagnosis, DoctorRequest, diagnose};
use crate::dto::DoctorResponse;
use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::query::{RangeInput, check_text, limit, timeout_ms};
use crate::input::scope::ScopeInput;
use crate::input::time::now;
use crate::limits::{
    DEFAULT_DOCTOR_LOOKBACK_NANOS, DEFAULT_DOCTOR_TRACES, DOCTOR_SETTLING_NANOS, MAX_CONDITIONS,
    MAX_DOCTOR_TRACES,
};
use crate::server::error::ApiError;

declare! {
    /// Finds the places where traces lose their context. By default it examines the traces of the 15 minutes that ended
    /// 90 s ago. It always applies all checks.
    pub(crate) struct Doctor {
        range: RangeInput;
        /// Only traces with a span of any of these services.
        services: Vec<String> = "service", Kind::Texts;
        scope: ScopeInput;
        /// All programs have sent everything, as after a test: the range ends now, and open traces count.
        is_settled: bool = "settled", Kind::Flag;
        /// The most traces, the newest first.
        limit: Option<u64> = "limit", Kind::rows(1, MAX_DOCTOR_TRACES, DEFAULT_DOCTOR_TRACES);
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl Operation for Doctor {
    const ROUTE: Route = Route::get("doctor", "/v1/doctor", "doctor");
    type Found = Diagnosis;
    type Response = DoctorResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Diagnosis, ApiError> {
        let request = self.into_request(tenant, now())?;
        Ok(diagnose(
            node.query(),
            node.ports.admin.as_ref(),
            &node.slots,
            &request,
        )
        .await?)
    }
}

impl From<Diagnosis> for DoctorResponse {
    fn from(found: Diagnosis) -> Self {
        Self {
            examined_traces: found.examined_traces,
            is_sample: found.is_sample,
            findings: found.findings,
            hints: found.hints,
            receipt: found.receipt.into(),
        }
    }
}

impl Doctor {
    fn into_request(self, tenant: TenantId, now: UnixNanos) -> Result<DoctorRequest, PortError> {
        let settled_at = (!self.is_settled).then(|| now.minus(DOCTOR_SETTLING_NANOS));
        let range = RangeInput {
            last: self.range.last.or(Some(DEFAULT_DOCTOR_LOOKBACK_NANOS)),
            to: self.range.to.or(settled_at),
            ..self.range
        };
        let (from, to) = range.until(now).map_err(|mut error| {
            if range.to != self.range.to {
                error.message += "; without `settled` the range ends 90 s ago, because newer traces may be unfinished";
            }
            error
        })?;
        let filter = SearchFilter::of(of_any(self.services)?);
        Ok(DoctorRequest {
            search: SearchRequest {
                tenant,
                filter: SearchFilter {
                    query: self.scope.narrow(filter.query)?,
                    from,
                    to,
                    ..filter
                },
                limit: MAX_SEARCH_LIMIT,
                order: SearchOrder::Newest,
                cursor: None,
                include_dropped: true,
                spans_per_set: 0,
                timeout_ms: timeout_ms(self.timeout_ms)?,
            },
            range: self.range,
            limit: limit(self.limit, DEFAULT_DOCTOR_TRACES, MAX_DOCTOR_TRACES)?,
            finished_by: settled_at.map(|settled_at| settled_at.max(to)),
        })
    }
}

/// The condition that a span is of one of the services. Without services every span meets it.
fn of_any(services: Vec<String>) -> Result<Predicate, PortError> {
    if services.len() > MAX_CONDITIONS {
        let message = format!("`service` may be given at most {MAX_CONDITIONS} times");
        return Err(PortError::invalid("service", message));
    }
    for service in &services {
        check_text("service", service)?;
    }
    let tests = services.into_iter().map(Test::Service);
    Ok(match tests.len() {
        0 | 1 => tests.collect(),
        _ => Predicate::Any(tests.map(Predicate::Test).collect()),
    })
}
