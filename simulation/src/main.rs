//! Replays one seed, or soaks many, each in a process of its own.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};
use spandrel_simulation::message::command;
use spandrel_simulation::{
    BROKEN, Canary, ClusterPlan, Cut, Outcome, Plan, Shrinking, Soak, run_cluster, run_seed,
};

/// Seeds of a soak without `--seeds` and `--minutes`.
const DEFAULT_SEEDS: u64 = 100;

/// Whole nodes in a deterministic simulation.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Runs one seed and prints what happened.
    Replay(Replay),
    /// Runs many seeds and prints those that fail.
    Soak {
        /// How many; 100 unless a time is given.
        #[arg(long)]
        seeds: Option<u64>,
        /// Starts no further seed after this many minutes.
        #[arg(long)]
        minutes: Option<u64>,
        /// Runs single nodes instead of clusters.
        #[arg(long)]
        alone: bool,
        /// Uses the large plan of each seed.
        #[arg(long, requires = "alone")]
        large: bool,
        /// Gives the cold tier to all seeds, not only to every fourth.
        #[arg(long)]
        cold: bool,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        from: u64,
        /// Whole nodes, or the cores of shards and what they send each other.
        #[arg(long, value_enum, default_value_t = Level::Byte)]
        level: Level,
        /// Concurrent runs, for whole nodes.
        #[arg(long, default_value_t = 2)]
        jobs: usize,
    },
    /// Puts known bugs into a copy of the sources, one after the other, and checks that their checkers detect them.
    Bank {
        /// Names of the bugs; all of `simulation/bank` by default.
        names: Vec<String>,
        /// The first seed, to go on with a search that was interrupted.
        #[arg(long, default_value_t = 1)]
        from: u64,
    },
    /// Finds the fewest faults and spans with which a seed still fails. For whole nodes it prints the flags that replay
    /// the smaller run, for the message level it writes a regression file.
    Shrink {
        /// The seed.
        seed: u64,
        /// Whole nodes, or the cores of shards and what they send each other.
        #[arg(long, value_enum, default_value_t = Level::Byte)]
        level: Level,
        /// The defect with which it fails.
        #[arg(long)]
        canary: Option<Defect>,
        /// It fails with the cold tier.
        #[arg(long)]
        cold: bool,
        /// Directory of the regression file.
        #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/regressions"))]
        dir: std::path::PathBuf,
    },
}

/// One run.
#[derive(Debug, clap::Args)]
struct Replay {
    /// The seed.
    seed: u64,
    /// Whole nodes, or the cores of shards and what they send each other.
    #[arg(long, value_enum, default_value_t = Level::Byte)]
    level: Level,
    /// Runs a single node instead of a cluster.
    #[arg(long, conflicts_with_all = ["faults", "places", "traces"])]
    alone: bool,
    /// Prints every event; RUST_LOG shows the node's own log lines among them.
    #[arg(long)]
    events: bool,
    /// The large plan of the seed.
    #[arg(long, requires = "alone")]
    large: bool,
    /// Adds the cold tier: a store with faults, moves, and crashes within them.
    #[arg(long)]
    cold: bool,
    /// Injects a defect, which a checker must detect.
    #[arg(long)]
    canary: Option<Defect>,
    #[command(flatten)]
    cut: Cut,
}

/// How much of the product a run contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Level {
    /// Whole nodes, with disks and a network.
    Byte,
    /// Shards alone.
    Message,
}

/// Injected defects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Defect {
    /// Syncs of the journal do nothing.
    Syncs,
    /// Clusters only: the clients' record claims an acknowledged span that was never sent.
    Claimed,
    /// Clusters only: the clients' record claims that an acknowledged span was never sent.
    Denied,
    /// Series count one span of each trace twice.
    Twice,
    /// Series leave one span of each trace out.
    Uncounted,
}

impl From<Defect> for Canary {
    fn from(defect: Defect) -> Self {
        match defect {
            Defect::Syncs => Self::JournalSyncsLie,
            Defect::Claimed => Self::ClaimedSpan,
            Defect::Denied => Self::DeniedSpan,
            Defect::Twice => Self::SpanCountedTwice,
            Defect::Uncounted => Self::SpanNotCounted,
        }
    }
}

fn main() -> anyhow::Result<ExitCode> {
    match Arguments::parse().command {
        Action::Replay(it) if it.level == Level::Message => {
            Ok(exit(command::replay(it.seed, it.events)))
        }
        Action::Replay(it) => Ok(it.run()),
        Action::Bank { names, from } => {
            let root = std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
            Ok(exit(spandrel_simulation::bank::run(root, &names, from)?))
        }
        Action::Shrink {
            seed,
            level,
            canary,
            cold,
            dir,
        } => match level {
            Level::Byte => shrink(seed, canary, cold),
            Level::Message => Ok(exit(command::shrink_to_file(seed, &dir)?)),
        },
        Action::Soak {
            seeds,
            minutes,
            alone,
            large,
            cold,
            from,
            level,
            jobs,
        } => {
            let default = if minutes.is_some() {
                u64::MAX
            } else {
                DEFAULT_SEEDS
            };
            let seeds = seeds.unwrap_or(default);
            let time = minutes.map(|minutes| Duration::from_secs(minutes.saturating_mul(60)));
            if level == Level::Message {
                return Ok(exit(command::soak(from, seeds, time)));
            }
            let flags = [(alone, "--alone"), (large, "--large")];
            let flags = flags.iter().filter(|(given, _)| *given);
            let soak = Soak {
                program: std::env::current_exe()?,
                from,
                seeds,
                time,
                jobs,
                alone,
                cold,
                flags: flags.map(|(_, flag)| (*flag).to_owned()).collect(),
            };
            Ok(exit(soak.run()?))
        }
    }
}

fn exit(is_well: bool) -> ExitCode {
    if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

impl Replay {
    fn run(&self) -> ExitCode {
        tracing_subscriber::fmt()
            .without_time()
            .with_ansi(false)
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_writer(std::io::stderr)
            .init();
        let outcome = self.outcome();
        println!(
            "{} events in {} virtual seconds, {} spans acknowledged",
            outcome.events,
            outcome.elapsed_ms / 1_000,
            outcome.acknowledged
        );
        let flows = outcome.flows;
        println!(
            "linked traces: {} kept, {} demanded",
            flows.linked, flows.demanded
        );
        println!("{}", outcome.fired);
        if let Some(violation) = &outcome.violation {
            if !self.events {
                let events = outcome.last_events.iter();
                events.for_each(|event| println!("{event}"));
            }
            println!("{BROKEN}{violation}");
            println!(
                "replay: cargo run -p spandrel-simulation -- replay {} --events{}",
                self.seed,
                self.flags()
            );
        }
        let (word, code) = match outcome.violation {
            None => ("ok", ExitCode::SUCCESS),
            Some(_) => ("FAILED", ExitCode::FAILURE),
        };
        println!("seed {}: {word}, hash {:016x}", self.seed, outcome.hash);
        code
    }

    fn outcome(&self) -> Outcome {
        if !self.alone {
            let plan = ClusterPlan::of(self.seed).cut(&self.cut);
            let plan = if self.cold {
                plan.with_cold_tier()
            } else {
                plan
            };
            let plan = match self.canary {
                Some(defect) => plan.with_canary(defect.into()),
                None => plan,
            };
            println!("{plan:?}");
            return run_cluster(plan, self.events);
        }
        let plan = if self.large {
            Plan::large(self.seed)
        } else {
            Plan::of(self.seed)
        };
        let plan = if self.cold {
            plan.with_cold_tier()
        } else {
            plan
        };
        let plan = match self.canary {
            Some(defect) => plan.with_canary(defect.into()),
            None => plan,
        };
        println!("{plan:?}");
        run_seed(plan, self.events)
    }

    /// The flags that change the run.
    fn flags(&self) -> String {
        let mut flags = String::new();
        for (_, flag) in [
            (self.alone, " --alone"),
            (self.large, " --large"),
            (self.cold, " --cold"),
        ]
        .iter()
        .filter(|(given, _)| *given)
        {
            flags.push_str(flag);
        }
        flags + &canary_flag(self.canary) + &self.cut.to_string()
    }
}

fn canary_flag(defect: Option<Defect>) -> String {
    let value = defect.and_then(|defect| defect.to_possible_value());
    value.map_or_else(String::new, |value| {
        format!(" --canary {}", value.get_name())
    })
}

fn shrink(seed: u64, canary: Option<Defect>, cold: bool) -> anyhow::Result<ExitCode> {
    let flags = if cold { " --cold" } else { "" }.to_owned() + &canary_flag(canary);
    let shrinking = Shrinking {
        program: std::env::current_exe()?,
        seed,
        flags: flags.split_whitespace().map(str::to_owned).collect(),
    };
    let Some((cut, broken)) = shrinking.run()? else {
        println!("seed {seed} does not fail");
        return Ok(ExitCode::FAILURE);
    };
    println!("{broken}");
    println!("replay: cargo run -p spandrel-simulation -- replay {seed} --events{flags}{cut}");
    Ok(ExitCode::SUCCESS)
}
