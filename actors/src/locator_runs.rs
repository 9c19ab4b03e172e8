//! Decides when large blocks may change to runs of locators, which 0.2 cannot read.
//!
//! They may once the cluster refuses older nodes. A node asks for that when it first has a large block, but not in the first
//! day after its upgrade, so that an operator has time to go back.

use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::UnixNanos;
use spandrel_model::settings::VERSION_0_3;
use spandrel_model::tenancy::Author;
use spandrel_runtime::{Shared, Site, required_version};
use spandrel_storage::block::limits::TABLE_LOCATORS;
use spandrel_storage::disk::Disk;

use crate::limits::ROLLBACK_SECONDS;
use crate::tenants::Changes;

pub(crate) struct LocatorRuns {
    shared: Arc<Shared>,
    changes: Changes,
    /// Until then this node does nothing that keeps an older release from starting.
    rollback_until: UnixNanos,
}

impl LocatorRuns {
    /// `boot` is the number of this start.
    pub(crate) async fn new(shared: Arc<Shared>, changes: Changes, dir: &Path, boot: u64) -> Self {
        let (env, path) = (shared.env.clone(), dir.join("rollback"));
        let note = move || note_start(env.disk.as_ref(), &path, boot, env.expiry_time());
        let runs = Self {
            rollback_until: shared.env.block(note).await,
            shared,
            changes,
        };
        runs.allow();
        runs
    }

    /// Lets the blocks use runs if the cluster refuses older nodes, and returns whether it does.
    fn allow(&self) -> bool {
        let is_allowed = required_version(&self.changes.member.settings.state()) >= VERSION_0_3;
        if is_allowed {
            self.shared.storage.blocks.use_runs_from(TABLE_LOCATORS);
        }
        is_allowed
    }

    /// To be called every few seconds.
    pub(crate) async fn tick(&self) {
        let (env, blocks) = (&self.shared.env, &self.shared.storage.blocks);
        if env.buggify.triggers(Site::RunsEarly) {
            blocks.use_runs_from(0);
        }
        let is_needed = !self.allow() && blocks.largest_table() >= TABLE_LOCATORS;
        if is_needed && env.expiry_time() >= self.rollback_until {
            // It fails while a node is down or older, and the next tick tries again.
            let _ = self.changes.require(&Author::default(), VERSION_0_3).await;
            self.allow();
        }
    }
}

/// Notes a start in the file, and returns the end of the first day after the last start of an older release. That release
/// has counted its start, and has not noted it.
fn note_start(disk: &dyn Disk, path: &Path, boot: u64, now: UnixNanos) -> UnixNanos {
    let text = String::from_utf8(disk.read(path).unwrap_or_default()).unwrap_or_default();
    let mut numbers = text.split(' ').map(|number| number.parse().unwrap_or(0));
    let (noted, until) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    let in_a_day = now.plus(ROLLBACK_SECONDS * UnixNanos::PER_SECOND);
    let until = if boot.saturating_sub(1) == noted {
        UnixNanos(until).min(in_a_day)
    } else {
        in_a_day
    };
    if let Err(error) = disk.write_atomically(path, format!("{boot} {}", until.0).as_bytes()) {
        tracing::warn!(%error, "the time of the upgrade cannot be noted on disk");
    }
    until
}

#[cfg(test)]
mod tests {
    use spandrel_storage::disk::SimulatedDisk;

    use super::*;

    #[test]
    fn only_a_start_of_an_older_release_begins_a_day_for_a_rollback() {
        let (disk, day) = (SimulatedDisk::new(1), 86_400 * UnixNanos::PER_SECOND);
        disk.create_dir_all(Path::new("/data")).unwrap();
        let start = |boot, at| note_start(&disk, Path::new("/data/rollback"), boot, UnixNanos(at));
        let ends = [(1, 10), (2, 20), (4, 40), (5, 50)].map(|(boot, at)| start(boot, at).0);
        assert_eq!(ends, [0, 0, day + 40, day + 40]);
    }
}
