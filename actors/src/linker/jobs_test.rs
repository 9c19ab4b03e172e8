//! Tests of the jobs and the board together, on graphs of traces and in simulated time.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_assembler::{Link, LinkedKeep, Seed};
use spandrel_model::ids::{NodeId, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Flows;
use spandrel_model::splitmix;

use super::board::Board;
use super::job::{Action, Direction, Outcome};
use super::jobs::Jobs;
use super::read::Contents;

const NODE: NodeId = NodeId(1);
const BYTES: usize = 1 << 20;

fn id(number: u64) -> TraceId {
    TraceId(u128::from(number).to_be_bytes())
}

fn number(id: TraceId) -> u64 {
    u64::try_from(u128::from_be_bytes(id.0)).unwrap()
}

/// A linker whose tasks are answered from a graph.
struct World {
    flows: Flows,
    jobs: Jobs,
    board: Board,
    now: UnixNanos,
    /// The tenant, the owner and the target of each link.
    links: Vec<(&'static str, u64, u64)>,
    /// The answers for traces that are not simply dropped.
    answers: BTreeMap<u64, Option<LinkedKeep>>,
    kept: BTreeSet<(String, u64)>,
    asked: usize,
}

impl World {
    fn new(flows: Flows) -> Self {
        Self {
            flows,
            jobs: Jobs::new(flows, 1, BYTES),
            board: Board::new(BYTES),
            now: UnixNanos(1),
            links: Vec::new(),
            answers: BTreeMap::new(),
            kept: BTreeSet::new(),
            asked: 0,
        }
    }

    fn link(&mut self, tenant: &'static str, pairs: impl IntoIterator<Item = (u64, u64)>) {
        let pairs = Vec::from_iter(pairs);
        self.links.extend(
            pairs
                .iter()
                .map(|(owner, target)| (tenant, *owner, *target)),
        );
        let tenant: TenantId = tenant.parse().unwrap();
        self.board
            .add_links(&Vec::from_iter(pairs.iter().map(|(owner, target)| Link {
                tenant: tenant.clone(),
                target: id(*target),
                owner: id(*owner),
            })));
    }

    fn fail(&mut self, tenant: &str, traces: impl IntoIterator<Item = u64>) {
        let seeds = traces.into_iter().map(|trace| Seed {
            tenant: tenant.parse().unwrap(),
            trace_id: id(trace),
            has_links: true,
            has_producer: true,
            is_partial: false,
        });
        self.jobs.begin(seeds.collect(), self.now);
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let notes = std::mem::take(&mut self.jobs.output.announcements);
            self.board.announce(NODE, &notes, self.flows, self.now);
            self.board.search(self.now);
            let matches = self.board.matches.remove(&NODE).unwrap_or_default();
            self.jobs.matched(&matches, self.now);
            self.run_tasks();
            self.now = self.now.plus(UnixNanos::PER_SECOND);
            self.jobs.expire(self.now);
        }
    }

    fn run_tasks(&mut self) {
        while let Some(task) = self.jobs.next_task(Action::Read, self.now) {
            let own = (task.tenant.as_str(), number(task.trace_id));
            let links = self.links.iter().filter(|link| (link.0, link.1) == own);
            let contents = Contents {
                has_error: true,
                has_producer: true,
                targets: links.map(|link| id(link.2)).collect(),
            };
            self.jobs.read(&task, Some(contents), self.now);
        }
        while let Some(task) = self.jobs.next_task(Action::Keep, self.now) {
            let trace = number(task.trace_id);
            let answer = self
                .answers
                .get(&trace)
                .copied()
                .unwrap_or(Some(LinkedKeep::Kept));
            if answer == Some(LinkedKeep::Kept) {
                self.kept.insert((task.tenant.to_string(), trace));
            }
            self.asked += 1;
            self.jobs.answered(&task, answer, self.now);
        }
    }

    fn kept(&self, tenant: &str) -> BTreeSet<u64> {
        let kept = self.kept.iter().filter(|(owner, _)| owner == tenant);
        kept.map(|(_, trace)| *trace).collect()
    }

    fn outcomes(&self, direction: Direction, outcome: Outcome) -> u64 {
        self.jobs
            .output
            .outcomes
            .get(&(direction, outcome))
            .copied()
            .unwrap_or(0)
    }

    /// The traces within the hops of trace 0, without turning around and without passing a veto.
    fn naive(&self) -> BTreeSet<u64> {
        let mut all = BTreeSet::new();
        for is_upstream in [true, false] {
            let mut reached = BTreeSet::from([0]);
            for _ in 0..self.flows.hops {
                let steps = self.links.iter().map(|&(_, owner, target)| {
                    if is_upstream {
                        (owner, target)
                    } else {
                        (target, owner)
                    }
                });
                let next = steps.filter(|(from, to)| {
                    reached.contains(from)
                        && self.answers.get(to) != Some(&Some(LinkedKeep::Vetoed))
                });
                reached.extend(Vec::from_iter(next.map(|(_, to)| to)));
            }
            all.extend(reached.into_iter().filter(|trace| *trace != 0));
        }
        all
    }
}

#[test]
fn graphs_with_cycles_and_batches_keep_what_a_naive_walk_keeps_within_the_bounds() {
    for seed in 0..300 {
        let mut state = seed;
        let mut random = |bound: u64| splitmix::next(&mut state) % bound;
        let traces = [2, 128][usize::from(seed % 3 > 0)];
        let mut world = World::new(Flows {
            traces,
            hops: 1 + u32::try_from(random(4)).unwrap(),
            ..Flows::default()
        });
        let pairs = Vec::from_iter((0..random(90)).map(|_| (random(30), random(30))));
        let pairs = Vec::from_iter(pairs.into_iter().filter(|(owner, target)| owner != target));
        world.link("shop", pairs);
        world
            .answers
            .insert(1 + random(29), Some(LinkedKeep::Vetoed));
        // Slow decisions let the job reach some traces on a longer way first.
        let open = Vec::from_iter(
            (0..6)
                .map(|_| 1 + random(29))
                .filter(|it| !world.answers.contains_key(it)),
        );
        world
            .answers
            .extend(open.iter().map(|trace| (*trace, Some(LinkedKeep::Open))));
        world.fail("shop", [0]);
        world.wait(15);
        world.answers.retain(|trace, _| !open.contains(trace));
        world.wait(30);
        let (kept, naive) = (world.kept("shop"), world.naive());
        if traces == 128 {
            assert_eq!(kept, naive, "seed {seed}");
        } else {
            assert!(kept.is_subset(&naive) && kept.len() <= 4, "seed {seed}");
        }
    }
}

#[test]
fn consumers_are_found_before_and_after_the_failure_until_the_wait_ends_and_only_in_its_tenant() {
    let mut world = World::new(Flows {
        max_wait_ms: 20_000,
        hops: 1,
        ..Flows::default()
    });
    world.link("shop", [(1, 0)]);
    world.link("other", [(2, 0)]);
    world.fail("shop", [0]);
    world.wait(10);
    world.link("shop", [(3, 0), (3, 0)]);
    world.link("other", [(4, 0)]);
    world.wait(15);
    world.link("shop", [(5, 0)]);
    world.wait(5);
    assert_eq!(
        (world.kept("shop"), world.kept("other")),
        ([1, 3].into(), [].into())
    );
    assert_eq!((world.jobs.len(), world.jobs.memory_bytes()), (0, 0));
}

#[test]
fn an_unknown_trace_and_a_silent_primary_are_asked_for_a_minute() {
    let mut world = World::new(Flows::default());
    world.link("shop", [(0, 1), (0, 2), (0, 3)]);
    let unknown = Some(LinkedKeep::Unknown);
    world
        .answers
        .extend([(1, unknown), (2, unknown), (3, None)]);
    world.fail("shop", [0]);
    world.wait(40);
    world.answers.remove(&1);
    world.wait(30);
    let outcomes = [Outcome::Kept, Outcome::Gone, Outcome::Failed];
    assert_eq!(
        outcomes.map(|it| world.outcomes(Direction::Upstream, it)),
        [1, 1, 1]
    );
    assert!(world.asked <= 3 * 7, "{}", world.asked);
}

#[test]
fn a_storm_stays_within_rate_and_memory_and_spares_a_quiet_tenant() {
    let flows = Flows::default();
    let mut world = World::new(flows);
    world.link("quiet", [(0, 1), (2, 0)]);
    for second in 0..5 {
        let seeds = (0..2_000).map(|seed| (second * 2_000 + seed) * 1_000);
        let batches = seeds
            .clone()
            .skip(1_900)
            .flat_map(|seed| (1..=128).map(move |at| (seed, seed + at)));
        world.links.retain(|link| link.0 == "quiet");
        world.link("storm", batches);
        world.fail("storm", seeds);
        if second == 3 {
            world.fail("quiet", [0]);
        }
        world.wait(1);
        assert!(world.jobs.memory_bytes() <= BYTES && world.board.memory_bytes() <= 3 * BYTES);
    }
    assert_eq!(world.kept("quiet"), [1, 2].into());
    assert_eq!(world.asked as u64, 5 * flows.traces_per_second);
    assert!(world.jobs.output.shed > 0);
    world.links.clear();
    world.wait(62);
    let asked = world.asked;
    world.wait(5);
    assert_eq!(world.asked, asked, "the backlog was given up");
}
