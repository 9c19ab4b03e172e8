//! A shard for tests. Batches are encoded and scanned as in production; verdicts become durable when the test says so.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::span::Link;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use parking_lot::Mutex;
use spandrel_model::batch::{SpanBatch, SpanKind};
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::meaning::UNTIMED_KEY;
use spandrel_model::otlp::scan_request;
use spandrel_model::policy::{Limiters, PolicySet};
use spandrel_model::routing::ShardRouter;
use spandrel_model::search::{SearchFilter, SearchOrder};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::tenancy::TenantLimits;
use spandrel_model::verdict::{Trigger, Verdict, VerdictRecord};
use spandrel_test_spans::{encoded, of_service, text};

use super::{
    Applied, Depth, EarlierVerdict, Effects, HitLimits, PagingScope, PriorVerdict, ShardOptions,
    ShardSearch, ShardState, Step, VerdictHistory,
};
use crate::counting::Arrival;
use crate::settings::CompiledSettings;

pub(crate) const SECOND: u64 = UnixNanos::PER_SECOND;

/// Keeps traces with errors and drops all others.
pub(crate) const ERRORS_ONLY: &str = "
policies:
  - name: errors
    type: status_code
    status_codes: [ERROR]
";

/// Describes a span of a test.
#[derive(Clone)]
pub(crate) struct TestSpan {
    pub(crate) id: u64,
    pub(crate) parent: u64,
    pub(crate) service: &'static str,
    /// The `process.command_line` of its resource.
    pub(crate) command: Option<&'static str>,
    pub(crate) name: &'static str,
    pub(crate) start_ms: u64,
    pub(crate) duration_ms: u64,
    pub(crate) is_untimed: bool,
    pub(crate) error: bool,
    pub(crate) route: Option<&'static str>,
    pub(crate) kind: SpanKind,
    /// The traces that it has links to.
    pub(crate) links: &'static [u8],
}

pub(crate) fn span(id: u64, parent: u64) -> TestSpan {
    TestSpan {
        id,
        parent,
        service: "shop",
        command: None,
        name: "GET /",
        start_ms: 1_000,
        duration_ms: 10,
        is_untimed: false,
        error: false,
        route: None,
        kind: SpanKind::Unspecified,
        links: &[],
    }
}

pub(crate) fn error_span(id: u64, parent: u64) -> TestSpan {
    TestSpan {
        error: true,
        ..span(id, parent)
    }
}

/// Kept traces that are ready for a page.
pub(crate) const READY: PagingScope = PagingScope {
    all: false,
    followed: true,
    bytes: u64::MAX,
};
/// All kept traces.
pub(crate) const EVERYTHING: PagingScope = PagingScope { all: true, ..READY };

/// The verdicts in the journal of the test.
#[derive(Default)]
pub(crate) struct JournaledVerdicts {
    pub(crate) verdicts: BTreeMap<TraceId, VerdictRecord>,
    pub(crate) known_since: UnixNanos,
    pub(crate) is_fading: bool,
}

impl VerdictHistory for JournaledVerdicts {
    fn known_since(&self) -> UnixNanos {
        self.known_since
    }

    fn prior(&self, _: ShardId, _: &TenantId, trace_id: TraceId, _: Lsn) -> PriorVerdict {
        if self.verdicts.contains_key(&trace_id) {
            PriorVerdict::Ask
        } else {
            PriorVerdict::None
        }
    }
}

pub(crate) struct TestShard {
    pub(crate) state: ShardState,
    pub(crate) settings: CompiledSettings,
    pub(crate) limits: TenantLimits,
    pub(crate) journaled: JournaledVerdicts,
    pub(crate) effects: Effects,
    pub(crate) now: UnixNanos,
    pub(crate) pressure: u8,
    /// The tenant that sends.
    pub(crate) tenant: TenantId,
    pub(crate) next_lsn: Lsn,
    limiters: Mutex<Limiters>,
}

impl TestShard {
    pub(crate) fn new(policy: &str) -> Self {
        let set = Arc::new(PolicySet::parse(policy, 1).unwrap());
        let limiters = Mutex::new(Limiters::new(&set));
        let router = ShardRouter::new(7, 1).unwrap();
        let options = ShardOptions {
            shard: ShardId(0),
            term: Term(1),
            router,
            bucket_nanos: 3_600 * SECOND,
        };
        Self {
            state: ShardState::new(options, Lsn(0)),
            settings: CompiledSettings::new(&["http.route".to_owned()], &[set]),
            limits: TenantLimits::default(),
            journaled: JournaledVerdicts::default(),
            effects: Effects::default(),
            now: UnixNanos(1_800_000_000 * SECOND),
            pressure: 0,
            tenant: TenantId::default(),
            next_lsn: Lsn(1),
            limiters,
        }
    }

    /// Puts another policy into force. Open traces are still decided by theirs.
    pub(crate) fn set_policy(&mut self, policy: &str, version: u32) {
        let set = Arc::new(PolicySet::parse(policy, version).unwrap());
        let sets: Vec<_> = self.settings.sets().cloned().chain([set]).collect();
        self.settings = CompiledSettings::new(&["http.route".to_owned()], &sets);
    }

    /// Encodes the spans as a request and scans it.
    pub(crate) fn batch(&self, trace: u8, spans: &[TestSpan]) -> SpanBatch {
        let at = |ms: u64| self.base().0 + ms * UnixNanos::PER_MILLI;
        let resource_spans = spans.iter().map(|span| {
            let otlp = Span {
                trace_id: vec![trace; 16],
                span_id: span.id.to_be_bytes().to_vec(),
                parent_span_id: if span.parent == 0 {
                    vec![]
                } else {
                    span.parent.to_be_bytes().to_vec()
                },
                name: span.name.to_owned(),
                kind: span.kind as i32,
                links: Vec::from_iter(span.links.iter().map(|target| Link {
                    trace_id: vec![*target; 16],
                    span_id: vec![1; 8],
                    ..Link::default()
                })),
                start_time_unix_nano: at(span.start_ms),
                end_time_unix_nano: at(span.start_ms + span.duration_ms),
                attributes: span
                    .route
                    .iter()
                    .map(|route| text("http.route", *route))
                    .chain(span.is_untimed.then(|| text(UNTIMED_KEY, "true")))
                    .collect(),
                status: span.error.then(|| Status {
                    code: 2,
                    ..Status::default()
                }),
                ..Span::default()
            };
            let mut spans = of_service(span.service, [otlp]);
            let command = span.command.map(|it| text("process.command_line", it));
            let resource = spans.resource.get_or_insert_default();
            resource.attributes.extend(command);
            spans
        });
        let bytes = Bytes::from(encoded(resource_spans));
        scan_request(bytes, self.tenant.clone(), self.now, self.settings.rules())
            .unwrap()
            .batch
    }

    /// The start of spans is relative to this time, so that it does not change with the clock of the test.
    pub(crate) fn base(&self) -> UnixNanos {
        UnixNanos(1_800_000_000 * SECOND)
    }

    pub(crate) fn step<T>(
        &mut self,
        work: impl FnOnce(&mut ShardState, &Step<'_>, &mut Effects) -> T,
    ) -> T {
        let step = Step {
            decides: true,
            settings: &self.settings,
            limits: &self.limits,
            decided: &self.journaled,
            limiters: &self.limiters,
            pressure: self.pressure,
            now: self.now,
        };
        let outcome = work(&mut self.state, &step, &mut self.effects);
        self.state.check();
        outcome
    }

    /// Makes spans durable and applies them.
    pub(crate) fn send(&mut self, trace: u8, spans: &[TestSpan]) -> Applied {
        self.send_as(Arrival::Other, trace, spans)
    }

    pub(crate) fn send_as(&mut self, arrival: Arrival, trace: u8, spans: &[TestSpan]) -> Applied {
        let batch = self.batch(trace, spans);
        let lsn = self.next_lsn;
        self.next_lsn = lsn.next();
        let rows: Vec<u32> = (0u32..).take(batch.spans.len()).collect();
        self.step(|state, step, effects| match arrival {
            Arrival::Own => state.apply_own(lsn, &batch, &rows, step, effects),
            _ => state.apply_as(arrival, lsn, &batch, &rows, step, effects),
        })
    }

    /// Advances the clock and runs a tick.
    pub(crate) fn wait(&mut self, seconds: u64) {
        self.now = self.now.plus(seconds * SECOND);
        self.step(|state, step, effects| state.tick(step, effects));
    }

    /// Makes the pending verdicts durable, applies and returns them.
    pub(crate) fn commit(&mut self) -> Vec<VerdictRecord> {
        let records = std::mem::take(&mut self.effects.verdicts);
        if records.is_empty() {
            return records;
        }
        let lsn = self.next_lsn;
        self.next_lsn = lsn.next();
        for record in &records {
            self.journaled
                .verdicts
                .insert(record.trace_id, record.clone());
        }
        self.step(|state, step, effects| {
            state.verdicts_committed(lsn, &records, step, effects);
        });
        records
    }

    /// Answers the pending searches of the journal.
    pub(crate) fn confirm(&mut self) {
        for (tenant, trace_id) in std::mem::take(&mut self.effects.confirm) {
            let found = self.journaled.verdicts.get(&trace_id).cloned();
            let found = found.map(|record| EarlierVerdict {
                is_fading: self.journaled.is_fading,
                record,
            });
            self.step(|state, step, effects| {
                state.confirm(&tenant, trace_id, found, step, effects)
            });
        }
    }

    /// Makes the only pending verdict durable and returns it.
    pub(crate) fn single_verdict(&mut self) -> (Verdict, Trigger) {
        let records = self.commit();
        assert_eq!(records.len(), 1, "one decision, got {records:?}");
        (records[0].verdict, records[0].trigger)
    }
}

/// A search in the default tenant, without a cursor.
pub(crate) fn search_of(filter: &SearchFilter, limits: HitLimits) -> ShardSearch {
    ShardSearch {
        tenant: TenantId::default(),
        plan: Arc::new(SearchPlan::new(filter)),
        order: SearchOrder::Newest,
        cursor: None,
        limits,
        include_dropped: false,
        depth: Depth::Live,
        only: None,
    }
}

pub(crate) fn trace(number: u8) -> TraceId {
    TraceId([number; 16])
}
