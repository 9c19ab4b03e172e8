//! Outages of many nodes: a lost zone, and a clean stop of node after node. An outage is the only fault of its run,
//! because what it checks is promised only for a healthy cluster.

use std::collections::BTreeSet;

use rand::RngExt;
use spandrel_cluster::copies::lacking;

use super::driver::{Broken, Driver, REST_MS, RESTART_MS};
use super::plan::{ClusterPlan, Planned};
use crate::check::{last_node_is_spare, other_zones_serve};
use crate::faults::FaultKind;
use crate::random::{Stream, stream};

/// One of so many seeds has each kind of outage.
const SEEDS_PER_OUTAGE: u64 = 25;
/// The zones of the places. A plan takes the first five, or all.
const ZONES: [&str; 6] = ["north", "north", "north", "east", "west", "east"];
/// Milliseconds for which the first zone is alone, so that it has all votes and some older data.
const FIRST_ZONE_MS: u64 = 8_000;
/// Milliseconds after which the other zones must serve, as in P8.
const ZONE_LOST_MS: u64 = 12_000;
/// Most milliseconds between the end of one node and the stop of the next.
const STOP_GAP_MS: u64 = 1_500;
/// Milliseconds for which a cluster must be complete before an outage. Votes move in less time.
const CALM_MS: u64 = 1_500;

/// The outage of a seed. It goes by remainders that none of the older fixed seeds has, so that these keep their plans.
pub(super) fn outage_of(seed: u64) -> Option<FaultKind> {
    match seed % SEEDS_PER_OUTAGE {
        7 => Some(FaultKind::LostZone),
        11 => Some(FaultKind::StopInTurn),
        _ => None,
    }
}

impl ClusterPlan {
    /// Replaces the faults by an outage.
    pub(super) fn with_outage(mut self, kind: FaultKind) -> Self {
        let mut random = stream(self.node.seed, Stream::Outage);
        if kind == FaultKind::LostZone {
            self.nodes = random.random_range(ZONES.len() - 1..=ZONES.len());
            self.zones = ZONES[..self.nodes].to_vec();
        }
        self.places = self.nodes;
        self.sites.clear();
        self.faults = vec![Planned {
            at_ms: random.random_range(FIRST_ZONE_MS..2 * FIRST_ZONE_MS),
            for_ms: 0,
            kind,
            place: random.random_range(0..self.nodes),
            other: 0,
            amount: 0,
        }];
        self
    }

    pub(super) fn zone(&self, place: usize) -> &'static str {
        self.zones.get(place).copied().unwrap_or_default()
    }

    /// When the node at a place starts for the first time.
    pub(super) fn first_start_ms(&self, place: usize) -> u64 {
        if self.zone(place) == self.zone(0) {
            0
        } else {
            FIRST_ZONE_MS
        }
    }
}

impl Driver {
    /// Runs an outage from its start to its end. Does nothing for other faults.
    pub(super) fn run_outage(&mut self, planned: &Planned) -> Result<(), Broken> {
        match planned.kind {
            FaultKind::LostZone => self.lose_zone(self.fleet.plan.zone(planned.place))?,
            FaultKind::StopInTurn => self.stop_in_turn(planned.place)?,
            _ => return Ok(()),
        }
        self.fleet.fired(planned.kind);
        for place in self.here() {
            self.machines[place].again_ms = self.now_ms() + self.fleet.below(RESTART_MS);
        }
        Ok(())
    }

    fn lose_zone(&mut self, zone: &str) -> Result<(), Broken> {
        self.await_copies()?;
        let mut lost = BTreeSet::new();
        for place in self.here() {
            if self.fleet.plan.zone(place) == zone {
                self.fleet.note(place, "its zone is lost");
                lost.extend(self.fleet.places()[place].node);
                self.power_off(place, u64::MAX);
            }
        }
        self.pass(ZONE_LOST_MS)?;
        if let Some(state) = self.fleet.newest() {
            self.record(other_zones_serve(&state, &lost));
        }
        Ok(())
    }

    fn stop_in_turn(&mut self, last: usize) -> Result<(), Broken> {
        self.await_copies()?;
        let places = self.machines.len();
        for turn in 1..places {
            self.stop_and_wait((last + turn) % places)?;
            self.pass(self.fleet.below(STOP_GAP_MS))?;
        }
        let node = self.fleet.places()[last].node;
        if let Some((state, node)) = self.fleet.newest().zip(node) {
            self.record(last_node_is_spare(&state, node));
        }
        self.stop_and_wait(last)?;
        self.wipe(last);
        self.fleet.fired(FaultKind::LostDisk);
        Ok(())
    }

    fn stop_and_wait(&mut self, place: usize) -> Result<(), Broken> {
        self.fleet.stop(place);
        self.pass_until("a node does not stop", |driver| !driver.runs(place))?;
        self.machines[place].again_ms = u64::MAX;
        Ok(())
    }

    /// Waits as `node repair` does, until the cluster says that it lacks no replica and no copy.
    fn await_copies(&mut self) -> Result<(), Broken> {
        let mut busy_ms = self.now_ms();
        self.pass_until("copies are lacking before the outage", |driver| {
            let fleet = &driver.fleet;
            let is_complete = fleet.newest().is_some_and(|state| {
                fleet.incomplete_reason(&state, fleet.plan.nodes).is_none()
                    && lacking(&state, &BTreeSet::new()) == 0
            });
            if !is_complete {
                busy_ms = driver.now_ms();
            }
            driver.now_ms() >= busy_ms + CALM_MS
        })
    }

    fn pass_until(
        &mut self,
        problem: &str,
        mut is_done: impl FnMut(&Self) -> bool,
    ) -> Result<(), Broken> {
        let until = self.now_ms() + REST_MS;
        while !is_done(self) {
            if self.now_ms() > until {
                return Err(self.fail("liveness", problem.to_owned()));
            }
            self.pass(50)?;
        }
        Ok(())
    }
}
