//! The jobs of a node, one for each seed. It is pure: it takes answers and the time, and hands out tasks.
//!
//! Tenants take turns at the rate. Within a tenant the newest job comes first, because old keeps reach far back in the
//! journal, and a task that has had no turn for a minute is given up.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use spandrel_assembler::{LinkedKeep, Seed};
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::policy::{Flows, TokenBucket};

use super::job::{Action, Direction, Job, Outcome, Progress, Reach};
use super::note::Note;
use super::read::Contents;
use crate::limits::{LINKER_PATIENCE_MS, LINKER_RETRY_MS, MAX_LINKER_JOBS};

const PATIENCE: u64 = LINKER_PATIENCE_MS * UnixNanos::PER_MILLI;
const RETRY: u64 = LINKER_RETRY_MS * UnixNanos::PER_MILLI;

/// A job, and the place of a trace in it.
type Place = (u64, usize);

/// An action on a trace. Its result is passed to [`Jobs::answered`] or [`Jobs::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Task {
    pub(super) tenant: TenantId,
    pub(super) trace_id: TraceId,
    place: Place,
}

impl Task {
    pub(super) fn is_of_seed(&self) -> bool {
        self.place.1 == 0
    }
}

/// The results of the jobs since they were last taken.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) announcements: Vec<Note>,
    pub(super) outcomes: BTreeMap<(Direction, Outcome), u64>,
    /// Jobs that had to make room for newer ones.
    pub(super) shed: u64,
}

impl Output {
    fn count(&mut self, direction: Option<Direction>, outcome: Outcome) {
        let direction = direction.unwrap_or(Direction::Upstream);
        *self.outcomes.entry((direction, outcome)).or_default() += 1;
    }
}

/// Invariants: `queued` and `paused` have exactly the traces with that progress; `bytes` is the sum over the jobs.
#[derive(Debug, Default)]
struct TenantJobs {
    jobs: BTreeMap<u64, Job>,
    /// By action.
    queued: [BTreeSet<(Reverse<u64>, usize)>; 2],
    /// By action.
    paused: [BTreeSet<(UnixNanos, Place)>; 2],
    bytes: usize,
}

impl TenantJobs {
    /// Changes the progress of a trace's action.
    fn set(&mut self, (id, at): Place, action: Action, progress: Progress) {
        let Some(reached) = self
            .jobs
            .get_mut(&id)
            .and_then(|job| job.reached.get_mut(at))
        else {
            return;
        };
        match reached.progress {
            Progress::Queued => self.queued[reached.action as usize].remove(&(Reverse(id), at)),
            Progress::Paused(until) => {
                self.paused[reached.action as usize].remove(&(until, (id, at)))
            }
            Progress::Running | Progress::Done => false,
        };
        (reached.action, reached.progress) = (action, progress);
        match progress {
            Progress::Queued => self.queued[action as usize].insert((Reverse(id), at)),
            Progress::Paused(until) => self.paused[action as usize].insert((until, (id, at))),
            Progress::Running | Progress::Done => false,
        };
    }

    fn queue(&mut self, place: Place, action: Action, now: UnixNanos) {
        if let Some(job) = self.jobs.get_mut(&place.0) {
            job.reached[place.1].since = now;
        }
        self.set(place, action, Progress::Queued);
    }

    /// Tries an action again after a pause that doubles. Returns false if the job has lost its patience.
    fn try_again(&mut self, place: Place, now: UnixNanos) -> bool {
        let Some(reached) = self.jobs.get(&place.0).map(|job| &job.reached[place.1]) else {
            return false;
        };
        let (action, waited) = (reached.action, now.since(reached.since));
        let progress = match PATIENCE.saturating_sub(waited) {
            0 => Progress::Done,
            left => Progress::Paused(now.plus(waited.max(RETRY).min(left))),
        };
        self.set(place, action, progress);
        progress != Progress::Done
    }

    /// Ends the waiting actions of a job that `is_lost` selects by their progress and the start of their wait.
    fn give_up(
        &mut self,
        id: u64,
        is_lost: impl Fn(Progress, UnixNanos) -> bool,
        output: &mut Output,
    ) {
        let places = self.jobs.get(&id).map_or(0, |job| job.reached.len());
        for at in 0..places {
            let reached = &self.jobs[&id].reached[at];
            if is_lost(reached.progress, reached.since) {
                output.count(reached.direction, Outcome::Limited);
                self.set((id, at), reached.action, Progress::Done);
            }
        }
    }

    fn remove(&mut self, id: u64, output: &mut Output) {
        self.give_up(id, |progress, _| progress != Progress::Done, output);
        self.bytes -= self.jobs.remove(&id).map_or(0, |job| job.bytes());
    }
}

#[derive(Debug)]
pub(super) struct Jobs {
    flows: Flows,
    tenants: BTreeMap<TenantId, TenantJobs>,
    next_id: u64,
    most_bytes: usize,
    /// By action: the rate, and the tenant that has had the last turn.
    turns: [(TokenBucket, Option<TenantId>); 2],
    pub(super) output: Output,
}

impl Jobs {
    /// No jobs. `first_id` must differ from the ids of an earlier process, whose announcements may still be answered.
    pub(super) fn new(flows: Flows, first_id: u64, most_bytes: usize) -> Self {
        Self {
            flows,
            tenants: BTreeMap::new(),
            next_id: first_id,
            most_bytes,
            turns: turns(flows),
            output: Output::default(),
        }
    }

    /// Puts other bounds into force, also for the jobs that are running.
    pub(super) fn set_flows(&mut self, flows: Flows) {
        if std::mem::replace(&mut self.flows, flows).traces_per_second != flows.traces_per_second {
            self.turns = turns(flows);
        }
    }

    pub(super) fn begin(&mut self, seeds: Vec<Seed>, now: UnixNanos) {
        for seed in seeds {
            let (id, job) = (self.next_id, Job::new(seed.trace_id, now));
            self.next_id += 1;
            let tenant = self.tenants.entry(seed.tenant.clone()).or_default();
            tenant.bytes += job.bytes();
            tenant.jobs.insert(id, job);
            if seed.has_links || seed.is_partial {
                tenant.queue((id, 0), Action::Read, now);
            }
            if seed.has_producer && !seed.is_partial {
                self.announce(&seed.tenant, (id, 0), now);
            }
        }
        self.shed();
    }

    /// The next task with this action: one whose pause has ended, else one that the rate allows.
    pub(super) fn next_task(&mut self, action: Action, now: UnixNanos) -> Option<Task> {
        let (bucket, last) = &mut self.turns[action as usize];
        bucket.advance(now);
        let has_tokens = bucket.clone().try_take_one();
        let after = last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let in_turn = self.tenants.range::<TenantId, _>((after, Bound::Unbounded));
        let (name, place, is_new) = in_turn.chain(&self.tenants).find_map(|(name, tenant)| {
            let resumed = tenant.paused[action as usize].first();
            let resumed = resumed.filter(|(until, _)| *until <= now);
            let new = tenant.queued[action as usize]
                .first()
                .filter(|_| has_tokens);
            let new = new.map(|(Reverse(id), at)| (name.clone(), (*id, *at), true));
            new.or_else(|| resumed.map(|(_, place)| (name.clone(), *place, false)))
        })?;
        let tenant = self.tenants.get_mut(&name)?;
        tenant.set(place, action, Progress::Running);
        let reached = &mut tenant.jobs.get_mut(&place.0)?.reached[place.1];
        if is_new {
            bucket.try_take_one();
            reached.since = now;
            *last = Some(name.clone());
        }
        Some(Task {
            tenant: name,
            trace_id: reached.trace_id,
            place,
        })
    }

    /// Takes the answer of a trace's primary; `None` if it gave none.
    pub(super) fn answered(&mut self, task: &Task, answer: Option<LinkedKeep>, now: UnixNanos) {
        let Some(tenant) = self.tenants.get_mut(&task.tenant) else {
            return;
        };
        let Some(job) = tenant.jobs.get_mut(&task.place.0) else {
            return;
        };
        let reached = &mut job.reached[task.place.1];
        let (direction, hop) = (reached.direction, reached.hop);
        let outcome = match answer {
            Some(LinkedKeep::Kept) => Outcome::Kept,
            Some(LinkedKeep::AlreadyKept) => Outcome::AlreadyKept,
            Some(LinkedKeep::Vetoed) => Outcome::Vetoed,
            Some(LinkedKeep::Gone) => Outcome::Gone,
            Some(LinkedKeep::Limited) => Outcome::Limited,
            // An open trace is decided at its `max_age` at the latest.
            Some(LinkedKeep::Open) => {
                reached.since = now;
                return tenant.set(task.place, Action::Keep, Progress::Paused(now.plus(RETRY)));
            }
            Some(LinkedKeep::Unknown) | None if tenant.try_again(task.place, now) => return,
            Some(LinkedKeep::Unknown) => Outcome::Gone,
            None => Outcome::Failed,
        };
        self.output.count(direction, outcome);
        match outcome {
            Outcome::Kept | Outcome::AlreadyKept if hop < self.flows.hops => {
                tenant.queue(task.place, Action::Read, now);
            }
            Outcome::Kept | Outcome::AlreadyKept => {
                tenant.set(task.place, Action::Read, Progress::Done)
            }
            _ => tenant.set(task.place, Action::Keep, Progress::Done),
        }
    }

    /// Takes the contents of a kept trace; `None` if it could not be read.
    pub(super) fn read(&mut self, task: &Task, contents: Option<Contents>, now: UnixNanos) {
        let Some(tenant) = self.tenants.get_mut(&task.tenant) else {
            return;
        };
        let Some(job) = tenant.jobs.get(&task.place.0) else {
            return;
        };
        let reached = &job.reached[task.place.1];
        let (direction, hop) = (reached.direction, reached.hop);
        let [up, down] = Direction::ALL.map(|direction| reached.leads(direction));
        let Some(contents) = contents else {
            if !tenant.try_again(task.place, now) {
                self.output.count(direction, Outcome::Failed);
            }
            return;
        };
        tenant.set(task.place, Action::Read, Progress::Done);
        if direction.is_none() && !contents.has_error {
            return;
        }
        if down && contents.has_producer {
            self.announce(&task.tenant, task.place, now);
        }
        for target in contents.targets.into_iter().filter(|_| up) {
            self.reach(
                (&task.tenant, task.place.0),
                target,
                (Direction::Upstream, hop + 1),
                now,
            );
        }
        self.shed();
    }

    /// Takes traces with links to announced ones.
    pub(super) fn matched(&mut self, matches: &[Note], now: UnixNanos) {
        for note in matches {
            let way = (Direction::Downstream, note.hop.saturating_add(1));
            self.reach((&note.tenant, note.job), note.trace_id, way, now);
        }
        self.shed();
    }

    /// Gives up the tasks that have had no turn, and removes the jobs that have ended.
    pub(super) fn expire(&mut self, now: UnixNanos) {
        let is_lost = |progress, since| progress == Progress::Queued && now.since(since) > PATIENCE;
        self.tenants.retain(|_, tenant| {
            let waiting = tenant.queued.iter().flatten().map(|(Reverse(id), _)| *id);
            for id in BTreeSet::from_iter(waiting) {
                tenant.give_up(id, is_lost, &mut self.output);
            }
            let ended = tenant.jobs.iter().filter(|(_, job)| job.has_ended(now));
            for id in Vec::from_iter(ended.map(|(id, _)| *id)) {
                tenant.remove(id, &mut self.output);
            }
            !tenant.jobs.is_empty()
        });
    }

    pub(super) fn clear(&mut self) {
        self.tenants.clear();
    }

    pub(super) fn has_waiting_tasks(&self) -> bool {
        self.tenants.values().any(|tenant| {
            tenant.queued.iter().any(|tasks| !tasks.is_empty())
                || tenant.paused.iter().any(|tasks| !tasks.is_empty())
        })
    }

    pub(super) fn len(&self) -> usize {
        self.tenants.values().map(|tenant| tenant.jobs.len()).sum()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.tenants.values().map(|tenant| tenant.bytes).sum()
    }

    fn reach(
        &mut self,
        (name, id): (&TenantId, u64),
        trace_id: TraceId,
        way: (Direction, u32),
        now: UnixNanos,
    ) {
        let Some(tenant) = self
            .tenants
            .get_mut(name)
            .filter(|_| way.1 <= self.flows.hops)
        else {
            return;
        };
        let Some(job) = tenant.jobs.get_mut(&id) else {
            return;
        };
        let before = job.bytes();
        let reach = job.reach(trace_id, way, self.flows, now);
        tenant.bytes += job.bytes() - before;
        match reach {
            Reach::Work(at) => {
                let action = job.reached[at].action;
                tenant.queue((id, at), action, now);
            }
            Reach::Known => {}
            Reach::Full => self.output.count(Some(way.0), Outcome::Limited),
        }
    }

    fn announce(&mut self, tenant: &TenantId, (id, at): Place, now: UnixNanos) {
        let Some(job) = self
            .tenants
            .get_mut(tenant)
            .and_then(|tenant| tenant.jobs.get_mut(&id))
        else {
            return;
        };
        let reached = &mut job.reached[at];
        if std::mem::replace(&mut reached.is_announced, true) {
            return;
        }
        // The other nodes begin to wait a little later.
        job.listens_until = now.plus(self.flows.max_wait_ms * UnixNanos::PER_MILLI + RETRY);
        self.output.announcements.push(Note {
            tenant: tenant.clone(),
            trace_id: reached.trace_id,
            job: id,
            hop: reached.hop,
        });
    }

    /// Removes the oldest jobs of the tenants with the most, until the rest is within the bounds.
    fn shed(&mut self) {
        let (mut jobs, mut bytes) = (self.len(), self.memory_bytes());
        while (jobs > MAX_LINKER_JOBS || bytes > self.most_bytes)
            && let Some(tenant) = self.tenants.values_mut().max_by_key(|tenant| tenant.bytes)
            && let Some((&id, job)) = tenant.jobs.first_key_value()
        {
            (jobs, bytes) = (jobs - 1, bytes - job.bytes());
            tenant.remove(id, &mut self.output);
            self.output.shed += 1;
        }
    }
}

/// Full buckets by action. A job reads its seed and each kept neighbour, so reads may come twice as often as keeps.
fn turns(flows: Flows) -> [(TokenBucket, Option<TenantId>); 2] {
    let rate = flows.traces_per_second;
    [rate, 2 * rate].map(|rate| (TokenBucket::new(rate, rate), None))
}
