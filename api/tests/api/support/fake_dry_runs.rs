//! Dry runs with a fixed result.

use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::policy::dry_run::{DryRunAnswer, DryRunRequest, DryRuns, Volume};
use spandrel_model::search::Receipt;
use tokio::sync::Notify;

/// A run over this period fails.
pub const FAILS: Duration = Duration::from_secs(1);
/// A run over this period never ends.
pub const HANGS: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct FakeDryRuns {
    pub requests: Mutex<Vec<DryRunRequest>>,
    /// A run that hangs was dropped.
    pub abandoned: Notify,
}

struct NotifyOnDrop<'a>(&'a Notify);

impl Drop for NotifyOnDrop<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl DryRuns for FakeDryRuns {
    fn run<'a>(
        &'a self,
        request: DryRunRequest,
        progress: &'a (dyn Fn(f64) + Send + Sync),
    ) -> PortFuture<'a, DryRunAnswer> {
        Box::pin(async move {
            let last = request.last;
            self.requests.lock().push(request);
            progress(0.4);
            tokio::task::yield_now().await;
            if last == FAILS {
                return Err(PortError::unavailable("pressure", "short of memory", 1));
            }
            if last == HANGS {
                let _guard = NotifyOnDrop(&self.abandoned);
                return std::future::pending().await;
            }
            let mut answer = DryRunAnswer {
                receipt: Receipt::empty(UnixNanos(0), UnixNanos(600 * UnixNanos::PER_SECOND)),
                ..DryRunAnswer::default()
            };
            let sums = &mut answer.sums;
            sums.tried = Volume {
                traces: 2,
                spans: 10,
                bytes: 5_000,
            };
            sums.policy(0).kept = sums.tried;
            sums.lost.count(UnixNanos(1), TraceId([1; 16]));
            (sums.traces, sums.stored_spans, sums.stored_bytes) = (3, 2_000, 200_000);
            Ok(answer)
        })
    }
}
