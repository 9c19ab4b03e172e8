//! Runs many seeds, each in a process of its own, several at a time.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::faults::{Cause, Fired, Setting};
use crate::replay::replay;

/// Seeds of clusters after which every kind of fault has struck.
const SEEDS_FOR_ALL_KINDS: u64 = 200;

/// One in so many seeds of a soak has the cold tier.
const COLD_SHARE: u64 = 4;

/// The seeds of a soak.
pub struct Soak {
    /// The program that replays a seed.
    pub program: PathBuf,
    /// The first one.
    pub from: u64,
    /// How many.
    pub seeds: u64,
    /// No seed begins after it.
    pub time: Option<Duration>,
    /// How many at a time.
    pub jobs: usize,
    /// Runs single nodes instead of clusters.
    pub alone: bool,
    /// Gives the cold tier to all seeds, not only to every fourth.
    pub cold: bool,
    /// More flags of the replay.
    pub flags: Vec<String>,
}

/// The results so far.
#[derive(Default)]
struct SoakResults {
    ran: u64,
    failed: Vec<u64>,
    fired: Fired,
    error: Option<io::Error>,
}

impl Soak {
    /// Prints how each seed ends, and how often each fault took effect. True when none failed and, where there were enough
    /// seeds for it, every kind has struck.
    ///
    /// # Errors
    /// When the program cannot be run.
    #[allow(clippy::disallowed_methods)] // the soak itself runs in real time
    pub fn run(&self) -> io::Result<bool> {
        let (started, next, tally) = (Instant::now(), AtomicU64::new(0), Mutex::default());
        thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                scope.spawn(|| {
                    while self.time.is_none_or(|time| started.elapsed() < time) {
                        let number = next.fetch_add(1, Ordering::Relaxed);
                        if number >= self.seeds || !self.one(self.from + number, &tally) {
                            return;
                        }
                    }
                });
            }
        });
        let tally: SoakResults = tally.into_inner();
        match tally.error {
            Some(error) => Err(error),
            None => Ok(self.judge(tally)),
        }
    }

    fn cold_flag(&self, seed: u64) -> Option<&str> {
        (self.cold || seed.is_multiple_of(COLD_SHARE)).then_some("--cold")
    }

    /// A seed with the flag that its replay needs.
    fn named(&self, seed: u64) -> String {
        match self.cold_flag(seed) {
            Some(flag) => format!("{seed} {flag}"),
            None => seed.to_string(),
        }
    }

    /// Runs one seed; false when the program cannot be run.
    fn one(&self, seed: u64, tally: &Mutex<SoakResults>) -> bool {
        let flags = self.flags.iter().map(String::as_str);
        let ended = replay(&self.program, seed, flags.chain(self.cold_flag(seed)));
        let mut tally = tally.lock();
        let report = match ended {
            Ok(ended) => ended,
            Err(error) => {
                tally.error = Some(error);
                return false;
            }
        };
        if let Some(line) = report.broken() {
            println!("{line}");
        }
        let word = if report.is_well { "ok" } else { "FAILED" };
        println!("seed {}: {word}", self.named(seed));
        tally.ran += 1;
        tally.fired.add_report(&report.text);
        if !report.is_well {
            tally.failed.push(seed);
        }
        true
    }

    fn judge(&self, mut tally: SoakResults) -> bool {
        tally.failed.sort_unstable();
        let never = self.print_fired(&tally.fired);
        let named = |seed: &u64| self.named(*seed);
        let (ran, failed) = (tally.ran, Vec::from_iter(tally.failed.iter().map(named)));
        println!(
            "{ran} seeds, {} failed: [{}]",
            failed.len(),
            failed.join(", ")
        );
        let enough = !self.alone && ran >= SEEDS_FOR_ALL_KINDS;
        let is_missing = enough && !never.is_empty();
        if is_missing {
            println!("kinds that never struck: {never:?}");
        }
        failed.is_empty() && !is_missing
    }

    /// Prints how often each cause took effect, and returns those that never did.
    fn print_fired(&self, fired: &Fired) -> Vec<&'static str> {
        let strikes = |cause: &Cause| !self.alone || cause.setting() == Setting::Everywhere;
        let causes: Vec<Cause> = Cause::all().filter(strikes).collect();
        for cause in &causes {
            let (times, name) = (fired.of(*cause), cause.name());
            println!("{times:>6} {name}: {}", cause.description());
        }
        let never = causes.iter().filter(|cause| fired.of(**cause) == 0);
        never.map(|cause| cause.name()).collect()
    }
}
