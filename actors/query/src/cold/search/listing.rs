//! Finds the parts that may have results: by manifests and heads without a request, then by the value runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{Bucket, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::SearchOrder;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::Stage;
use spandrel_storage::archive::{ArchiveEntry, Head, Part, shards_to_read};

use super::scan::Unscanned;
use super::{Lead, Search, Wanted};
use crate::cold::parts::{Place, starts};
use crate::cold::reads::ColdFailure;
use crate::limits::{FEW_NAMED_PARTS, LISTED_BUCKETS, MAX_OPENED_ARCHIVES};

/// An archive that is being opened.
struct Opened {
    /// Its latest start that matters.
    latest: UnixNanos,
    entry: ArchiveEntry,
    shards: ShardSet,
    head: Result<Arc<Head>, ColdFailure>,
    /// The groups of its value run that the lookup needs.
    groups: BTreeMap<u64, Bytes>,
}

impl Wanted {
    /// Whether traces with these starts and this latest end may be on the page.
    fn may_admit(&self, (first, last): (UnixNanos, UnixNanos), latest_end: UnixNanos) -> bool {
        let (plan, cursor) = (&self.request.plan, self.request.cursor);
        first < plan.to
            && first <= self.request.order.latest_start(cursor)
            && (last >= plan.from || (plan.overlaps && latest_end >= plan.from))
    }

    /// Whether the value run decides if a part is scanned. It leads to the fragment with the value. If a trace starts
    /// before the range, that fragment may not reach into it, so the trace is found by its last summary instead.
    fn goes_by_values(&self, part: &Part) -> bool {
        let plan = &self.request.plan;
        let has_earlier = plan.overlaps && starts(part).0 < plan.from;
        !(self.lookup.is_empty() || has_earlier)
    }

    /// Whether the head admits a part.
    fn admits(&self, part: &Part) -> bool {
        let plan = &self.request.plan;
        let required = plan.span().map(Predicate::required).unwrap_or_default();
        let needs_error = required.contains(&&Test::Status(StatusCode::Error));
        // The fragment with a value may be shorter than its trace.
        let least = plan.min_duration.filter(|_| !self.goes_by_values(part));
        self.may_admit(starts(part), part.latest_end)
            && (part.has_errors || !needs_error)
            && least.is_none_or(|least| part.longest_nanos >= least)
    }
}

impl Search<'_> {
    /// The latest start that the unlisted hours can have.
    pub(super) fn latest_unlisted(&self) -> Option<UnixNanos> {
        let end = self.unlisted.end;
        let end = end.start(self.reader.shared().storage.bucket_nanos);
        (!self.unlisted.is_empty()).then(|| end.plus(MAX_TIME_AHEAD_NANOS))
    }

    /// Lists the archives of the newest unlisted hours; the first time also those of the hours that have not moved.
    pub(super) async fn list(&mut self) {
        let moved_before = self.wanted.moved_before;
        let first = Bucket(self.unlisted.end.0.saturating_sub(LISTED_BUCKETS));
        let first = first.max(self.unlisted.start);
        let end = std::mem::replace(&mut self.unlisted.end, first);
        let buckets = first..if end == moved_before {
            Bucket(u32::MAX)
        } else {
            end
        };
        let (shared, tenant) = (Arc::clone(self.reader.shared()), self.reader.tenant.clone());
        let list = move || {
            let mut listed = Vec::new();
            let visited = (shared.cold.catalogue).visit_archives(&tenant, buckets, &mut |hour| {
                let shards = shards_to_read(&hour);
                listed.extend(hour.into_iter().zip(shards));
                true
            });
            visited.map(|()| listed)
        };
        match self.reader.shared().block(Stage::Query, list).await {
            Ok(listed) => self.add_archives(listed),
            Err(error) => self.fail(self.range(), &ColdFailure::from(error)),
        }
    }

    fn add_archives(&mut self, listed: Vec<(ArchiveEntry, ShardSet)>) {
        let moved_before = self.wanted.moved_before;
        let moved = listed.iter().filter(|one| one.0.id.bucket < moved_before);
        let latest_moved = moved.map(|(entry, _)| *entry.starts.end()).max();
        self.latest_moved = self.latest_moved.or(latest_moved);
        let mut has_late_spans = false;
        for (entry, shards) in listed {
            let (first, mut latest) = entry.starts.clone().into_inner();
            if entry.id.bucket >= moved_before {
                // Only the traces that began in a moved hour are wanted from it.
                let Some(moved) = self.latest_moved.filter(|moved| first <= *moved) else {
                    continue;
                };
                latest = latest.min(moved);
                has_late_spans = true;
            }
            if !shards.is_empty() && self.wanted.may_admit((first, latest), entry.latest_end) {
                self.is_in_range = true;
                self.unopened
                    .insert((latest, entry.id.hash), (entry, shards));
            }
        }
        if let Some(moved) = self.latest_moved.filter(|_| has_late_spans) {
            for key in self
                .hot
                .keys
                .range(self.wanted.request.order.before(moved)..)
            {
                self.candidates.entry(*key).or_insert(Lead::FoundByNode);
            }
        }
    }

    /// Opens the newest archives.
    pub(super) async fn open(&mut self) -> Result<(), ColdFailure> {
        let (end, mut archives) = (self.page_end(), Vec::new());
        while archives.len() < self.widths.0
            && let Some(next) = self.unopened.last_entry()
            && end.is_none_or(|end| self.wanted.request.order.before(next.key().0) <= end)
        {
            archives.push(next.remove_entry());
        }
        self.widths.0 = (self.widths.0 * 4).min(MAX_OPENED_ARCHIVES);
        let shared = Arc::clone(self.reader.shared());
        let heads = move || {
            let opened = archives.into_iter().map(|((latest, _), (entry, shards))| {
                let head = shared.cold.catalogue.head(&entry.id);
                let head = head.map_err(ColdFailure::from);
                Opened {
                    head: head.and_then(|head| head.ok_or(ColdFailure::Lagging)),
                    latest,
                    entry,
                    shards,
                    groups: BTreeMap::new(),
                }
            });
            opened.collect()
        };
        let mut opened: Vec<Opened> = self.reader.shared().block(Stage::Query, heads).await;
        self.read_values(&mut opened).await;
        let mut result = Ok(());
        for archive in opened {
            match self.add_parts(&archive) {
                Ok(()) => {}
                Err(failure) if failure.ends_query() => {
                    let at = (archive.latest, archive.entry.id.hash);
                    self.unopened.insert(at, (archive.entry, archive.shards));
                    result = result.and(Err(failure));
                }
                Err(failure) => {
                    let times = (*archive.entry.starts.start(), archive.latest.plus(1));
                    self.fail(times, &failure);
                }
            }
        }
        result
    }

    /// Reads the groups of the value runs, those of all archives at once.
    async fn read_values(&self, opened: &mut [Opened]) {
        let (wanted, mut requests) = (&self.wanted, Vec::new());
        for (at, archive) in opened.iter_mut().enumerate() {
            let needs_run = |part: &Part| wanted.goes_by_values(part) && wanted.admits(part);
            let head = archive.head.as_ref().ok();
            let Some(head) = head.filter(|head| head.parts.iter().any(needs_run)) else {
                continue;
            };
            match head.value_requests(&wanted.lookup) {
                Ok(groups) => {
                    let id = &archive.entry.id;
                    let tagged = |(group, request)| ((at, group), id.clone(), request);
                    requests.extend(groups.into_iter().map(tagged));
                }
                Err(error) => archive.head = Err(error.into()),
            }
        }
        let mut reads = self.reader.read_all(requests);
        while let Some(((at, group), read)) = reads.next().await {
            let archive = &mut opened[at];
            match read {
                Ok(read) => archive.groups.extend([group].into_iter().zip(read.pieces)),
                Err(failure) => archive.head = Err(failure),
            }
        }
    }

    fn add_parts(&mut self, archive: &Opened) -> Result<(), ColdFailure> {
        let (wanted, head) = (&self.wanted, archive.head.clone()?);
        let parts = head.parts.iter().enumerate();
        let parts = Vec::from_iter(parts.filter(|(_, part)| wanted.admits(part)));
        let mut named = Vec::new();
        if parts.iter().any(|(_, part)| wanted.goes_by_values(part)) {
            named = head.parts_with(&wanted.lookup, &archive.groups)?;
        }
        let (order, bucket_nanos) = (
            wanted.request.order,
            self.reader.shared().storage.bucket_nanos,
        );
        let hour = head.entry.id.bucket.start(bucket_nanos);
        for (at, part) in parts {
            let (first, latest) = starts(part);
            // A part with late spans has the durations of traces that an earlier archive may know by outdated summaries.
            let goes_by_durations =
                order == SearchOrder::Slowest && (named.len() > FEW_NAMED_PARTS || first < hour);
            let is_named_by_value = wanted.goes_by_values(part) && !goes_by_durations;
            if first > archive.latest || (is_named_by_value && named.binary_search(&at).is_err()) {
                continue;
            }
            let latest = latest.min(archive.latest);
            let rank = match order {
                SearchOrder::Slowest if !is_named_by_value => part.longest_nanos,
                _ => order.before(latest).rank,
            };
            let unscanned = Unscanned {
                place: Place {
                    head: Arc::clone(&head),
                    part: at,
                },
                latest,
                rank,
                shards: archive.shards.clone(),
                is_named_by_value,
            };
            self.unscanned.insert(unscanned.order(), unscanned);
        }
        Ok(())
    }
}
