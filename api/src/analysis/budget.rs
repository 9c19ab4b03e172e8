//! The time limit of a query, shared by all searches that it needs.

use std::time::Duration;

use spandrel_model::error::{ErrorClass, PortError};
use tokio::time::Instant;

use crate::limits::QUERY_GRACE_MS;

/// The deadline of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    deadline: Instant,
}

impl Budget {
    /// A budget that starts now.
    pub(crate) fn new(timeout_ms: u64) -> Self {
        Self {
            deadline: Instant::now() + Duration::from_millis(timeout_ms),
        }
    }

    /// A share of the remaining time.
    pub(crate) fn share(self, percent: u32) -> Self {
        let left = self.deadline.saturating_duration_since(Instant::now());
        Self {
            deadline: Instant::now() + left * percent / 100,
        }
    }

    /// Half of the remaining time, for a step that must leave time for those after it.
    pub(super) fn half(self) -> Self {
        self.share(50)
    }

    pub(crate) fn deadline(self) -> Instant {
        self.deadline
    }

    pub(crate) fn is_over(self) -> bool {
        Instant::now() >= self.deadline
    }

    /// The time limit of the next search in milliseconds; at least 1, the least that a search accepts.
    pub(crate) fn left_ms(self) -> u64 {
        let left = self.deadline.saturating_duration_since(Instant::now());
        u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1)
    }
}

/// Waits for a port slightly longer than the time limit that the port was given.
pub(crate) async fn in_time<T>(
    limit_ms: u64,
    query: impl Future<Output = Result<T, PortError>>,
) -> Result<T, PortError> {
    let answer = tokio::time::timeout(Duration::from_millis(limit_ms + QUERY_GRACE_MS), query);
    answer.await.unwrap_or_else(|_| Err(timed_out(limit_ms)))
}

/// The error of a query that was not answered in time.
pub(crate) fn timed_out(limit_ms: u64) -> PortError {
    let message = format!("the query took longer than {limit_ms} ms");
    PortError::new(ErrorClass::Timeout, "timeout", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_share_ends_before_the_whole() {
        let budget = Budget::new(1_000);
        assert_eq!((budget.left_ms(), budget.share(40).left_ms()), (1_000, 400));
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!((budget.left_ms(), budget.share(40).left_ms()), (500, 200));
        tokio::time::advance(Duration::from_millis(500)).await;
        assert!(budget.is_over());
        assert_eq!(budget.left_ms(), 1);
    }
}
