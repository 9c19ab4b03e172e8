//! Spans come after the journals have forgotten their traces, and a node fails at that moment.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use spandrel_model::ids::UnixNanos;

use super::driver::{Broken, Driver};
use super::fleet::Stage;
use super::plan::Planned;
use crate::check::{LateStep, very_late_fault};
use crate::faults::FaultKind;

const KINDS: [FaultKind; 4] = [
    FaultKind::Kill,
    FaultKind::PowerLoss,
    FaultKind::Isolation,
    FaultKind::Pause,
];
/// Milliseconds after the export within which the fault begins.
const BEGIN_MS: u64 = 20;
/// Milliseconds for which the fault lasts.
const FAULT_MS: std::ops::Range<u64> = 1_000..8_000;

impl Driver {
    /// Sends the spans to the node at a place, and checks its answers.
    pub(super) fn send_very_late_spans(&mut self, place: usize) -> Result<(), Broken> {
        for step in LateStep::ALL {
            let stage = Stage::VeryLate(place, step);
            self.fleet.set_stage(stage);
            if step == LateStep::End
                && let Some(random) = very_late_fault(&self.fleet.world)
            {
                self.strike_late_spans(random)?;
            }
            self.await_stage(place, stage)?;
            self.note_keeps();
        }
        Ok(())
    }

    fn strike_late_spans(&mut self, mut random: ChaCha8Rng) -> Result<(), Broken> {
        let here = self.here();
        let place = here[random.random_range(0..here.len())];
        let for_ms = random.random_range(FAULT_MS);
        self.pass(random.random_range(0..BEGIN_MS))?;
        self.begin_fault(&Planned {
            at_ms: self.now_ms(),
            for_ms,
            kind: KINDS[random.random_range(0..KINDS.len())],
            place,
            other: place,
            // The power fails at once.
            amount: 0,
        });
        self.pass(for_ms / 2)?;
        // The lookups of the earlier spans become due while the node is away.
        let world = &self.fleet.world;
        world
            .clock
            .skip(world.plan.quiet_ms() * UnixNanos::PER_MILLI);
        self.pass(for_ms / 2)?;
        self.end_faults();
        self.finish("liveness", &|_| None)
    }
}
