//! Answers do not depend on when or how often a span arrives.

mod counted;
mod damaged;
mod divided;
mod fast_clock;
mod history;
mod hours;
mod joined;
mod large;
mod map;
mod rates;
mod reshaped;
mod returned;
mod twins;
mod unarchived;
mod undownloaded;

use std::collections::{BTreeMap, BTreeSet};

use spandrel_actors::archive_scan::ArchiveScan;
use spandrel_model::batch::SpanKind;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::otlp::{RawSpan, visit_spans};
use spandrel_model::query::Statement;
use spandrel_model::search::{SearchFilter, SearchOrder, SearchRequest};
use spandrel_model::services::{MapAnswer, MapRequest, StatisticsRequest};
use spandrel_model::settings::PolicyFile;
use spandrel_model::survey::SurveyRequest;
use spandrel_model::{splitmix, traceql};
use spandrel_runtime::{Clock, Store};

use crate::counts::{BEGIN, cluster, crash, statistics, sums, three};
use crate::flows::value;
use crate::support::cold::{URL, move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, Sent, TestNode, apply, pass, span, trace_id};

const SERVICES: [&str; 3] = ["mail", "pay", "shop"];
const TRACES: u8 = 12;

/// Whether a query must find a trace with these spans.
type Matches<'a> = &'a dyn Fn(&[&Sent]) -> bool;

/// Sends spans with the same bytes each time: they start in the first second of the test.
async fn send(node: &TestNode, spans: &[Sent]) {
    let before_ms = node.clock.now().since(BEGIN) / UnixNanos::PER_MILLI;
    let spans = spans.iter().map(|sent| Sent {
        before_ms,
        ..sent.clone()
    });
    node.send(&TenantId::default(), &Vec::from_iter(spans))
        .await;
}

/// The search for a query in TraceQL.
fn request(node: &TestNode, text: &str) -> SearchRequest {
    let Ok(Statement::Search(query)) = traceql::parse(text) else {
        panic!("{text}");
    };
    node.request(&TenantId::default(), SearchFilter::of(query))
}

/// Asserts that neither a search nor a count finds a trace that starts after a time.
pub(crate) async fn assert_none_since(node: &TestNode, from: UnixNanos, what: &str) {
    let mut request = request(node, "{}");
    request.filter.from = from;
    let query = node.node.query();
    let counted = query.survey(SurveyRequest::of(&request)).await.unwrap();
    let found = query.search(request).await.unwrap();
    assert_eq!(
        (counted.survey.outcomes.iter().count(), found.traces),
        (0, vec![]),
        "{what}"
    );
    assert_eq!(
        (counted.receipt.missing, found.receipt.missing),
        (vec![], vec![]),
        "{what}"
    );
}

/// The numbers of the traces that a query finds, in their order, with their spans, errors and milliseconds. Checks that a
/// count of them agrees.
pub(crate) async fn found(
    node: &TestNode,
    text: &str,
    order: SearchOrder,
) -> Vec<(u8, u32, u32, u64)> {
    let mut request = SearchRequest {
        order,
        limit: 5,
        ..request(node, text)
    };
    let counted = node
        .node
        .query()
        .survey(SurveyRequest::of(&request))
        .await
        .unwrap();
    let mut traces = Vec::new();
    loop {
        let answer = node.node.query().search(request.clone()).await.unwrap();
        assert!(answer.receipt.is_complete(), "{text}: {:?}", answer.receipt);
        traces.extend(answer.traces.iter().map(|it| {
            (
                it.trace_id.0[1],
                it.span_count,
                it.error_count,
                it.duration / UnixNanos::PER_MILLI,
            )
        }));
        request.cursor = answer.next;
        if request.cursor.is_none() {
            break;
        }
    }
    let count: f64 = counted
        .survey
        .durations
        .buckets()
        .map(|bucket| bucket.stored)
        .sum();
    assert!(
        counted.receipt.is_complete(),
        "{text}: {:?}",
        counted.receipt
    );
    // An empty sum is -0.
    assert_eq!(
        (count + 0.0).to_string(),
        traces.len().to_string(),
        "{text}"
    );
    traces
}

async fn map_of(node: &TestNode, tenant: TenantId) -> MapAnswer {
    let StatisticsRequest {
        from,
        to,
        timeout_ms,
        ..
    } = crate::counts::request(node, &tenant);
    let request = MapRequest {
        tenant,
        from,
        to,
        service: None,
        scoping: Default::default(),
        timeout_ms,
    };
    node.node.query().service_map(request).await.unwrap()
}

/// Compares all answers with the spans that were sent.
async fn assert_true(node: &TestNode, sent: &[Sent], what: &str) {
    let tenant = TenantId::default();
    let mut traces: BTreeMap<u8, Vec<&Sent>> = BTreeMap::new();
    sent.iter()
        .for_each(|span| traces.entry(span.trace).or_default().push(span));
    let count = |spans: &[&Sent], is: &dyn Fn(&Sent) -> bool| {
        u32::try_from(spans.iter().filter(|it| is(it)).count()).unwrap()
    };
    let has = |spans: &[&Sent], service| count(spans, &|it| it.service == service) > 0;
    let questions: [(&str, Matches<'_>); 4] = [
        ("{}", &|_| true),
        ("{ status = error }", &|spans| {
            count(spans, &|it| it.error) > 0
        }),
        (
            "{ resource.service.name = `pay` } && { resource.service.name = `mail` }",
            &|spans| has(spans, "pay") && has(spans, "mail"),
        ),
        ("{} | count() < 4", &|spans| spans.len() < 4),
    ];
    for (text, matches) in questions {
        // The span `n` starts after `n` milliseconds, and takes 5.
        let described = |(trace, spans): (&u8, &Vec<&Sent>)| {
            (
                *trace,
                count(spans, &|_| true),
                count(spans, &|it| it.error),
                spans.len() as u64 + 4,
            )
        };
        let mut expected = Vec::from_iter(
            traces
                .iter()
                .filter(|(_, spans)| matches(spans))
                .map(described),
        );
        assert_eq!(
            found(node, text, SearchOrder::Newest).await,
            expected,
            "{what}: {text}"
        );
        expected.sort_by_key(|trace| std::cmp::Reverse(trace.3));
        assert_eq!(
            found(node, text, SearchOrder::Slowest).await,
            expected,
            "{what}: the slowest of {text}"
        );
    }
    // Each root starts before this range, and most other spans within it.
    assert_none_since(node, BEGIN.plus(2 * UnixNanos::PER_MILLI), what).await;
    for (trace, spans) in &traces {
        let ids = BTreeSet::from_iter(node.spans(&tenant, *trace).await.iter().map(|id| id.0[0]));
        assert_eq!(
            ids,
            spans.iter().map(|span| span.id).collect(),
            "{what}: {}",
            trace_id(*trace)
        );
    }
    let all = Vec::from_iter(sent);
    let of = |service| {
        (
            service,
            count(&all, &|it| it.service == service).into(),
            count(&all, &|it| it.service == service && it.error).into(),
        )
    };
    let answer = statistics(node, &tenant).await;
    let mut counted = sums(&answer);
    counted.sort_unstable();
    assert_eq!(counted, SERVICES.map(of), "{what}");
    assert!(answer.receipt.is_complete(), "{what}: {:?}", answer.receipt);
    let map = map_of(node, tenant).await;
    assert!(map.receipt.is_complete(), "{what}: {:?}", map.receipt);
    // Each call counts once, and from its caller. A server inside another of its service is no call.
    let caller = |span: &Sent| {
        sent.iter()
            .find(|it| (it.trace, it.id) == (span.trace, span.parent))
            .map_or("user", |it| it.service)
    };
    for service in SERVICES {
        let edges = Vec::from_iter(map.edges.iter().filter(|edge| edge.to.name == service));
        assert_eq!(
            edges.iter().map(|edge| edge.tally.calls()).sum::<u64>(),
            u64::from(count(&all, &|it| it.service == service && caller(it) != service)),
            "{what}: {edges:?}"
        );
        for edge in edges {
            assert_ne!(edge.from, edge.to, "{what}");
            let calls = count(&all, &|it| {
                it.service == service && caller(it) == edge.from.name
            });
            assert_eq!(edge.tally.calls(), u64::from(calls), "{what}: {edge:?}");
        }
    }
    assert_eq!(
        value(node, "{} | count_over_time()").await.to_string(),
        sent.len().to_string(),
        "{what}"
    );
}

#[tokio::test(start_paused = true)]
async fn any_order_batching_and_repetition_gives_the_same_answers() {
    for seed in 0..12 {
        let mut state = seed;
        let mut random =
            |bound: usize| usize::try_from(splitmix::next(&mut state) % bound as u64).unwrap();
        let mut sent = Vec::new();
        for trace in 1..=TRACES {
            for id in (1..=6).take(1 + random(6)) {
                sent.push(Sent {
                    service: SERVICES[random(3)],
                    error: random(6) == 0,
                    kind: SpanKind::Server,
                    ..span(trace, id, id / 2)
                });
            }
        }
        let mut arrivals = sent.clone();
        arrivals.extend(sent.iter().filter(|_| random(2) == 0).cloned());
        for at in 1..arrivals.len() {
            arrivals.swap(at, random(at + 1));
        }
        // In the last runs the cluster grows, and each trace has one holder.
        let (mut cluster, mut others) = (cluster(), Vec::new());
        if seed >= 8 {
            cluster.replication = 1;
        }
        let mut node = cluster.test_node(cluster.found().await);
        turn_on(&node.node).await;
        let mut between = Vec::new();
        for batch in arrivals.chunks(arrivals.len().div_ceil(3 + random(3))) {
            send(&node, batch).await;
            pass([0, 1, 15][random(3)]).await;
            between.push(["nothing", "flush", "restart", "move", "three hours"][random(5)]);
            if seed >= 8 && others.len() < 2 && random(2) == 0 {
                between.insert(between.len() - 1, "join");
                others.push(cluster.join(2 + others.len() as u64).await);
                pass(20).await;
            }
            match between[between.len() - 1] {
                "flush" => node.flush().await,
                "restart" => {
                    node.node.stop().await;
                    node = cluster.test_node(cluster.restart(1).await);
                    pass(5 * others.len() as u64).await;
                }
                "move" => drop(move_now(&node.node).await),
                "three hours" => {
                    node.clock.jump(3 * HOUR);
                    pass(15).await;
                }
                _ => {}
            }
        }
        pass(70).await;
        assert_true(&node, &sent, &format!("seed {seed}, {between:?}")).await;
        node.flush().await;
        assert_true(&node, &sent, &format!("seed {seed}, {between:?}, flushed")).await;
        move_now(&node.node).await;
        assert_true(&node, &sent, &format!("seed {seed}, {between:?}, moved")).await;
        others.push(node.node);
        stop_all(others).await;
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_fail_after_sampling_count_once_in_memory_blocks_and_archives() {
    const POLICY: &str = "
policies:
  - {name: errors, type: status_code, status_codes: [ERROR]}
  - {name: some, type: probabilistic, sampling_percentage: 25}
";
    for has_moved in [false, true] {
        let cluster = cluster();
        let node = cluster.test_node(cluster.found().await);
        apply::<PolicyFile>(&node.node, POLICY).await.unwrap();
        turn_on(&node.node).await;
        send(
            &node,
            &Vec::from_iter((1..=60).map(|trace| span(trace, 1, 0))),
        )
        .await;
        pass(15).await;
        node.flush().await;
        assert!(value(&node, "{} | count_over_time() with(extrapolate=false)").await > 0.0);
        if has_moved {
            move_now(&node.node).await;
        }
        send(
            &node,
            &Vec::from_iter((1..=60).map(|trace| Sent {
                error: true,
                ..span(trace, 2, 1)
            })),
        )
        .await;
        pass(2).await;
        for place in ["memory", "blocks", "archives"] {
            match place {
                "blocks" => node.flush().await,
                "archives" => drop(move_now(&node.node).await),
                _ => {}
            }
            for spans in ["{ status = error }", "{ status != error }"] {
                let count = value(&node, &format!("{spans} | count_over_time()")).await;
                assert_eq!(
                    count.to_string(),
                    "60",
                    "{spans} in {place}; moved: {has_moved}"
                );
            }
        }
        // An export marks no span as a sample.
        let store = Store(cluster.stores.at(URL));
        let scan = ArchiveScan::open(store, &TenantId::default(), BEGIN..BEGIN.plus(HOUR)).await;
        let (mut scan, mut states) = (scan.unwrap(), Vec::new());
        while let Some(pieces) = scan.next_page().await.unwrap() {
            for piece in pieces {
                visit_spans(&piece.traces_data, &mut |_, span| {
                    states.push(RawSpan::read(span).trace_state.len())
                })
                .unwrap();
            }
        }
        assert_eq!(states, [0; 120], "moved: {has_moved}");
        // The first archive of the hour does not show that the second one knows the starts of its traces.
        assert_eq!(scan.has_strays(), has_moved);
        node.node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_counts_at_its_own_time_and_moves_no_counter_for_alerts() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let node = cluster.test_node(cluster.found().await);
    node.clock.jump(5 * HOUR);
    let old = |trace, hours: u64| Sent {
        service: "old",
        before_ms: hours * 3_600_000,
        ..span(trace, 1, 0)
    };
    node.send(&tenant, &[span(1, 1, 0), old(2, 3), old(3, 24 * 30)])
        .await;
    pass(15).await;

    let mut request = crate::counts::request(&node, &tenant);
    for (hour, expected) in [(2, ("old", 1, 0)), (5, ("shop", 1, 0))] {
        (request.from, request.to) = (BEGIN.plus(hour * HOUR), BEGIN.plus((hour + 1) * HOUR));
        assert_eq!(
            sums(&node.node.query().statistics(request.clone()).await.unwrap()),
            [expected]
        );
    }
    let totals = node.node.query().service_totals(&tenant).await.unwrap();
    assert_eq!(
        Vec::from_iter(totals.spans.iter().map(|one| &*one.service)),
        ["shop"]
    );
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_during_a_backlog_is_named_at_the_time_of_its_spans() {
    for replication in [2, 1] {
        let (cluster, tenant) = (
            Cluster {
                replication,
                ..cluster()
            },
            TenantId::default(),
        );
        let [first, second, third] = three(&cluster).await;
        cluster.clock.jump(9 * HOUR);
        pass(70).await;
        // So at least one of the other nodes has no replica of it.
        let trace = (1..=u8::MAX).find(|trace| primary_of(&first, *trace) == NodeId(3));
        let old = Sent {
            before_ms: 5 * 3_600_000,
            ..span(trace.unwrap(), 1, 0)
        };
        first.send(&tenant, &[old]).await;
        crash(&cluster, 3, third).await;

        let assert_named = async |is_unknown: bool| {
            let mut request = crate::counts::request(&first, &tenant);
            for (node, hour) in [1, 4, 6]
                .into_iter()
                .flat_map(|hour| [(&first, hour), (&second, hour)])
            {
                (request.from, request.to) =
                    (BEGIN.plus(hour * HOUR), BEGIN.plus((hour + 1) * HOUR));
                let answer = node.node.query().statistics(request.clone()).await;
                let missing = answer.unwrap().receipt.missing;
                assert_eq!(
                    !missing.is_empty(),
                    hour == 4 || is_unknown,
                    "{replication} copies, hour {hour}: {missing:?}"
                );
            }
        };
        pass(8).await;
        assert_named(replication == 1).await;
        let third = cluster.restart(3).await;
        pass(20).await;
        assert_named(false).await;
        stop_all([first.node, second.node, third]).await;
    }
}

/// The node that leads the shard of a trace.
pub(crate) fn primary_of(node: &TestNode, trace: u8) -> NodeId {
    let state = node.node.cluster();
    let router = state.router().unwrap();
    let hash = router.hash(router.tenant_seed(&TenantId::default()), trace_id(trace));
    state.shard(router.shard(hash)).unwrap().primary
}

#[tokio::test(start_paused = true)]
async fn a_search_and_a_count_name_a_keep_that_no_other_replica_has_confirmed() {
    let cluster = cluster();
    let nodes = three(&cluster).await;
    send(
        &nodes[0],
        &Vec::from_iter((1..=TRACES).map(|trace| span(trace, 1, 0))),
    )
    .await;
    while nodes[0]
        .find(&TenantId::default(), 1)
        .await
        .unwrap()
        .decision
        .is_none()
    {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let images = [1, 2, 3].map(|number| (number, cluster.disks[&number].image()));
    stop_all(nodes.map(|one| one.node)).await;
    for (number, image) in &images {
        cluster.disks[number].restore(image);
    }

    let (first, second) = tokio::join!(cluster.restart(1), cluster.restart(2));
    let first = cluster.test_node(first);
    let (query, request) = (first.node.query(), request(&first, "{}"));
    let counted = query.survey(SurveyRequest::of(&request)).await.unwrap();
    for receipt in [
        query.search(request).await.unwrap().receipt,
        counted.receipt,
    ] {
        let mut reasons = receipt.missing.iter().map(|part| &part.reason);
        assert!(
            reasons.any(|reason| reason.contains("not confirmed the decision")),
            "{receipt:?}"
        );
    }
    let third = cluster.restart(3).await;
    pass(30).await;
    assert_eq!(
        found(&first, "{}", SearchOrder::Newest).await.len(),
        usize::from(TRACES)
    );
    stop_all([first.node, second, third]).await;
}
