//! The fixed set of seeds, each in a process of its own: some identifiers of dependencies are counted per process.

use std::collections::VecDeque;
use std::process::Command;

use parking_lot::Mutex;
use spandrel_simulation::{ColdEvent, FaultKind, Fired};

/// Runs of a single node, in every build. A seed that once failed and was fixed stays here.
const SEEDS: [u64; 12] = [1, 2, 3, 4, 5, 6, 7, 8, 31, 32, 33, 34];
/// Runs of clusters. Most seeds have once broken a promise:
/// - 2: a restarted primary showed a keep that was never committed, in an answer that claimed to be complete.
/// - 9, 55: a search missed a trace, because it read only the part that one replica had.
/// - 15, 72: a node that could write no more checkpoints continued, and began no replicas.
/// - 16: a damaged block file stopped its shards from accepting spans.
/// - 26: each resync doubled the records of the next one, so that the run did not end.
/// - 47: an old image of a node took the leader down.
/// - 54: a late error kept a trace without its beginning.
/// - 67: the founder left its shards with one replica for ten seconds.
/// - 69: a resync started over at each refusal, until its attempts had used up the receivers' memory.
/// - 116: a damaged page was reported as a defect of the program.
/// - 118: the database panicked over a damaged block.
/// - 128: a trace was decided a second time, because the disk did not return the first verdict.
/// - 195, 238: spans that a drop had covered were not sent to a replica that joined later.
/// - 354: a kept trace was decided again, because a page of its block was in the place of another one.
/// - 485: a node could not start, because a page was in the place of another one.
/// - 505: a fetch did not query other nodes for a block that one node could not open.
/// - 2028: the only voter did not start, because a node with older settings took it for removed.
/// - 880090: a replica that had joined held a part of a trace, which hid the whole trace; a replica accepted a frame after
///   it had refused the one before.
/// - 910235: an old image of the only voter led a cluster of its own; a fetch failed for lack of a lost hour that had
///   expired for its tenant.
/// - 1226001: the checker took credit that was still in flight for leaked.
/// - 1431037: a joining node that had stored a vote but no log never started again; a trace that was kept in a later
///   term than its spans was missing on a replica.
const CLUSTER_SEEDS: [u64; 30] = [
    2, 3, 5, 8, 9, 15, 16, 26, 47, 54, 55, 67, 69, 72, 116, 118, 128, 195, 238, 319, 354, 430, 456,
    485, 505, 2028, 880090, 910235, 1226001, 1431037,
];
/// Runs of clusters with an outage: 382 loses the zone that was there first, and 11 stops node after node.
const OUTAGE_SEEDS: [u64; 2] = [382, 11];
/// Runs of a single node with its large plan.
const LARGE_SEEDS: [u64; 3] = [6, 26, 102];
/// Runs of a single node with the cold tier. The first runs twice. 3 catches the patch `block-removed-before-manifest`,
/// and 21 `block-removed-without-read-back`.
const COLD_SEEDS: [u64; 4] = [3, 3, 6, 21];
/// Runs of three nodes with the cold tier:
/// - 13: the checker took the credit of a slow request to the store for leaked.
/// - 20: two nodes counted a trace whose late span waited for its page, and the receipt did not say so; a follower that
///   had restarted in an idle shard never released a moved hour.
const COLD_CLUSTER_SEEDS: [u64; 2] = [13, 20];
/// Runs of clusters without faults, in which P11 demands the neighbours of failed traces.
const CALM_SEEDS: [u64; 2] = [2, 5];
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
        CLUSTER_SEEDS.into_iter().chain(OUTAGE_SEEDS).chain([2]),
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
    let mut ends = runs.iter().filter(|run| run.seed == 2).map(Run::last_line);
    assert_eq!(ends.next(), ends.next(), "two runs of one seed differ");
}

#[test]
fn clusters_without_faults_keep_failed_flows_together() {
    for run in replay_all(CALM_SEEDS, &["--faults", "--places"]) {
        assert!(run.passed && run.linked()[1] > 0, "{}", run.report);
    }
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
