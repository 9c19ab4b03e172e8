//! The cost of counting and of `dynamic` in the assemblers: time for a span and memory for an open trace, with and without
//! them. 64 shards take 5,000 traces of 12 spans a second, in simulated time. `TRACES` sets another rate.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::print_stdout,
    clippy::cast_precision_loss
)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use spandrel_assembler::{
    CompiledSettings, Effects, PagingScope, PriorVerdict, ShardOptions, ShardState, Step,
    VerdictHistory,
};
use spandrel_model::batch::SpanBatch;
use spandrel_model::batch::SpanKind::{self, Client, Internal, Producer, Server};
use spandrel_model::ids::{Lsn, ShardId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::otlp::scan_request;
use spandrel_model::policy::{DEFAULT_POLICY, Limiters, PolicySet};
use spandrel_model::routing::ShardRouter;
use spandrel_model::services::CountTable;
use spandrel_model::splitmix;
use spandrel_model::tenancy::TenantLimits;
use spandrel_test_spans::{encoded, of_service, text};

type Attribute = (&'static str, &'static str);

const SHARDS: u16 = 64;
const TRACES_PER_REQUEST: usize = 50;
/// Ticks of half a second in a run.
const TICKS: u64 = 60;
const RUNS: usize = 5;
const START: UnixNanos = UnixNanos(1_800_000_000 * UnixNanos::PER_SECOND);
const DATABASE: Attribute = ("db.system.name", "postgresql");
const ROUTE: Attribute = ("http.route", "/orders");

/// The spans of a trace in the order of their ends: id, parent, service, kind and attribute.
const TRACE: [(u64, u64, &str, SpanKind, Attribute); 12] = [
    (4, 3, "cart", Client, DATABASE),
    (3, 2, "cart", Server, ROUTE),
    (7, 6, "payment", Client, ("server.address", "psp.example")),
    (8, 6, "payment", Client, DATABASE),
    (6, 5, "payment", Server, ROUTE),
    (2, 12, "checkout", Client, ("server.address", "cart")),
    (5, 12, "checkout", Client, ("server.address", "payment")),
    (9, 12, "checkout", Client, DATABASE),
    (10, 12, "checkout", Client, DATABASE),
    (
        11,
        12,
        "checkout",
        Producer,
        ("messaging.destination.name", "orders"),
    ),
    (12, 1, "checkout", Internal, ("code.function", "place")),
    (1, 0, "checkout", Server, ROUTE),
];

struct NewTraces;

impl VerdictHistory for NewTraces {
    fn prior(&self, _: ShardId, _: &TenantId, _: TraceId, _: Lsn) -> PriorVerdict {
        PriorVerdict::None
    }
}

/// A request whose traces have ten different sets of names.
fn request(settings: &CompiledSettings) -> SpanBatch {
    let mut random = 1;
    let traces = (0..TRACES_PER_REQUEST).flat_map(|trace| TRACE.map(|span| (trace, span)));
    let resources = traces.map(|(trace, (id, parent, service, kind, (key, value)))| {
        let span = Span {
            trace_id: vec![1; 16],
            span_id: id.to_be_bytes().to_vec(),
            parent_span_id: parent.to_be_bytes().to_vec(),
            name: format!("operation {id} of request {}", trace % 10),
            kind: kind as i32,
            start_time_unix_nano: START.0,
            end_time_unix_nano: START.0 + 1_000_000 + splitmix::next(&mut random) % 90_000_000,
            attributes: vec![text(key, value), text("http.response.status_code", "200")],
            ..Span::default()
        };
        of_service(service, [span])
    });
    let bytes = encoded(resources).into();
    let scanned = scan_request(bytes, TenantId::default(), START, settings.rules());
    scanned.unwrap().batch
}

/// Decides what is due, and removes the kept traces as the pager does.
fn tick(shard: &mut ShardState, step: &Step<'_>) {
    let mut effects = Effects::default();
    shard.tick(step, &mut effects);
    let verdicts = std::mem::take(&mut effects.verdicts);
    shard.verdicts_committed(shard.applied().next(), &verdicts, step, &mut effects);
    let scope = PagingScope {
        all: false,
        followed: true,
        bytes: u64::MAX,
    };
    let kept = shard.collect_kept(step.now, scope, &|_| "".into());
    shard.paged(&Vec::from_iter(kept.iter().map(|trace| trace.paged())));
}

/// Nanoseconds for a span, and bytes for an open trace.
fn run(policy: &str, counts: bool, traces_per_second: usize) -> (f64, u64) {
    let set = Arc::new(PolicySet::parse(policy, 1).unwrap());
    let (limiters, limits) = (Mutex::new(Limiters::new(&set)), TenantLimits::default());
    let settings = CompiledSettings::new(&["http.route".to_owned()], &[set]);
    let table = Arc::new(Mutex::new(CountTable::new(1, 1 << 24)));
    let shards = (0..SHARDS).map(|shard| {
        let options = ShardOptions {
            shard: ShardId(shard),
            term: Term(1),
            router: ShardRouter::new(7, SHARDS).unwrap(),
            bucket_nanos: 3_600 * UnixNanos::PER_SECOND,
        };
        let mut state = ShardState::new(options, Lsn(0));
        state.count_into(Arc::clone(&table));
        state
    });
    let (mut shards, mut batch) = (Vec::from_iter(shards), request(&settings));
    let (mut random, mut spent, mut spans) = (2, Duration::ZERO, 0);
    let rows = Vec::from_iter((0..).take(batch.spans.len()));
    for number in 0..TICKS {
        let step = Step {
            settings: &settings,
            limits: &limits,
            decided: &NewTraces,
            limiters: &limiters,
            pressure: 0,
            now: START.plus(number * UnixNanos::PER_SECOND / 2),
            decides: true,
        };
        for _ in 0..traces_per_second / 2 / TRACES_PER_REQUEST {
            for trace in batch.spans.chunks_mut(TRACE.len()) {
                let id = u128::from(splitmix::next(&mut random)).to_be_bytes();
                trace.iter_mut().for_each(|span| span.trace_id.0 = id);
            }
            let (began, mut effects) = (Instant::now(), Effects::default());
            for rows in rows.chunks(TRACE.len()) {
                let id = batch.spans[rows[0] as usize].trace_id;
                let shard = &mut shards[usize::from(u16::from(id.0[15]) % SHARDS)];
                let apply = if counts {
                    ShardState::apply_own
                } else {
                    ShardState::apply
                };
                let lsn = shard.applied().next();
                spans += apply(shard, lsn, &batch, rows, &step, &mut effects).spans;
            }
            spent += began.elapsed();
        }
        let began = Instant::now();
        shards.iter_mut().for_each(|shard| tick(shard, &step));
        if number % 10 == 0 {
            table.lock().take();
        }
        spent += began.elapsed();
    }
    let bytes: u64 = shards.iter().map(ShardState::memory_bytes).sum();
    let traces: usize = shards.iter().map(ShardState::traces).sum();
    (
        spent.as_nanos() as f64 / spans as f64,
        bytes / traces as u64,
    )
}

fn main() {
    let rate = std::env::var("TRACES").map_or(5_000, |text| text.parse().unwrap());
    let even = DEFAULT_POLICY.replace("type: dynamic", "type: throughput");
    let even = even.replace("attributes:", "# attributes:");
    let sides = [
        ("without counting", DEFAULT_POLICY, false),
        ("with counting", DEFAULT_POLICY, true),
        ("with counting, and throughput for dynamic", &even, true),
    ];
    let round = |_| sides.map(|(_, policy, counts)| run(policy, counts, rate));
    let runs = Vec::from_iter((0..RUNS).map(round));
    for (side, (name, ..)) in sides.iter().enumerate() {
        let mut runs = Vec::from_iter(runs.iter().map(|round| round[side]));
        runs.sort_by(|one, other| one.0.total_cmp(&other.0));
        let (nanos, bytes) = runs[RUNS / 2];
        println!("{name}: {nanos:.0} ns a span, {bytes} bytes an open trace");
    }
}
