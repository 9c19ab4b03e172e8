//! Finds traces that are larger than their tenant allows, and rejects further spans of them.
//!
//! The replicas of a trace count what its entries get. Answers of its primary tell other nodes the sizes of full traces, so
//! that they reject the spans that clients send them. Nothing that was acknowledged is dropped: a trace can exceed the limit
//! by what was under way.
//!
//! For the first span of a trace that it rejects, a node stores a placeholder, by which the trace shows that it was cut.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_assembler::EntrySize;
use spandrel_model::batch::{SpanBatch, SpanHeader, StatusCode};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::tenancy::{EffectiveLimits, Limit, TenantLimits};
use tokio::time::Instant;

use crate::limits::{
    FULL_TRACE_MEMORY_MS, FULL_TRACE_NEWS_MS, MAX_COUNTED_TRACES, MAX_FULL_TRACE_NEWS,
};

/// A trace and how much of it was stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceSize {
    pub tenant: TenantId,
    pub trace_id: TraceId,
    pub spans: u64,
    pub bytes: u64,
}

/// Spans that were rejected because their trace is full.
#[derive(Debug, Clone, PartialEq)]
pub struct FullTrace {
    pub trace_id: TraceId,
    pub limit: Limit,
    /// The service of the first of these spans.
    pub service: String,
    pub rejected: u64,
    /// The first of these spans, unless this node has stored a placeholder for the trace and the limit already.
    pub unmarked: Option<SpanHeader>,
}

type TraceKey = (TenantId, TraceId);

#[derive(Default)]
pub struct FullTraces {
    /// Whether any tenant has a limit on the size of traces: otherwise nothing is counted.
    is_used: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    traces: HashMap<TraceKey, Counted>,
    /// When full traces last got spans: other nodes may not know that these are full.
    news: HashMap<TraceKey, Instant>,
}

struct Counted {
    spans: u64,
    bytes: u64,
    /// The entry that was counted last, as it was then.
    entry: Option<EntrySize>,
    /// When the trace last got spans, or some of it were rejected.
    last_at: Instant,
    /// The limit for which this node has stored a placeholder.
    marked: Option<Limit>,
}

/// A trace that has reached a limit.
struct Full {
    limit: Limit,
    /// The used part of the limit, at least 1.
    used: f64,
    /// Whether this node has stored a placeholder for that limit.
    is_marked: bool,
}

impl Counted {
    fn new(now: Instant) -> Self {
        Self {
            spans: 0,
            bytes: 0,
            entry: None,
            last_at: now,
            marked: None,
        }
    }

    /// Adds what an entry has got since it was counted last. Returns the number of spans.
    fn add(&mut self, entry: EntrySize, now: Instant) -> u64 {
        self.last_at = now;
        let (spans, bytes) = match self.entry.replace(entry) {
            Some(before) if before.opened_at == entry.opened_at => (before.spans, before.bytes),
            // The size came from another node, which has counted the entry.
            None if self.spans > 0 => (entry.spans, entry.bytes),
            _ => (0, 0),
        };
        let new = entry.spans.saturating_sub(spans);
        self.spans += new;
        self.bytes += entry.bytes.saturating_sub(bytes);
        new
    }

    /// The limit that is used the most, and the used part of it.
    fn used(spans: u64, bytes: u64, limits: &EffectiveLimits) -> (Limit, f64) {
        #[allow(clippy::cast_precision_loss)] // a part
        let part = |limit, size: u64| match limits.value(limit) {
            Some(most) => size as f64 / most as f64,
            None => 0.0,
        };
        let spans = part(Limit::TraceSpans, spans);
        let bytes = part(Limit::TraceBytes, bytes);
        if spans >= bytes {
            (Limit::TraceSpans, spans)
        } else {
            (Limit::TraceBytes, bytes)
        }
    }

    fn is_remembered(&self, now: Instant) -> bool {
        now.duration_since(self.last_at) < Duration::from_millis(FULL_TRACE_MEMORY_MS)
    }
}

/// The used part of a limit from which a trace is counted. Smaller parts with pauses between them, in which they are stored,
/// are not summed up.
const COUNTED_FROM: f64 = 0.25;
/// Spans with errors are accepted up to this multiple of the limit.
const ERROR_ROOM: f64 = 2.0;

impl FullTraces {
    /// Whether traces must be counted.
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Uses these limits, and forgets traces that have got nothing for long.
    pub fn update(&self, limits: &TenantLimits) {
        let is_used = limits.has_any(&[Limit::TraceSpans, Limit::TraceBytes]);
        if !self.is_used.swap(is_used, Ordering::Relaxed) && !is_used {
            return;
        }
        let now = Instant::now();
        let news = Duration::from_millis(FULL_TRACE_NEWS_MS);
        let mut table = self.table.lock();
        let remains = |counted: &Counted| is_used && counted.is_remembered(now);
        table.traces.retain(|_, counted| remains(counted));
        table.news.retain(|_, at| now.duration_since(*at) < news);
    }

    /// Counts what entries of a tenant have got.
    pub fn count(
        &self,
        tenant: &TenantId,
        limits: &EffectiveLimits,
        entries: impl Iterator<Item = EntrySize>,
    ) {
        let now = Instant::now();
        let mut table = self.table.lock();
        for entry in entries {
            let key = (tenant.clone(), entry.trace_id);
            let (_, used) = Counted::used(entry.spans, entry.bytes, limits);
            let is_counted = table.traces.contains_key(&key);
            if !is_counted && used < COUNTED_FROM {
                continue;
            }
            let counted = table.counted(key.clone(), now);
            let new = counted.add(entry, now);
            let (_, used) = Counted::used(counted.spans, counted.bytes, limits);
            if new > 0 && used >= 1.0 {
                table.announce(key, now);
            }
        }
    }

    /// The full traces that have got spans lately.
    pub fn news(&self) -> Vec<TraceSize> {
        if !self.is_used() {
            return Vec::new();
        }
        let table = self.table.lock();
        let news = table.news.keys().filter_map(|key| {
            let counted = table.traces.get(key)?;
            Some(TraceSize {
                tenant: key.0.clone(),
                trace_id: key.1,
                spans: counted.spans,
                bytes: counted.bytes,
            })
        });
        news.collect()
    }

    /// Notes full traces whose primary is another node.
    pub fn learn(&self, news: impl IntoIterator<Item = TraceSize>) {
        let now = Instant::now();
        for size in news {
            let mut table = self.table.lock();
            let counted = table.counted((size.tenant, size.trace_id), now);
            if counted.entry.is_none() {
                (counted.spans, counted.bytes) = (size.spans, size.bytes);
            }
        }
    }

    /// Removes the spans of full traces from a request. Spans with errors are accepted up to twice the limit.
    pub fn reject(&self, batch: &mut SpanBatch, limits: &EffectiveLimits) -> Vec<FullTrace> {
        if !self.is_used() || !limits.limits_traces() {
            return Vec::new();
        }
        let full = self.full_of(batch, limits);
        if full.is_empty() {
            return Vec::new();
        }
        let is_rejected = |span: &SpanHeader| {
            let full = full.get(&span.trace_id);
            full.filter(|full| span.status != StatusCode::Error || full.used >= ERROR_ROOM)
        };
        let mut rejected: BTreeMap<TraceId, FullTrace> = BTreeMap::new();
        for span in &batch.spans {
            if let Some(full) = is_rejected(span) {
                let trace = rejected.entry(span.trace_id).or_insert_with(|| FullTrace {
                    trace_id: span.trace_id,
                    limit: full.limit,
                    service: batch.text(batch.context(span).service).to_owned(),
                    rejected: 0,
                    unmarked: (!full.is_marked).then_some(*span),
                });
                trace.rejected += 1;
            }
        }
        batch.spans.retain(|span| is_rejected(span).is_none());
        rejected.into_values().collect()
    }

    /// Notes that the placeholders for these traces are committed.
    pub fn marked(&self, tenant: &TenantId, traces: &[FullTrace]) {
        let mut table = self.table.lock();
        for trace in traces {
            if let Some(counted) = table.traces.get_mut(&(tenant.clone(), trace.trace_id)) {
                counted.marked = Some(trace.limit);
            }
        }
    }

    /// The full traces of a request.
    fn full_of(&self, batch: &SpanBatch, limits: &EffectiveLimits) -> HashMap<TraceId, Full> {
        let now = Instant::now();
        let mut table = self.table.lock();
        if table.traces.is_empty() {
            return HashMap::new();
        }
        let ids: BTreeSet<TraceId> = batch.spans.iter().map(|span| span.trace_id).collect();
        let full = ids.into_iter().filter_map(|trace_id| {
            let key = (batch.tenant.clone(), trace_id);
            let counted = table.traces.get_mut(&key)?;
            let (limit, used) = Counted::used(counted.spans, counted.bytes, limits);
            if used < 1.0 || !counted.is_remembered(now) {
                return None;
            }
            counted.last_at = now;
            let is_marked = counted.marked == Some(limit);
            Some((
                trace_id,
                Full {
                    limit,
                    used,
                    is_marked,
                },
            ))
        });
        full.collect()
    }
}

impl Table {
    /// Adds a trace to the news, in the place of the oldest one if there is no room. That one returns with its next span.
    fn announce(&mut self, key: TraceKey, now: Instant) {
        if self.news.len() >= MAX_FULL_TRACE_NEWS && !self.news.contains_key(&key) {
            let oldest = self.news.iter().min_by_key(|(_, at)| **at);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.news.remove(&oldest);
            }
        }
        self.news.insert(key, now);
    }

    /// The count of a trace; a new one if there is none. Forgets half of the others when there is no room.
    fn counted(&mut self, key: TraceKey, now: Instant) -> &mut Counted {
        if self.traces.len() >= MAX_COUNTED_TRACES && !self.traces.contains_key(&key) {
            let mut times: Vec<Instant> = self.traces.values().map(|one| one.last_at).collect();
            let (_, median, _) = times.select_nth_unstable(MAX_COUNTED_TRACES / 2);
            let median = *median;
            self.traces.retain(|_, counted| counted.last_at > median);
        }
        self.traces.entry(key).or_insert_with(|| Counted::new(now))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use spandrel_model::batch::{Run, Slice, SpanKind};
    use spandrel_model::ids::{SpanId, UnixNanos};
    use spandrel_model::tenancy::{OwnLimits, Setting};

    use super::*;

    fn shop() -> TenantId {
        "shop".parse().unwrap()
    }

    fn limits(spans: u64) -> TenantLimits {
        let mut own = OwnLimits::default();
        own.limits.insert(Limit::TraceSpans, Setting::Of(spans));
        TenantLimits::new(&BTreeMap::new(), [(shop(), own)], 3_600)
    }

    fn entry(opened_at: u64, spans: u64) -> EntrySize {
        EntrySize {
            trace_id: TraceId([1; 16]),
            opened_at: UnixNanos(opened_at),
            spans,
            bytes: spans * 100,
        }
    }

    /// A request with a healthy and a failed span for each of two traces.
    fn batch() -> SpanBatch {
        let span = |trace, status| SpanHeader {
            trace_id: TraceId([trace; 16]),
            span_id: SpanId([1; 8]),
            parent_span_id: SpanId([0; 8]),
            context: 0,
            span: Slice::default(),
            name: Slice::default(),
            trace_state: Slice::default(),
            start: UnixNanos(1),
            end: UnixNanos(1),
            kind: SpanKind::Server,
            status,
            flags: 0,
            hash: 0,
            meaning: Default::default(),
            attributes: Run::default(),
        };
        let spans = [1, 2]
            .map(|trace| [StatusCode::Unset, StatusCode::Error].map(|status| span(trace, status)));
        SpanBatch {
            tenant: shop(),
            received_at: UnixNanos(1),
            buffer: Bytes::new(),
            contexts: Vec::new(),
            spans: spans.into_iter().flatten().collect(),
            attributes: Vec::new(),
        }
    }

    /// The number of spans that are rejected, and that stay.
    fn rejected(traces: &FullTraces, limits: &TenantLimits) -> (u64, usize) {
        let mut batch = batch();
        let rejected = traces.reject(&mut batch, limits.of(&shop()));
        assert!(rejected.iter().all(|one| one.trace_id == TraceId([1; 16])));
        (
            rejected.iter().map(|one| one.rejected).sum(),
            batch.spans.len(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_trace_is_full_on_its_primary_and_on_the_nodes_that_send_it() {
        let (limits, primary, sender) = (limits(100), FullTraces::default(), FullTraces::default());
        let count = |entry| {
            let limits = limits.of(&shop());
            primary.count(&shop(), limits, [entry].into_iter());
        };
        let update = || {
            [&primary, &sender]
                .into_iter()
                .for_each(|node| node.update(&limits))
        };
        update();
        // The entry grows, and another one follows after its spans were stored.
        let entries = [entry(1, 40), entry(1, 60), entry(1, 60), entry(2, 39)];
        entries.into_iter().for_each(count);
        assert_eq!(
            (rejected(&primary, &limits), primary.news()),
            ((0, 4), vec![])
        );
        count(entry(2, 40));
        assert_eq!(rejected(&primary, &limits), (1, 3));
        assert_eq!(rejected(&sender, &limits), (0, 4));
        sender.learn(primary.news());
        assert_eq!(rejected(&sender, &limits), (1, 3));
        // Errors have twice the room.
        count(entry(2, 140));
        sender.learn(primary.news());
        assert_eq!(
            [&primary, &sender].map(|node| rejected(node, &limits)),
            [(2, 2); 2]
        );
        // A higher limit holds at once.
        assert_eq!(rejected(&sender, &self::limits(1_000)), (0, 4));
        // As long as clients send it, it stays full.
        for _ in 0..3 {
            tokio::time::advance(Duration::from_millis(FULL_TRACE_MEMORY_MS / 2)).await;
            update();
            assert_eq!(rejected(&sender, &limits), (2, 2));
        }
        assert!(primary.news().is_empty());
        assert_eq!(rejected(&primary, &limits), (0, 4));
        sender.update(&TenantLimits::default());
        assert_eq!(rejected(&sender, &limits), (0, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_large_traces_are_remembered() {
        let (limits, traces) = (limits(100), FullTraces::default());
        traces.update(&limits);
        let most = u32::try_from(MAX_COUNTED_TRACES).unwrap();
        for number in 0..=most {
            let mut trace_id = [0; 16];
            trace_id[..4].copy_from_slice(&number.to_le_bytes());
            let entry = EntrySize {
                trace_id: TraceId(trace_id),
                ..entry(1, 100)
            };
            traces.count(&shop(), limits.of(&shop()), [entry].into_iter());
            if number % 1_000 == 0 {
                tokio::time::advance(Duration::from_millis(1)).await;
            }
        }
        let news = traces.news();
        assert_eq!(news.len(), MAX_FULL_TRACE_NEWS);
        assert!(
            news.iter()
                .any(|one| one.trace_id.0[..4] == most.to_le_bytes())
        );
        let table = traces.table.lock();
        assert!((most as usize / 3..=most as usize / 2 + 1).contains(&table.traces.len()));
        assert!(
            table
                .traces
                .keys()
                .any(|(_, id)| id.0[..4] == most.to_le_bytes())
        );
    }
}
