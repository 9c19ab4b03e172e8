//! Surveys count exactly the traces that searches list, and searches stay right where they take short cuts.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::ids::{Bucket, NodeId, ShardId, Term, UnixNanos};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::Query;
use spandrel_model::search::{FoundTrace, SearchOrder, SearchRequest, TraceState};
use spandrel_model::survey::{DroppedTraces, Selector, Survey, SurveyRequest};
use spandrel_raft::state::HolderKey;
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, int, of_service};

use super::cluster::support::{ERRORS_ONLY, HOUR, TestClock, TestNode, pass, start};
use super::cluster::{ALONE, Fault, TWICE, TestCluster, tenant};
use super::predicates::Numbers;
use super::series::{BEGIN, raw, send_raw};
use super::traceql::{fill, pages, random_request, search_for};

/// A number of traces that fill more than one page.
const MANY: u32 = 6_000;

pub(super) async fn survey(port: &dyn Query, request: &SurveyRequest) -> Survey {
    let answer = port.survey(request.clone()).await.unwrap();
    assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
    answer.survey
}

fn outcomes(survey: &Survey) -> Vec<(TraceState, String, f64)> {
    survey
        .outcomes
        .iter()
        .map(|one| (one.state, one.policy.clone(), one.traces))
        .collect()
}

pub(super) fn total(survey: &Survey) -> f64 {
    survey.grid.cells().map(|cell| cell.traces).sum()
}

/// Compares the survey of a search with one of its results, and returns their number.
pub(super) async fn check_survey(port: &dyn Query, search: &SearchRequest) -> usize {
    let request = SurveyRequest {
        columns: 7,
        sample: Some(Selector::Failed),
        ..SurveyRequest::of(search)
    };
    let (found, mut expected) = (pages(port, request.search()).await, Survey::new(&request));
    found.iter().for_each(|one| expected.add(&one.into(), 1.0));
    let facts = |survey: Survey| {
        let counts = (
            Vec::from_iter(survey.grid.cells()),
            outcomes(&survey),
            survey.is_approximate,
        );
        let roots = survey.sample.into_roots().into_iter().map(|one| {
            (
                one.root,
                one.strata.map(|side| {
                    Vec::from_iter(
                        side.weighted()
                            .map(|one| (one.trace_id, one.start, one.duration, one.sent)),
                    )
                }),
            )
        });
        (counts, Vec::from_iter(roots))
    };
    assert_eq!(
        facts(survey(port, &request).await),
        facts(expected),
        "{} {request:?}",
        request.filter.query
    );
    found.len()
}

#[tokio::test(start_paused = true)]
async fn surveys_count_each_trace_once_wherever_it_is() {
    for policy in [ERRORS_ONLY, KEEP_ALL_POLICY] {
        let (cluster, mut numbers) = (TestCluster::start(policy, TWICE).await, Numbers(51));
        let traces = fill(&cluster, &mut numbers).await;
        let (port, everything) = (
            cluster.query(1),
            SearchRequest {
                include_dropped: true,
                ..search_for("{}", 100)
            },
        );
        assert_eq!(check_survey(&port, &everything).await, traces.len());
        let by_spans = SurveyRequest::of(&everything);
        let by_verdicts = SurveyRequest {
            dropped: DroppedTraces::ByVerdict,
            ..by_spans.clone()
        };
        assert_eq!(
            outcomes(&survey(&port, &by_verdicts).await),
            outcomes(&survey(&port, &by_spans).await)
        );
        let first = pages(&port, everything).await.last().unwrap().start;
        let mut matches = 0;
        for round in 0..60 {
            // The other replicas take over its cells.
            cluster.fault(3, (round >= 50).then_some(Fault::Dead));
            matches += check_survey(&port, &random_request(&mut numbers, first)).await;
            matches += check_survey(&port, &search_for(&numbers.traceql(0, 48), 50)).await;
        }
        assert!(matches > 500, "{matches}");
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_named() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    fill(&cluster, &mut Numbers(52)).await;
    let (port, slowest) = (
        cluster.query(1),
        SearchRequest {
            order: SearchOrder::Slowest,
            ..search_for("{}", 5)
        },
    );
    cluster.fault(3, Some(Fault::Dead));
    let answer = port.survey(SurveyRequest::of(&slowest)).await.unwrap();
    assert_eq!(
        (
            answer.receipt.is_complete(),
            answer.receipt.missing[0].node.0
        ),
        (false, 3)
    );
    cluster.stop().await;
}

/// Stores what was sent, and records that the first shard has moved from node 2 to node 1 within the hour.
async fn move_first_shard(cluster: &TestCluster) {
    let shard = ShardId(0);
    pass(12).await;
    cluster.flush().await;
    cluster.holds(shard, &[2]);
    cluster.change(|state| {
        let records = state
            .holders
            .entry(Bucket::containing(BEGIN, HOUR))
            .or_default();
        Arc::make_mut(records).insert(
            HolderKey {
                shard,
                term: Term(2),
            },
            vec![NodeId(1)],
        );
    });
}

#[tokio::test(start_paused = true)]
async fn the_first_spans_on_a_former_holder_do_not_pass_for_the_trace() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let traces = Vec::from_iter((1..=60).filter(|trace| cluster.primary(*trace) == 1));
    let (grown, short, apart) = (traces[0], traces[1], traces[2]);
    let long = |trace, nanos| Span {
        end_time_unix_nano: BEGIN.0 + nanos,
        ..raw(trace, 2)
    };
    send_raw(
        &cluster.nodes[&2],
        [raw(grown, 1), raw(short, 1), raw(apart, 7)],
    )
    .await;
    send_raw(
        &cluster.nodes[&1],
        [
            raw(grown, 1),
            long(grown, 9_000),
            raw(apart, 1),
            long(apart, 5_000),
        ],
    )
    .await;
    move_first_shard(&cluster).await;
    for node in [1, 3] {
        let port = cluster.query(node);
        for (text, order, expected) in [
            ("{}", SearchOrder::Slowest, vec![grown, apart, short]),
            (
                r#"{name = "span 1"}"#,
                SearchOrder::Slowest,
                vec![grown, apart, short],
            ),
            (r#"{name = "span 7"}"#, SearchOrder::Slowest, vec![apart]),
            ("{traceDuration < 2us}", SearchOrder::Newest, vec![short]),
            ("{} | count() < 2", SearchOrder::Newest, vec![short]),
        ] {
            let search = SearchRequest {
                order,
                ..search_for(text, 1)
            };
            assert_eq!(check_survey(&port, &search).await, expected.len(), "{text}");
            let found = pages(&port, search).await;
            assert_eq!(
                Vec::from_iter(found.iter().map(|one| one.trace_id.0[1])),
                expected,
                "{text}"
            );
        }
    }
    cluster.stop().await;
}

/// After a rolling restart with two replicas, no node had the whole hour, and every count was incomplete.
#[tokio::test(start_paused = true)]
async fn a_shard_that_has_moved_within_an_hour_is_counted_exactly() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let traces = Vec::from_iter((1..=60).filter(|trace| cluster.primary(*trace) == 1));
    for (node, own) in [(2, &traces[..3]), (1, &traces[2..5])] {
        send_raw(
            &cluster.nodes[&node],
            own.iter().map(|trace| raw(*trace, 1)),
        )
        .await;
    }
    move_first_shard(&cluster).await;
    assert_eq!(
        check_survey(&cluster.query(3), &search_for("{}", 9)).await,
        5
    );
    cluster.stop().await;
}

fn duration_of(number: u32) -> u64 {
    u64::from(number * 7_919 % MANY) * 1_000
}

/// Sends traces of one span. A higher number starts later.
async fn send_many(node: &TestNode, traces: u32) {
    let first = node.clock.now().minus(20 * UnixNanos::PER_SECOND).0;
    let spans = (0..traces).map(|number| {
        let start = first + u64::from(number) * UnixNanos::PER_MILLI;
        Span {
            trace_id: [number.to_be_bytes(), [1; 4], [2; 4], [3; 4]].concat(),
            span_id: vec![1; 8],
            name: "work".to_owned(),
            start_time_unix_nano: start,
            end_time_unix_nano: start + duration_of(number),
            attributes: vec![
                int("number", number.into()),
                int("rest", (number % 11).into()),
            ],
            ..Span::default()
        }
    });
    let (bytes, ingest, tenant) = (
        Bytes::from(encoded([of_service("shop", spans)])),
        node.node.ingest(),
        tenant(),
    );
    let sent = ingest.send(&tenant, (bytes.len() as u64, || bytes), Duration::ZERO);
    assert_eq!(sent.await.unwrap().rejected, 0);
}

#[tokio::test(start_paused = true)]
async fn many_traces_are_counted_without_their_spans_and_found_in_both_orders() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &TestClock::new(), KEEP_ALL_POLICY).await;
    send_many(&node, MANY).await;
    let (port, of) = (node.node.query_local(), |text| {
        SurveyRequest::of(&search_for(text, 1))
    });
    // The traces are live at first, and indexed then.
    for _ in 0..2 {
        let all = port.survey(of("{}")).await.unwrap();
        assert_eq!(
            (total(&all.survey), all.receipt.inspected_spans),
            (MANY.into(), 0)
        );
        let most = survey(&*port, &of("{span.number >= 100}")).await;
        assert_eq!(
            (total(&most), most.is_approximate),
            ((MANY - 100).into(), false)
        );
        pass(12).await;
        node.flush().await;
    }
    let sampled = survey(&*port, &of("{} | max(span.number) >= 1000")).await;
    assert!(
        sampled.is_approximate && (4_800.0..5_200.0).contains(&total(&sampled)),
        "{}",
        total(&sampled)
    );

    // The first value is common everywhere. The others are so in one page, and the index alone does not find all of them.
    for (text, mut expected) in [
        ("{span.rest = 3}", Vec::from_iter((3..MANY).step_by(11))),
        (
            "{span.number >= 5990 || span.number < 5}",
            Vec::from_iter((0..5).chain(5_990..MANY)),
        ),
        ("{span.number < 30}", Vec::from_iter(0..30)),
    ] {
        expected.reverse();
        for order in [SearchOrder::Newest, SearchOrder::Slowest] {
            let found = pages(
                &*port,
                SearchRequest {
                    order,
                    ..search_for(text, 20)
                },
            )
            .await;
            let number =
                |one: &FoundTrace| u32::from_be_bytes(*one.trace_id.0.first_chunk().unwrap());
            assert_eq!(
                Vec::from_iter(found.iter().map(number)),
                expected,
                "{text} {order:?}"
            );
            expected.sort_by_key(|number| Reverse(duration_of(*number)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sample_stands_for_a_large_index_but_not_for_rare_matches() {
    const TRACES: u32 = 5 * MANY;
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &TestClock::new(), KEEP_ALL_POLICY).await;
    // Some traces get another span in the next hour, so that two blocks have a version of them.
    for traces in [MANY, TRACES] {
        send_many(&node, traces).await;
        pass(12).await;
        node.flush().await;
        node.clock.jump(HOUR);
    }
    // The first part that is read shows how common the matches are.
    send_raw(
        &node,
        [Span {
            trace_id: vec![255; 16],
            ..raw(1, 1)
        }],
    )
    .await;
    pass(12).await;
    node.flush().await;
    let ask = async |text, examined| {
        survey(
            &*node.node.query_local(),
            &SurveyRequest {
                examined,
                ..SurveyRequest::of(&search_for(text, 1))
            },
        )
        .await
    };
    let (exact, sampled) = (ask("{}", None).await, ask("{}", Some(1_000)).await);
    assert_eq!(
        (total(&exact), exact.read_share()),
        ((TRACES + 1).into(), None)
    );
    assert!(sampled.is_approximate && sampled.read_share().unwrap() < 0.6);
    assert!((total(&sampled) / f64::from(TRACES) - 1.0).abs() < 0.03);
    assert_eq!(sampled, ask("{}", Some(1_000)).await);
    let shortest = |survey: &Survey| survey.grid.cells().map(|cell| cell.row).min();
    assert_eq!(shortest(&sampled), shortest(&exact));
    let rare = ask("{span.number < 30}", Some(1_000)).await;
    assert_eq!((total(&rare), rare.is_approximate), (30.0, false));
    // These seem common at first. A sample that has skipped the second match does not pass for exact.
    for text in [
        r#"{span.number = 7001 || name = "span 1"}"#,
        r#"{span.number = 7002 || name = "span 1"}"#,
        r#"{span.number = 7003 || name = "span 1"}"#,
    ] {
        let two = ask(text, Some(10_000)).await;
        assert!(two.is_approximate || total(&two) == 2.0, "{text}");
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_scan_for_the_slowest_passes_its_bound_of_candidates_and_names_unread_pages() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &TestClock::new(), KEEP_ALL_POLICY).await;
    send_many(&node, 3 * MANY).await;
    pass(12).await;
    node.flush().await;
    let port = node.node.query_local();
    let slowest = |text| SearchRequest {
        order: SearchOrder::Slowest,
        ..search_for(text, 20)
    };

    // Every trace is a candidate, and only the last ones in the order match.
    let found = pages(&*port, slowest("{span.number >= 0} | avg(duration) < 2us")).await;
    assert_eq!(
        Vec::from_iter(found.iter().map(|one| one.duration)),
        [1_000, 1_000, 1_000, 0, 0, 0]
    );

    let far_apart = slowest("{span.number < 2 || span.number >= 17997}");
    assert_eq!(pages(&*port, far_apart.clone()).await.len(), 5);
    // The scan's share of a millisecond is over after one page.
    let hurried = port
        .search(SearchRequest {
            timeout_ms: 1,
            ..far_apart.clone()
        })
        .await
        .unwrap();
    assert!((1..5).contains(&hurried.traces.len()));
    assert!(
        hurried.receipt.missing[0]
            .reason
            .starts_with("not inspected in time")
    );
    // The others start in the times that it names.
    let mut rest = far_apart;
    rest.filter.to = hurried.receipt.missing[0].to;
    let found = hurried.traces.into_iter().chain(pages(&*port, rest).await);
    let ids = BTreeSet::from_iter(found.map(|trace| trace.trace_id));
    assert_eq!(ids.len(), 5);
}
