//! The disks of all nodes become small and another node joins, so that older hours move to it while nodes crash. No hour may ever
//! have fewer copies or zones than before, and no trace fewer copies on the disks afterwards.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_raft::ClusterState;
use spandrel_raft::state::HolderKey;
use spandrel_runtime::limits::PAGE_MAX_AGE_MS;

use super::driver::{Broken, Driver, RESTART_MS};
use super::faults::files_in;
use super::fleet::Stage;
use super::machine::Presence;
use crate::limits::DISK_RESERVE_BYTES;
use crate::random::{Stream, stream};

/// Milliseconds in which nodes crash while hours move.
const CRASHING_MS: u64 = 80_000;
/// Milliseconds after the join at which the first node crashes: about when the first hour moves.
const FIRST_CRASH_MS: std::ops::Range<u64> = 25_000..45_000;
/// Milliseconds after the last crash for which the run waits until a block has left its node.
const MOVED_MS: u64 = 120_000;

/// The number of copies and of zones of each record of holders, up to the replication factor.
type Spread = BTreeMap<(Bucket, HolderKey), (usize, usize)>;

fn spread(state: &ClusterState) -> Spread {
    let most = usize::from(state.replication);
    let records = state.holders.iter().flat_map(|(bucket, records)| {
        records.iter().map(move |(key, holders)| {
            let members = holders.iter().filter(|node| state.nodes.contains_key(node));
            let zones = BTreeSet::from_iter(members.clone().map(|node| state.zone(*node)));
            let counts = (members.count().min(most), zones.len().min(most));
            ((*bucket, *key), counts)
        })
    });
    records.collect()
}

/// It goes by a remainder that none of the older fixed seeds has, so that these keep their plans.
pub(super) fn has_uneven_disks(seed: u64) -> bool {
    seed % 14 == 3
}

impl Driver {
    pub(super) fn move_hours(&mut self) -> Result<(), Broken> {
        let (fleet, givers) = (std::sync::Arc::clone(&self.fleet), self.here());
        let (plan, exemptions) = (&fleet.plan.node, fleet.world.exemptions().clone());
        let is_damaged = exemptions.allow_gaps() || !exemptions.rotted.is_empty();
        let has_other_ages = plan.cold.is_some() || plan.outlives_retention();
        if !has_uneven_disks(plan.seed) || is_damaged || has_other_ages {
            return Ok(());
        }
        fleet.set_stage(Stage::Settling);
        self.finish("liveness", &Self::uncopied)?;
        // The hours that have traces now, and not those whose terms the crashes will end.
        let before = fleet.newest().map(|it| spread(&it)).unwrap_or_default();
        let seconds = PAGE_MAX_AGE_MS / 1_000 + plan.window_seconds + 3 * plan.bucket_seconds;
        self.skip_to(Some(
            fleet.world.now().plus(seconds * UnixNanos::PER_SECOND),
        ))?;
        self.stage(givers[0], Stage::CountingCopies(givers[0]))?;
        let mut random = stream(plan.seed, Stream::UnevenDisks);
        let blocks = || {
            let files = |place: &usize| files_in(&fleet.disks[*place], &["blocks"]).len();
            givers.iter().map(files).sum::<usize>()
        };
        for disk in givers.iter().map(|place| &fleet.disks[*place]) {
            // About a quarter of the room above the reserve is in use.
            disk.set_capacity(5 * disk.used_bytes() + DISK_RESERVE_BYTES);
        }
        let taker = self.machines.len() - 1;
        fleet.note(taker, "joins with the only large disk");
        self.machines[taker].presence = Presence::Here;
        fleet.set_stage(Stage::Settling);
        let at_first = blocks();
        self.finish("liveness", &|_| None)?;
        let (began, here) = (self.now_ms(), self.here());
        let mut crash_at = began + random.random_range(FIRST_CRASH_MS);
        while self.now_ms() < began + CRASHING_MS + MOVED_MS {
            self.pass(50)?;
            self.check_spread(&before)?;
            if self.now_ms() < began + CRASHING_MS && self.now_ms() >= crash_at {
                let place = here[random.random_range(0..here.len())];
                self.power_off(
                    place,
                    self.now_ms() + random.random_range(1..5) * RESTART_MS,
                );
                crash_at += random.random_range(5_000..20_000);
            } else if self.now_ms() >= began + CRASHING_MS && blocks() < at_first {
                break;
            }
        }
        let moved = at_first.saturating_sub(blocks());
        fleet.world.note(format!("{moved} blocks have moved"));
        self.end_faults();
        self.finish("liveness", &|_| None)?;
        self.check_spread(&before)?;
        self.stage(taker, Stage::CountingCopies(taker))?;
        self.stage(taker, Stage::Checking(taker))?;
        self.stage(givers[0], Stage::Checking(givers[0]))
    }

    fn check_spread(&self, before: &Spread) -> Result<(), Broken> {
        let Some(state) = self.fleet.newest() else {
            return Ok(());
        };
        let now = spread(&state);
        for (key, had) in before {
            let has = now.get(key).copied().unwrap_or_default();
            if has.0 < had.0 || has.1 < had.1 {
                let problem = format!("{key:?} had (copies, zones) {had:?}, and has {has:?}");
                return Err(self.fail("copies", problem));
            }
        }
        Ok(())
    }
}
