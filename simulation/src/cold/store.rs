//! The store of a run, which outlives all processes: its objects, the writes on their way, and its faults.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use spandrel_storage::archive::names;

use super::{ColdEvent, ColdPlan};
use crate::disk::ProcessDisk;
use crate::random::{Stream, stream};
use crate::world::World;

/// Milliseconds of an outage.
const OUTAGE_MS: std::ops::Range<u64> = 500..8_000;

/// Objects by name.
pub(crate) type Objects = BTreeMap<String, Bytes>;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Put,
    Get,
    GetRange,
    List,
    Delete,
}

impl Operation {
    fn can_suffer(self, fault: ColdEvent) -> bool {
        match fault {
            ColdEvent::LostAnswer | ColdEvent::LateWrite => {
                matches!(self, Self::Put | Self::Delete)
            }
            ColdEvent::DamagedWrite | ColdEvent::Full => self == Self::Put,
            ColdEvent::DamagedRead => matches!(self, Self::Get | Self::GetRange),
            ColdEvent::Denied => matches!(self, Self::Put | Self::Delete | Self::List),
            _ => true,
        }
    }
}

/// A write on its way to the store.
pub(super) struct Write {
    pub(super) name: String,
    /// `None` deletes the object.
    pub(super) content: Option<Bytes>,
    pub(super) arrives_ms: u64,
    /// It goes to the directory that hides the store.
    pub(super) is_unmounted: bool,
    /// The disk of its process, which knows whether that has ended.
    pub(super) sender: ProcessDisk,
}

pub(crate) struct SimulatedStore(Mutex<State>);

struct State {
    plan: Option<ColdPlan>,
    random: ChaCha8Rng,
    objects: Objects,
    /// The content of the mount point.
    unmounted: Objects,
    /// The writes on their way, by their numbers.
    writes: BTreeMap<u64, Write>,
    next_write: u64,
    has_faults: bool,
    /// The last outage, and its end in milliseconds.
    outage: Option<(ColdEvent, u64)>,
    crashes_left: u32,
    has_begun_move: bool,
}

impl SimulatedStore {
    pub(crate) fn new(seed: u64, plan: Option<ColdPlan>) -> Self {
        let store = Self(Mutex::new(State {
            plan,
            random: stream(seed, Stream::Store),
            objects: Objects::new(),
            unmounted: Objects::new(),
            writes: BTreeMap::new(),
            next_write: 0,
            has_faults: false,
            outage: None,
            crashes_left: 0,
            has_begun_move: false,
        }));
        store.begin_faults();
        store
    }

    /// Begins a period of faults and crashes, if the run has a cold tier.
    pub(crate) fn begin_faults(&self) {
        let mut state = self.0.lock();
        state.has_faults = state.plan.is_some();
        state.crashes_left = state.plan.as_ref().map_or(0, |plan| plan.crashes);
    }

    /// From now on requests succeed at once. Late writes still arrive.
    pub(crate) fn end_faults(&self) {
        let mut state = self.0.lock();
        (state.has_faults, state.outage, state.crashes_left) = (false, None, 0);
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.0.lock().has_faults
    }

    /// Whether an answer may lack something because of the cold tier: faults strike, and hours may have moved.
    pub(crate) fn may_fail_queries(&self) -> bool {
        let state = self.0.lock();
        state.has_faults && state.has_begun_move
    }

    pub(super) fn begin_move(&self) {
        self.0.lock().has_begun_move = true;
    }

    /// A random number below `bound`.
    pub(super) fn below(&self, bound: u64) -> u64 {
        self.0.lock().random.random_range(0..bound.max(1))
    }

    /// The milliseconds of one way of a request.
    pub(super) fn draw_latency_ms(&self) -> u64 {
        let state = &mut *self.0.lock();
        let plan = state.plan.as_ref().filter(|_| state.has_faults);
        plan.map_or(0, |plan| state.random.random_range(0..=plan.latency_ms))
    }

    /// The fault of a request. It has at most one: no client could notice a damaged write that arrives after its repetition
    /// was verified.
    pub(super) fn draw_fault(&self, operation: Operation, now_ms: u64) -> Option<ColdEvent> {
        let state = &mut *self.0.lock();
        let plan = state.plan.as_ref().filter(|_| state.has_faults)?;
        if let Some((outage, _)) = state.outage.filter(|(_, until_ms)| now_ms < *until_ms) {
            return operation.can_suffer(outage).then_some(outage);
        }
        let (&fault, _) = plan.faults.iter().find(|(fault, rate)| {
            operation.can_suffer(**fault) && state.random.random_range(0..1_000) < **rate
        })?;
        if fault.is_outage() {
            state.outage = Some((fault, now_ms + state.random.random_range(OUTAGE_MS)));
        }
        Some(fault)
    }

    /// Whether a node crashes at a point that has this rate per 1,000 passes.
    pub(super) fn draw_crash(&self, rate: u32) -> bool {
        let mut state = self.0.lock();
        let crashes = state.crashes_left > 0 && state.random.random_range(0..1_000) < rate;
        state.crashes_left -= u32::from(crashes);
        crashes
    }

    /// Flips a bit, or cuts the end off.
    pub(super) fn damage(&self, bytes: &Bytes) -> Bytes {
        let random = &mut self.0.lock().random;
        let (mut bytes, at) = (bytes.to_vec(), random.random_range(0..bytes.len().max(1)));
        match bytes.get_mut(at) {
            Some(byte) if random.random_bool(0.8) => *byte ^= 1 << random.random_range(0..8),
            _ => bytes.truncate(at),
        }
        bytes.into()
    }

    /// Sends a write on its way, and returns its number.
    pub(super) fn send(&self, write: Write) -> u64 {
        let mut state = self.0.lock();
        state.next_write += 1;
        let number = state.next_write;
        state.writes.insert(number, write);
        number
    }

    /// Applies the writes whose time has come, and the one with this number.
    pub(super) fn receive(&self, world: &World, number: Option<u64>) {
        let (state, now_ms) = (&mut *self.0.lock(), world.elapsed_ms());
        let is_due =
            |its: &u64, write: &mut Write| write.arrives_ms <= now_ms || Some(*its) == number;
        let mut due: Vec<(u64, Write)> = state.writes.extract_if(.., is_due).collect();
        due.sort_by_key(|(_, write)| write.arrives_ms);
        for (_, write) in due {
            if write.sender.is_dead() {
                world.fired(ColdEvent::WriteAfterCrash);
            }
            let objects = if write.is_unmounted {
                &mut state.unmounted
            } else {
                &mut state.objects
            };
            if let Some(content) = write.content {
                objects.insert(write.name, content);
            } else if objects.remove(&write.name).is_some()
                && names::archive_of_head(&write.name).is_some()
            {
                world.fired(ColdEvent::ArchiveExpired);
            }
        }
    }

    /// Reads the objects, or those of the mount point.
    pub(super) fn read<T>(
        &self,
        world: &World,
        is_unmounted: bool,
        read: impl FnOnce(&Objects) -> T,
    ) -> T {
        self.receive(world, None);
        let state = self.0.lock();
        read(if is_unmounted {
            &state.unmounted
        } else {
            &state.objects
        })
    }

    /// The objects as they are, for the checkers.
    pub(crate) fn objects(&self, world: &World) -> Objects {
        self.read(world, false, Objects::clone)
    }
}
