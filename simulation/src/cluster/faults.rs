//! Starts and ends the faults, by kind.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use spandrel_raft::ClusterState;
use spandrel_storage::disk::{Disk, DiskImage, SimulatedDisk};

use super::driver::{DISK_BYTES, Driver, RESTART_MS};
use super::fleet::Order;
use super::machine::Presence;
use super::plan::Planned;
use super::streams::host;
use crate::faults::FaultKind;
use crate::process::data_dir;

/// Most milliseconds between two kills of a restart storm.
const STORM_MS: u64 = 1_500;
/// Milliseconds after the start of a node within which the others may still take it out of the in-sync sets, because they
/// have missed it. The loss of another disk would then be a second fault.
const REJOIN_MS: u64 = 1_000;
/// Most disk operations until the power fails.
const POWER_OPERATIONS: u64 = 3_000;
/// Bytes of a page of redb.
const REDB_PAGE: usize = 4_096;
/// Attempts to find two pages that differ.
const MISDIRECTIONS: u32 = 200;

impl Driver {
    pub(super) fn begin_fault(&mut self, planned: &Planned) {
        let (kind, place) = (planned.kind, planned.place);
        self.fleet.world.note(format!(
            "fault of node {} for {} ms: {kind} {}",
            place + 1,
            planned.for_ms,
            planned.amount
        ));
        if self.machines[place].presence != Presence::Here {
            return;
        }
        if self.runs(place) && self.strike(planned) {
            self.fleet.fired(kind);
        } else {
            self.prepare(planned);
        }
    }

    /// Begins a fault that affects a running process at once. False when it is of another kind or had no effect.
    fn strike(&mut self, planned: &Planned) -> bool {
        let (place, other) = (planned.place, planned.other);
        let again_ms = self.now_ms() + planned.for_ms;
        match planned.kind {
            FaultKind::Kill => self.end(place, again_ms),
            FaultKind::PowerLoss if planned.amount.is_multiple_of(2) => {
                self.power_off(place, again_ms);
            }
            FaultKind::SlowDisk => self.fleet.set_slow(place, planned.amount),
            FaultKind::HungDisk => self.fleet.hang(place, again_ms),
            FaultKind::Rot => {
                self.end(place, again_ms);
                if planned.amount.is_multiple_of(2) {
                    return self.rot(place);
                }
                if self.misdirect(place) {
                    self.fleet.fired(FaultKind::Misdirected);
                }
                return false;
            }
            FaultKind::LostIndex => {
                self.end(place, again_ms);
                return self.delete_index(place);
            }
            FaultKind::ClockSkew | FaultKind::ClockJump | FaultKind::ClockDrift => {
                self.fleet.world.exemptions().clocks_differ = true;
                let clock = &self.fleet.clocks[place];
                match planned.kind {
                    FaultKind::ClockDrift => clock.drift(planned.offset_ms()),
                    _ => clock.set_offset_ms(planned.offset_ms()),
                }
            }
            FaultKind::Isolation => self.network.cut_off(&[place]),
            FaultKind::Partition => self.network.cut_off(&[place, other]),
            FaultKind::OneWay => self.network.sim.partition_oneway(host(place), host(other)),
            FaultKind::Held => self.network.sim.hold(host(place), host(other)),
            FaultKind::SlowLink => self.network.slow(place, other, planned.amount),
            FaultKind::Jitter => self.network.jitter(place, other, planned.amount),
            FaultKind::LossyLink => {
                let per_mille = u32::try_from(planned.amount).unwrap_or_default();
                self.network.lose(place, other, per_mille);
            }
            FaultKind::HalfOpen => {
                self.network.cut_off(&[place]);
                if let Some(kernel) = self.kernel(place) {
                    kernel.sever();
                }
            }
            _ => return false,
        }
        true
    }

    /// Begins the other faults. Each is counted when it takes effect.
    fn prepare(&mut self, planned: &Planned) {
        let (place, amount, runs) = (planned.place, planned.amount, self.runs(planned.place));
        let fleet = Arc::clone(&self.fleet);
        match planned.kind {
            FaultKind::PowerLoss if runs => {
                let operations = amount % POWER_OPERATIONS + 1;
                fleet.arm(place, |disk| disk.fail_power_after(operations));
            }
            FaultKind::Blackout => self.blackout(planned.for_ms),
            FaultKind::Stop if self.serves(place) => {
                self.machines[place].stops = true;
                fleet.stop(place);
            }
            FaultKind::Pause if runs => {
                self.machines[place].paused_until_ms = self.now_ms() + planned.for_ms;
            }
            FaultKind::RestartStorm if runs => {
                self.machines[place].storm = amount;
                self.end(place, self.now_ms() + 100);
            }
            FaultKind::CrashInStart => {
                self.end(place, self.now_ms() + 100);
                self.machines[place].dies_after = Some(amount);
            }
            FaultKind::FailedSync => fleet.arm(place, |disk| disk.fail_sync(amount)),
            FaultKind::FailedWrite => fleet.arm(place, |disk| disk.fail_write(amount)),
            FaultKind::FailedRead => fleet.arm(place, |disk| disk.fail_read(amount)),
            FaultKind::FullDisk => {
                let used = fleet.disks[place].used_bytes();
                fleet.disks[place].set_capacity(used + amount);
            }
            FaultKind::LostDisk | FaultKind::Leave => self.postponed.push(planned.clone()),
            FaultKind::OldDisk if self.serves(place) => {
                let image = fleet.disks[place].image();
                fleet.places()[place].image = Some(image);
                // The node takes a new start id when it restarts, or while it runs.
                if amount.is_multiple_of(2) {
                    self.end(place, self.now_ms() + RESTART_MS / 4);
                }
            }
            FaultKind::Join => {
                let mut machines = self.machines.iter_mut();
                let later = machines.find(|machine| machine.presence == Presence::Later);
                if let Some(machine) = later {
                    machine.presence = Presence::Here;
                    fleet.fired(FaultKind::Join);
                }
            }
            FaultKind::PolicyChange => {
                fleet.order(place, Order::ChangePolicy);
            }
            FaultKind::MemoryPressure if runs => {
                fleet.places()[place].small_pool = Some(amount);
                fleet.world.exemptions().had_small_pool = true;
                self.end(place, self.now_ms() + RESTART_MS / 4);
            }
            _ => {}
        }
    }

    pub(super) fn end_fault(&mut self, planned: &Planned) {
        let (place, other) = (planned.place, planned.other);
        let fleet = Arc::clone(&self.fleet);
        match planned.kind {
            FaultKind::FullDisk => fleet.disks[place].set_capacity(DISK_BYTES),
            FaultKind::SlowDisk => fleet.set_slow(place, 0),
            FaultKind::HungDisk => fleet.hang(place, 0),
            FaultKind::ClockSkew | FaultKind::ClockJump | FaultKind::ClockDrift => {
                fleet.clocks[place].set_offset_ms(0)
            }
            FaultKind::Isolation | FaultKind::HalfOpen => self.network.reconnect(&[place]),
            FaultKind::Partition => self.network.reconnect(&[place, other]),
            FaultKind::OneWay => self.network.sim.repair_oneway(host(place), host(other)),
            FaultKind::Held => self.network.sim.release(host(place), host(other)),
            FaultKind::SlowLink | FaultKind::Jitter | FaultKind::LossyLink => {
                self.network.restore(place, other);
            }
            FaultKind::OldDisk => self.postponed.push(planned.clone()),
            FaultKind::MemoryPressure => {
                fleet.places()[place].small_pool = None;
                fleet.stop(place);
            }
            _ => {}
        }
    }

    /// Ends all faults, and restarts the nodes that are down.
    pub(super) fn end_faults(&mut self) {
        self.network.restore_all();
        self.fleet.world.store.end_faults();
        self.postponed.clear();
        let now = self.now_ms();
        for place in 0..self.machines.len() {
            self.fleet.clocks[place].set_offset_ms(0);
            self.fleet.disks[place].set_capacity(DISK_BYTES);
            self.fleet.set_slow(place, 0);
            self.fleet.hang(place, 0);
            self.fleet.arm(place, |disk| disk.disarm());
            let machine = &mut self.machines[place];
            machine.storm = 0;
            machine.dies_after = None;
            machine.paused_until_ms = machine.paused_until_ms.min(now + 1);
            machine.again_ms = machine.again_ms.min(now + RESTART_MS);
            let is_small = self.fleet.places()[place].small_pool.take().is_some();
            if is_small || self.fleet.places()[place].now.has_disk_fault {
                // redb repeats the first error of a file until the process restarts.
                self.fleet.stop(place);
            }
        }
    }

    fn blackout(&mut self, for_ms: u64) {
        let running = self.here().into_iter().filter(|place| self.runs(*place));
        let running: Vec<usize> = running.collect();
        for place in &running {
            let again_ms = self.now_ms() + self.fleet.below(for_ms + 1);
            self.power_off(*place, again_ms);
        }
        if running.len() > 1 {
            self.fleet.fired(FaultKind::Blackout);
        }
    }

    /// Plans the next kill of a restart storm when its process begins.
    pub(super) fn plan_next_kill(&mut self, place: usize) {
        if self.machines[place].storm > 0 {
            self.machines[place].dies_at_ms = self.now_ms() + 5 + self.fleet.below(STORM_MS);
        }
    }

    pub(super) fn storm(&mut self, place: usize, now: u64) {
        let machine = &self.machines[place];
        if machine.storm == 0 || machine.process.is_none() || now < machine.dies_at_ms {
            return;
        }
        self.machines[place].storm -= 1;
        if self.machines[place].storm == 0 {
            self.fleet.fired(FaultKind::RestartStorm);
        }
        let again_ms = now + self.fleet.below(200);
        self.end(place, again_ms);
    }

    /// Starts a postponed fault that removes data, once the other nodes have all of it.
    pub(super) fn begin_postponed(&mut self, state: &ClusterState) {
        let (here, now) = (self.here(), self.fleet.world.elapsed_ms());
        let has_rejoined = |place: &usize| {
            self.serves(*place) && self.fleet.places()[*place].now.started_ms + REJOIN_MS <= now
        };
        let waits = self.postponed.is_empty()
            || !self.leaving.is_empty()
            || !here.iter().all(has_rejoined)
            || self.fleet.incomplete_reason(state, here.len()).is_some();
        if waits {
            return;
        }
        let planned = self.postponed.remove(0);
        let (place, fleet) = (planned.place, Arc::clone(&self.fleet));
        fleet.note(place, &format!("{} strikes now", planned.kind));
        match planned.kind {
            FaultKind::LostDisk => {
                self.end(place, self.now_ms() + planned.for_ms);
                self.wipe(place);
                *fleet.disk_lost_ms.lock() = Some(now);
                fleet.fired(FaultKind::LostDisk);
            }
            FaultKind::Leave => {
                self.leaving.push(place);
                fleet.order(place, Order::Leave);
            }
            FaultKind::OldDisk => {
                let image = fleet.places()[place].image.take();
                let node = fleet.places()[place].node;
                let start_id = node.and_then(|node| state.start_ids.get(&node)).copied();
                let image = image.filter(|image| {
                    start_id.is_some_and(|start_id| !has_start_id(image, start_id))
                });
                let Some(image) = image else { return };
                self.end(place, self.now_ms() + RESTART_MS);
                self.note_keeps();
                fleet.disks[place].restore(&image);
                fleet.places()[place].is_image = true;
            }
            _ => {}
        }
    }

    /// Flips bits in blocks and indexes. False when there are none.
    fn rot(&mut self, place: usize) -> bool {
        let disk = &self.fleet.disks[place];
        let files = files_in(disk, &["blocks", "index"]);
        let mut has_rotted = false;
        for _ in 0..1 + self.fleet.below(3) {
            let Some(path) = self.one_of(&files) else {
                return false;
            };
            let offset = self.fleet.below(disk.len_of(path).unwrap_or_default());
            let mask = 1 << self.fleet.below(8);
            if disk.flip(path, offset, mask) {
                self.note_damage(place, &format!("{} rots at {offset}", path.display()));
                has_rotted = true;
            }
        }
        has_rotted
    }

    /// Copies a page of a block over another one. False when that changes nothing.
    fn misdirect(&mut self, place: usize) -> bool {
        let disk = &self.fleet.disks[place];
        let Some(path) = self.one_of(&files_in(disk, &["blocks"])).cloned() else {
            return false;
        };
        let pages = disk.len_of(&path).unwrap_or_default() / REDB_PAGE as u64;
        // Most of a small file has never been written.
        for _ in 0..MISDIRECTIONS {
            let [from, to] = [(); 2].map(|()| self.fleet.below(pages) * REDB_PAGE as u64);
            if disk.misdirect(&path, from, to, REDB_PAGE) {
                let name = path.display();
                self.note_damage(place, &format!("{name}: what is at {from} is at {to}, too"));
                return true;
            }
        }
        false
    }

    fn one_of<'a>(&self, paths: &'a [PathBuf]) -> Option<&'a PathBuf> {
        let number = self.fleet.below(paths.len() as u64);
        paths.get(usize::try_from(number).unwrap_or_default())
    }

    fn note_damage(&self, place: usize, what: &str) {
        self.fleet.note(place, what);
        let node = self.fleet.places()[place].node;
        self.fleet.world.exemptions().rotted.extend(node);
        crate::panics::expect_damage();
    }

    /// Deletes the index. False when there is none.
    fn delete_index(&mut self, place: usize) -> bool {
        let index = data_dir().join("index");
        let disk = &self.fleet.disks[place];
        let is_there = |path: &Path| path.starts_with(&index);
        let found = disk.paths().iter().any(|path| is_there(path));
        let removed = disk
            .remove_dir_all(&index)
            .and_then(|()| disk.sync_dir(&index));
        if let Err(error) = removed {
            self.fleet
                .note(place, &format!("the index cannot be deleted: {error}"));
        }
        found
    }
}

/// The files of some directories of a node.
pub(super) fn files_in(disk: &SimulatedDisk, dirs: &[&str]) -> Vec<PathBuf> {
    let dirs: Vec<PathBuf> = dirs.iter().map(|dir| data_dir().join(dir)).collect();
    let paths = disk.paths().into_iter();
    paths
        .filter(|path| dirs.iter().any(|dir| path.starts_with(dir)))
        .collect()
}

/// Whether an image contains this start id: the cluster then cannot tell it from the node itself.
fn has_start_id(image: &DiskImage, start_id: u64) -> bool {
    let identity = image.file(&data_dir().join("identity.json"));
    let identity = identity.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok());
    let start_ids = identity
        .as_ref()
        .and_then(|identity| identity["lives"].as_array());
    start_ids.is_none_or(|start_ids| {
        start_ids
            .iter()
            .any(|known| known.as_u64() == Some(start_id))
    })
}
