//! Finds the candidates in the parts of an archive.
//!
//! A trace may have its matching span in one part and its newest summary in another. So it is nominated in one of two ways.
//! A value run leads to the span, and the summary beside it, which may be outdated, then rules nothing out. Otherwise its
//! newest summary nominates it. That is also needed if it crosses an edge of the search, since the span may lie beyond.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::batch::StatusCode;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::predicate::{Answer, Predicate, Test};
use spandrel_model::search::{Cursor, SearchOrder};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_storage::archive::Part;
use spandrel_storage::block::FoundFragment;
use spandrel_storage::values::Lookup;

use super::planned::PlannedSearch;
use crate::coverage::Gap;
use crate::limits::FEW_NAMED_PARTS;
use crate::store::Store;
use crate::store::archives::OpenArchive;
use crate::store::archives::parts::{ArchiveKey, Loaded, Piece, Place, PlaceKey, archive_key};
use crate::store::blocks::summaries::judge_summary;
use crate::store::traces::TraceKey;

/// A search as the parts are judged by it.
pub(crate) struct PartFilter {
    pub(crate) request: Arc<PlannedSearch>,
    /// The condition by which pages are scanned.
    condition: Option<Condition>,
    /// Its values, which the value runs lead to.
    pub(crate) lookup: Lookup,
    /// Results start before this, by the range and by the cursor.
    pub(crate) until: UnixNanos,
    /// The parts that may have the values, ascending, for each opened archive in which some cannot.
    with_values: Mutex<BTreeMap<ArchiveKey, Vec<usize>>>,
}

/// The reason why a part is scanned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lead {
    Value,
    Summaries,
    /// Only for the traces that cross an edge.
    Edge,
}

/// A part that may have results.
pub(crate) struct Unscanned {
    pub(crate) place: Place,
    /// Its latest start that matters.
    latest: UnixNanos,
    /// The highest rank that its traces can have.
    rank: u64,
    shards: ShardSet,
    lead: Lead,
    /// It also nominates the traces that may have the value in an earlier part, which a sample may lack.
    pub(super) is_sampled: bool,
    /// The verdict on each trace with a summary, once these are read.
    judged: BTreeMap<TraceKey, Judged>,
}

/// Orders parts by the highest rank that their traces can have, and then by their latest start.
pub(super) type PartOrder = (u64, UnixNanos, PlaceKey);

impl Unscanned {
    pub(super) fn order(&self) -> PartOrder {
        (self.rank, self.latest, self.place.key())
    }
}

/// The place of a candidate, and the latest start that its trace can have.
pub(super) type Nominated = (Cursor, UnixNanos);

/// The verdict of a summary.
struct Judged {
    place: Nominated,
    /// `None` if the trace may have more spans than its summary knows of.
    span_count: Option<u32>,
    /// It is a candidate if this part has a matching span of it.
    if_here: bool,
    /// It is one if another part may have such a span.
    if_elsewhere: bool,
}

impl PartFilter {
    pub(crate) fn new(store: &Store, request: &Arc<PlannedSearch>) -> Self {
        let predicate = request.plan.span();
        Self {
            request: Arc::clone(request),
            condition: predicate.map(Condition::new),
            lookup: store.lookup(&predicate.cloned().unwrap_or_default()),
            until: request
                .plan
                .to
                .min(request.order.latest_start(request.cursor).plus(1)),
            with_values: Mutex::default(),
        }
    }

    /// Whether traces with this latest start and this latest end may reach the range.
    pub(crate) fn reaches(&self, start: UnixNanos, end: UnixNanos) -> bool {
        let plan = &self.request.plan;
        start >= plan.from || (plan.overlaps && end >= plan.from)
    }

    fn edges(&self) -> impl Iterator<Item = UnixNanos> {
        self.request
            .plan
            .overlaps
            .then_some(self.request.plan.from)
            .into_iter()
            .chain([self.until])
    }

    /// Whether the head admits a part.
    pub(crate) fn admits(&self, part: &Part) -> bool {
        let required = self
            .request
            .plan
            .span()
            .map(Predicate::required)
            .unwrap_or_default();
        part.earliest() < self.until
            && self.reaches(*part.starts().end(), part.latest_end)
            && (part.has_errors || !required.contains(&&Test::Status(StatusCode::Error)))
    }

    /// The parts of an archive to scan, for its traces in these shards that start no later than `latest`. Traces that start
    /// before `late_before` may have spans in an earlier hour.
    pub(crate) fn parts_of(
        &self,
        (head, named): OpenArchive,
        (shards, latest): (&ShardSet, UnixNanos),
        late_before: UnixNanos,
    ) -> Vec<Unscanned> {
        let (plan, order) = (&self.request.plan, self.request.order);
        let mut parts = Vec::new();
        for (at, part) in head.parts.iter().enumerate() {
            let (first, last) = part.starts().into_inner();
            // A part with late spans has the durations of traces that an earlier archive may know by outdated summaries.
            let by_durations = order == SearchOrder::Slowest
                && (named.len() > FEW_NAMED_PARTS || first < late_before);
            let lead = match () {
                () if first > latest || !self.admits(part) => continue,
                () if self.lookup.is_empty() || by_durations => Lead::Summaries,
                () if named.binary_search(&at).is_ok() && first < self.until => Lead::Value,
                () if self.edges().any(|edge| part.crosses(edge)) => Lead::Edge,
                () => continue,
            };
            if lead == Lead::Value || Some(part.longest_nanos) >= plan.min_duration {
                let latest = last.min(latest);
                let rank = match order {
                    SearchOrder::Slowest if lead != Lead::Value => part.longest_nanos,
                    _ => order.before(latest).rank,
                };
                let place = Place {
                    head: Arc::clone(&head),
                    part: at,
                };
                parts.push(Unscanned {
                    place,
                    latest,
                    rank,
                    shards: shards.clone(),
                    lead,
                    is_sampled: false,
                    judged: BTreeMap::new(),
                });
            }
        }
        if named.len() < head.parts.len() {
            self.with_values
                .lock()
                .insert(archive_key(&head.entry.id), named);
        }
        parts
    }

    /// The places of the candidates in a part, of which this piece is loaded; `None` if that takes its page.
    pub(crate) fn scan(
        &self,
        store: &Store,
        part: &mut Unscanned,
        piece: Piece,
        loaded: &Loaded,
    ) -> Result<Option<Vec<Nominated>>, Gap> {
        let mut places = Vec::new();
        if piece == Piece::Summaries {
            let is_decided =
                self.judge(part, loaded.summaries(&part.place)?) || self.condition.is_none();
            match part.lead {
                Lead::Summaries if is_decided => {
                    return Ok(Some(
                        part.judged
                            .values()
                            .filter(|one| one.if_here)
                            .map(|one| one.place)
                            .collect(),
                    ));
                }
                Lead::Summaries | Lead::Value => return Ok(None),
                Lead::Edge => {}
            }
        } else if let Some(condition) = &self.condition {
            let page = loaded.page(&part.place)?;
            store.note_inspected(page.span_count.into(), page.bytes.len() as u64);
            for FoundFragment {
                shard, trace_id, ..
            } in loaded.matching(&part.place, condition)?
            {
                places.extend(match part.judged.get_mut(&(shard, trace_id)) {
                    Some(judged) => {
                        judged.if_elsewhere = false;
                        judged.if_here.then_some(judged.place)
                    }
                    // The fragment has no summary, so the start of its trace is not known yet.
                    None => part.shards.contains(shard).then_some((
                        Cursor {
                            rank: part.rank,
                            trace_id,
                        },
                        part.latest,
                    )),
                });
            }
            part.judged.retain(|key, one| {
                let here = page.fragments_of(*key).iter().map(|one| one.rows).sum();
                one.span_count.is_none_or(|spans| spans > here)
            });
        }
        part.judged.retain(|_, one| one.if_elsewhere);
        let (archives, keys) = (
            store.archives()?,
            Vec::from_iter(part.judged.keys().copied()),
        );
        let located = archives.locate(&keys, archives.buckets.start..Bucket(u32::MAX))?;
        let elsewhere = part
            .judged
            .values()
            .zip(located)
            .filter(|(_, others)| others.iter().any(|other| self.may_have_values(other)));
        places.extend(elsewhere.map(|(one, _)| one.place));
        Ok(Some(places))
    }

    /// False if the value run of an opened archive rules a part out.
    pub(super) fn may_have_values(&self, place: &Place) -> bool {
        let with_values = self.with_values.lock();
        let named = with_values.get(&place.key().0);
        named.is_none_or(|parts| parts.binary_search(&place.part).is_ok())
    }

    /// Judges the traces of a part by their summaries. Returns whether these decide all of them.
    fn judge(&self, part: &mut Unscanned, mut summaries: Vec<TraceSummary>) -> bool {
        let (request, mut is_decided) = (&self.request, true);
        // The fullest summary of a trace is inserted last.
        summaries.sort_by_key(|summary| summary.span_count);
        for summary in summaries {
            let is_wanted = part.shards.contains(summary.shard)
                && summary.start <= part.latest
                && request.plan.admits_start(summary.start)
                && request.place(&summary).is_after(request.cursor);
            let answer = if is_wanted {
                judge_summary(&summary, &request.plan)
            } else {
                Answer::No
            };
            is_decided &= answer != Answer::Perhaps;
            let crosses = self
                .edges()
                .any(|edge| summary.start < edge && edge <= summary.end);
            let by_value = part.lead == Lead::Value;
            let duration = if by_value {
                u64::MAX
            } else {
                summary.duration_nanos()
            };
            let judged = Judged {
                place: (
                    request
                        .order
                        .place(summary.trace_id, summary.start, duration),
                    summary.start,
                ),
                span_count: (!summary.truncated).then_some(summary.span_count),
                if_here: answer != Answer::No || (is_wanted && by_value),
                if_elsewhere: (answer != Answer::No && (crosses || part.lead == Lead::Summaries))
                    || (is_wanted && by_value && part.is_sampled),
            };
            part.judged
                .insert((summary.shard, summary.trace_id), judged);
        }
        is_decided
    }
}
