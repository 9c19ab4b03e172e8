//! Runs a cluster with its clients, and injects one fault after the other.

use std::path::Path;
use std::time::{Duration, Instant};

use spandrel_chaos::attempts::{AttemptLog, millis};
use spandrel_chaos::cluster_process::{CLUSTER_POLICY, ClusterOptions, ClusterProcess, Wiring};
use spandrel_chaos::examination::{Examination, examine};
use spandrel_chaos::limits::SMALL_DISK_RESERVE_BYTES;
use spandrel_chaos::load::{Load, LoadReport, now};
use spandrel_chaos::node_process::{ClockKind, DiskKind, MachineOptions};
use spandrel_chaos::observe::Receipts;
use spandrel_model::ids::UnixNanos;

use super::limits::{
    CALM, CLIENTS, CLOCK_STEP, FIRST_REQUESTS, FURTHER_REQUESTS, FURTHEST_AHEAD, SLOW_DELAY,
};
use super::nemesis::{Nemeses, Nemesis, Schedule, Stroke};
use super::report::{Fault, Setup};
use super::rot::rot;
use super::shift::Shift;

/// Flags of every node. The recovery window covers the longest run, at the end of which dropped traces are fetched.
const ARGUMENTS: [&str; 2] = ["--memory=368MiB", "--journal-recovery-window=3h"];

/// The disks and clocks that nodes need for these faults.
pub(crate) fn machine(nemeses: &Nemeses) -> MachineOptions {
    MachineOptions {
        disk: if nemeses.contains(Nemesis::DiskFull) {
            DiskKind::Small
        } else {
            DiskKind::Shared
        },
        clock: if nemeses.contains(Nemesis::Clock) {
            ClockKind::Shifted
        } else {
            ClockKind::System
        },
    }
}

/// The results of a run.
#[derive(Debug)]
pub(crate) struct Ending {
    /// The faults, with their times.
    pub(crate) faults: Vec<Fault>,
    /// Spans that were acknowledged, each counted once.
    pub(crate) acknowledged_spans: usize,
    /// The results of the clients.
    pub(crate) load: LoadReport,
    /// Whether the cluster settled after each fault.
    pub(crate) settled: anyhow::Result<()>,
    /// Whether no client has failed.
    pub(crate) clients: anyhow::Result<()>,
    /// Whether every node's answers keep the promises.
    pub(crate) examined: anyhow::Result<()>,
}

/// Why the faults ended early.
enum Failure {
    Cluster(anyhow::Error),
    Clients(anyhow::Error),
}

/// A cluster under load.
pub(crate) struct Trial {
    cluster: ClusterProcess,
    load: Load,
    /// No span starts before.
    start: UnixNanos,
    /// The start of all times in the report.
    since: Instant,
    faults: Vec<Fault>,
}

impl Trial {
    /// Starts a cluster and its clients. Returns when the cluster has settled and the first requests were acknowledged.
    ///
    /// # Errors
    /// When that fails.
    pub(crate) async fn start(setup: &Setup, history: &Path) -> anyhow::Result<Self> {
        let start = now()?;
        let mut network_faults = [Nemesis::Partition, Nemesis::Slow].into_iter();
        let needs_proxies = network_faults.any(|nemesis| setup.nemeses.contains(nemesis));
        let copies = format!("--replication={}", setup.copies);
        let cluster = ClusterProcess::start(ClusterOptions {
            nodes: setup.nodes,
            seeds: &[&copies, "--shards=16"],
            arguments: &ARGUMENTS,
            policy: CLUSTER_POLICY,
            wiring: if needs_proxies {
                Wiring::Proxied
            } else {
                Wiring::Direct
            },
            machine: machine(&setup.nemeses),
        })
        .await?;
        let mut load = Load::new(CLIENTS, setup.seed, start);
        for place in 0..setup.nodes {
            load.add_target(cluster.node(place).ports().otlp_grpc);
        }
        let since = Instant::now();
        load.note_attempts(AttemptLog::create(history, since)?);
        load.run();
        load.wait_for(FIRST_REQUESTS).await?;
        Ok(Self {
            cluster,
            load,
            start,
            since,
            faults: Vec::new(),
        })
    }

    /// Injects faults until the time is over; then judges the cluster.
    ///
    /// # Errors
    /// When the history of the clients cannot be written. Failures of the cluster are part of the result.
    pub(crate) async fn run(mut self, setup: &Setup) -> anyhow::Result<Ending> {
        let (mut settled, mut clients) = match self.inject_until_the_end(setup).await {
            Ok(()) => (Ok(()), Ok(())),
            Err(Failure::Cluster(error)) => (Err(error), Ok(())),
            Err(Failure::Clients(error)) => (Ok(()), Err(error)),
        };
        if settled.is_ok() {
            settled = self.settle(0).await;
        }
        let stopped = self.load.stop().await;
        clients = clients.and(stopped);
        self.load.finish_attempts()?;
        let history = self.load.history();
        let traces = history.traces().count();
        let nodes = self.cluster.len();
        self.say(&format!("{nodes} nodes are asked for {traces} traces"));
        let places: Vec<usize> = (0..nodes).collect();
        let mut examination = Examination::new(self.start, Receipts::Complete);
        if setup.nemeses.contains(Nemesis::Clock) {
            // Traces that arrived while a clock was ahead are decided only once the right time reaches theirs.
            examination.decided_deadline += FURTHEST_AHEAD;
        }
        let answers = examine(&self.cluster, &places, &history, examination).await;
        Ok(Ending {
            acknowledged_spans: history.acknowledged_spans(),
            load: self.load.report(),
            settled,
            clients,
            examined: answers.map(drop),
            faults: self.faults,
        })
    }

    async fn inject_until_the_end(&mut self, setup: &Setup) -> Result<(), Failure> {
        let mut schedule = Schedule::new(setup.nemeses.clone(), setup.seed);
        let end = Duration::from_secs(60 * setup.minutes);
        while self.since.elapsed() < end {
            match schedule.next(self.cluster.len()) {
                Some(stroke) => self.inject(stroke).await?,
                // Only the load continues.
                None => tokio::time::sleep(CALM).await,
            }
            let served = self.load.wait_for(FURTHER_REQUESTS).await;
            served.map_err(Failure::Clients)?;
        }
        Ok(())
    }

    /// Injects one fault, and waits until the cluster has settled and stays so for a while.
    async fn inject(&mut self, stroke: Stroke) -> Result<(), Failure> {
        let (nemesis, victim) = (stroke.nemesis, stroke.victim);
        self.say(&format!(
            "{} strikes place {victim} for {:?}",
            nemesis.as_str(),
            stroke.hold
        ));
        let asked = usize::from(victim == 0);
        self.inject_one(stroke).await.map_err(Failure::Cluster)?;
        self.say("settled");
        tokio::time::sleep(CALM).await;
        self.settle(asked).await.map_err(Failure::Cluster)
    }

    async fn inject_one(&mut self, stroke: Stroke) -> anyhow::Result<()> {
        let place = self.faults.len();
        self.faults.push(Fault::new(stroke, self.now_ms()));
        self.strike(stroke).await?;
        let id = self.cluster.id(stroke.victim).to_owned();
        self.hold(stroke).await?;
        self.heal(stroke).await?;
        let healed_ms = self.now_ms();
        if let Some(fault) = self.faults.get_mut(place) {
            fault.node = id;
            fault.healed_ms = Some(healed_ms);
        }
        self.settle(usize::from(stroke.victim == 0)).await?;
        let settled_ms = self.now_ms();
        if let Some(fault) = self.faults.get_mut(place) {
            fault.settled_ms = Some(settled_ms);
        }
        Ok(())
    }

    async fn strike(&mut self, stroke: Stroke) -> anyhow::Result<()> {
        let victim = stroke.victim;
        match stroke.nemesis {
            Nemesis::Kill => self.cluster.node_mut(victim).kill(),
            Nemesis::Pause => self.cluster.node(victim).pause(),
            Nemesis::Partition => {
                self.cluster.wires()?.cut_off(victim);
                Ok(())
            }
            Nemesis::Slow => {
                self.cluster.wires()?.slow_down(victim, SLOW_DELAY);
                Ok(())
            }
            Nemesis::Rot => {
                self.cluster.node_mut(victim).kill()?;
                let directory = self.cluster.node(victim).data_dir();
                let done = rot(&directory, millis(stroke.hold))?;
                self.say(done.as_deref().unwrap_or("there is nothing that could rot"));
                Ok(())
            }
            Nemesis::Restart => self.cluster.node_mut(victim).stop().await,
            Nemesis::Upgrade => self.cluster.stop_all().await,
            Nemesis::DiskFull => self.fill_disk(stroke),
            // `hold` sets the clock.
            Nemesis::Clock => Ok(()),
            Nemesis::Leave => {
                let asked = usize::from(victim == 0);
                self.cluster.leave(victim, asked).await?;
                self.say("it has left");
                Ok(())
            }
            Nemesis::Join => {
                let joined = self.cluster.join().await?;
                let otlp = self.cluster.node(joined).ports().otlp_grpc;
                self.load.add_target(otlp);
                Ok(())
            }
        }
    }

    /// Fills the disk until three quarters of the node's reserve are left, a quarter, or nothing.
    fn fill_disk(&self, stroke: Stroke) -> anyhow::Result<()> {
        let room_bytes = match millis(stroke.hold) % 3 {
            0 => 0,
            1 => SMALL_DISK_RESERVE_BYTES / 4,
            _ => SMALL_DISK_RESERVE_BYTES / 4 * 3,
        };
        let disk = self.cluster.node(stroke.victim).disk()?;
        let before = disk.free_bytes()?;
        disk.fill(room_bytes)?;
        self.say(&format!(
            "of {before} bytes of its disk {room_bytes} are left"
        ));
        Ok(())
    }

    async fn hold(&self, stroke: Stroke) -> anyhow::Result<()> {
        if stroke.nemesis != Nemesis::Clock {
            tokio::time::sleep(stroke.hold).await;
            return Ok(());
        }
        let shift = Shift::drawn(millis(stroke.hold));
        self.say(&shift.to_string());
        let (clock, since) = (self.cluster.node(stroke.victim).clock()?, Instant::now());
        while since.elapsed() < stroke.hold {
            clock.set(shift.ahead_ms(since.elapsed()))?;
            tokio::time::sleep(CLOCK_STEP).await;
        }
        Ok(())
    }

    async fn heal(&mut self, stroke: Stroke) -> anyhow::Result<()> {
        let victim = stroke.victim;
        match stroke.nemesis {
            Nemesis::Kill | Nemesis::Restart | Nemesis::Rot => self.start_again(victim).await,
            Nemesis::Upgrade => self.cluster.restart_all().await,
            Nemesis::DiskFull => {
                self.cluster.node(victim).disk()?.clear()?;
                // A node whose write failed has stopped itself; its supervisor would start it again.
                if self.cluster.node_mut(victim).has_ended()? {
                    self.say("it has stopped itself, and is started again");
                    self.start_again(victim).await?;
                }
                Ok(())
            }
            Nemesis::Clock => self.cluster.node(victim).clock()?.set(0),
            Nemesis::Leave => self.cluster.replace(victim).await,
            Nemesis::Pause => self.cluster.node(victim).resume(),
            Nemesis::Partition | Nemesis::Slow => {
                self.cluster.wires()?.heal();
                Ok(())
            }
            // A join has no end to wait for.
            Nemesis::Join => Ok(()),
        }
    }

    async fn start_again(&mut self, place: usize) -> anyhow::Result<()> {
        self.cluster.node_mut(place).restart().await?;
        self.cluster.ensure_same_identity(place).await
    }

    async fn settle(&self, asked: usize) -> anyhow::Result<()> {
        let nodes = self.cluster.len();
        self.cluster.wait_until_settled(asked, nodes).await
    }

    fn now_ms(&self) -> u64 {
        millis(self.since.elapsed())
    }

    fn say(&self, what: &str) {
        eprintln!("{:6.1} s  {what}", self.since.elapsed().as_secs_f64());
    }
}
