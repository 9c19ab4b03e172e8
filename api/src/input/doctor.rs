//! Unchecked input of the propagation doctor, by HTTP or gRPC.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{SearchFilter, SearchOrder, SearchRequest};

use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, check_text, limit, timeout_ms};
use crate::limits::{
    DEFAULT_DOCTOR_LOOKBACK_NANOS, DEFAULT_DOCTOR_TRACES, DOCTOR_SETTLING_NANOS, MAX_CONDITIONS,
    MAX_DOCTOR_TRACES,
};

/// The unchecked input of the doctor.
#[derive(Debug, Default)]
pub(crate) struct DoctorInput {
    pub(crate) range: RangeInput,
    pub(crate) services: Vec<String>,
    pub(crate) is_settled: bool,
    pub(crate) limit: Option<u64>,
    pub(crate) timeout_ms: Option<u64>,
}

/// The traces that the doctor is to examine.
#[derive(Debug)]
pub(crate) struct DoctorRequest {
    /// The search for them, with the time limit of the whole examination.
    pub(crate) search: SearchRequest,
    /// The range as it was given.
    pub(crate) range: RangeInput,
    /// Most traces.
    pub(crate) limit: usize,
    /// Traces that are open or end after this instant are skipped. `None` if all programs have sent everything.
    pub(crate) finished_by: Option<UnixNanos>,
}

impl DoctorInput {
    /// From the parameters of `GET /v1/doctor`.
    pub(crate) fn from_parameters(mut parameters: Parameters) -> Result<Self, PortError> {
        let input = Self {
            range: RangeInput::from_parameters(&mut parameters)?,
            services: parameters.many("service"),
            is_settled: parameters.flag("settled")?.unwrap_or(false),
            limit: parameters.number("limit")?,
            timeout_ms: parameters.number("timeoutMs")?,
        };
        parameters.finish().map_err(|mut error| {
            error.message += "; the doctor takes from, to, last, service, settled, limit and timeoutMs, and always applies all checks";
            error
        })?;
        Ok(input)
    }

    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<DoctorRequest, PortError> {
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
                filter: SearchFilter { from, to, ..filter },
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
