//! An operator erases traces with a secret. Meanwhile one node is away, the others lose their power, and the store has faults.

use rand::RngExt;
use spandrel_model::tenancy::Erasure;

use super::driver::{Broken, Driver, RESTART_MS};
use super::fleet::Stage;
use super::plan::Planned;
use crate::check::places_of_secret;
use crate::cold::AGE_FAULTS_MS;
use crate::faults::FaultKind;
use crate::random::{Stream, stream};

/// The share of runs that end with an erasure, among those whose data is intact and does not expire.
const SHARE: f64 = 0.4;
/// The power fails within so many operations of a disk: about as many as the rewriting of its files takes.
const POWER_OPERATIONS: u64 = 600;

impl Driver {
    pub(super) fn erase(&mut self) -> Result<(), Broken> {
        let (fleet, here) = (std::sync::Arc::clone(&self.fleet), self.here());
        let mut random = stream(fleet.plan.node.seed, Stream::Erasure);
        let exemptions = fleet.world.exemptions().clone();
        if !random.random_bool(SHARE) || exemptions.allow_gaps() || !exemptions.rotted.is_empty() {
            return Ok(());
        }
        let places =
            || places_of_secret(&fleet.world, here.iter().map(|at| (*at, &fleet.disks[*at])));
        self.finish("liveness", &|_| None)?;
        self.stage(here[0], Stage::Leaking(here[0]))?;
        if places().is_empty() {
            return Err(self.fail(
                "P12",
                "the checker does not find the secret before its erasure".to_owned(),
            ));
        }
        self.stage(here[0], Stage::Erasing(here[0]))?;
        fleet.set_stage(Stage::Settling);
        fleet.world.store.begin_faults();
        let away = here[random.random_range(0..here.len())];
        for &place in &here {
            let (kind, for_ms) = match random.random_range(0..3) {
                0 if place == away => (FaultKind::Isolation, AGE_FAULTS_MS),
                1 if place == away => (FaultKind::Kill, AGE_FAULTS_MS),
                0 => (FaultKind::PowerLoss, RESTART_MS),
                _ => continue,
            };
            self.begin_fault(&Planned {
                at_ms: self.now_ms(),
                for_ms,
                kind,
                place,
                other: place,
                amount: random.random_range(0..POWER_OPERATIONS) | 1,
            });
        }
        self.pass(AGE_FAULTS_MS)?;
        self.end_faults();
        self.finish("P12", &|driver| {
            let is_under_way = driver
                .fleet
                .newest()
                .is_none_or(|state| Erasure::is_under_way(&*state));
            is_under_way.then(|| "the erasure has not ended".to_owned())
        })?;
        // First when the command would return, and then after repeated exports.
        for place in &here {
            if let Some(place) = places().first() {
                return Err(self.fail("P12", format!("{place} has the secret of erased traces")));
            }
            self.stage(*place, Stage::Erased(*place))?;
            self.pass(RESTART_MS)?;
        }
        fleet.world.note("erased traces are gone");
        self.stage(here[0], Stage::Fetching(here[0]))
    }
}
