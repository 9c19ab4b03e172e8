//! Finds the candidates in parts: by their summaries, and by the columns of their pages where summaries cannot tell.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::ids::{ShardId, TraceId, UnixNanos};
use spandrel_model::predicate::Answer;
use spandrel_model::search::Cursor;
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::Stage;

use super::{Lead, Search, Wanted, before};
use crate::cold::page::{fragments_of, matching_spans};
use crate::cold::parts::{PartPiece, PartPieces, Place};
use crate::cold::reads::ColdFailure;
use crate::limits::{COLD_REQUESTS_AT_ONCE, MAX_SCANNED_PARTS};
use crate::sources::judge_summary;

/// A part that may have results.
pub(super) struct Unscanned {
    pub(super) place: Place,
    /// Its latest start that matters.
    pub(super) latest: UnixNanos,
    /// The highest rank that its traces can have.
    pub(super) rank: u64,
    /// The shards to read in it.
    pub(super) shards: ShardSet,
    /// The value run has named it. The other parts of its traces may not be scanned then, so its summaries, which may be
    /// outdated, rule nothing out.
    pub(super) is_named_by_value: bool,
}

impl Unscanned {
    pub(super) fn order(&self) -> (u64, u128, usize) {
        (self.rank, self.place.head.entry.id.hash, self.place.part)
    }
}

/// The verdict of a summary.
struct Judged {
    shard: ShardId,
    /// The trace has this place or a later one, unless another part has a newer summary.
    place: Cursor,
    /// Its shard, its start and the cursor admit it.
    is_wanted: bool,
    span_count: u32,
    answer: Answer,
}

/// A part that is being scanned.
struct Scanned {
    part: Unscanned,
    /// The verdict on each trace with a summary.
    judged: BTreeMap<TraceId, Judged>,
    /// `None` until the page is scanned, if it must be.
    candidates: Option<Result<Vec<Cursor>, ColdFailure>>,
    /// The spans and bytes of the page, if it was scanned.
    inspected: (u64, u64),
}

impl Search<'_> {
    /// Scans the newest parts.
    pub(super) async fn scan(&mut self) -> Result<(), ColdFailure> {
        let (end, mut parts) = (self.page_end(), Vec::new());
        while parts.len() < self.widths.1
            && let Some(next) = self.unscanned.last_entry()
            && end.is_none_or(|end| before(next.key().0) <= end)
        {
            parts.push(next.remove());
        }
        let (reader, wanted) = (self.reader, Arc::clone(&self.wanted));
        let places = parts.iter().map(|part| part.place.clone()).collect();
        let summaries = reader.summaries(places).await;
        let judge = move || {
            let judge = |part| Scanned::judge(part, &summaries, &wanted);
            parts.into_iter().map(judge).collect()
        };
        let judged: Vec<Scanned> = reader.shared().block(Stage::Query, judge).await;
        let (mut open, mut done): (Vec<_>, Vec<_>) =
            (judged.into_iter()).partition(|one| one.candidates.is_none());
        // The cache must still have the pages when their candidates are verified.
        let most = if open.is_empty() {
            MAX_SCANNED_PARTS
        } else {
            COLD_REQUESTS_AT_ONCE
        };
        self.widths.1 = (self.widths.1 * 2).min(most);
        for later in open.split_off(open.len().min(COLD_REQUESTS_AT_ONCE)) {
            self.unscanned.insert(later.part.order(), later.part);
        }
        if !open.is_empty() {
            let places = open.iter().map(|one| one.part.place.clone()).collect();
            let (pages, wanted) = (reader.pages(places).await, Arc::clone(&self.wanted));
            let scan = move || {
                for one in &mut open {
                    let page = pages.get(&one.part.place.key());
                    one.candidates = page.map(|page| one.scan_page(page, &wanted));
                }
                open
            };
            done.extend(reader.shared().block(Stage::Query, scan).await);
        }
        let added = done.into_iter().map(|one| self.add_candidates(one));
        added.fold(Ok(()), Result::and)
    }

    fn add_candidates(&mut self, scanned: Scanned) -> Result<(), ColdFailure> {
        self.inspected.spans += scanned.inspected.0;
        self.inspected.bytes += scanned.inspected.1;
        match scanned.candidates.unwrap_or(Err(ColdFailure::Lagging)) {
            Ok(keys) => {
                let new = keys
                    .into_iter()
                    .filter(|key| !self.seen.contains(&key.trace_id));
                self.candidates.extend(new.map(|key| (key, Lead::Named)));
            }
            Err(failure) if failure.ends_query() => {
                self.unscanned.insert(scanned.part.order(), scanned.part);
                return Err(failure);
            }
            Err(failure) => self.fail(scanned.part.place.times(), &failure),
        }
        Ok(())
    }
}

impl Scanned {
    fn judge(part: Unscanned, summaries: &PartPieces, wanted: &Wanted) -> Self {
        let piece = summaries.get(&part.place.key());
        let mut scanned = Self {
            part,
            judged: BTreeMap::new(),
            candidates: None,
            inspected: (0, 0),
        };
        let mut summaries = match piece.map_or(Err(ColdFailure::Lagging), PartPiece::summaries) {
            Ok(summaries) => summaries,
            Err(failure) => {
                scanned.candidates = Some(Err(failure));
                return scanned;
            }
        };
        // The fullest summary of a trace is inserted last.
        summaries.sort_by_key(|summary| summary.span_count);
        for summary in summaries {
            let is_wanted = scanned.is_wanted(wanted, &summary);
            // The part with the newest summary of such a trace may never be scanned.
            let duration = if scanned.part.is_named_by_value {
                u64::MAX
            } else {
                summary.duration_nanos()
            };
            let judged = Judged {
                shard: summary.shard,
                place: wanted
                    .request
                    .order
                    .place(summary.trace_id, summary.start, duration),
                is_wanted,
                span_count: summary.span_count,
                answer: if is_wanted {
                    judge_summary(&summary, &wanted.request.plan)
                } else {
                    Answer::No
                },
            };
            scanned.judged.insert(summary.trace_id, judged);
        }
        let is_open = scanned
            .judged
            .values()
            .any(|one| one.answer == Answer::Perhaps);
        if wanted.condition.is_none() || !(is_open || scanned.part.is_named_by_value) {
            let admitted = scanned
                .judged
                .iter()
                .filter(|(_, one)| one.answer != Answer::No);
            let keys = admitted.map(|(_, one)| one.place);
            scanned.candidates = Some(Ok(keys.collect()));
        }
        scanned
    }

    fn is_wanted(&self, wanted: &Wanted, summary: &TraceSummary) -> bool {
        let (request, start) = (&wanted.request, summary.start);
        self.part.shards.contains(summary.shard)
            && start <= self.part.latest
            && request.plan.admits_start(start)
            && request.place(summary).is_after(request.cursor)
    }

    /// The traces with a matching span in the page, and those that may have one in an earlier fragment.
    fn scan_page(
        &mut self,
        piece: &PartPiece,
        wanted: &Wanted,
    ) -> Result<Vec<Cursor>, ColdFailure> {
        let page = piece.page()?;
        self.inspected = (page.span_count.into(), page.bytes.len() as u64);
        let mut matching = BTreeMap::new();
        if let Some(condition) = &wanted.condition {
            let found = matching_spans(&page, condition)?.into_iter();
            matching.extend(found.map(|one| (one.trace_id, one.shard)));
        }
        let mut keys = Vec::new();
        for (&trace_id, one) in &self.judged {
            let has_match = matching.remove(&trace_id).is_some();
            let rows = fragments_of(&page, (one.shard, trace_id)).iter();
            let has_more = u64::from(one.span_count) > rows.map(|one| u64::from(one.rows)).sum();
            let is_candidate = match one.answer {
                Answer::No if self.part.is_named_by_value => has_match && one.is_wanted,
                Answer::No => false,
                _ => has_match || has_more,
            };
            keys.extend(is_candidate.then_some(one.place));
        }
        // These fragments have no summary, so the starts of their traces are not known yet.
        matching.retain(|_, shard| self.part.shards.contains(*shard));
        keys.extend(matching.into_keys().map(|trace_id| Cursor {
            rank: self.part.rank,
            trace_id,
        }));
        Ok(keys)
    }
}
