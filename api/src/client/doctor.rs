//! The propagation doctor.

use std::time::Duration;

use spandrel_model::ids::UnixNanos;

use super::{Client, ClientError};
use crate::dto::DoctorResponse;
use crate::wire::proto;

/// The traces that the doctor examines. The default is the newest 500 of the 15 minutes that ended 90 s ago.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct DoctorParameters {
    /// Earliest trace start, inclusive; `None` is `last` before `to`.
    pub from: Option<UnixNanos>,
    /// Latest trace start, exclusive; `None` is 90 s ago, or now with `settled`.
    pub to: Option<UnixNanos>,
    /// The length of the range without `from`; `None` is 15 minutes.
    pub last: Option<Duration>,
    /// Only traces with a span of any of these services.
    pub services: Vec<String>,
    /// All programs have sent everything, so that open traces count too.
    pub settled: bool,
    /// Most traces, 1 to 5,000; `None` is 500.
    pub limit: Option<u32>,
}

impl Client {
    /// Finds the places where recent traces lose their context.
    ///
    /// # Errors
    /// As every call.
    pub async fn doctor(
        &self,
        parameters: &DoctorParameters,
    ) -> Result<DoctorResponse, ClientError> {
        // In the message, 0 stands for the default.
        let nanos = |last: Duration| u64::try_from(last.as_nanos()).unwrap_or(u64::MAX).max(1);
        let instant = |instant: Option<UnixNanos>| instant.map_or(0, |instant| instant.0.max(1));
        let request = self.request(proto::DiagnoseRequest {
            from_unix_nano: instant(parameters.from),
            to_unix_nano: instant(parameters.to),
            last_nanos: parameters.last.map_or(0, nanos),
            services: parameters.services.clone(),
            settled: parameters.settled,
            limit: parameters.limit.unwrap_or(0),
            timeout_ms: self.query_timeout_ms(),
            tenant: String::new(),
        });
        let call = async {
            let answer = self.queries().diagnose(request).await;
            answer.map_err(|status| self.failure(&status))
        };
        Ok(self.in_time(call).await?.into_inner().into())
    }
}
