//! The job of one seed: the traces that it has reached, and what it does next with each. It is pure.

use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::policy::Flows;

/// The way from a seed to a neighbour. A job never turns around, so a batch brings in no siblings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    /// To the target of a link.
    Upstream,
    /// To the owner of a link.
    Downstream,
}

impl Direction {
    pub(crate) const ALL: [Self; 2] = [Self::Upstream, Self::Downstream];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Upstream => "upstream",
            Self::Downstream => "downstream",
        }
    }
}

/// The end of a job's work on a neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Kept,
    AlreadyKept,
    Vetoed,
    Gone,
    Limited,
    Failed,
}

impl Outcome {
    pub(crate) const ALL: [Self; 6] = [
        Self::Kept,
        Self::AlreadyKept,
        Self::Vetoed,
        Self::Gone,
        Self::Limited,
        Self::Failed,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Kept => "kept",
            Self::AlreadyKept => "already_kept",
            Self::Vetoed => "vetoed",
            Self::Gone => "gone",
            Self::Limited => "limited",
            Self::Failed => "failed",
        }
    }
}

/// The two things that a job does with a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Asks its primary to keep it.
    Keep,
    /// Fetches it for its links and producers.
    Read,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The action waits for its turn at the rate.
    Queued,
    Running,
    /// The action is tried again at this time.
    Paused(UnixNanos),
    Done,
}

/// A trace that a job has reached.
#[derive(Debug)]
pub(super) struct Reached {
    pub(super) trace_id: TraceId,
    /// `None` for the seed, from which the job goes both ways.
    pub(super) direction: Option<Direction>,
    /// The links between the seed and it.
    pub(super) hop: u32,
    pub(super) action: Action,
    pub(super) progress: Progress,
    /// The time from which the job's patience with the action runs.
    pub(super) since: UnixNanos,
    pub(super) is_announced: bool,
}

impl Reached {
    pub(super) fn leads(&self, direction: Direction) -> bool {
        self.direction.is_none_or(|own| own == direction)
    }
}

/// The result of [`Job::reach`].
pub(super) enum Reach {
    /// The trace at this place has an action to queue.
    Work(usize),
    Known,
    /// The job has used its budget for the direction.
    Full,
}

#[derive(Debug)]
pub(super) struct Job {
    /// The seed comes first.
    pub(super) reached: Vec<Reached>,
    /// The end of the wait for the consumers of announced traces.
    pub(super) listens_until: UnixNanos,
}

impl Job {
    pub(super) fn new(seed: TraceId, now: UnixNanos) -> Self {
        Self {
            reached: vec![Reached {
                trace_id: seed,
                direction: None,
                hop: 0,
                action: Action::Read,
                progress: Progress::Done,
                since: now,
                is_announced: false,
            }],
            listens_until: UnixNanos(0),
        }
    }

    /// Adds a neighbour. One that is reached again on a shorter way is read again, because it now leads farther.
    pub(super) fn reach(
        &mut self,
        trace_id: TraceId,
        (direction, hop): (Direction, u32),
        flows: Flows,
        now: UnixNanos,
    ) -> Reach {
        let is_same = |known: &Reached| known.trace_id == trace_id && known.leads(direction);
        if let Some(place) = self.reached.iter().position(is_same) {
            let known = &mut self.reached[place];
            if hop >= known.hop {
                return Reach::Known;
            }
            (known.hop, known.is_announced) = (hop, false);
            return match (known.action, known.progress) {
                (Action::Read, Progress::Done) => Reach::Work(place),
                _ => Reach::Known,
            };
        }
        let same_way = self.reached.iter();
        if same_way
            .filter(|known| known.direction == Some(direction))
            .count()
            >= flows.traces as usize
        {
            return Reach::Full;
        }
        self.reached.push(Reached {
            trace_id,
            direction: Some(direction),
            hop,
            action: Action::Keep,
            progress: Progress::Done,
            since: now,
            is_announced: false,
        });
        Reach::Work(self.reached.len() - 1)
    }

    pub(super) fn has_ended(&self, now: UnixNanos) -> bool {
        let mut reached = self.reached.iter();
        now > self.listens_until && reached.all(|it| it.progress == Progress::Done)
    }

    /// Its memory in bytes, with its places in the map of jobs and in the queues.
    pub(super) fn bytes(&self) -> usize {
        128 + self.reached.capacity() * (size_of::<Reached>() + 48)
    }
}
