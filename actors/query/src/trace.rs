//! Looks up a trace by id on one node: in its shard, in blocks and, if it was dropped, in the journal.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use spandrel_assembler::{Depth, EntryView, Promotion};
use spandrel_model::amount::counted;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{DecisionView, TraceAbsence, TraceExtent};
use spandrel_model::search::{MissingPart, TraceState};
use spandrel_model::summary::{SummaryDecision, TraceSummary};
use spandrel_model::verdict::{CERTAIN, Trigger, Verdict, VerdictRecord, reserved_name};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{AssemblerMessage, CheckedDrop, RemovalMark, Shared, Stage};
use spandrel_storage::block::FragmentLocation;

use super::reader::{TraceParts, distinct_spans, holds};
use super::removals::Attempts;
use super::{QueryPort, block_error, storage_error, stored_decision, stored_fragments};
use crate::first_keep::{FirstKeep, only_adds_spans};
use crate::limits::{PROMOTION_PAUSE_MS, PROMOTION_TRIES};

/// Records that are read before a response starts, so that it can say whether it is complete.
const CHECKED_RECORDS: usize = 64;

/// One node's response about a trace.
#[derive(Debug)]
pub(crate) enum TracePart {
    Found(FoundPart),
    Absent(TraceAbsence),
}

/// One node's part of a trace.
#[derive(Debug)]
pub(crate) struct FoundPart {
    pub(crate) state: TraceState,
    /// Data that cannot be read.
    pub(crate) missing: Vec<MissingPart>,
    /// `None` while the trace is open.
    pub(crate) decision: Option<DecisionView>,
    /// It is kept by a verdict that may never have been committed.
    pub(crate) is_in_doubt: bool,
    pub(crate) span_count: u32,
    pub(crate) extent: Option<TraceExtent>,
    /// The locations of the spans, and the sampling probability to show on them.
    pub(crate) parts: TraceParts,
    /// The locations are valid unless a block was removed after this.
    pub(crate) located_at: RemovalMark,
}

/// The data about a trace in blocks and journal.
struct Stored {
    fragments: Vec<FragmentLocation>,
    summary: Option<TraceSummary>,
    /// The decision of the oldest fragment.
    first_keep: Option<SummaryDecision>,
    verdict: Option<VerdictRecord>,
    /// Buckets whose blocks cannot be opened. They may hold more of the trace.
    unopenable: Vec<Bucket>,
}

impl QueryPort {
    pub(crate) async fn look_up(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
        depth: Depth,
    ) -> Result<TracePart, PortError> {
        let mut attempts = Attempts::begin(&self.shared);
        loop {
            let mut found = self.look_up_once(tenant, trace_id, depth).await;
            if let Ok(TracePart::Found(found)) = &mut found {
                found.located_at = attempts.mark();
            }
            if !attempts.must_repeat(true)? {
                return found;
            }
        }
    }

    async fn look_up_once(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
        depth: Depth,
    ) -> Result<TracePart, PortError> {
        let shard = self.shared.storage.shard(tenant, trace_id);
        let owner = tenant.clone();
        // The shard is queried first: an entry that has left it has its fragment in a block by then.
        let ask = |reply| AssemblerMessage::View(owner, trace_id, depth, reply);
        let (view, in_effect) = self.ask(shard, ask).await?;
        let (shared, owner) = (Arc::clone(&self.shared), tenant.clone());
        let decided = view.as_ref().is_some_and(|view| !view.unconfirmed);
        let look = move || stored(&shared, &owner, trace_id, decided, in_effect);
        let stored = self.shared.block(Stage::Query, look).await?;
        self.answer(tenant, trace_id, view, stored).await
    }

    async fn answer(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
        view: Option<EntryView>,
        mut stored: Stored,
    ) -> Result<TracePart, PortError> {
        let record = view
            .as_ref()
            .and_then(|view| view.record.clone())
            .or(stored.verdict.take());
        let extent = extent(view.as_ref(), record.as_ref(), stored.summary.as_ref());
        let live = view.as_ref().map(|view| view.state);
        let dropped = record
            .as_ref()
            .filter(|record| record.verdict == Verdict::Drop);
        let state = match (live, &dropped) {
            // Even if late spans are decided again because the journal no longer has the keep.
            _ if !stored.fragments.is_empty() => TraceState::Kept,
            (Some(TraceState::Open), Some(_)) => TraceState::Dropped,
            (Some(state), _) => state,
            (None, Some(_)) => TraceState::Dropped,
            (None, None) if !stored.unopenable.is_empty() => {
                let message = format!(
                    "blocks of {} cannot be opened: run `spandrel node repair`",
                    counted(stored.unopenable.len(), "bucket", "buckets")
                );
                return Err(PortError::new(
                    ErrorClass::Corrupt,
                    "block_damaged",
                    message,
                ));
            }
            (None, None) => {
                let retained_since = self.shared.storage.journal.covered_since();
                return Ok(TracePart::Absent(TraceAbsence::Unknown {
                    retained_since,
                    store_unchecked: false,
                }));
            }
        };
        let shard = self.shared.storage.shard(tenant, trace_id);
        let committed = self.shared.storage.checkpoints.committed(shard);
        let replayed_keep = view.as_ref().and_then(|view| view.replayed_keep);
        let is_in_doubt = stored.fragments.is_empty() && replayed_keep > Some(committed);
        let seen = view.as_ref().map(|view| view.span_count);
        let (references, optional) = journal_records(view, record.as_ref());
        let kept_before = dropped.is_some() && state == TraceState::Kept;
        let is_continued = |record: &VerdictRecord| {
            reserved_name(record.policy).is_some_and(only_adds_spans) && stored.summary.is_some()
        };
        let record = record.filter(|record| !kept_before && !is_continued(record));
        let (decision, probability) = self.shown_decision(state, record.as_ref(), &stored);
        let parts = TraceParts {
            tenant: tenant.clone(),
            shard,
            trace_id,
            references,
            fragments: stored.fragments.into(),
            probability,
        };
        let counted = record.as_ref().map(|record| record.span_count);
        let expected = match (seen, &record) {
            (Some(seen), _) => Some((Lsn(u64::MAX), counted.unwrap_or(0).max(seen))),
            (None, Some(record)) => Some((record.input_lsn, record.span_count)),
            (None, None) => None,
        };
        let (parts, mut missing) = self.remove_unreadable(parts, optional, expected).await;
        if !stored.unopenable.is_empty() && state != TraceState::Dropped {
            missing.push(self.unopenable(&parts, &stored.unopenable));
        }
        if state == TraceState::Dropped && parts.references.is_empty() {
            let absence = match decision {
                Some(decision) => TraceAbsence::Dropped(decision),
                None => TraceAbsence::Unknown {
                    retained_since: self.shared.storage.journal.covered_since(),
                    store_unchecked: false,
                },
            };
            return Ok(TracePart::Absent(absence));
        }
        let span_count = stored.summary.map(|summary| summary.span_count).into_iter();
        let span_count = span_count
            .chain(record.map(|record| record.span_count))
            .chain(seen)
            .max();
        Ok(TracePart::Found(FoundPart {
            state,
            missing,
            decision,
            is_in_doubt,
            span_count: span_count.unwrap_or_default(),
            extent,
            parts,
            located_at: RemovalMark::default(),
        }))
    }

    /// The decision that a fetch shows, and the probability with which it marks the spans.
    fn shown_decision(
        &self,
        state: TraceState,
        record: Option<&VerdictRecord>,
        stored: &Stored,
    ) -> (Option<DecisionView>, u64) {
        let (newest, probability) = match (state, record, &stored.summary) {
            (TraceState::Dropped, Some(record), _) => (self.decision(record), CERTAIN),
            (TraceState::Kept, Some(record), _) => (self.decision(record), record.probability),
            (TraceState::Kept, None, Some(TraceSummary { decision, .. })) => {
                (stored_decision(decision), decision.probability)
            }
            _ => return (None, CERTAIN),
        };
        let first = stored.first_keep.as_ref().filter(|first| {
            FirstKeep::among([(&*first.policy, first.decided_at)])
                .outranks(&newest.policy, newest.decided_at)
        });
        match first {
            Some(first) => (Some(stored_decision(first)), first.probability),
            None => (Some(newest), probability),
        }
    }

    /// The missing part for blocks that cannot be opened.
    fn unopenable(&self, parts: &TraceParts, buckets: &[Bucket]) -> MissingPart {
        let (first, last) = (buckets.iter().min(), buckets.iter().max());
        let starts =
            |bucket: u64| UnixNanos(bucket.saturating_mul(self.shared.storage.bucket_nanos));
        MissingPart {
            node: self.shared.node,
            shards: vec![parts.shard],
            from: starts(first.map_or(0, |bucket| bucket.0.into())),
            to: starts(last.map_or(0, |bucket| u64::from(bucket.0) + 1)),
            reason: format!(
                "blocks of {} cannot be opened: run `spandrel node repair`",
                counted(buckets.len(), "bucket", "buckets")
            ),
        }
    }

    /// Removes the records that cannot be read, and reports them as missing unless they are optional. Nothing is
    /// missing if the other records have all `expected` spans, given as a record number and the count of spans up to
    /// it: a replica that has joined lacks older records, but has others that repeat their spans
    /// (`replication/refill.rs`).
    async fn remove_unreadable(
        &self,
        mut parts: TraceParts,
        optional: BTreeSet<Lsn>,
        expected: Option<(Lsn, u32)>,
    ) -> (TraceParts, Vec<MissingPart>) {
        let (shared, has_peers) = (
            Arc::clone(&self.shared),
            self.cluster.borrow().nodes.len() > 1,
        );
        let check = move || {
            let before = parts.references.len();
            let mut checked = 0;
            // Records from before this node joined the shard come from their holders, which are queried too.
            let never_here = |lsn: Lsn| {
                has_peers && matches!(shared.storage.journal.locate(parts.shard, lsn), Ok(None))
            };
            let all = std::mem::take(&mut parts.references);
            let (held, gone): (VecDeque<Lsn>, VecDeque<Lsn>) = all.into_iter().partition(|lsn| {
                checked += 1;
                checked > CHECKED_RECORDS || holds(&shared, &parts, *lsn)
            });
            parts.references = held;
            let lost = gone.into_iter();
            let lost = lost.filter(|lsn| !optional.contains(lsn) && !never_here(*lsn));
            let lost = lost.count();
            let is_whole = || {
                expected.is_some_and(|(last, spans)| {
                    let found = distinct_spans(&shared, &parts, last);
                    u32::try_from(found).unwrap_or(u32::MAX) >= spans
                })
            };
            let missing = (lost > 0 && !is_whole()).then(|| MissingPart {
                node: shared.node,
                shards: vec![parts.shard],
                from: shared.storage.journal.covered_since(),
                to: shared.env.now(),
                reason: format!(
                    "{lost} of the trace's {} cannot be read",
                    counted(before, "journal record", "journal records")
                ),
            });
            (parts, missing.into_iter().collect())
        };
        self.shared.block(Stage::Query, check).await
    }

    /// Promotes a trace: keeps it although it is open or was dropped.
    pub(crate) async fn promote(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<DecisionView, PortError> {
        let shard = self.shared.storage.shard(tenant, trace_id);
        let mut earlier = None;
        for _ in 0..PROMOTION_TRIES {
            let (owner, known) = (tenant.clone(), earlier.take());
            let (promotion, pages) = self
                .ask(shard, |reply| {
                    AssemblerMessage::Promote(owner, trace_id, known, reply)
                })
                .await?;
            match promotion {
                Promotion::AlreadyKept(record) => return Ok(self.decision(&record)),
                Promotion::Decided | Promotion::Busy => {
                    tokio::time::sleep(std::time::Duration::from_millis(PROMOTION_PAUSE_MS)).await;
                }
                Promotion::Absent => match self.newest_verdict(tenant, trace_id).await? {
                    Some(record) if self.is_recoverable(&record).await => {
                        earlier = Some(Box::new(CheckedDrop { record, pages }));
                    }
                    Some(record) if record.verdict == Verdict::Keep => {
                        return Ok(self.decision(&record));
                    }
                    _ => {
                        let message = "the journal does not hold the trace any more";
                        return Err(PortError::new(ErrorClass::NotFound, "unknown", message)
                            .with_tenant(tenant));
                    }
                },
            }
        }
        let message = "the trace's verdict is not durable yet";
        Err(PortError::unavailable("busy", message, PRESSURE_RETRY_MS))
    }

    /// The newest verdict on a trace in the journal.
    pub(crate) async fn newest_verdict(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<Option<VerdictRecord>, PortError> {
        let shard = self.shared.storage.shard(tenant, trace_id);
        let (journal, owner) = (Arc::clone(&self.shared.storage.journal), tenant.clone());
        let look = move || journal.verdict(shard, &owner, trace_id);
        let found = self.shared.block(Stage::Query, look).await;
        found.map_err(storage_error)
    }

    pub(crate) async fn is_recoverable(&self, record: &VerdictRecord) -> bool {
        if record.verdict == Verdict::Keep {
            return false;
        }
        let parts = TraceParts {
            tenant: record.tenant.clone(),
            shard: self.shared.storage.shard(&record.tenant, record.trace_id),
            trace_id: record.trace_id,
            references: record.references.iter().copied().collect(),
            fragments: VecDeque::new(),
            probability: CERTAIN,
        };
        let checked = self.remove_unreadable(parts, BTreeSet::new(), None).await;
        !checked.0.references.is_empty()
    }
}

/// The records with spans of a trace, in order, and those among them that may be absent.
fn journal_records(
    view: Option<EntryView>,
    record: Option<&VerdictRecord>,
) -> (VecDeque<Lsn>, BTreeSet<Lsn>) {
    let mut all = BTreeSet::from_iter(view.into_iter().flat_map(|view| view.references));
    let mut optional = BTreeSet::new();
    match record {
        Some(drop) if drop.verdict == Verdict::Drop => all.extend(&drop.references),
        // This keep replaced a drop. The records of the drop are in a block by now, or missing on nodes that joined
        // later.
        Some(keep) if matches!(keep.trigger, Trigger::LateSpan | Trigger::Promoted) => {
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

/// The times of a trace. Each source knows those of some of its spans.
fn extent(
    view: Option<&EntryView>,
    record: Option<&VerdictRecord>,
    summary: Option<&TraceSummary>,
) -> Option<TraceExtent> {
    let between = |start, end| TraceExtent { start, end };
    let known = [
        view.and_then(|view| view.extent),
        record.map(|record| between(record.start, record.end)),
        summary.map(|summary| between(summary.earliest, summary.end)),
    ];
    known.into_iter().flatten().reduce(TraceExtent::joined)
}

fn stored(
    shared: &Shared,
    tenant: &TenantId,
    trace_id: TraceId,
    decided: bool,
    in_effect: Lsn,
) -> Result<Stored, PortError> {
    let shard = shared.storage.shard(tenant, trace_id);
    let fragments = stored_fragments(shared, tenant, shard, trace_id).map_err(block_error)?;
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
    let mut unopenable = shared.storage.blocks.unopenable();
    unopenable.retain(|bucket| *bucket >= shared.hidden_before(tenant));
    Ok(Stored {
        fragments,
        summary,
        first_keep,
        verdict,
        unopenable,
    })
}
