//! Lets exports wait unread while the node has enough work and little memory.
//!
//! Reading more requests would not get more spans stored. Their memory would get open traces decided early, and the later
//! spans of such traces cost several times as much as others.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::TenantId;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{
    CREDIT_BYTES_PER_LATE_TRACE, CROWDED_CREDIT_PERCENT, CROWDED_POLL_MS, CROWDED_REQUESTS_SHARE,
    HELD_BACK_MS, UPLOAD_HALF_LIFE_MS,
};
use crate::shared::Shared;
use crate::status::gauges::Gauges;

/// The requests of one tenant.
#[derive(Default)]
pub(super) struct Line {
    /// Held by the first of the requests that wait.
    first: tokio::sync::Mutex<()>,
    admitted: Mutex<Admitted>,
}

#[derive(Default)]
struct Admitted {
    /// Bytes of the requests that are read and not answered yet.
    read_bytes: u64,
    /// A moving average of the size of a request, which gRPC tells only in the body.
    usual_bytes: u64,
    /// The bytes expected of the requests that are being read. They fade, so that stalled uploads hold up nobody.
    expected_bytes: u64,
    faded_at: Option<Instant>,
    /// When a request last had to wait.
    held_back_at: Option<Instant>,
}

/// A request that is read and not answered yet.
pub(super) struct ReadRequest {
    line: Arc<Line>,
    bytes: u64,
}

impl Line {
    /// Waits until `has_room` for the bytes of the admitted requests. Requests pass in the order of their arrival.
    async fn pass(&self, has_room: impl Fn(u64) -> bool) {
        let _first = self.first.lock().await;
        while !self.admitted.lock().try_admit(&has_room) {
            sleep(Duration::from_millis(CROWDED_POLL_MS)).await;
        }
    }

    pub(super) fn is_held_back(&self) -> bool {
        let held_back_at = self.admitted.lock().held_back_at;
        held_back_at.is_some_and(|at| at.elapsed() < Duration::from_millis(HELD_BACK_MS))
    }

    pub(super) fn note_read(self: &Arc<Self>, bytes: u64) -> ReadRequest {
        let mut admitted = self.admitted.lock();
        admitted.expected_bytes = admitted.expected_bytes.saturating_sub(admitted.usual_bytes);
        admitted.usual_bytes = (admitted.usual_bytes * 7 + bytes) / 8;
        admitted.read_bytes += bytes;
        let line = Arc::clone(self);
        ReadRequest { line, bytes }
    }
}

impl Admitted {
    fn try_admit(&mut self, has_room: impl Fn(u64) -> bool) -> bool {
        let half_life = Duration::from_millis(UPLOAD_HALF_LIFE_MS);
        if self.faded_at.is_none_or(|at| at.elapsed() >= half_life) {
            self.expected_bytes /= 2;
            self.faded_at = Some(Instant::now());
        }
        let is_admitted = has_room(self.read_bytes + self.expected_bytes);
        if is_admitted {
            self.expected_bytes += self.usual_bytes;
        } else {
            self.held_back_at = Some(Instant::now());
        }
        is_admitted
    }
}

impl Drop for ReadRequest {
    fn drop(&mut self) {
        self.line.admitted.lock().read_bytes -= self.bytes;
    }
}

impl Shared {
    /// Waits until the next request of a tenant may be read. Returns false if that takes longer than `patience`.
    pub async fn wait_unread(&self, tenant: &TenantId, patience: Duration) -> bool {
        let Some((line, sends_little)) = self.fair_shares.line(tenant) else {
            return true;
        };
        let most_bytes = self.pool.capacity() / CROWDED_REQUESTS_SHARE;
        let has_room = |bytes| {
            !self.is_crowded()
                || (bytes < most_bytes && (sends_little || self.late_backlog_percent() < 100))
        };
        timeout(patience, line.pass(has_room)).await.is_ok()
    }

    /// Waits until the backlog of late spans is within its bound, but no longer than `patience`.
    pub async fn wait_for_late_backlog(&self, patience: Duration) {
        let begun = Instant::now();
        while self.late_backlog_percent() >= 100 && begun.elapsed() < patience {
            sleep(Duration::from_millis(CROWDED_POLL_MS)).await;
        }
    }

    /// The traces that wait for a history or a lookup, in percent of their bound. It is 0 while there is enough memory.
    pub fn late_backlog_percent(&self) -> u64 {
        if !self.is_crowded() {
            return 0;
        }
        let most = self.pool.capacity().div_ceil(CREDIT_BYTES_PER_LATE_TRACE);
        Gauges::total(&self.gauges.late_traces) * 100 / most.max(1)
    }

    fn is_crowded(&self) -> bool {
        self.pool.used() >= self.pool.capacity() / 100 * CROWDED_CREDIT_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const REQUEST_BYTES: u64 = 8_000;

    /// A line that knows the size of its requests.
    fn line() -> Arc<Line> {
        let line = Arc::new(Line::default());
        line.admitted.lock().usual_bytes = REQUEST_BYTES;
        line
    }

    /// The number of 192 requests that pass at once, if there is room for ten.
    fn passing(line: &Line) -> usize {
        let passed = (0..192).map(|_| line.pass(|bytes| bytes < 10 * REQUEST_BYTES));
        let passed = passed.map(tokio::task::unconstrained);
        passed.filter_map(FutureExt::now_or_never).count()
    }

    /// The requests of 192 connections took nearly half of the credit, for which open traces were decided early.
    #[tokio::test(start_paused = true)]
    async fn only_answered_requests_make_room_for_others() {
        let line = line();
        assert_eq!(passing(&line), 10);
        let mut read = Vec::from_iter((0..10).map(|_| line.note_read(REQUEST_BYTES)));
        sleep(Duration::from_millis(HELD_BACK_MS)).await;
        assert!(!line.is_held_back());
        assert_eq!(passing(&line), 0);
        assert!(line.is_held_back());
        read.truncate(7);
        assert_eq!(passing(&line), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_uploads_hold_up_nobody_for_long() {
        let line = line();
        assert_eq!(passing(&line), 10);
        sleep(Duration::from_millis(UPLOAD_HALF_LIFE_MS)).await;
        assert_eq!(passing(&line), 5);
    }
}
