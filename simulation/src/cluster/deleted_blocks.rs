//! An operator deletes the block files of one node after the other, on as many nodes as there are replicas. Every trace
//! must be returned whole throughout, which needs both the other holders and the repair.

use std::collections::BTreeSet;

use rand::RngExt;
use spandrel_cluster::copies::{lacking, lacking_cells};
use spandrel_storage::disk::Disk;

use super::driver::{Broken, Driver, RESTART_MS};
use super::faults::files_in;
use super::fleet::Stage;
use crate::random::{Stream, stream};

/// The share of runs with this accident.
const SHARE: f64 = 0.15;
/// Milliseconds in which a node has withdrawn as the holder of lost blocks, and has stopped reporting them.
const WITHDRAWN_MS: u64 = 22_000;

impl Driver {
    pub(super) fn delete_blocks(&mut self) -> Result<(), Broken> {
        let fleet = std::sync::Arc::clone(&self.fleet);
        let mut random = stream(fleet.plan.node.seed, Stream::DeletedBlocks);
        let exemptions = fleet.world.exemptions().clone();
        // After other damage, a block may be the last copy.
        if !random.random_bool(SHARE) || exemptions.allow_gaps() || !exemptions.rotted.is_empty() {
            return Ok(());
        }
        let here = self.here();
        for place in here.iter().copied().take(fleet.plan.replication.into()) {
            fleet.set_stage(Stage::Settling);
            self.finish("liveness", &Self::uncopied)?;
            if random.random_bool(0.5) {
                self.end(place, self.now_ms() + RESTART_MS);
            }
            fleet.note(place, "its blocks are deleted");
            for path in files_in(&fleet.disks[place], &["blocks"]) {
                let removed = fleet.disks[place].remove(&path);
                removed.map_err(|error| self.fail("start", error.to_string()))?;
            }
            self.pass(3 * RESTART_MS)?;
            self.finish("liveness", &|_| None)?;
            self.stage(place, Stage::Fetching(place))?;
            self.pass(WITHDRAWN_MS)?;
        }
        self.finish("liveness", &Self::uncopied)?;
        self.stage(here[0], Stage::Checking(here[0]))
    }

    pub(super) fn uncopied(&self) -> Option<String> {
        let state = self.fleet.newest()?;
        let pieces = lacking(&state, &BTreeSet::new()) + lacking_cells(&state);
        (pieces > 0).then(|| format!("{pieces} pieces of older data lack a copy"))
    }
}
