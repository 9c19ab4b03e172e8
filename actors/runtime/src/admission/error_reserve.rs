//! The reserve from which the error spans of refused requests are stored.
//!
//! Three bounds keep a flood from costing more than a little: the memory in which refused requests are read, the bytes
//! that are read of them in a second, and the error spans that are stored in a second. The last two are token buckets of
//! each tenant. Their levels are in seconds, so they stay valid when the limits or the cause of the refusals change.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::batch::{SpanBatch, SpanHeader, StatusCode};
use spandrel_model::credit::{CreditPool, Part};
use spandrel_model::ids::TenantId;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::limits::{
    BACKLOG_CREDIT_PERCENT, ERROR_RESERVE_SECONDS, FULL_NODE_RATE_SHARE,
    REFUSED_ANYTIME_CREDIT_SHARE, REFUSED_CREDIT_SHARE, REFUSED_READ_FACTOR, REFUSED_READ_SECONDS,
    REFUSED_READ_SHARE, REMEMBERED_ERROR_SPANS,
};
use crate::quotas::NodeRates;

pub struct ErrorReserve {
    /// Memory for refused requests: a part of the node's credit.
    pub pool: Arc<CreditPool>,
    begun: Instant,
    read_bytes_per_second: f64,
    full_node_bytes_per_second: f64,
    table: Mutex<Table>,
}

/// The size of a tenant's reserve for one refused request.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ReserveTerms {
    pub rates: NodeRates,
    /// The reserve in percent of the rates; above 0.
    pub percent: u64,
    /// Whether the cause is a full node instead of a limit of the tenant.
    pub is_node_full: bool,
}

/// The error spans of a refused request.
#[derive(Debug, Default, PartialEq)]
pub struct ErrorSpans {
    /// The spans to store now.
    pub new: Vec<SpanHeader>,
    /// The number of those that were stored at an earlier attempt.
    pub known: u64,
    /// The number of those that cannot be stored, mostly because the reserve is used up.
    pub refused: u64,
}

#[derive(Default)]
struct Table {
    /// The tenants that were refused lately.
    tenants: HashMap<TenantId, Levels>,
    /// Hashes of the error spans that were stored last, and of those before.
    stored: [HashSet<u64>; 2],
}

/// Seconds that a tenant has saved. A request or a span passes while the level is above zero, and may lower it below.
struct Levels {
    reading: f64,
    storing: f64,
    /// Time of the last rise.
    at: Duration,
}

#[allow(clippy::cast_precision_loss)] // rates
impl ErrorReserve {
    /// For a node with this credit.
    pub fn new(credit: &Arc<CreditPool>) -> Self {
        let bytes = credit.capacity();
        Self {
            pool: credit.part(Part {
                anytime_bytes: bytes / REFUSED_ANYTIME_CREDIT_SHARE,
                most_bytes: bytes / REFUSED_CREDIT_SHARE,
                room_until_bytes: bytes / 100 * BACKLOG_CREDIT_PERCENT,
            }),
            begun: Instant::now(),
            read_bytes_per_second: (bytes / REFUSED_READ_SHARE) as f64,
            full_node_bytes_per_second: (bytes / FULL_NODE_RATE_SHARE) as f64,
            table: Mutex::default(),
        }
    }

    /// Whether a refused request of a tenant may be read. It is read without room for its error spans too, to count them.
    pub fn may_read(&self, tenant: &TenantId) -> bool {
        let mut table = self.table.lock();
        let levels = Levels::of(&mut table.tenants, tenant, self.begun.elapsed());
        levels.reading > 0.0
    }

    /// Counts a refused request that was read. One that could not be scanned has no spans.
    pub fn count_read(&self, tenant: &TenantId, terms: ReserveTerms, spans: usize, bytes: u64) {
        let mut table = self.table.lock();
        let tenants = table.tenants.len().max(1) as f64;
        let of_node = bytes as f64 * tenants / self.read_bytes_per_second;
        let of_limit = seconds(terms.rates, spans, bytes) / REFUSED_READ_FACTOR;
        let levels = Levels::of(&mut table.tenants, tenant, self.begun.elapsed());
        if terms.is_node_full {
            levels.reading = levels.reading.min(REFUSED_READ_SECONDS);
        }
        levels.reading -= if terms.is_node_full || spans == 0 {
            of_node
        } else {
            of_node.min(of_limit)
        };
    }

    /// Chooses the error spans of a refused request that are to be stored, and takes them from the reserve.
    pub fn take(&self, batch: &SpanBatch, terms: ReserveTerms) -> ErrorSpans {
        let mut errors = ErrorSpans::default();
        let failed = batch.spans.iter();
        let mut failed = failed
            .filter(|span| span.status == StatusCode::Error)
            .peekable();
        if failed.peek().is_none() {
            return errors;
        }
        let Table { tenants, stored } = &mut *self.table.lock();
        let mut rates = terms.rates;
        if terms.is_node_full {
            let part = self.full_node_bytes_per_second / tenants.len().max(1) as f64;
            rates.bytes_per_second = rates.bytes_per_second.min(part);
        }
        let levels = Levels::of(tenants, &batch.tenant, self.begun.elapsed());
        let mut context = None;
        for span in failed {
            let hash = hash(&batch.tenant, span);
            if stored.iter().any(|hashes| hashes.contains(&hash)) {
                errors.known += 1;
            } else if levels.storing > 0.0 && !has_time_of_receipt(batch, span) {
                let mut bytes = u64::from(span.span.len);
                if context.replace(span.context) != Some(span.context) {
                    bytes += batch.context(span).stored_bytes() as u64;
                }
                levels.storing -= seconds(rates, 1, bytes) * 100.0 / terms.percent as f64;
                errors.new.push(*span);
            } else {
                errors.refused += 1;
            }
        }
        errors
    }

    /// Notes that these error spans are committed.
    pub fn remember(&self, tenant: &TenantId, spans: &[SpanHeader]) {
        let [last, before] = &mut self.table.lock().stored;
        for span in spans {
            if last.len() >= REMEMBERED_ERROR_SPANS {
                *before = std::mem::take(last);
            }
            last.insert(hash(tenant, span));
        }
    }

    /// Forgets the tenants that are no longer refused, once their levels are full again.
    pub fn forget_idle_tenants(&self) {
        let now = self.begun.elapsed();
        self.table.lock().tenants.retain(|_, levels| {
            let debt = -levels.reading.min(levels.storing).min(0.0);
            now.saturating_sub(levels.at).as_secs_f64() < ERROR_RESERVE_SECONDS + debt
        });
    }
}

impl Levels {
    /// The levels of a tenant, risen until now.
    fn of<'a>(
        tenants: &'a mut HashMap<TenantId, Self>,
        tenant: &TenantId,
        now: Duration,
    ) -> &'a mut Self {
        let levels = tenants.entry(tenant.clone()).or_insert(Self {
            reading: ERROR_RESERVE_SECONDS,
            storing: ERROR_RESERVE_SECONDS,
            at: now,
        });
        let passed = now.saturating_sub(levels.at);
        levels.at += passed;
        levels.reading = (levels.reading + passed.as_secs_f64()).min(ERROR_RESERVE_SECONDS);
        levels.storing = (levels.storing + passed.as_secs_f64()).min(ERROR_RESERVE_SECONDS);
        levels
    }
}

/// The time that these spans and bytes take at the rates.
#[allow(clippy::cast_precision_loss)] // rates
fn seconds(rates: NodeRates, spans: usize, bytes: u64) -> f64 {
    (spans as f64 / rates.spans_per_second).max(bytes as f64 / rates.bytes_per_second)
}

/// Whether the scan gave a span without a usable time the time of receipt. A retry gives it another one, so the span
/// would be stored twice.
fn has_time_of_receipt(batch: &SpanBatch, span: &SpanHeader) -> bool {
    let time = batch.received_at.0.to_le_bytes();
    let mut places = batch.bytes(span.span).windows(time.len());
    span.start == batch.received_at && places.any(|bytes| bytes == time)
}

fn hash(tenant: &TenantId, span: &SpanHeader) -> u64 {
    xxh3_64_with_seed(tenant.as_str().as_bytes(), span.hash)
}

#[cfg(test)]
mod tests {
    use spandrel_model::batch::{Run, Slice, SpanKind};
    use spandrel_model::ids::{SpanId, TraceId, UnixNanos};
    use tokio::time::advance;

    use super::*;

    const CREDIT_BYTES: u64 = 64_000_000;
    const SPAN_BYTES: u32 = 500;
    const SECOND: Duration = Duration::from_secs(1);

    fn reserve() -> ErrorReserve {
        ErrorReserve::new(&CreditPool::new(CREDIT_BYTES))
    }

    fn terms(spans_per_second: f64, is_node_full: bool) -> ReserveTerms {
        ReserveTerms {
            rates: NodeRates {
                spans_per_second,
                bytes_per_second: f64::INFINITY,
            },
            percent: 10,
            is_node_full,
        }
    }

    /// A request with an error span and another one for each of these numbers.
    fn batch(tenant: &str, numbers: std::ops::Range<u64>) -> SpanBatch {
        let span = |hash, status| SpanHeader {
            trace_id: TraceId([1; 16]),
            span_id: SpanId([1; 8]),
            parent_span_id: SpanId([0; 8]),
            context: 0,
            span: Slice {
                offset: 0,
                len: SPAN_BYTES,
            },
            name: Slice::default(),
            trace_state: Slice::default(),
            start: UnixNanos(0),
            end: UnixNanos(0),
            kind: SpanKind::default(),
            status,
            flags: 0,
            hash,
            meaning: Default::default(),
            attributes: Run::default(),
        };
        let pair = |hash| [StatusCode::Error, StatusCode::Ok].map(|status| span(hash, status));
        SpanBatch {
            tenant: tenant.parse().unwrap(),
            received_at: UnixNanos(0),
            buffer: bytes::Bytes::new(),
            contexts: Vec::new(),
            spans: numbers.flat_map(pair).collect(),
            attributes: Vec::new(),
        }
    }

    fn assert_near(found: usize, expected: usize) {
        assert!(found.abs_diff(expected) <= 1, "{found}, not {expected}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenth_of_the_limit_is_stored() {
        let (reserve, flood) = (reserve(), batch("shop", 0..5_000));
        let errors = reserve.take(&flood, terms(1_000.0, false));
        assert_near(errors.new.len(), 3_500);
        assert_eq!(errors.new.len() as u64 + errors.refused, 5_000);
        assert!(errors.new.iter().all(|one| one.status == StatusCode::Error));
        let other = reserve.take(&batch("team", 0..10), terms(1_000.0, false));
        assert_eq!((other.new.len(), other.refused), (10, 0));
        advance(SECOND).await;
        assert_near(reserve.take(&flood, terms(1_000.0, false)).new.len(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn the_tenants_of_a_full_node_share_one_reserve() {
        let reserve = reserve();
        let stored = |tenant| {
            let errors = reserve.take(&batch(tenant, 0..30_000), terms(f64::INFINITY, true));
            errors.new.len()
        };
        assert_near(stored("shop"), 28_000);
        stored("team");
        advance(SECOND).await;
        assert_near(stored("shop"), 400);
        advance(40 * SECOND).await;
        reserve.forget_idle_tenants();
        assert_near(stored("shop"), 28_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_does_not_use_the_reserve_again() {
        let (reserve, terms) = (reserve(), terms(100.0, false));
        let first = batch("shop", 0..60);
        reserve.remember(&first.tenant, &reserve.take(&first, terms).new);
        let again = reserve.take(&batch("shop", 0..90), terms);
        assert_eq!((again.known, again.new.len(), again.refused), (60, 30, 0));
        assert_eq!(reserve.take(&batch("team", 0..60), terms).known, 0);

        let many = batch("shop", 0..5 * REMEMBERED_ERROR_SPANS as u64);
        reserve.remember(&many.tenant, &many.spans);
        let remembered = reserve.table.lock().stored.each_ref().map(HashSet::len);
        assert!(remembered.iter().sum::<usize>() <= 2 * REMEMBERED_ERROR_SPANS);
    }

    #[tokio::test(start_paused = true)]
    async fn little_of_a_flood_is_read() {
        // Requests of 1,000 spans that are read in a second: of 8 MB, or of ten times the limit if that is more.
        for (limit, is_node_full, expected, seconds_at_once) in [
            (100.0, false, 16, 35),
            (5_000.0, false, 50, 35),
            (5_000.0, true, 16, 2),
        ] {
            let (reserve, tenant) = (reserve(), TenantId::default());
            let read = || {
                let requests = (0..2_000).take_while(|_| reserve.may_read(&tenant));
                let terms = terms(limit, is_node_full);
                let count = |_: &u32| reserve.count_read(&tenant, terms, 1_000, 500_000);
                requests.inspect(count).count()
            };
            assert_near(read(), seconds_at_once * expected);
            advance(SECOND).await;
            assert_near(read(), expected);
        }
    }
}
