//! Several whole nodes in one simulation: openraft, the links, journals and blocks as in production, over the network of
//! turmoil, with processes, disks and clocks of their own. Faults strike between two steps of a millisecond.
//!
//! Not simulated: threads.

mod ageing;
mod compare;
mod cut;
mod deleted_blocks;
mod driver;
mod erasure;
mod faults;
mod fleet;
mod host;
mod kernel;
mod machine;
mod network;
mod outages;
mod plan;
mod streams;
mod uneven_disks;
mod very_late;

use std::sync::Arc;

use spandrel_storage::disk::SimulatedDisk;

pub use self::cut::Cut;
use self::driver::Driver;
use self::fleet::Fleet;
pub use self::plan::ClusterPlan;
use crate::check::{continued_keeps_have_their_probability, verdicts_follow_from_their_records};
use crate::panics;
use crate::process::data_dir;
use crate::random::{Stream, stream};
use crate::world::World;

/// Milliseconds of a step. All events within a step have the same time on the clocks of the nodes.
const TICK_MS: u64 = 1;

/// Runs a plan to its end, or to the first promise that is broken.
pub(crate) fn run(world: &Arc<World>, plan: ClusterPlan) {
    use rand::Rng;
    panics::note();
    let mut seeds = stream(plan.node.seed, Stream::Disk);
    let disks = (0..plan.places).map(|_| SimulatedDisk::new(seeds.next_u64()));
    let fleet = Arc::new(Fleet::new(Arc::clone(world), plan, disks.collect()));
    let mut driver = Driver::new(Arc::clone(&fleet), seeds.next_u64());
    driver.run();
    // Ends all processes, so that none writes to a disk while the simulation is dropped.
    let kept = driver.end_all();
    if world.violation().is_some() {
        return;
    }
    driver.note_keeps();
    let journals = fleet.disks.iter().map(|disk| {
        let journal = data_dir().join("journal");
        verdicts_follow_from_their_records(world, disk, &journal)
    });
    let recomputed = journals.collect::<Result<(), _>>();
    let continued = continued_keeps_have_their_probability(world);
    if let Err(found) = kept.and(recomputed).and(continued) {
        world.violate(found);
    }
}
