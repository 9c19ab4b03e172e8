//! Recovery: rebuilds the assemblers of a node from their checkpoints and the journal.
//!
//! A checkpoint holds only the record behind which replay starts. So the code that built the entries builds them again:
//! there is no second form of the state to keep equal through upgrades, and a lost checkpoint costs time only. Replay
//! reads everything since the oldest trace that is open or waits for its page, usually some seconds.
//!
//! - A verdict in the journal is adopted, never decided again.
//! - The first pass reads only frames with verdicts and learns which traces are decided within the range. The second
//!   pass tells their spans from late ones and skips traces that were dropped or are in a block. These are nearly all:
//!   a few long traces hold the range open.
//! - The id of a fragment is the last record that the assembler had applied, and the fragment covers every record of
//!   its trace up to there. So of a kept trace only the records behind its newest fragment are still needed.
//!
//! Most of the remaining time is decompression, reading, and scanning undecided spans. Scanning the contexts of a frame
//! only once brought nothing: copying them for each record took as long.

mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_assembler::{
    CompiledSettings, Effects, PagedTrace, PriorVerdict, ShardOptions, ShardState, Step,
    VerdictHistory,
};
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_runtime::{BlockingMode, Shared};
use spandrel_storage::journal::{
    Corruption, Frame, FrameId, JournalError, RecordHead, RecordKind, Walk,
};

use window::{Window, newest_fragment};

use crate::error::ReplayError;

/// Threads that read and scan frames.
const READERS: usize = 2;
/// Frames that each reader may be ahead: some megabytes.
const FRAMES_AHEAD: usize = 8;

/// A shard after recovery.
pub struct Recovered {
    pub(crate) state: ShardState,
    pub(crate) effects: Effects,
}

/// The cost of a recovery, for the log.
#[derive(Debug, Default)]
pub struct ReplayCost {
    pub frames: u64,
    pub spans: u64,
    /// Frames that were skipped because they are corrupt.
    pub skipped: BTreeMap<FrameId, Corruption>,
}

/// The source of earlier verdicts during a replay: `window` for those within the replayed range, the journal for older
/// ones.
struct ReplayDecided<'a> {
    shared: &'a Shared,
    window: &'a Window<'a>,
}

impl VerdictHistory for ReplayDecided<'_> {
    fn prior(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        trace_id: TraceId,
        lsn: Lsn,
    ) -> PriorVerdict {
        let last_input = self.window.last_input(shard, tenant, trace_id);
        if last_input.is_some_and(|input| input >= lsn) {
            // A verdict that comes later in the journal has read this record, so the trace is still open here.
            return PriorVerdict::None;
        }
        let journal = &self.shared.storage.journal;
        if last_input.is_none() && !journal.maybe_decided(shard, tenant, trace_id) {
            return PriorVerdict::None;
        }
        let (storage, now) = (&self.shared.storage, self.shared.env.now());
        let mut found = storage.earlier_decisions((shard, tenant), [trace_id].into_iter(), now);
        match found.pop() {
            Some(Ok(Some(earlier))) => PriorVerdict::Decided(Box::new(earlier)),
            // The actor asks again until the verdict can be read.
            Some(Err(error)) if !error.is_damage => PriorVerdict::Ask,
            _ => PriorVerdict::None,
        }
    }
}

/// An empty state for each shard, at its checkpoint.
fn empty_states(shared: &Shared) -> Vec<ShardState> {
    let shards = (0..shared.storage.router.shards()).map(ShardId);
    let states = shards.map(|shard| {
        let options = ShardOptions {
            shard,
            term: Term(1),
            router: shared.storage.router,
            bucket_nanos: shared.storage.bucket_nanos,
        };
        let mut state = ShardState::new(options, shared.storage.checkpoints.replay_after(shard));
        state.reopen_traces();
        state
    });
    states.collect()
}

/// Rebuilds the state of every shard from its checkpoint and the journal.
pub fn replay(
    shared: &Shared,
    settings: &Arc<CompiledSettings>,
) -> Result<(Vec<Recovered>, ReplayCost), ReplayError> {
    let mut states = empty_states(shared);
    let mut cost = ReplayCost::default();
    let from: Vec<Lsn> = states.iter().map(ShardState::applied).collect();
    let start = first_frame(shared, &states)?;
    let mut window = Window::new(shared);
    if let Some(start) = start {
        let prepare = |frame: Arc<Frame>| Ok(verdicts_after(shared, &frame, &states));
        let walk = shared.storage.journal.walk_verdicts(before(start));
        let share = |number, of| walk.clone().share(number, of);
        each_frame(shared, &share, &mut cost, &prepare, &mut |found| {
            found
                .into_iter()
                .for_each(|(shard, record)| window.add(shard, record));
            Ok(())
        })?;
    }
    cost = ReplayCost::default();
    let mut effects: Vec<Effects> = states.iter().map(|_| Effects::default()).collect();
    if let Some(start) = start {
        let decided = ReplayDecided {
            shared,
            window: &window,
        };
        let prepare = |frame: Arc<Frame>| records_after(shared, settings, &frame, &from, &window);
        let walk = shared.storage.journal.walk(before(start));
        let share = |number, of| walk.clone().share(number, of);
        each_frame(shared, &share, &mut cost, &prepare, &mut |records| {
            for record in records {
                apply_record(
                    shared,
                    settings,
                    &decided,
                    record,
                    &mut states,
                    &mut effects,
                );
            }
            Ok(())
        })?;
    }
    let mut recovered = Vec::with_capacity(states.len());
    for (mut state, mut effects) in states.into_iter().zip(effects) {
        settle_kept(shared, &mut state)?;
        state.retain_unjournaled(&mut effects);
        cost.spans += state.spans_held();
        recovered.push(Recovered { state, effects });
    }
    Ok((recovered, cost))
}

/// The first frame that any shard needs.
fn first_frame(shared: &Shared, states: &[ShardState]) -> Result<Option<FrameId>, ReplayError> {
    let mut first: Option<FrameId> = None;
    for (shard, state) in (0u16..).map(ShardId).zip(states) {
        let located = shared
            .storage
            .journal
            .locate_from(shard, state.applied().next())?;
        if let Some((_, id)) = located {
            first = Some(first.map_or(id, |other| other.min(id)));
        }
    }
    Ok(first)
}

fn before(start: FrameId) -> Option<FrameId> {
    Some(FrameId(start.0.saturating_sub(1)))
}

/// Walks frames in order. `prepare` (decoding, scanning) costs twice as much as applying, so it runs ahead on threads
/// of its own where threads are allowed. `visit` gets the results in order.
fn each_frame<'a, T: Send>(
    shared: &'a Shared,
    frames: &dyn Fn(usize, usize) -> Walk<'a>,
    cost: &mut ReplayCost,
    prepare: &(dyn Fn(Arc<Frame>) -> Result<T, ReplayError> + Sync),
    visit: &mut dyn FnMut(T) -> Result<(), ReplayError>,
) -> Result<(), ReplayError> {
    let read = |frame: Result<(FrameId, Arc<Frame>), JournalError>| match frame {
        Ok((_, frame)) => prepare(frame).map(Ok),
        Err(JournalError::Corrupt(corruption)) => Ok(Err(corruption)),
        Err(error) => Err(error.into()),
    };
    let mut take = |one: Result<Result<T, Corruption>, ReplayError>| -> Result<(), ReplayError> {
        cost.frames += 1;
        match one? {
            Ok(one) => visit(one),
            Err(corruption) => {
                // A walk reports damage frame by frame.
                let frame = corruption.frame.unwrap_or(FrameId(0));
                cost.skipped.insert(frame, corruption);
                Ok(())
            }
        }
    };
    if matches!(shared.env.blocking, BlockingMode::Inline(_)) {
        return frames(0, 1).map(read).try_for_each(take);
    }
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS)
            .map(|number| {
                let (sender, receiver) = std::sync::mpsc::sync_channel(FRAMES_AHEAD);
                let mut share = frames(number, READERS).map(read);
                // Ends after the last frame, or when the receiver is gone.
                scope.spawn(move || share.try_for_each(|one| sender.send(one)));
                receiver
            })
            .collect();
        // The frames were dealt to the readers in turn, so they are received in turn.
        for reader in readers.iter().cycle() {
            match reader.recv() {
                Ok(one) => take(one)?,
                Err(_) => break,
            }
        }
        Ok(())
    })
}

fn verdicts_after(
    shared: &Shared,
    frame: &Frame,
    states: &[ShardState],
) -> Vec<(ShardId, VerdictRecord)> {
    let mut found = Vec::new();
    for (number, head) in frame.records().iter().enumerate() {
        let applied = states
            .get(usize::from(head.shard.0))
            .map(ShardState::applied);
        let of_verdicts = head.kind.is_verdicts();
        let known = applied.is_none_or(|applied| head.lsn <= applied);
        if !of_verdicts || known || shared.storage.journal.is_discarded(head.shard, head.lsn) {
            continue;
        }
        let records = frame.verdicts(number).unwrap_or_default();
        found.extend(records.into_iter().map(|record| (head.shard, record)));
    }
    found
}

/// A decoded and scanned record.
struct ReadRecord {
    head: RecordHead,
    received_at: Option<UnixNanos>,
    content: Content,
}

enum Content {
    Spans(SpanBatch),
    /// Verdicts that are not settled.
    Verdicts(Vec<VerdictRecord>),
    Other,
}

/// The records of a frame after each shard's checkpoint, without settled traces.
fn records_after(
    shared: &Shared,
    settings: &CompiledSettings,
    frame: &Frame,
    from: &[Lsn],
    window: &Window<'_>,
) -> Result<Vec<ReadRecord>, ReplayError> {
    let mut records = Vec::new();
    for (number, head) in frame.records().iter().enumerate() {
        if from
            .get(usize::from(head.shard.0))
            .is_none_or(|applied| head.lsn <= *applied)
            || shared.storage.journal.is_discarded(head.shard, head.lsn)
        {
            continue;
        }
        let content = match head.kind {
            RecordKind::Spans | RecordKind::RepeatedSpans => {
                read_spans(settings, frame, number, head, window)?
            }
            RecordKind::Verdicts | RecordKind::RepeatedVerdicts => {
                read_verdicts(frame, number, head, window)?
            }
            RecordKind::Page => Content::Other,
        };
        records.push(ReadRecord {
            head: *head,
            received_at: frame.received_at(number),
            content,
        });
    }
    Ok(records)
}

fn read_spans(
    settings: &CompiledSettings,
    frame: &Frame,
    number: usize,
    head: &RecordHead,
    window: &Window<'_>,
) -> Result<Content, ReplayError> {
    let Some(tenant) = frame.tenant(number) else {
        return Ok(Content::Other);
    };
    let mut failed = None;
    // The spans of a trace lie together in a record.
    let mut last: Option<(TraceId, bool)> = None;
    let mut wanted = |trace_id: TraceId| {
        if let Some((_, wanted)) = last.filter(|(known, _)| *known == trace_id) {
            return wanted;
        }
        let settled = window.is_settled(head.shard, tenant, trace_id, head.lsn);
        let settled = settled.unwrap_or_else(|error| {
            failed = Some(error);
            false
        });
        last = Some((trace_id, !settled));
        !settled
    };
    let batch = frame.batch_of(number, settings.rules().interests(), &mut wanted)?;
    match failed {
        Some(error) => Err(error.into()),
        None if batch.spans.is_empty() => Ok(Content::Other),
        None => Ok(Content::Spans(batch)),
    }
}

/// Leaves out the keeps whose fragment is in a block: they have no entry, because their spans were skipped.
fn read_verdicts(
    frame: &Frame,
    number: usize,
    head: &RecordHead,
    window: &Window<'_>,
) -> Result<Content, ReplayError> {
    let mut open = Vec::new();
    for record in frame.verdicts(number)? {
        let is_settled = record.verdict == Verdict::Keep
            && window.is_settled(head.shard, &record.tenant, record.trace_id, head.lsn)?;
        open.extend((!is_settled).then_some(record));
    }
    Ok(Content::Verdicts(open))
}

fn apply_record(
    shared: &Shared,
    settings: &Arc<CompiledSettings>,
    decided: &ReplayDecided<'_>,
    record: ReadRecord,
    states: &mut [ShardState],
    effects: &mut [Effects],
) {
    let shard = usize::from(record.head.shard.0);
    let (Some(state), Some(effects)) = (states.get_mut(shard), effects.get_mut(shard)) else {
        return;
    };
    if record.head.lsn <= state.applied() {
        return;
    }
    let step = Step {
        decides: true,
        settings,
        limits: &shared.quotas.last_limits(),
        decided,
        limiters: &shared.settings.limiters,
        pressure: 0,
        now: record.received_at.unwrap_or_else(|| shared.env.now()),
    };
    match record.content {
        Content::Spans(batch) => {
            let rows: Vec<u32> = (0u32..).take(batch.spans.len()).collect();
            if record.head.kind == RecordKind::RepeatedSpans {
                state.apply_repeated(record.head.lsn, &batch, &rows, &step, effects);
            } else {
                state.apply(record.head.lsn, &batch, &rows, &step, effects);
            }
        }
        Content::Verdicts(records) if record.head.kind == RecordKind::RepeatedVerdicts => {
            state.apply_repeated_verdicts(record.head.lsn, &records, &step, effects);
        }
        Content::Verdicts(records) => {
            state.verdicts_committed(record.head.lsn, &records, &step, effects);
        }
        Content::Other => state.advance(record.head.lsn),
    }
}

/// Removes kept traces whose fragments are in blocks. Spans that came after the newest fragment stay.
fn settle_kept(shared: &Shared, state: &mut ShardState) -> Result<(), ReplayError> {
    let shard = state.shard();
    let mut paged = Vec::new();
    for (tenant, trace_id, bucket) in state.kept_keys() {
        let Some(fragment) = newest_fragment(shared, (shard, &tenant, trace_id), bucket)? else {
            continue;
        };
        paged.push(PagedTrace {
            tenant,
            trace_id,
            fragment,
        });
    }
    state.paged(&paged);
    Ok(())
}
