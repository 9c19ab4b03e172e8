//! What has changed between two periods.

use std::time::Duration;

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};

use super::{Backend, Operation, Question, Route};
use crate::analysis::explain::{ExplainRequest, Period, explain};
use crate::dto::Explanation;
use crate::input::conditions::Conditions;
use crate::input::declared::{Declared, Kind, declare};
use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, timeout_ms};
use crate::input::scope::ScopeInput;
use crate::input::time::{format_second, now};
use crate::limits::{DEFAULT_EXPLAIN_TIMEOUT_MS, DEFAULT_EXPLAINED_PERIOD, MAX_QUERY_TIMEOUT_MS};
use crate::server::error::ApiError;

declare! {
    /// Compares a period with an earlier one, and names the origin of what has changed: slower work, a slower hop, more or
    /// fewer calls, errors, or silence, with the version, pod or customer that carries it. Services that only waited are not
    /// named. Start an investigation here, with a period that begins when the trouble did. An empty list of causes is good
    /// news only if `verdict` is `unchanged`.
    pub struct Explain {
        /// The length of the period without `from`; by default `15m`.
        last: Option<Duration> = "last", Kind::Period;
        /// The start of the period: RFC 3339, unix time, or such as `2h ago`.
        from: Option<UnixNanos> = "from", Kind::Time;
        /// Its end, exclusive; by default now.
        to: Option<UnixNanos> = "to", Kind::Time;
        /// The start of the baseline, which is as long as the period by default. The two must not overlap.
        baseline_from: Option<UnixNanos> = "baselineFrom", Kind::Time;
        /// Its end. Without either bound, it ends where the period begins.
        baseline_to: Option<UnixNanos> = "baselineTo", Kind::Time;
        /// Only traces with a span of this service.
        service: Option<String> = "service", Kind::Text;
        /// Only traces with a span of this name, whose calls `tree` then shows.
        operation: Option<String> = "operation", Kind::Text;
        /// Only traces that this TraceQL finds, in both periods.
        q: Option<String> = "q", Kind::Text;
        /// Only traces of this `deployment.environment.name`, or `(none)`.
        environment: Option<String> = "environment", Kind::Text;
        /// Only traces of this `service.namespace`, or `(none)`.
        namespace: Option<String> = "namespace", Kind::Text;
        /// Looks for the minutes in which the trouble began and ended, and compares those with the time before.
        find_onset: Option<bool> = "findOnset", Kind::Flag;
        /// Adds `calls`, and with `operation` its `callers`.
        calls: Option<bool> = "calls", Kind::Flag;
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", Kind::Integer(1, MAX_QUERY_TIMEOUT_MS, Some(DEFAULT_EXPLAIN_TIMEOUT_MS));
    }
}

impl Question for Explain {
    type Answer = Explanation;
}

impl Operation for Explain {
    const ROUTE: Route = Route {
        tool_lists: &["causes", "hints", "operations", "calls", "callers", "tree"],
        ..Route::get("explain", "/v1/explain", "explain")
    };
    type Found = Explanation;
    type Response = Explanation;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Explanation, ApiError> {
        let (now, mut conditions) = (now(), Parameters::default());
        conditions.add("q", &self.q);
        conditions.add("service", &self.service);
        // The request matches a name with gaps, as the answer shows it, itself.
        conditions.add(
            "operation",
            self.operation.iter().filter(|name| !name.contains('…')),
        );
        let times = [self.from, self.to, self.baseline_from, self.baseline_to];
        let finds_onset = self.find_onset == Some(true);
        if finds_onset && self.baseline_from.or(self.baseline_to).is_some() {
            return Err(ApiError::invalid(
                "findOnset",
                "`findOnset` chooses the baseline, so leave out `baselineFrom` and `baselineTo`",
            ));
        }
        let request = ExplainRequest {
            tenant,
            periods: self.periods(now)?,
            are_defaults: finds_onset || self.last.is_none() && times == [None; 4],
            finds_onset,
            with_calls: self.calls == Some(true),
            query: Conditions::from_all(conditions)?.into_search()?,
            timeout_ms: timeout_ms(self.timeout_ms.or(Some(DEFAULT_EXPLAIN_TIMEOUT_MS)))?,
            service: self.service,
            operation: self.operation,
            now,
            scope: ScopeInput {
                environment: self.environment,
                namespace: self.namespace,
            },
        };
        let mut answer = explain(
            node.query(),
            node.ports.admin.as_ref(),
            &node.slots,
            request,
        )
        .await?;
        answer
            .hints
            .extend(RangeInput::new(self.last, (self.from, self.to)).hint());
        Ok(answer)
    }
}

impl Explain {
    /// The baseline and the period.
    fn periods(&self, now: UnixNanos) -> Result<[Period; 2], PortError> {
        let last = self.last.or(Some(DEFAULT_EXPLAINED_PERIOD));
        let (from, to) = RangeInput::new(last, (self.from, self.to)).until(now)?;
        let length = to.since(from);
        let baseline = match (self.baseline_from, self.baseline_to) {
            (Some(start), Some(end)) => start..end,
            (Some(start), None) if start < from => start..start.plus(length).min(from),
            (Some(start), None) => start..start.plus(length),
            (None, end) => end.unwrap_or(from).minus(length)..end.unwrap_or(from),
        };
        let (field, fault) = if from > now {
            (
                "from",
                "the period lies in the future; times without an offset are UTC",
            )
        } else if baseline.is_empty() {
            ("baselineFrom", "`baselineFrom` must be before `baselineTo`")
        } else if baseline.start < to && from < baseline.end {
            (
                "baselineTo",
                "the periods overlap; end the baseline at `from` or earlier",
            )
        } else if baseline.start > now {
            (
                "baselineFrom",
                "the baseline lies in the future; times without an offset are UTC",
            )
        } else {
            return Ok([baseline, from..to]);
        };
        let [from, to, start, end] = [from, to, baseline.start, baseline.end].map(format_second);
        Err(PortError::invalid(
            field,
            format!("{fault}. The period is {from} to {to}, and the baseline {start} to {end}"),
        ))
    }
}
