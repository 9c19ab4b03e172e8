//! Looks up a trace by id: in its shard, in blocks and, if it was dropped, in the journal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use spandrel_assembler::EntryView;
use spandrel_model::amount::counted;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, Lsn, ShardId, TraceId, UnixNanos};
use spandrel_model::ports::{DecisionView, TraceAbsence, TraceExtent, TraceReader};
use spandrel_model::search::TraceState;
use spandrel_model::summary::{SummaryDecision, TraceSummary};
use spandrel_model::verdict::{CERTAIN, Trigger, Verdict, VerdictRecord, reserved_name};
use spandrel_runtime::{AssemblerMessage, Stage};
use spandrel_storage::block::FragmentLocation;

use super::first_keep::{FirstKeep, only_adds_spans};
use super::reader::LocalReader;
use super::{Located, TraceKey};
use crate::coverage::Gap;
use crate::store::Store;
use crate::store::port::{block_error, storage_error, stored_decision};

/// Records that are read before a response starts, so that it can say whether it is complete.
const CHECKED_RECORDS: usize = 64;

/// One holder's part of a trace, or why it has none.
pub(crate) type TracePart = Result<FoundPart, TraceAbsence>;

/// One holder's part of a trace.
pub(crate) struct FoundPart {
    pub(crate) head: TraceHead,
    /// False if the holder only knows of the trace: its spans have moved, or cannot be read.
    pub(crate) has_spans: bool,
    /// Returns spans without the sampling mark.
    pub(crate) reader: Box<dyn TraceReader>,
}

/// What one holder knows of a trace beside its spans.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TraceHead {
    pub(crate) state: TraceState,
    /// `None` while the trace is open.
    pub(crate) decision: Option<DecisionView>,
    /// It is kept by a verdict that may never have been committed.
    pub(crate) is_in_doubt: bool,
    pub(crate) span_count: u32,
    pub(crate) extent: Option<TraceExtent>,
    /// The probability, in units of 2^-32, with which the trace was kept. Spans show it as `ot=th`.
    pub(crate) probability: u64,
}

impl TraceHead {
    /// Whether it is dropped, or was kept only by a late span or on request.
    pub(crate) fn may_have_been_dropped(&self) -> bool {
        let trigger = self.decision.as_ref().map(|decision| decision.trigger);
        self.state == TraceState::Dropped || trigger.is_some_and(Trigger::follows_drop)
    }
}

/// The data about a trace in blocks and journal.
struct Stored {
    fragments: Vec<FragmentLocation>,
    summary: Option<TraceSummary>,
    /// The decision of the oldest fragment.
    first_keep: Option<SummaryDecision>,
    verdict: Option<VerdictRecord>,
}

impl Stored {
    /// Whether the trace was kept before a verdict, which then only concerns its late spans.
    fn outranks(&self, record: &VerdictRecord, state: TraceState) -> bool {
        (record.verdict == Verdict::Drop && state == TraceState::Kept)
            || (self.summary.is_some() && reserved_name(record.policy).is_some_and(only_adds_spans))
    }
}

/// The answer of a holder that would know a trace acknowledged since then.
pub(crate) fn unknown_since(retained_since: UnixNanos) -> TraceAbsence {
    TraceAbsence::Unknown {
        retained_since,
        store_unchecked: false,
    }
}

impl Store {
    /// With `before`, its reader returns only the spans that came before that record.
    pub(crate) async fn look_up(
        self: &Arc<Self>,
        trace_id: TraceId,
        before: Option<Lsn>,
    ) -> Result<TracePart, PortError> {
        if !self.is_local() {
            let found = self.tolerate(self.fetch_archived(trace_id, before).await, &self.starts)?;
            return Ok(found.flatten().ok_or(unknown_since(UnixNanos(0))));
        }
        self.is_sensitive.store(true, Ordering::Relaxed);
        let (shard, store) = (self.shard(trace_id), Arc::clone(self));
        // The shard is queried first: an entry that has left it has its fragment in a block by then.
        let ask = |reply| {
            AssemblerMessage::View(
                self.tenant.clone(),
                trace_id,
                self.share.part.depth(shard),
                reply,
            )
        };
        let (view, in_effect) = self.port.ask(shard, ask).await?;
        let answer = move || {
            let (key, is_decided) = (
                (shard, trace_id),
                view.as_ref().is_some_and(|view| !view.unconfirmed),
            );
            store.note_unconfirmed(key, in_effect);
            store.answer(
                (key, before),
                view,
                stored(&store, key, is_decided, in_effect)?,
            )
        };
        self.shared.block(Stage::Query, answer).await
    }

    /// A follower has every acknowledged span in its journal, but shows it only once the primary has confirmed it.
    fn note_unconfirmed(&self, key: TraceKey, mut lsn: Lsn) {
        let primary = self
            .port
            .cluster
            .borrow()
            .shard(key.0)
            .map(|record| record.primary);
        if !self.share.part.live.contains(key.0)
            || primary.is_none_or(|node| node == self.shared.node)
        {
            return;
        }
        let mut has_spans = false;
        for _ in 0..CHECKED_RECORDS {
            lsn = match self.shared.storage.journal.locate_from(key.0, lsn.next()) {
                Ok(Some((next, _))) => next,
                Ok(None) => return,
                Err(_) => break,
            };
            if self
                .visit_record(key, lsn, &mut |_, _| has_spans = true)
                .is_err()
                || has_spans
            {
                break;
            }
        }
        self.note_in(Gap::Unconfirmed, &self.starts, Some(key.0));
    }

    fn answer(
        self: &Arc<Self>,
        (key, before): (TraceKey, Option<Lsn>),
        view: Option<EntryView>,
        mut stored: Stored,
    ) -> Result<TracePart, PortError> {
        let record = view
            .as_ref()
            .and_then(|view| view.record.clone())
            .or(stored.verdict.take());
        let (records, optional) = journal_records(view.as_ref(), record.as_ref());
        let extent = extent(view.as_ref(), record.as_ref(), stored.summary.as_ref());
        let shard = key.0;
        if stored.fragments.is_empty() && self.share.part.live.contains(shard) {
            self.note_lacking_history(shard);
        }
        let Some(state) = state_of(view.as_ref(), record.as_ref(), &stored) else {
            return self.absence().map(Err);
        };
        let committed = self.shared.storage.checkpoints.committed(shard);
        let replayed_keep = view.as_ref().and_then(|view| view.replayed_keep);
        let is_in_doubt = stored.fragments.is_empty() && replayed_keep > Some(committed);
        let seen = view.as_ref().map(|view| view.span_count);
        let record = record.filter(|record| !stored.outranks(record, state));
        let (decision, probability) = self.shown_decision(state, record.as_ref(), &stored);
        let mut trace = Located {
            records,
            fragments: stored.fragments,
            ..Located::new(key)
        };
        let is_gone = |lsn: &Lsn| !self.has_record(shard, *lsn);
        if let Some(drop) = decision
            .as_ref()
            .filter(|_| state == TraceState::Dropped && trace.records.iter().all(is_gone))
        {
            return Ok(Err(TraceAbsence::Dropped(drop.clone())));
        }
        let expected = expected_spans(seen, record.as_ref());
        let is_old = |extent: TraceExtent| !self.port.is_within_window(extent.start);
        let was_dropped = record.as_ref().is_some_and(VerdictRecord::follows_drop);
        let may_expire = was_dropped && extent.is_some_and(is_old);
        self.remove_unreadable(&mut trace, &optional, expected, may_expire);
        if let Some(before) = before {
            remove_from(&mut trace, before);
        }
        if state != TraceState::Dropped {
            self.note_unopenable(shard);
        }
        let span_count = stored.summary.map(|summary| summary.span_count).into_iter();
        let span_count = span_count
            .chain(record.map(|record| record.span_count))
            .chain(seen)
            .max();
        let head = TraceHead {
            state,
            decision,
            is_in_doubt,
            span_count: span_count.unwrap_or_default(),
            extent,
            probability,
        };
        Ok(Ok(FoundPart {
            head,
            has_spans: trace.records.len() + trace.pages() > 0,
            reader: Box::new(LocalReader::new(self, trace)),
        }))
    }

    /// The hours whose blocks cannot be opened.
    fn unopenable(&self) -> Vec<Bucket> {
        let mut hours = self.shared.storage.blocks.unopenable();
        hours.retain(|bucket| *bucket >= self.shared.hidden_before(&self.tenant));
        hours
    }

    fn note_unopenable(&self, shard: ShardId) {
        let nanos = self.shared.storage.bucket_nanos;
        for bucket in self.unopenable() {
            let hour = bucket.start(nanos)..=bucket.end(nanos).minus(1);
            self.note_in(Gap::Damaged, &hour, Some(shard));
        }
    }

    /// The answer for a trace that was not found. It fails if a block that may have it cannot be opened.
    fn absence(&self) -> Result<TraceAbsence, PortError> {
        let hours = self.unopenable().len();
        if hours == 0 {
            return Ok(unknown_since(self.shared.storage.journal.covered_since()));
        }
        let message = format!(
            "blocks of {} cannot be opened: run `spandrel node repair`",
            counted(hours, "bucket", "buckets")
        );
        Err(PortError::new(
            ErrorClass::Corrupt,
            "block_damaged",
            message,
        ))
    }

    /// The decision that a fetch shows, and the probability with which it marks the spans.
    fn shown_decision(
        &self,
        state: TraceState,
        record: Option<&VerdictRecord>,
        stored: &Stored,
    ) -> (Option<DecisionView>, u64) {
        let (newest, probability) = match (state, record, &stored.summary) {
            (TraceState::Dropped, Some(record), _) => (self.port.decision(record), CERTAIN),
            (TraceState::Kept, Some(record), _) => (self.port.decision(record), record.probability),
            (TraceState::Kept, None, Some(TraceSummary { decision, .. })) => {
                (stored_decision(decision), decision.probability)
            }
            _ => return (None, CERTAIN),
        };
        let first = stored.first_keep.as_ref().filter(|first| {
            FirstKeep::among([(&*first.policy, first.decided_at)])
                .outranks(&newest.policy, newest.decided_at)
        });
        let (mut shown, mut probability) = first.map_or((newest.clone(), probability), |first| {
            (stored_decision(first), first.probability)
        });
        if state == TraceState::Kept {
            // Late spans may have raised the probability, which the journal does not record.
            let summary = stored.summary.as_ref().map(|summary| &summary.decision);
            let keeps = record
                .map(|record| (newest, record.probability))
                .into_iter();
            for (other, of_other) in
                keeps.chain(summary.map(|one| (stored_decision(one), one.probability)))
            {
                shown.raise_to(&other);
                probability = probability.max(of_other);
            }
        }
        (Some(shown), probability)
    }

    /// Removes the records that cannot be read, and notes them unless they are optional. Nothing is missing if the other
    /// records have all `expected` spans, given as a record number and the count of spans up to it: a resync may have
    /// repeated the spans of trimmed records.
    fn remove_unreadable(
        &self,
        trace: &mut Located,
        optional: &BTreeSet<Lsn>,
        expected: Option<(Lsn, u32)>,
        may_expire: bool,
    ) {
        let (key, checked) = (trace.key(), trace.records.len().min(CHECKED_RECORDS));
        let gone = trace.records.extract_if(..checked, |lsn| {
            !matches!(self.visit_record(key, *lsn, &mut |_, _| {}), Ok(true))
        });
        let last_lost = gone
            .filter(|lsn| !optional.contains(lsn) && !self.is_elsewhere(key.0, *lsn))
            .max();
        let is_whole = |(last, spans)| self.distinct_spans(key, &trace.records, last) >= spans;
        if let Some(lost) = last_lost.filter(|_| !expected.is_some_and(is_whole)) {
            let has_expired = may_expire && self.is_trimmed(key.0, lost);
            self.note_of(
                if has_expired {
                    Gap::Expired
                } else {
                    Gap::Damaged
                },
                trace,
            );
        }
    }

    /// Whether the journal has been trimmed, and now begins after a record.
    fn is_trimmed(&self, shard: ShardId, lsn: Lsn) -> bool {
        let journal = &self.shared.storage.journal;
        let first = journal.locate_from(shard, Lsn(0));
        journal.trimmed_before().max(journal.inherited_since()) > UnixNanos(0)
            && first.is_ok_and(|first| first.is_none_or(|(first, _)| first > lsn))
    }
}

/// `None` if this node has nothing of the trace.
fn state_of(
    view: Option<&EntryView>,
    record: Option<&VerdictRecord>,
    stored: &Stored,
) -> Option<TraceState> {
    let is_dropped = record.is_some_and(|record| record.verdict == Verdict::Drop);
    match view.map(|view| view.state) {
        // Even if late spans are decided again because the journal no longer has the keep.
        _ if !stored.fragments.is_empty() => Some(TraceState::Kept),
        Some(TraceState::Open) | None if is_dropped => Some(TraceState::Dropped),
        state => state,
    }
}

/// Removes the records and fragments from `first` on.
fn remove_from(trace: &mut Located, first: Lsn) {
    trace.records.retain(|lsn| *lsn < first);
    trace
        .fragments
        .retain(|one| one.fragment.original() < first);
}

/// The records with spans of a trace, in order, and those among them that may be absent.
fn journal_records(
    view: Option<&EntryView>,
    record: Option<&VerdictRecord>,
) -> (Vec<Lsn>, BTreeSet<Lsn>) {
    let mut all = BTreeSet::from_iter(view.into_iter().flat_map(|view| &view.references).copied());
    let mut optional = BTreeSet::new();
    match record {
        Some(drop) if drop.verdict == Verdict::Drop => all.extend(&drop.references),
        // This keep replaced a drop. The records of the drop are in a block by now, or in the entry.
        Some(keep) if keep.trigger.follows_drop() => {
            optional.extend(
                keep.references
                    .iter()
                    .copied()
                    .filter(|lsn| all.insert(*lsn)),
            );
        }
        _ => {}
    }
    (all.into_iter().collect(), optional)
}

/// A record number, and how many spans the records up to it should have. `seen` are those of the entry.
fn expected_spans(seen: Option<u32>, record: Option<&VerdictRecord>) -> Option<(Lsn, u32)> {
    let decided = record.map(|record| (record.input_lsn, record.span_count));
    match seen {
        Some(seen) => Some((Lsn(u64::MAX), decided.map_or(seen, |one| one.1.max(seen)))),
        None => decided,
    }
}

/// The times of a trace. Each source knows those of some of its spans.
fn extent(
    view: Option<&EntryView>,
    record: Option<&VerdictRecord>,
    summary: Option<&TraceSummary>,
) -> Option<TraceExtent> {
    let between = |start, end| TraceExtent { start, end };
    let known = [
        view.and_then(|view| view.extent),
        summary.and_then(TraceSummary::extent),
    ];
    let decided = record
        .map(|record| between(record.start, record.end))
        .filter(|it| it.start <= it.end);
    decided
        .into_iter()
        .chain(known.into_iter().flatten())
        .reduce(TraceExtent::joined)
}

fn stored(
    store: &Store,
    (shard, trace_id): TraceKey,
    decided: bool,
    in_effect: Lsn,
) -> Result<Stored, PortError> {
    let (shared, tenant) = (&store.shared, &store.tenant);
    let fragments = store.fragments((shard, trace_id)).map_err(block_error)?;
    let summary = shared
        .storage
        .blocks
        .newest_summary(&fragments)
        .map_err(block_error)?;
    let summarised = fragments.iter().filter(|one| one.sequence != 0);
    let first_keep = match summarised.min_by_key(|one| one.fragment) {
        Some(oldest) if fragments.len() > 1 => {
            // If the oldest summary is damaged, the newest one still has a decision.
            let first = shared
                .storage
                .blocks
                .newest_summary(std::slice::from_ref(oldest));
            first.ok().flatten().map(|first| first.decision)
        }
        _ => summary.as_ref().map(|only| only.decision.clone()),
    };
    let asks = !decided
        && shared
            .storage
            .journal
            .maybe_decided(shard, tenant, trace_id);
    let verdict = if asks {
        shared
            .storage
            .journal
            .verdict_up_to(shard, tenant, trace_id, in_effect)
            .map_err(storage_error)?
    } else {
        None
    };

    Ok(Stored {
        fragments,
        summary,
        first_keep,
        verdict,
    })
}
