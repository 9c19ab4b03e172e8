//! The ages of a cluster's traces with a cold tier: each begins with faults of the store and crashes, and then its work
//! must finish. A clock leaps before the last age, also without a cold tier.

use std::collections::BTreeSet;

use spandrel_model::ids::TenantId;

use super::driver::{Broken, Driver};
use super::fleet::Stage;
use crate::check::{kept_spans, spans_are_archived, undeleted, unmoved};
use crate::cold::{AGE_FAULTS_MS, FINISH_MS, ages, skip_to};
use crate::faults::FaultKind;
use crate::leap::{Leap, WRONG_MS};

impl Driver {
    /// Lets all hours move by their age, and checks the store and all nodes.
    pub(super) fn move_by_age(&mut self) -> Result<(), Broken> {
        let world = std::sync::Arc::clone(&self.fleet.world);
        if ages(&world).is_empty() {
            return Ok(());
        }
        for age in ages(&world) {
            skip_to(&world, *age);
            self.cold_faults()?;
        }
        self.finish("liveness", &Self::unmoved)?;
        if let Some(state) = self.fleet.newest() {
            self.record(spans_are_archived(&world, &state, &kept_spans(&world)));
        }
        let here = self.here();
        for place in &here {
            self.stage(*place, Stage::Checking(*place))?;
        }
        let first = here.first();
        first.map_or(Ok(()), |place| self.stage(*place, Stage::Counting(*place)))
    }

    /// Lets the clock of one node leap, if the run has that fault.
    pub(super) fn leap(&mut self) -> Result<(), Broken> {
        let Some(leap) = Leap::of(self.fleet.plan.node.seed) else {
            return Ok(());
        };
        let struck = self.here().into_iter().find(|place| {
            let settings = self.fleet.places()[*place].now.settings.clone();
            settings.is_some_and(|settings| settings.leads() == leap.strikes_leader)
        });
        let Some(place) = struck else { return Ok(()) };
        self.fleet.set_stage(Stage::Settling);
        self.fleet.note(place, &format!("{leap:?}"));
        if leap.is_at_start {
            self.end(place, self.now_ms());
        }
        self.fleet.clocks[place].set_offset_ms(leap.ahead_ms);
        self.fleet.fired(FaultKind::ClockLeap);
        self.pass(WRONG_MS)?;
        self.finish("liveness", &|_| None)?;
        self.stage(place, Stage::Leapt(place))
    }

    /// Waits until the archives of tenants whose traces have all expired are deleted.
    pub(super) fn expire_archives(&mut self, tenants: &BTreeSet<TenantId>) -> Result<(), Broken> {
        self.cold_faults()?;
        self.finish("P7", &|driver| undeleted(&driver.fleet.world, tenants))
    }

    fn cold_faults(&mut self) -> Result<(), Broken> {
        let here = self.here();
        let searcher = usize::try_from(self.fleet.below(here.len() as u64)).unwrap_or_default();
        self.fleet.world.store.begin_faults();
        self.fleet.set_stage(Stage::Ageing(here[searcher]));
        self.pass(AGE_FAULTS_MS)?;
        self.fleet.set_stage(Stage::Settling);
        self.end_faults();
        Ok(())
    }

    fn unmoved(&self) -> Option<String> {
        let (fleet, here) = (&self.fleet, self.here().into_iter());
        let disks =
            here.filter_map(|place| Some((fleet.places()[place].node?, &fleet.disks[place])));
        let disks: Vec<_> = disks.collect();
        unmoved(&fleet.world, &*fleet.newest()?, &disks, &fleet.gone())
    }

    /// Waits until the cluster is at rest, and `left` names no work any more.
    pub(super) fn finish(
        &mut self,
        promise: &'static str,
        left: &dyn Fn(&Self) -> Option<String>,
    ) -> Result<(), Broken> {
        let until = self.now_ms() + FINISH_MS;
        loop {
            self.pass(500)?;
            match self.busy_reason().or_else(|| left(self)) {
                None => return Ok(()),
                Some(reason) if self.now_ms() > until => {
                    return Err(self.fail(
                        promise,
                        format!("{FINISH_MS} ms after the last fault: {reason}"),
                    ));
                }
                Some(_) => {}
            }
        }
    }
}
