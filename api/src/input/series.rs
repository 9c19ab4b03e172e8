//! Unchecked input of a query for time series, by HTTP or gRPC, and its conversion to a request of the port.

use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::limits::MAX_EXEMPLARS;
use spandrel_model::series::{SeriesRequest, Steps};

use crate::input::conditions::Conditions;
use crate::input::error::InputError;
use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, at_most, timeout_ms};
use crate::limits::DEFAULT_SERIES_EXEMPLARS;

/// The unchecked input of a query for series.
#[derive(Debug, Default)]
pub(crate) struct SeriesInput {
    pub(crate) conditions: Conditions,
    pub(crate) range: RangeInput,
    /// Nanoseconds between two samples.
    pub(crate) step: Option<u64>,
    /// One sample for the whole range.
    pub(crate) is_instant: bool,
    pub(crate) exemplars: Option<u64>,
    pub(crate) timeout_ms: Option<u64>,
}

impl SeriesInput {
    /// From the parameters of `GET /v1/query/series`.
    pub(crate) fn from_parameters(parameters: &mut Parameters) -> Result<Self, InputError> {
        Ok(Self {
            conditions: Conditions::from_parameters(parameters)?,
            range: RangeInput::from_parameters(parameters)?,
            step: parameters.period("step")?,
            is_instant: parameters.flag("instant")?.unwrap_or(false),
            exemplars: parameters.number("exemplars")?,
            timeout_ms: parameters.number("timeoutMs")?,
        })
    }

    /// Checks the input.
    pub(crate) fn into_request(
        self,
        tenant: TenantId,
        now: UnixNanos,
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
        })
    }
}
