//! The fixed set of seeds, each in a process of its own: some identifiers of dependencies are counted per process.

use std::collections::VecDeque;
use std::process::Command;

use parking_lot::Mutex;
use spandrel_simulation::bank::{PatchLevel, patches};
use spandrel_simulation::{ColdEvent, FaultKind, Fired};

/// Runs of a single node, in every build.
const SEEDS: [u64; 15] = [1, 2, 3, 4, 5, 6, 7, 8, 11, 20, 31, 32, 33, 34, 107];
/// Runs of clusters. They are a cheap set in which each kind of fault strikes that does in those of `old_seeds.txt`.
const CLUSTER_SEEDS: [u64; 17] = [
    1, 5, 8, 9, 10, 19, 26, 29, 44, 54, 90, 118, 238, 354, 456, 485, 2028,
];
/// The run of a cluster that is repeated.
const REPEATED_CLUSTER: u64 = 44;
/// Runs of clusters with an outage: 382 loses the zone that was there first, and 11 stops node after node.
const OUTAGE_SEEDS: [u64; 2] = [382, 11];
/// Runs of a single node with its large plan.
const LARGE_SEEDS: [u64; 4] = [6, 15, 26, 102];
/// Runs of a single node with the cold tier. The first runs twice.
const COLD_SEEDS: [u64; 6] = [3, 3, 6, 21, 30, 102];
/// Runs of three nodes with the cold tier:
/// - 13: the checker took the credit of a slow request to the store for leaked.
/// - 20: two nodes counted a trace whose late span waited for its page, and the receipt did not say so; a follower that
///   had restarted in an idle shard never released a moved hour.
const COLD_CLUSTER_SEEDS: [u64; 2] = [13, 20];
/// Runs of clusters without faults, in which P11 demands the neighbours of failed traces.
const CALM_SEEDS: [u64; 2] = [2, 5];
/// The run of a cluster in which an hour moves to a new node between crashes.
const MOVING_SEED: u64 = 17;
/// Seeds that run twice.
const REPEATED: [u64; 3] = [2, 5, 31];
/// The run with the defect. In this run the clients notice the loss; in others the start already reports lost frames.
const CANARY_SEED: u64 = 103;
/// The run of a cluster with a falsified record of the clients. It is a short one, because shrinking repeats it.
const CLUSTER_CANARY_SEED: u64 = 54;
/// Concurrent runs.
const JOBS: usize = 2;

struct Run {
    seed: u64,
    passed: bool,
    report: String,
}

impl Run {
    /// The last line: `seed N: ok|FAILED, hash H`.
    fn last_line(&self) -> &str {
        self.report.lines().last().unwrap_or_default()
    }

    fn has_leap(&self) -> bool {
        let mut fired = Fired::default();
        fired.add_report(&self.report);
        fired.of(FaultKind::ClockLeap) > 0
    }

    /// The numbers of the line `linked traces: N kept, M demanded`.
    fn linked(&self) -> [u32; 2] {
        let mut lines = self.report.lines();
        let line = lines.find_map(|line| line.strip_prefix("linked traces: "));
        let numbers = line.unwrap().split(' ').flat_map(str::parse);
        Vec::from_iter(numbers).try_into().unwrap()
    }
}

fn replay(seed: u64, arguments: &[&str]) -> Run {
    let seed_text = seed.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_spandrel-simulation"));
    let output = command
        .args(["replay", &seed_text])
        .args(arguments)
        .output()
        .unwrap();
    Run {
        seed,
        passed: output.status.success(),
        report: String::from_utf8_lossy(&output.stdout).into_owned(),
    }
}

fn replay_all(seeds: impl IntoIterator<Item = u64>, arguments: &[&str]) -> Vec<Run> {
    let waiting: Mutex<VecDeque<u64>> = Mutex::new(seeds.into_iter().collect());
    let runs = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..JOBS {
            scope.spawn(|| {
                loop {
                    let Some(seed) = waiting.lock().pop_front() else {
                        return;
                    };
                    let run = replay(seed, arguments);
                    runs.lock().push(run);
                }
            });
        }
    });
    runs.into_inner()
}

/// `.ci/long bank` shows that these seeds catch their bugs. Those of the message level are all in `messages.rs`.
#[test]
fn the_seed_that_catches_each_planted_bug_runs_here() {
    let patches = patches(concat!(env!("CARGO_MANIFEST_DIR"), "/bank").as_ref()).unwrap();
    for patch in patches.iter().filter(|one| one.level == PatchLevel::Byte) {
        let seeds: &[u64] = match patch.options.join(" ").as_str() {
            "" => &[&CLUSTER_SEEDS[..], &OUTAGE_SEEDS].concat(),
            "--cold" => &COLD_CLUSTER_SEEDS,
            "--alone" => &SEEDS,
            "--alone --large" => &LARGE_SEEDS,
            "--alone --cold" => &COLD_SEEDS,
            _ => &[],
        };
        let runs = patch.seed.is_some_and(|seed| seeds.contains(&seed));
        assert!(runs, "{} needs a `Seed` that this file lists", patch.name);
    }
}

#[test]
fn every_seed_keeps_the_promises_and_is_deterministic() {
    let runs = replay_all(SEEDS.into_iter().chain(REPEATED), &["--alone"]);

    for run in &runs {
        assert!(
            run.passed,
            "seed {} breaks a promise:\n{}",
            run.seed, run.report
        );
    }
    assert!(runs.iter().any(|run| run.linked()[1] > 0));
    assert!(runs.iter().any(Run::has_leap));
    for seed in REPEATED {
        let ends: Vec<&str> = runs
            .iter()
            .filter(|run| run.seed == seed)
            .map(Run::last_line)
            .collect();
        assert_eq!(ends.len(), 2);
        assert_eq!(
            ends.first(),
            ends.last(),
            "two runs of seed {seed} differ: something is not seeded"
        );
    }
    assert_ne!(
        runs.first().map(Run::last_line),
        runs.last().map(Run::last_line)
    );
}

#[test]
fn clusters_keep_the_promises_and_are_deterministic() {
    let runs = replay_all(
        CLUSTER_SEEDS
            .into_iter()
            .chain(OUTAGE_SEEDS)
            .chain([REPEATED_CLUSTER]),
        &[],
    );

    for run in &runs {
        assert!(
            run.passed,
            "cluster seed {} breaks a promise:\n{}",
            run.seed, run.report
        );
    }
    assert!(runs.iter().any(|run| run.linked()[0] > 0));
    assert!(runs.iter().any(Run::has_leap));
    let mut ends = runs
        .iter()
        .filter(|run| run.seed == REPEATED_CLUSTER)
        .map(Run::last_line);
    assert_eq!(ends.next(), ends.next(), "two runs of one seed differ");
}

#[test]
fn clusters_without_faults_keep_failed_flows_together() {
    for run in replay_all(CALM_SEEDS, &["--faults", "--places"]) {
        assert!(run.passed && run.linked()[1] > 0, "{}", run.report);
    }
}

#[test]
fn hours_keep_their_copies_while_they_move() {
    let run = replay(MOVING_SEED, &["--events"]);
    let has_moved = |line: &str| line.ends_with(" blocks have moved") && !line.contains(" 0 ");
    assert!(run.passed, "{}", run.report);
    assert!(run.report.lines().any(has_moved), "{}", run.report);
}

#[test]
fn large_plans_keep_the_promises() {
    for run in replay_all(LARGE_SEEDS, &["--alone", "--large"]) {
        assert!(
            run.passed,
            "large seed {} breaks a promise:\n{}",
            run.seed, run.report
        );
    }
}

#[test]
fn no_kept_span_is_lost_between_the_tiers() {
    let alone = replay_all(COLD_SEEDS, &["--alone", "--cold"]);
    let clusters = replay_all(COLD_CLUSTER_SEEDS, &["--cold"]);

    for runs in [&alone, &clusters] {
        let mut fired = Fired::default();
        for run in runs {
            assert!(
                run.passed,
                "cold seed {} breaks a promise:\n{}",
                run.seed, run.report
            );
            fired.add_report(&run.report);
        }
        // Only the families, because a change of the product shifts the single faults. A soak demands each.
        for family in [
            "store-",
            "crash-at-",
            "move-by-",
            "block-moved",
            "holders-released",
            "cold-fetch",
            "archive-expired",
        ] {
            let mut events =
                ColdEvent::all().filter(|event| event.describe().0.starts_with(family));
            assert!(
                events.any(|event| fired.of(event) > 0),
                "no {family}: {fired}"
            );
        }
    }
    let repeated = alone.iter().filter(|run| run.seed == COLD_SEEDS[0]);
    let ends: Vec<&str> = repeated.map(Run::last_line).collect();
    assert_eq!(ends[0], ends[1], "two runs of one seed differ");
}

#[test]
fn the_last_line_can_be_parsed() {
    let run = replay(SEEDS[0], &["--alone"]);

    let prefix = format!("seed {}: ok, hash ", SEEDS[0]);
    let hash = run
        .last_line()
        .strip_prefix(&prefix)
        .unwrap_or_else(|| panic!("{}", run.report));
    let is_digit = |c: char| c.is_ascii_digit() || ('a'..='f').contains(&c);
    assert!(hash.len() == 16 && hash.chars().all(is_digit), "{hash}");
}

fn broken(run: &Run) -> &str {
    let mut lines = run.report.lines();
    lines
        .find(|line| line.starts_with("broken: "))
        .unwrap_or_default()
}

/// The clients' record claims an acknowledged span that was never sent, or denies one that was.
#[test]
fn a_falsified_record_of_a_cluster_is_detected() {
    for (canary, says) in [
        ("claimed", "1 of"),
        ("denied", "is returned though it was never sent so"),
    ] {
        let run = replay(CLUSTER_CANARY_SEED, &["--canary", canary]);
        assert!(!run.passed, "{canary} was not noticed:\n{}", run.report);
        let found = broken(&run);
        assert!(
            found.starts_with("broken: P1: ") && found.contains(says),
            "{found}"
        );
        let events = run.report.lines().filter(|line| line.starts_with(' '));
        assert!((1..=50).contains(&events.count()), "{}", run.report);
        let again = format!(
            "replay: cargo run -p spandrel-simulation -- replay {CLUSTER_CANARY_SEED} --events --canary {canary}"
        );
        assert!(run.report.contains(&again), "{}", run.report);
    }
}

/// Faults and rare events have no influence on a falsified record, so none of them remain. Some of the 32 traces do,
/// since one of them must be kept.
#[test]
fn a_failure_of_a_cluster_is_shrunk() {
    let seed = CLUSTER_CANARY_SEED.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_spandrel-simulation"));
    let output = command
        .args(["shrink", &seed, "--canary", "claimed"])
        .output();
    let output = output.unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}");
    let small = format!(
        "replay: cargo run -p spandrel-simulation -- replay {seed} --events --canary claimed --faults --places --traces "
    );
    let last = report.lines().last().unwrap_or_default();
    let traces = last.strip_prefix(&small).and_then(|left| left.parse().ok());
    assert!(traces.is_some_and(|traces: u32| traces < 32), "{report}");
}

#[test]
fn series_that_count_a_span_twice_or_not_at_all_are_detected() {
    for canary in ["twice", "uncounted"] {
        let run = replay(SEEDS[0], &["--alone", "--canary", canary]);
        let found = broken(&run);
        assert!(
            found.starts_with("broken: P5: ") && found.contains("count_over_time()"),
            "{canary} was not noticed:\n{}",
            run.report
        );
    }
}

/// Tests the checker: if the syncs of the journal do nothing, acknowledged spans are lost when the power fails, and P1
/// must report it.
#[test]
fn a_journal_that_does_not_sync_is_detected() {
    let run = replay(CANARY_SEED, &["--alone", "--canary", "syncs"]);

    assert!(!run.passed, "the canary was not noticed:\n{}", run.report);
    let broken = broken(&run);
    assert!(broken.starts_with("broken: P1: "), "{}", run.report);
    // Either a client misses its spans, or the next start reports lost frames.
    assert!(
        broken.contains("acknowledged spans are not returned") || broken.contains("are lost"),
        "{broken}"
    );
    assert!(
        run.report.contains(&format!(
            "replay: cargo run -p spandrel-simulation -- replay {CANARY_SEED}"
        )),
        "{}",
        run.report
    );
    assert!(
        run.last_line()
            .starts_with(&format!("seed {CANARY_SEED}: FAILED, hash ")),
        "{}",
        run.report
    );
}
