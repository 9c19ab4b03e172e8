//! Unchecked input of a query for time series, by HTTP or gRPC, and its conversion to a request of the port.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::MAX_EXEMPLARS;
use spandrel_model::series::{ScanOptions, SeriesRequest, Steps};

use crate::input::conditions::Conditions;
use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, at_most, timeout_ms};
use crate::limits::{DEFAULT_SAMPLE_BEYOND_MS, DEFAULT_SERIES_EXEMPLARS, SAMPLE_TIMEOUT_SHARE};

declare! {
    /// Computes the time series of a query such as `{ status = error } | rate() by (name)`. The other conditions narrow the
    /// spans that it counts, and the range is that of their starts.
    pub(crate) struct SeriesInput {
        conditions: Conditions;
        range: RangeInput;
        /// The time between two samples; by default a 240th of the range, and at least a second.
        step: Option<u64> = "step", Kind::Period, Parameters::period;
        /// One sample for the whole range.
        is_instant: bool = "instant", Kind::Flag;
        /// The most exemplars of the answer.
        exemplars: Option<u64> = "exemplars", Kind::rows(0, MAX_EXEMPLARS, DEFAULT_SERIES_EXEMPLARS);
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl SeriesInput {
    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
        caching: Caching,
    ) -> Result<SeriesRequest, PortError> {
        let query = self.conditions.into_metrics()?;
        let (from, to) = self.range.until(now)?;
        let steps = match (self.is_instant, self.step) {
            (false, step) => Steps::range(from, to, step)?,
            (true, None) => Steps::instant(from, to),
            (true, Some(_)) => {
                let message = "`instant` and `step` exclude each other";
                return Err(PortError::invalid("step", message));
            }
        };
        let exemplars = self.exemplars.unwrap_or(DEFAULT_SERIES_EXEMPLARS as u64);
        Ok(SeriesRequest {
            tenant,
            query,
            steps,
            exemplars: at_most("exemplars", exemplars, MAX_EXEMPLARS)?,
            timeout_ms: timeout_ms(self.timeout_ms)?,
            options: scan_options(self.timeout_ms, caching),
        })
    }
}

/// Whether a request may be answered from the results of earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caching {
    Allowed,
    Forbidden,
}

/// The options for a request with this timeout, or without one.
pub(crate) fn scan_options(timeout_ms: Option<u64>, caching: Caching) -> ScanOptions {
    ScanOptions {
        sample_beyond_ms: Some(
            timeout_ms.map_or(DEFAULT_SAMPLE_BEYOND_MS, |ms| ms / SAMPLE_TIMEOUT_SHARE),
        ),
        uses_cache: caching == Caching::Allowed,
        ranked_from: None,
    }
}
