//! Time series on one node: each span counts once, wherever its trace is.

use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::Query;
use spandrel_model::query::{Statement, Value};
use spandrel_model::search::SearchFilter;
use spandrel_model::series::{SeriesAnswer, SeriesRequest, Steps};
use spandrel_model::traceql;
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, of_service, text};

use super::cluster::support::{
    ERRORS_ONLY, HOUR, Sent, TestClock, TestNode, pass, span, start, trace_id,
};
use super::cluster::{copy_blocks, tenant};

/// The time at which the clocks of tests begin.
pub(super) const BEGIN: UnixNanos = UnixNanos(1_800_000_000 * UnixNanos::PER_SECOND);
/// Conditions that every span meets: one that runs on columns, and one that needs whole traces.
pub(super) const ALL_SPANS: [&str; 2] = ["{}", "{} | count() > 0"];

/// A request for one value over all times of a test.
pub(super) fn instant(text: &str) -> SeriesRequest {
    let Statement::Metrics(query) = traceql::parse(text).unwrap() else {
        panic!("{text} is a search");
    };
    SeriesRequest {
        tenant: tenant(),
        query,
        steps: Steps::instant(BEGIN.minus(HOUR), BEGIN.plus(1_000 * HOUR)),
        exemplars: 0,
        timeout_ms: 10_000,
        options: Default::default(),
    }
}

pub(super) fn sum(answer: &SeriesAnswer) -> f64 {
    let samples = answer.series.iter().flat_map(|series| &series.samples);
    samples.map(|(_, value)| value).sum()
}

pub(super) async fn complete(query: &dyn Query, request: SeriesRequest) -> SeriesAnswer {
    let answer = query.series(request).await.unwrap();
    assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
    answer
}

/// Checks the number of all spans: on columns, on whole traces, and with both in one pass.
pub(super) async fn assert_spans(query: &dyn Query, expected: u32, when: &str) {
    let [columns, whole] = ALL_SPANS.map(|spans| format!("{spans} | count_over_time()"));
    let both = format!("(({columns}) + ({whole})) / 2");
    for text in [columns, whole, both] {
        let answer = complete(query, instant(&text)).await;
        assert_eq!(sum(&answer), f64::from(expected), "{when}: {text}");
    }
}

struct Alone {
    node: TestNode,
    _dir: tempfile::TempDir,
}

impl Alone {
    async fn start(policy: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path(), &TestClock::new(), policy).await;
        Self { node, _dir: dir }
    }

    async fn send(&self, spans: &[Sent]) {
        self.node.send(&tenant(), spans).await;
    }

    async fn store(&self) {
        pass(12).await;
        self.node.flush().await;
    }

    async fn ask(&self, request: SeriesRequest) -> SeriesAnswer {
        complete(&*self.node.node.query(), request).await
    }

    async fn assert_spans(&self, expected: u32, when: &str) {
        assert_spans(&*self.node.node.query(), expected, when).await;
    }
}

/// Sends spans as they are, so that they can be repeated byte for byte.
pub(super) async fn send_raw(node: &TestNode, spans: impl IntoIterator<Item = Span>) {
    let bytes = Bytes::from(encoded([of_service("shop", spans)]));
    let body = (bytes.len() as u64, || bytes.clone());
    let ingest = node.node.ingest();
    let sent = ingest.send(&tenant(), body, Duration::from_secs(5)).await;
    assert_eq!(sent.unwrap().rejected, 0);
}

/// A span at the beginning of the test. The one with id 1 is the root and the parent of the others.
pub(super) fn raw(trace: u8, id: u64) -> Span {
    Span {
        trace_id: trace_id(trace).0.to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: if id == 1 {
            vec![]
        } else {
            1_u64.to_be_bytes().to_vec()
        },
        name: format!("span {id}"),
        start_time_unix_nano: BEGIN.0,
        end_time_unix_nano: BEGIN.0 + 1_000,
        ..Span::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_span_counts_once_in_each_place_of_its_trace() {
    let alone = Alone::start(KEEP_ALL_POLICY).await;
    let send = async |spans: &[(u8, u64)]| {
        send_raw(
            &alone.node,
            spans.iter().map(|(trace, id)| raw(*trace, *id)),
        )
        .await;
    };
    alone.assert_spans(0, "without spans").await;
    send(&[(1, 1), (1, 2), (2, 1)]).await;
    send(&[(1, 2), (1, 3)]).await;
    let other: TenantId = "other".parse().unwrap();
    alone.node.send(&other, &[span(1, 9, 0)]).await;
    alone
        .assert_spans(4, "in the journal, one of them twice")
        .await;
    alone.store().await;
    alone.assert_spans(4, "in a block").await;
    send(&[(1, 3), (1, 4)]).await;
    alone
        .assert_spans(5, "with a late span and a repeated one")
        .await;
    alone.store().await;
    alone.assert_spans(5, "in two fragments").await;
    alone.node.clock.jump(HOUR);
    send(&[(1, 1), (1, 5)]).await;
    alone.store().await;
    alone.assert_spans(6, "in two hours").await;
    let children = "{ name = \"span 1\" } > {} | count_over_time()";
    assert_eq!(sum(&alone.ask(instant(children)).await), 4.0);

    // The journal forgets the trace, so that it is decided and stored again.
    alone.node.clock.jump(5 * HOUR);
    pass(60).await;
    send(&[(1, 2), (1, 6)]).await;
    alone.assert_spans(7, "open again").await;
    alone.store().await;
    alone.assert_spans(7, "stored again").await;
    alone.node.clock.leap(8 * 24 * HOUR, &alone.node.node).await;
    pass(60).await;
    alone.assert_spans(0, "expired").await;
    alone.node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn copies_of_a_fragment_count_once() {
    let (one, two) = (
        Alone::start(KEEP_ALL_POLICY).await,
        Alone::start(KEEP_ALL_POLICY).await,
    );
    send_raw(&one.node, [raw(1, 1), raw(1, 2), raw(2, 1)]).await;
    let same_id = Span {
        name: "another".to_owned(),
        ..raw(1, 1)
    };
    send_raw(&two.node, [raw(1, 2), raw(1, 3), same_id]).await;
    one.store().await;
    two.store().await;
    copy_blocks(&two.node, &one.node);
    one.assert_spans(5, "after a copy").await;
    one.node.node.stop().await;
    two.node.node.stop().await;
}

/// The query waits for its turn, so that pages are written between any two of its steps.
#[tokio::test(start_paused = true)]
async fn a_trace_that_reaches_a_block_during_the_query_counts_once() {
    let alone = Alone::start(KEEP_ALL_POLICY).await;
    let (scans, other) = (&alone.node.node.shared.scans, "other".parse().unwrap());
    let place = scans.place(&other).await;
    let _busy = scans.turn(&place).await;
    let query = alone.node.node.query();
    let mut sent = 0;
    for (spans, steps_before) in ALL_SPANS
        .into_iter()
        .flat_map(|it| (0..5).map(move |n| (it, n)))
    {
        sent += 1;
        send_raw(&alone.node, [raw(sent, 1), raw(sent, 2)]).await;
        let request = SeriesRequest {
            timeout_ms: 60_000,
            ..instant(&format!("{spans} | count_over_time()"))
        };
        let mut turn = scans.turn(&place).await;
        let store = async {
            for _ in 0..steps_before {
                tokio::time::sleep(Duration::from_millis(1)).await;
                // The next turn is requested before this one ends, so the query gets exactly one.
                (turn, ()) = tokio::join!(biased; scans.turn(&place), async move { drop(turn) });
            }
            alone.store().await;
            drop(turn);
        };
        let (answer, ()) = tokio::join!(biased; complete(&*query, request), store);
        assert_eq!(
            sum(&answer),
            f64::from(2 * sent),
            "{spans} after {steps_before} steps"
        );
    }
    alone.node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_span_counts_by_its_own_start_and_labels() {
    let alone = Alone::start(KEEP_ALL_POLICY).await;
    let sent = |id, service, before_ms| Sent {
        service,
        before_ms,
        ..span(1, id, id - 1)
    };
    alone
        .send(&[
            sent(1, "shop", 25_000),
            sent(2, "db", 15_000),
            sent(3, "db", 14_000),
        ])
        .await;
    let second = UnixNanos::PER_SECOND;
    let request = SeriesRequest {
        steps: Steps::range(BEGIN.minus(10 * second), BEGIN, Some(10 * second)).unwrap(),
        exemplars: 10,
        ..instant("{ span.shop.note = \"plain\" } | rate() by (resource.service.name)")
    };
    for _ in ["live", "stored"] {
        let answer = alone.ask(request.clone()).await;
        let [series] = &answer.series[..] else {
            panic!("{answer:?}");
        };
        assert_eq!(series.labels[0].1, Value::from("db"));
        assert_eq!(
            series.samples,
            [(BEGIN.minus(10 * second), 0.2), (BEGIN, 0.0)]
        );
        assert_eq!(series.exemplars[0].trace_id, trace_id(1));
        assert_eq!((answer.is_estimate, answer.notes), (false, vec![]));
        let by_root = alone
            .ask(instant("{} | count_over_time() by (rootServiceName)"))
            .await;
        assert_eq!(
            (&by_root.series[0].labels[0].1, sum(&by_root)),
            (&Value::from("shop"), 3.0)
        );
        alone.store().await;
    }
    alone.node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn dropped_traces_do_not_count_and_a_note_says_so() {
    let alone = Alone::start(ERRORS_ONLY).await;
    let failed = Sent {
        error: true,
        ..span(2, 1, 0)
    };
    alone.send(&[span(1, 1, 0), span(1, 2, 1), failed]).await;
    alone.assert_spans(3, "open").await;
    pass(12).await;
    alone.send(&[span(1, 3, 1)]).await;
    alone.assert_spans(1, "dropped, with a late span").await;
    let answer = alone.ask(instant("{} | rate()")).await;
    assert!(!answer.is_estimate);
    assert!(matches!(&answer.notes[..], [note] if note.contains("no sample represents")));
    let query = alone.node.node.query();
    query.promote(&tenant(), trace_id(1)).await.unwrap();
    alone.assert_spans(4, "promoted").await;
    alone.store().await;
    alone.assert_spans(4, "promoted and stored").await;
    alone.node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_span_stands_for_those_that_samplers_left_out() {
    let policy = "policies:\n  - {name: some, type: probabilistic, sampling_percentage: 25}\n";
    let alone = Alone::start(policy).await;
    let sent = |trace, name: &str, trace_state: &str| Span {
        name: name.to_owned(),
        trace_state: trace_state.to_owned(),
        ..raw(trace, 1)
    };
    let spans = [
        sent(1, "halved before", "ot=th:8;rv:ffffffffffffff"),
        sent(2, "kept", "ot=rv:ffffffffffffff"),
        sent(3, "dropped", "ot=rv:00000000000001"),
    ];
    send_raw(&alone.node, spans).await;
    let counts = async |hint: &str| {
        let mut counts = Vec::new();
        for spans in ALL_SPANS {
            let answer = alone
                .ask(instant(&format!(
                    "{spans} | count_over_time() by (name){hint}"
                )))
                .await;
            assert_eq!(answer.notes.len(), usize::from(answer.is_estimate));
            counts.push((
                answer.series.iter().map(|it| it.samples[0].1).collect(),
                answer.is_estimate,
            ));
        }
        assert_eq!(counts[0], counts[1]);
        counts.swap_remove(0)
    };
    pass(12).await;
    for _ in ["kept", "stored"] {
        assert_eq!(counts("").await, (vec![8.0, 4.0], true));
        assert_eq!(
            counts(" with(extrapolate=false)").await,
            (vec![1.0, 1.0], false)
        );
        alone.store().await;
    }
    alone.node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_sample_stands_for_a_large_journal_and_structure_stops_there() {
    let alone = Alone::start(ERRORS_ONLY).await;
    let filling = text("filling", "x".repeat(1_500));
    for trace in 1..=100 {
        let large = |id| Span {
            attributes: vec![filling.clone(); 100],
            ..raw(trace, id)
        };
        send_raw(&alone.node, (1..=6).map(large)).await;
    }
    let answer = alone.ask(instant("{} | count_over_time()")).await;
    assert!((sum(&answer) - 600.0).abs() < 1e-6, "{answer:?}");
    assert!(answer.is_estimate && answer.notes[0].contains("even sample"));
    assert!(answer.receipt.inspected_bytes <= 64 << 20);

    let query = alone.node.node.query();
    let answer = query
        .series(instant("{} > {} | count_over_time()"))
        .await
        .unwrap();
    assert!(
        (300.0..400.0).contains(&sum(&answer)) && !answer.is_estimate,
        "{answer:?}"
    );
    assert!(
        answer.receipt.missing[0]
            .reason
            .contains("64 MiB of the journal")
    );
    alone.node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn limits_of_series_time_and_memory_are_reported_and_leave_no_credit_behind() {
    let alone = Alone::start(KEEP_ALL_POLICY).await;
    send_raw(&alone.node, (1..=200).map(|id| raw(1, id))).await;
    alone.store().await;
    let (query, scans) = (alone.node.node.query(), &alone.node.node.shared.scans);
    let now = alone.node.clock.now();
    let many = SeriesRequest {
        steps: Steps::range(
            now.minus(100 * UnixNanos::PER_SECOND),
            now,
            Some(10_000_000),
        )
        .unwrap(),
        ..instant("{} | rate() by (name)")
    };
    let refused = query.series(many).await.unwrap_err();
    assert_eq!(
        (refused.class, refused.field.as_deref()),
        (ErrorClass::Invalid, Some("q"))
    );

    let all = scans.pool.try_take(scans.pool.capacity() - 10_000).unwrap();
    assert_eq!(
        query.series(instant("{} | rate()")).await.unwrap_err().code,
        "memory"
    );
    drop(all);

    let places = (scans.place(&tenant()).await, scans.place(&tenant()).await);
    let late = query.series(instant("{} | rate()")).await.unwrap();
    assert!(!late.receipt.is_complete() && late.receipt.missing[0].reason.contains("in time"));
    // More than `queries` allows: they wait for each other for longer than searches would.
    let waiting = (0..40).map(|_| complete(&*query, instant("{} | count_over_time()")));
    let searcher = &query;
    let release = async move {
        pass(3).await;
        // They leave turns for searches.
        searcher
            .search(super::cluster::request(SearchFilter::default(), 1))
            .await
            .unwrap();
        drop(places);
    };
    let (answers, ()) = tokio::join!(biased; futures_util::future::join_all(waiting), release);
    assert_eq!(Vec::from_iter(answers.iter().map(sum)), [200.0; 40]);
    assert_eq!(scans.pool.used(), 0);
    alone.node.node.stop().await;
}
