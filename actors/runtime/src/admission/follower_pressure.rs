//! The state that followers report with each response. They hold the entries of their shards too but decide nothing:
//! their primaries decide early for them, and refuse spans for them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::NodeId;
use tokio::time::Instant;

use crate::limits::FOLLOWER_PRESSURE_MS;

/// The state of a follower.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FollowerReport {
    /// Its memory pressure, 0 to 3.
    pub pressure: u8,
    /// Its disk has no room for spans.
    pub disk_is_full: bool,
}

/// The last report of each follower.
#[derive(Debug, Default)]
pub struct FollowerReports {
    reports: Mutex<BTreeMap<NodeId, (FollowerReport, Instant)>>,
}

impl FollowerReports {
    pub fn record(&self, node: NodeId, state: FollowerReport) {
        let mut reports = self.reports.lock();
        reports.insert(node, (state, Instant::now()));
    }

    /// The highest memory pressure in recent reports.
    pub fn highest(&self) -> u8 {
        let states = self.recent_reports().into_iter();
        states.map(|(_, state)| state.pressure).max().unwrap_or(0)
    }

    /// The followers whose disk has no room, by recent reports.
    pub fn with_full_disk(&self) -> Vec<NodeId> {
        let states = self.recent_reports().into_iter();
        let full = states.filter(|(_, state)| state.disk_is_full);
        full.map(|(node, _)| node).collect()
    }

    fn recent_reports(&self) -> Vec<(NodeId, FollowerReport)> {
        let mut reports = self.reports.lock();
        let validity = Duration::from_millis(FOLLOWER_PRESSURE_MS);
        reports.retain(|_, (_, at)| at.elapsed() < validity);
        reports
            .iter()
            .map(|(node, (state, _))| (*node, *state))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_highest_recent_report_is_used() {
        let pressed = |pressure| FollowerReport {
            pressure,
            ..FollowerReport::default()
        };
        let followers = FollowerReports::default();
        assert_eq!(followers.highest(), 0);
        followers.record(NodeId(1), pressed(3));
        followers.record(NodeId(2), pressed(1));
        assert_eq!(followers.highest(), 3);
        followers.record(NodeId(1), pressed(0));
        assert_eq!(followers.highest(), 1);
        let full = FollowerReport {
            pressure: 0,
            disk_is_full: true,
        };
        followers.record(NodeId(1), full);
        assert_eq!(
            (followers.highest(), followers.with_full_disk()),
            (1, vec![NodeId(1)])
        );
        tokio::time::sleep(Duration::from_millis(FOLLOWER_PRESSURE_MS)).await;
        assert_eq!(
            (followers.highest(), followers.with_full_disk()),
            (0, vec![])
        );
    }
}
