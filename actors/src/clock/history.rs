//! Finds the time that a node without a record can trust, from the hours of which its cluster has data. Pure.
//!
//! The newest hour may have its date from a wrong clock. A pause lasts a day, so the hours after a leap count only once
//! they add up to more than that.

use std::collections::BTreeSet;

use spandrel_model::ids::Bucket;
use spandrel_model::settings::{ClusterSetting, ColdDay};
use spandrel_raft::ClusterState;

use crate::limits::CLOCK_DOUBT_NANOS;

/// The hours of which a cluster may have data. Primaries record the holders of each hour in which they run, and a cluster
/// that was founded from a store has only manifests of its earlier hours.
pub(crate) fn known_hours(state: &ClusterState) -> BTreeSet<Bucket> {
    let days = ColdDay::all::<u32>(state).into_values();
    let archived = days.flat_map(|day| day.0.into_keys());
    archived.chain(state.holders.keys().copied()).collect()
}

/// The hours of a cluster, as far as they were read from the newest one back.
pub(crate) struct History {
    bucket_nanos: u64,
    run: Option<Run>,
}

/// Hours with no leap between them.
#[derive(Clone, Copy)]
struct Run {
    newest: Bucket,
    oldest: Bucket,
    hours: u64,
}

impl History {
    pub(crate) fn new(bucket_nanos: u64) -> Self {
        Self {
            bucket_nanos,
            run: None,
        }
    }

    /// Takes further hours, newest first. Returns whether older ones can still change the result.
    pub(crate) fn read(&mut self, hours: impl Iterator<Item = Bucket>) -> bool {
        let nanos = self.bucket_nanos;
        for hour in hours {
            let run = self
                .run
                .filter(|run| !run.oldest.start(nanos).leaps_from(hour.start(nanos)));
            let (newest, hours) = run.map_or((hour, 1), |run| (run.newest, run.hours + 1));
            self.run = Some(Run {
                newest,
                oldest: hour,
                hours,
            });
            // The first and the last hour may have lasted only a moment.
            if hours.saturating_sub(2).saturating_mul(nanos) >= CLOCK_DOUBT_NANOS {
                return false;
            }
        }
        true
    }

    /// The newest hour that is not in doubt; `None` without hours.
    pub(crate) fn trusted_hour(&self) -> Option<Bucket> {
        self.run.map(|run| run.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trusted(runs: &[(u32, u32)]) -> Option<u32> {
        let mut history = History::new(CLOCK_DOUBT_NANOS / 24);
        history.read(
            runs.iter()
                .flat_map(|(first, last)| *first..=*last)
                .rev()
                .map(Bucket),
        );
        history.trusted_hour().map(|hour| hour.0)
    }

    #[test]
    fn hours_after_a_leap_count_once_they_have_outlasted_a_pause() {
        assert_eq!(trusted(&[]), None);
        assert_eq!(trusted(&[(1, 2), (26, 26)]), Some(26));
        assert_eq!(trusted(&[(1, 2), (27, 27)]), Some(2));
        assert_eq!(trusted(&[(1, 2), (100, 124), (900, 901)]), Some(2));
        assert_eq!(trusted(&[(1, 2), (100, 125), (900, 901)]), Some(125));
    }
}
