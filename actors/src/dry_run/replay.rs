//! Feeds the frames of the journal to a dry run, in short blocking steps and on credit.

use std::sync::Arc;

use spandrel_assembler::{Comparison, DryRun, DryRunOptions};
use spandrel_model::credit::Credit;
use spandrel_model::ids::{ShardId, TenantId, UnixNanos};
use spandrel_model::policy::PolicySet;
use spandrel_model::policy::dry_run::DryRunSums;
use spandrel_runtime::Shared;
use spandrel_shards::limits::{ASSEMBLER_TICK_MS, ASSEMBLER_TICK_TURNS};
use spandrel_storage::journal::{Frame, FrameId, JournalError, RecordKind};

use super::coverage::{complete_since, stored_sample};
use super::message::Failure;
use crate::limits::{
    DRY_RUN_CREDIT_PERCENT, DRY_RUN_CREDIT_SHARE, DRY_RUN_ENTRY_WORK, DRY_RUN_FRAME_WORK,
    DRY_RUN_STEP_WORK, DRY_RUN_WARM_UP_MS, MAX_DRY_RUN_SPANS,
};

/// A node's part of a dry run.
pub(super) struct Task {
    pub(super) tenant: TenantId,
    pub(super) may_read_all: bool,
    pub(super) yaml: String,
    pub(super) shards: Vec<ShardId>,
    /// The start of the window.
    pub(super) from: UnixNanos,
    /// The end of the replay.
    pub(super) until: UnixNanos,
}

/// The part of a receipt that a replay gives. It counts the spans of the compared tenant alone.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Inspected {
    pub(super) spans: u64,
    pub(super) bytes: u64,
    pub(super) lacks_frames: bool,
}

/// Invariant: between two steps, `credit` covers `run`, `waiting` and `fixed_bytes`.
pub(super) struct Replay {
    shared: Arc<Shared>,
    run: DryRun,
    tenant: TenantId,
    start: UnixNanos,
    from: UnixNanos,
    until: UnixNanos,
    /// The frames that are left.
    frames: std::ops::Range<u64>,
    /// A frame that waits for the clock.
    waiting: Option<Frame>,
    /// Memory of the last frame, for the next one.
    buffer: Vec<u8>,
    inspected: Inspected,
    credit: Credit,
    /// Memory of the compiled file.
    fixed_bytes: u64,
}

/// A replay that has ended.
pub(super) struct Replayed {
    pub(super) comparison: Comparison,
    tenant: TenantId,
    from: UnixNanos,
    pub(super) inspected: Inspected,
    _credit: Credit,
}

impl Replay {
    /// Compiles the file and finds the first frame. Blocks.
    pub(super) fn open(shared: Arc<Shared>, task: Task) -> Result<Self, Failure> {
        let tried = PolicySet::parse(&task.yaml, 0).map_err(Failure::other)?;
        let fixed_bytes = tried.memory_bytes();
        let mut credit = shared.scans.pool.try_take(0).ok_or(Failure::Pressure)?;
        grow(&shared, &mut credit, fixed_bytes)?;
        let warm = task.from.minus(DRY_RUN_WARM_UP_MS * UnixNanos::PER_MILLI);
        let since = complete_since(&shared, &task.tenant, &task.shards);
        let start = warm.max(since).min(task.from);
        let frames = shared.storage.journal.frames_since(start);
        let run = DryRun::new(DryRunOptions {
            tenant: task.tenant.clone(),
            may_read_all: task.may_read_all,
            tried: Arc::new(tried),
            in_force: Arc::clone(shared.settings.load().current().set()),
            limits: shared.quotas.last_limits(),
            router: shared.storage.router,
            bucket_nanos: shared.storage.bucket_nanos,
            shards: task.shards,
            start,
            from: task.from,
            ticks: (
                ASSEMBLER_TICK_MS * UnixNanos::PER_MILLI,
                ASSEMBLER_TICK_TURNS,
            ),
            most_bytes: shared.pool.capacity() / DRY_RUN_CREDIT_SHARE,
            most_spans: MAX_DRY_RUN_SPANS,
        });
        Ok(Self {
            run,
            tenant: task.tenant,
            start,
            from: task.from,
            until: task.until,
            frames: frames.map_or(0..0, |(first, last)| first.0..last.0 + 1),
            waiting: None,
            buffer: Vec::new(),
            inspected: Inspected {
                // The run may have waited for its turn while the journal was trimmed.
                lacks_frames: shared.storage.journal.complete_since() > task.from,
                ..Inspected::default()
            },
            credit,
            fixed_bytes,
            shared,
        })
    }

    /// The part of the replayed time that has passed. The number of frames would tell about other tenants.
    #[allow(clippy::cast_precision_loss)] // a fraction for people
    pub(super) fn progress(&self) -> f64 {
        let whole = self.until.since(self.start).max(1);
        (self.run.now().since(self.start) as f64 / whole as f64).min(1.0)
    }

    /// The time that the replay has reached, and whether it has stopped there at a limit.
    pub(super) fn reached(&self) -> (UnixNanos, bool) {
        (self.run.now().min(self.until), self.run.is_cut())
    }

    /// Works for some milliseconds, and returns whether the replay has ended. Blocks.
    pub(super) fn step(&mut self) -> Result<bool, Failure> {
        let mut work = 0;
        while work < DRY_RUN_STEP_WORK {
            let Some(more) = self.work()? else {
                self.pay(0)?;
                return Ok(true);
            };
            work += more;
        }
        let frame = self.waiting.as_ref().map_or(0, Frame::memory_bytes);
        self.pay(frame).map(|()| false)
    }

    /// Reads a frame, or moves the clock towards it, or applies it. Returns a measure of the work; `None` at the end.
    fn work(&mut self) -> Result<Option<usize>, Failure> {
        let next_time = match &self.waiting {
            _ if self.run.is_cut() => return Ok(None),
            Some(frame) => self.first_arrival(frame),
            None => match self.frames.next() {
                Some(id) => return self.read(FrameId(id)).map(Some),
                None => Some(self.until),
            },
        };
        if let Some(entries) = next_time.and_then(|time| self.run.advance(time)) {
            return Ok(Some((entries + 1) * DRY_RUN_ENTRY_WORK));
        }
        let Some(frame) = self.waiting.take() else {
            return Ok(None);
        };
        self.apply(&frame).map_err(Failure::other)?;
        self.buffer = frame.into_buffer();
        Ok(Some(0))
    }

    /// Reads a frame, unless its outline shows that it has no record of the shards.
    fn read(&mut self, id: FrameId) -> Result<usize, Failure> {
        let journal = &self.shared.storage.journal;
        let is_of_others = journal.outline(id).is_some_and(|frame| {
            let mut ranges = frame.shards.iter();
            !ranges.any(|range| self.run.replays(range.shard))
        });
        if is_of_others {
            return Ok(DRY_RUN_FRAME_WORK);
        }
        match journal.read(id, std::mem::take(&mut self.buffer)) {
            Ok(frame) => {
                let bytes = frame.memory_bytes();
                // Scanned spans and their entries take about as much again.
                self.cover(2 * bytes)?;
                self.waiting = Some(frame);
                Ok(DRY_RUN_FRAME_WORK + bytes)
            }
            Err(JournalError::Corrupt(_) | JournalError::Gone { .. }) => {
                self.inspected.lacks_frames = true;
                Ok(DRY_RUN_FRAME_WORK)
            }
            Err(error) => Err(Failure::other(error)),
        }
    }

    /// Whether a record is one of the replayed shards that may have been committed.
    fn is_valid(&self, frame: &Frame, number: usize) -> bool {
        let journal = &self.shared.storage.journal;
        frame.records().get(number).is_some_and(|head| {
            self.run.replays(head.shard) && !journal.is_discarded(head.shard, head.lsn)
        })
    }

    /// Whether the spans of a record are replayed. Others are not even scanned.
    fn is_wanted(&self, frame: &Frame, number: usize) -> bool {
        frame.tenant(number).is_some_and(|it| self.run.reads(it))
            && frame.received_at(number) <= Some(self.until)
            && self.is_valid(frame, number)
    }

    fn first_arrival(&self, frame: &Frame) -> Option<UnixNanos> {
        let first = (0..frame.records().len()).find(|number| self.is_wanted(frame, *number));
        frame.received_at(first?)
    }

    fn apply(&mut self, frame: &Frame) -> Result<(), JournalError> {
        let is_wanted = |number| self.is_wanted(frame, number);
        let batches = frame.batches_of(self.run.interests(), &is_wanted)?;
        let mut scanned = vec![None; frame.records().len()];
        for one in &batches {
            for (number, rows) in &one.records {
                scanned[*number] = Some((&one.batch, rows.clone()));
            }
        }
        let mut rows = Vec::new();
        for (number, (head, scanned)) in frame.records().iter().zip(scanned).enumerate() {
            if let Some((batch, range)) = scanned {
                if batch.tenant == self.tenant && batch.received_at >= self.start {
                    let spans = batch.spans[range.clone()].iter();
                    self.inspected.spans += range.len() as u64;
                    self.inspected.bytes += spans.map(|it| u64::from(it.span.len)).sum::<u64>();
                }
                rows.clear();
                rows.extend(range.filter_map(|row| u32::try_from(row).ok()));
                let is_repeated = head.kind == RecordKind::RepeatedSpans;
                self.run
                    .apply_spans((head.shard, head.lsn), is_repeated, batch, &rows);
            } else if head.kind.is_verdicts() && self.is_valid(frame, number) {
                self.run.note_recorded(head.shard, &frame.verdicts(number)?);
            }
        }
        Ok(())
    }

    /// Takes credit for the state and `more` bytes, unless it has that much.
    fn cover(&mut self, more: usize) -> Result<u64, Failure> {
        let needed = self.fixed_bytes + self.run.memory_bytes() + more as u64;
        let lacking = needed.saturating_sub(self.credit.bytes());
        grow(&self.shared, &mut self.credit, lacking)?;
        Ok(needed)
    }

    /// Holds exactly the credit for the state, the buffer and a frame of this size.
    fn pay(&mut self, frame_bytes: usize) -> Result<(), Failure> {
        let needed = self.cover(2 * frame_bytes + self.buffer.capacity())?;
        self.credit.shrink_to(needed);
        Ok(())
    }

    /// Frees the scratch states. Blocks.
    pub(super) fn finish(mut self) -> Result<Replayed, Failure> {
        let comparison = self.run.finish();
        let needed = comparison.memory_bytes();
        self.credit.shrink_to(needed);
        let lacking = needed - self.credit.bytes();
        grow(&self.shared, &mut self.credit, lacking)?;
        Ok(Replayed {
            comparison,
            tenant: self.tenant,
            from: self.from,
            inspected: self.inspected,
            _credit: self.credit,
        })
    }
}

impl Replayed {
    /// Sums up the window that ends at `to`. Blocks.
    pub(super) fn sums(&mut self, shared: &Shared, to: UnixNanos) -> DryRunSums {
        let (stored_spans, stored_bytes) = stored_sample(shared, &self.tenant);
        DryRunSums {
            stored_spans,
            stored_bytes,
            ..self.comparison.sums(&(self.from..to))
        }
    }
}

/// Whether the node could give so many more bytes to a dry run, and still be well away from deciding live traces early.
pub(super) fn has_room(shared: &Shared, more: u64) -> bool {
    let most = shared.pool.capacity() / 100 * DRY_RUN_CREDIT_PERCENT;
    shared.pressure.level() == 0 && shared.pool.used().saturating_add(more) <= most
}

fn grow(shared: &Shared, credit: &mut Credit, more: u64) -> Result<(), Failure> {
    let has_grown = more == 0 || (has_room(shared, more) && credit.try_grow(more));
    has_grown.then_some(()).ok_or(Failure::Pressure)
}
