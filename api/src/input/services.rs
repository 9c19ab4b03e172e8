//! Unchecked input of service statistics and the map, by HTTP or gRPC, and its conversion to requests of the port.

use spandrel_model::amount::parse_period;
use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::services::limits::{DEFAULT_STATISTICS_SERIES, MAX_STATISTICS_SERIES};
use spandrel_model::services::{
    Grouping, KindFilter, MapRequest, Minute, Scoping, StatisticsRequest,
};

use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, check_text, limit, timeout_ms};
use crate::limits::MAX_CONDITIONS;

const KINDS: [KindFilter; 7] = [
    KindFilter::Entry,
    KindFilter::Kind(SpanKind::Server),
    KindFilter::Kind(SpanKind::Client),
    KindFilter::Kind(SpanKind::Internal),
    KindFilter::Kind(SpanKind::Producer),
    KindFilter::Kind(SpanKind::Consumer),
    KindFilter::Kind(SpanKind::Unspecified),
];

declare! {
    /// Adds up the calls, errors and durations of all spans before sampling, one series for each service. The range is
    /// widened to whole minutes; to whole hours if it begins more than 24 hours ago, or if `step` is whole hours.
    pub(crate) struct StatisticsInput {
        range: RangeInput;
        /// Only spans of any of these services, up to 32.
        services: Vec<String> = "service", Kind::Texts;
        /// Only spans of any of these kinds: `entry` (the requests that a service handles), `server`, `client`, `internal`,
        /// `producer`, `consumer` or `unspecified`. By default all spans count.
        kinds: Vec<String> = "kind", Kind::Texts;
        /// Only spans of this name.
        operation: Option<String> = "operation", Kind::Text;
        /// Only services with this `service.namespace`; `(none)` selects those without one.
        namespace: Option<String> = "namespace", Kind::Text;
        /// Only services with this `deployment.environment.name`, or `(none)`.
        environment: Option<String> = "environment", Kind::Text;
        /// Splits each service by `operation`, `kind`, `version`, `namespace` or `environment`.
        by: Vec<String> = "by", Kind::Texts;
        /// Adds `steps` of whole minutes, at most 240 in the range. Whole hours are the fastest.
        step: Option<u64> = "step", Kind::Period, read_step;
        /// The most series.
        limit: Option<u64> = "limit", Kind::rows(1, MAX_STATISTICS_SERIES, DEFAULT_STATISTICS_SERIES);
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl StatisticsInput {
    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<StatisticsRequest, PortError> {
        for (field, values) in [("service", &self.services), ("kind", &self.kinds)] {
            if values.len() > MAX_CONDITIONS {
                let message = format!("`{field}` may be given at most {MAX_CONDITIONS} times");
                return Err(PortError::invalid(field, message));
            }
        }
        for service in &self.services {
            check_text("service", service)?;
        }
        if let Some(operation) = &self.operation {
            check_text("operation", operation)?;
        }
        let (from, to) = self.range.until(now)?;
        let step = self.step.map(step_minutes);
        let kinds = self.kinds.iter().map(|word| kind(word));
        Ok(StatisticsRequest {
            tenant,
            from,
            to,
            services: self.services,
            kinds: kinds.collect::<Result<_, _>>()?,
            operation: self.operation,
            by: grouping(&self.by)?,
            scoping: scoping(self.namespace, self.environment, &self.by)?,
            step_minutes: step.transpose()?,
            limit: limit(self.limit, DEFAULT_STATISTICS_SERIES, MAX_STATISTICS_SERIES)?,
            timeout_ms: timeout_ms(self.timeout_ms)?,
        })
    }
}

/// The value of the parameter `kind` for a condition.
pub(crate) fn kind_word(filter: KindFilter) -> &'static str {
    match filter {
        KindFilter::Entry => "entry",
        KindFilter::Kind(kind) => kind.as_str(),
    }
}

fn kind(word: &str) -> Result<KindFilter, PortError> {
    let known = KINDS.into_iter().find(|one| kind_word(*one) == word);
    known.ok_or_else(|| {
        let words = KINDS.map(kind_word).join(", ");
        let message = format!("`kind` must be one of {words}; repeat it for several");
        PortError::invalid("kind", message)
    })
}

fn grouping(words: &[String]) -> Result<Grouping, PortError> {
    let mut by = Grouping::default();
    for word in words {
        match word.as_str() {
            "operation" => by.operation = true,
            "kind" => by.kind = true,
            "version" => by.version = true,
            "namespace" | "environment" => {}
            _ => {
                let message = "`by` must be operation, kind, version, namespace or environment; repeat it for several. Series always differ by \
                    service, and other fields need a TraceQL query such as `{} | rate() by (span.region)`";
                return Err(PortError::invalid("by", message));
            }
        }
    }
    Ok(by)
}

fn scoping(
    namespace: Option<String>,
    environment: Option<String>,
    by: &[String],
) -> Result<Scoping, PortError> {
    let stored = |field, name: Option<String>| {
        name.iter()
            .filter(|name| !name.is_empty())
            .try_for_each(|name| check_text(field, name))?;
        // Tables show an absent name in this way.
        Ok::<_, PortError>(name.map(|name| {
            if name == "(none)" {
                String::new()
            } else {
                name
            }
        }))
    };
    Ok(Scoping {
        namespace: stored("namespace", namespace)?,
        environment: stored("environment", environment)?,
        by_namespace: by.iter().any(|word| word == "namespace"),
        by_environment: by.iter().any(|word| word == "environment"),
    })
}

/// Converts a step from nanoseconds. The port checks the number of steps.
fn step_minutes(step: u64) -> Result<u32, PortError> {
    if step == 0 || !step.is_multiple_of(Minute::NANOS) {
        return Err(wrong_step());
    }
    Ok(u32::try_from(step / Minute::NANOS).unwrap_or(u32::MAX))
}

/// Reads a step in nanoseconds. The advice for other periods would propose seconds.
fn read_step(parameters: &mut Parameters, name: &str) -> Result<Option<u64>, PortError> {
    let nanos = |text: String| u64::try_from(parse_period(&text).ok()?.as_nanos()).ok();
    parameters
        .one(name)?
        .map(|text| nanos(text).ok_or_else(wrong_step))
        .transpose()
}

fn wrong_step() -> PortError {
    let message = "`step` must be whole minutes, such as 1m, 15m or 1h, because spans are counted by the minute";
    PortError::invalid("step", message)
}

declare! {
    /// Returns the 2,000 busiest edges between services, queues, databases and hosts. The range is widened as for statistics.
    pub(crate) struct MapInput {
        range: RangeInput;
        /// Only the edges of this service and of its queues.
        service: Option<String> = "service", Kind::Text;
        /// Only services with this `service.namespace`; `(none)` selects those without one.
        namespace: Option<String> = "namespace", Kind::Text;
        /// Only services with this `deployment.environment.name`, or `(none)`.
        environment: Option<String> = "environment", Kind::Text;
        /// Splits services by `namespace` or `environment`.
        by: Vec<String> = "by", Kind::Texts;
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl MapInput {
    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
    ) -> Result<MapRequest, PortError> {
        if self
            .by
            .iter()
            .any(|word| word != "namespace" && word != "environment")
        {
            return Err(PortError::invalid(
                "by",
                "`by` must be namespace or environment; repeat it for both",
            ));
        }
        if let Some(service) = &self.service {
            check_text("service", service)?;
        }
        let (from, to) = self.range.until(now)?;
        Ok(MapRequest {
            tenant,
            from,
            to,
            service: self.service,
            scoping: scoping(self.namespace, self.environment, &self.by)?,
            timeout_ms: timeout_ms(self.timeout_ms)?,
        })
    }
}
