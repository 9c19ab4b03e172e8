//! Saves the trusted time, asks the other nodes after a leap, and reports and ends the pause of expiry.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::gauge;
use spandrel_model::amount::{SECONDS_PER_DAY, counted};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::UnixNanos;
use spandrel_raft::ClusterState;
use spandrel_runtime::{Env, wire};
use tokio::sync::Mutex;
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::record::{TimeRecord, are_apart};
use super::{GuardedClock, History, known_hours};
use crate::limits::{CLOCK_RECORD_NANOS, DESCRIBE_MS, HOUSEKEEPING_TICK_MS, REJOIN_CALL_MS};
use crate::membership::Member;
use crate::options::NodeOptions;

const FILE: &str = "clock";

/// Gives a new directory the time with which its first start compares the clock.
pub(crate) async fn record_time(env: &Env, data_dir: &Path, time: UnixNanos) -> io::Result<()> {
    save(env, data_dir.join(FILE), TimeRecord::trusting(time)).await
}

async fn save(env: &Env, path: PathBuf, record: TimeRecord) -> io::Result<()> {
    let disk = Arc::clone(&env.disk);
    env.block(move || disk.write_atomically(&path, &record.encode()))
        .await
}

/// The record for a new or upgraded node, which has none.
fn derive_record(state: &ClusterState, bucket_nanos: u64) -> Option<TimeRecord> {
    let mut history = History::new(bucket_nanos);
    history.read(known_hours(state).into_iter().rev());
    Some(TimeRecord::trusting(
        history.trusted_hour()?.start(bucket_nanos),
    ))
}

pub(crate) struct ClockWatch {
    pub(crate) clock: Arc<GuardedClock>,
    env: Env,
    member: Member,
    path: PathBuf,
    /// The record that this process has last tried to save. It is locked during a round.
    saved: Mutex<Option<TimeRecord>>,
}

impl ClockWatch {
    /// Compares the clock with its record. This must end before the node stores or deletes anything by the time.
    pub(crate) async fn open(
        clock: Arc<GuardedClock>,
        env: &Env,
        member: &Member,
        options: &NodeOptions,
    ) -> Arc<Self> {
        let path = options.data_dir.join(FILE);
        let (disk, file) = (Arc::clone(&env.disk), path.clone());
        let bytes = env.block(move || disk.read(&file)).await;
        let stored = bytes.ok().and_then(|bytes| TimeRecord::decode(&bytes));
        let derived = || derive_record(&member.settings.state(), options.bucket_nanos);
        if let Some(earlier) = stored.or_else(derived) {
            clock.update(|record| *record = earlier);
        }
        let watch = Self {
            clock,
            env: env.clone(),
            member: member.clone(),
            path,
            saved: Mutex::default(),
        };
        if stored.is_none() && member.settings.state().nodes.len() > 1 {
            watch.inherit_time().await;
        }
        watch.round().await;
        Arc::new(watch)
    }

    /// Takes the earliest time that a member trusts, if any answers. They know better than the hours whether a pause has
    /// begun or ended, and a node that has not seen a leap must not outvote them.
    async fn inherit_time(&self) {
        // The registration has needed only one of the sessions.
        let mut peers = self.member.link.peers();
        let linked = peers.wait_for(|all| all.values().any(|peer| peer.connected));
        let _ = tokio::time::timeout(Duration::from_millis(REJOIN_CALL_MS), linked).await;
        let readings = self.ask(None).await;
        if let Some(time) = readings.iter().map(|other| UnixNanos(other.trusted)).min() {
            self.clock
                .update(|record| *record = TimeRecord::trusting(time));
        }
    }

    pub(crate) async fn keep_watching(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(HOUSEKEEPING_TICK_MS)).await;
            self.round().await;
        }
    }

    /// The reason and the remedy, while expiry is paused.
    pub(crate) fn pause(&self) -> Option<String> {
        let record = self.clock.read();
        record.pauses_expiry().then(|| format!(
            "{}. If the clock is wrong, correct it. If it is right, run `spandrel retention resume`, or wait until the node has run for a day",
            describe(record)
        ))
    }

    /// Ends the pause on this node, and on all nodes whose clocks agree with its clock.
    pub(crate) async fn resume(&self, accepts_loss: bool) -> Result<(), PortError> {
        let (majority, record) = (self.round().await, self.clock.read());
        if record.has_leapt() && majority.is_some() {
            let message = "most nodes have another time than this one: correct the clocks that are wrong, and expiry resumes by itself";
            return Err(PortError::new(ErrorClass::Invalid, "clock", message));
        }
        if !accepts_loss {
            let message = format!(
                "{}. All traces and archives that have expired by this clock would be deleted: check the date on its machine, and confirm it with --i-accept-loss",
                describe(record)
            );
            return Err(PortError::new(ErrorClass::Invalid, "loss", message));
        }
        self.clock.update(|current| current.confirm(record.shown));
        self.ask(Some(record.shown)).await;
        self.round().await;
        Ok(())
    }

    /// After a leap, it returns the time of a majority that did not leap, if there is one.
    async fn round(&self) -> Option<UnixNanos> {
        let mut saved = self.saved.lock().await;
        let nodes = self.member.settings.state().nodes.len();
        let majority = if self.clock.read().has_leapt() {
            self.consult(nodes).await
        } else {
            // A member that runs keeps its time through a leap, until it has asked the others.
            self.clock.ignores_leap.store(nodes > 1, Ordering::Relaxed);
            None
        };
        let record = self.clock.read();
        gauge!("spandrel_expiry_paused").set(f64::from(u8::from(record.pauses_expiry())));
        let has_turned = saved.is_some_and(TimeRecord::pauses_expiry) != record.pauses_expiry();
        if has_turned {
            match self.pause() {
                Some(reason) => tracing::warn!("expiry is paused: {reason}"),
                None => tracing::info!("expiry has resumed"),
            }
        }
        let is_old =
            |saved: TimeRecord| saved.trusted.0.abs_diff(record.trusted.0) >= CLOCK_RECORD_NANOS;
        if has_turned || saved.is_none_or(is_old) {
            *saved = Some(record);
            if let Err(error) = save(&self.env, self.path.clone(), record).await {
                tracing::warn!(%error, "the time was not recorded");
            }
        }
        majority
    }

    /// Takes the latest time that a majority has reached without a leap, and returns it. If most clocks have leapt
    /// together, as after a long stop, the node goes by them for everything but expiry.
    async fn consult(&self, nodes: usize) -> Option<UnixNanos> {
        let (readings, shown) = (self.ask(None).await, self.clock.read().shown);
        let steady = readings.iter().filter(|reading| !reading.has_leapt);
        let mut times: Vec<_> = steady.map(|reading| UnixNanos(reading.now)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        let majority = times.get(nodes / 2).copied();
        let alike = readings
            .iter()
            .filter(|reading| !are_apart(UnixNanos(reading.now), shown));
        if let Some(time) = majority {
            self.clock.update(|record| record.confirm(time));
            self.clock.ignores_leap.store(true, Ordering::Relaxed);
        } else if alike.count() >= nodes / 2 {
            self.clock.ignores_leap.store(false, Ordering::Relaxed);
        }
        majority
    }

    async fn ask(&self, confirmed: Option<UnixNanos>) -> Vec<wire::ClockReading> {
        let confirmed = confirmed.map(|time| time.0);
        let body = Some(Request::Clock(wire::ClockRequest { confirmed }));
        let request = wire::TenantsRequest { body };
        let answers = self.member.call_all(&request, DESCRIBE_MS).await;
        let bodies = answers.into_iter().filter_map(|(_, got)| got.ok()?.body);
        let readings = bodies.filter_map(|answer| match answer {
            Answer::Clock(reading) => Some(reading),
            _ => None,
        });
        readings.collect()
    }
}

fn describe(record: TimeRecord) -> String {
    let hours = record.shown.since(record.trusted) / (SECONDS_PER_DAY / 24 * UnixNanos::PER_SECOND);
    if hours == 0 {
        return "the clock of this node has not leapt ahead".to_owned();
    }
    let (days, hours) = (
        counted(hours / 24, "day", "days"),
        counted(hours % 24, "hour", "hours"),
    );
    format!("the clock of this node is {days} and {hours} beyond the last time that it recorded")
}
