//! Repeats calls that fail for a passing reason.

use std::cell::Cell;
use std::time::Duration;

use spandrel_api::client::ClientError;
use tokio::time::Instant;

use super::limits::{FIRST_PAUSE, LEAST_TRIES, LIMIT_PATIENCE, LONGEST_PAUSE, SILENT_RETRIES};
use crate::output::remark;

/// The repetitions of a command's calls.
pub(super) struct Retries {
    /// The time for which a call is repeated, unless a limit refuses it.
    patience: Duration,
    has_told: Cell<bool>,
}

impl Retries {
    pub(super) fn new(patience: Duration) -> Self {
        let has_told = Cell::new(false);
        Self { patience, has_told }
    }

    /// Calls until the result is final. The call must be idempotent.
    pub(super) async fn call<T>(
        &self,
        call: impl AsyncFn() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let (began, mut pause, mut tries) = (Instant::now(), FIRST_PAUSE, 0);
        loop {
            tries += 1;
            let error = match call().await {
                Err(error) if error.is_retryable() => error,
                result => return result,
            };
            let is_limited = error.refusal().is_some_and(|detail| detail.limit.is_some());
            let patience = if is_limited {
                LIMIT_PATIENCE
            } else {
                self.patience
            };
            if tries >= LEAST_TRIES && began.elapsed() >= patience {
                return Err(error);
            }
            if began.elapsed() >= SILENT_RETRIES && !self.has_told.replace(true) {
                remark("note", &[format!("waiting and trying again: {error}")]);
            }
            let asked = error.retry_after_ms().map(Duration::from_millis);
            tokio::time::sleep(asked.unwrap_or_default().max(pause).min(LONGEST_PAUSE)).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_api::dto::ErrorDetail;

    use super::*;

    /// Whether a call succeeds that is refused 100 times, and the number of its tries.
    async fn outcome(retry_after_ms: Option<u64>, limit: Option<&str>) -> (bool, u32) {
        let (tries, retries) = (Cell::new(0), Retries::new(Duration::from_secs(5)));
        let result = retries.call(async || {
            tries.set(tries.get() + 1);
            let detail = ErrorDetail {
                retry_after_ms,
                limit: limit.map(str::to_owned),
                ..ErrorDetail::default()
            };
            let refusal = ClientError::Refused(Box::new(detail));
            (tries.get() > 100).then_some(()).ok_or(refusal)
        });
        (result.await.is_ok(), tries.get())
    }

    #[tokio::test(start_paused = true)]
    async fn limits_are_waited_for_and_other_failures_end() {
        assert_eq!(outcome(Some(1_000), Some("rate")).await, (true, 101));
        assert_eq!(outcome(Some(1_000), None).await, (false, 6));
        assert_eq!(outcome(None, Some("64 bytes")).await, (false, 1));
    }
}
