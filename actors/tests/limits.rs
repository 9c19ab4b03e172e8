//! Limits of tenants, on one node and over several.

use std::time::Duration;

use spandrel_actors::Node;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::otlp::visit_placeholders;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::predicate::Test;
use spandrel_model::search::{SearchFilter, SearchOrder};
use spandrel_model::tenancy::{Author, Consent, Limit, LimitsFile, Tenants};
use spandrel_runtime::Clock;
use tokio::time::timeout;

use crate::counts::{BEGIN, statistics, sums};
use crate::flows::value;
use crate::support::members::{Cluster, address, move_shards, stop_all, until};
use crate::support::{
    HOUR, Sent, TestClock, TestNode, environment, options, pass, span, start, trace_id,
};

pub(crate) async fn apply(tenants: &dyn Tenants, yaml: &str) {
    let file = LimitsFile::parse(yaml).unwrap();
    let applied = tenants
        .apply_limits(&Author::default(), file, Consent::Loss)
        .await;
    assert!(!applied.unwrap().differences.is_empty());
}

fn ten_spans(trace: u8) -> Vec<Sent> {
    (1..=10).map(|id| span(trace, id, 0)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_tenant_over_its_limit_is_refused_and_others_are_not() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let tenants = node.node.tenants();
    let file = "
tiers: {gold: {spans_per_second: 10, burst: 1s, queries: 4}}
tenants: {shop: {tier: gold, queries: 8}, team: {}}";
    apply(tenants.as_ref(), file).await;
    let (shop, team): (TenantId, TenantId) = ("shop".parse().unwrap(), "team".parse().unwrap());
    // A request larger than the burst passes, and the next one waits for its end.
    let both = [ten_spans(1), ten_spans(2)].concat();
    node.send(&shop, &both).await;
    let refused = node.try_send(&shop, &ten_spans(3)).await.unwrap_err();
    assert_eq!(
        (refused.class, refused.code),
        (ErrorClass::OverLimit, "spans_per_second")
    );
    assert!((1_000..=1_500).contains(&refused.retry_after_ms.unwrap()));
    let says = refused.message;
    assert!(says.contains("(10, tier gold); 100 % come from"), "{says}");
    node.send(&team, &ten_spans(4)).await;
    pass(2).await;
    node.send(&shop, &ten_spans(3)).await;

    let view = tenants.tenant(&shop).await.unwrap();
    let shown = view.limits.iter().map(|limit| {
        let value = limit.limit.show(limit.setting);
        format!("{} {value} {}", limit.limit.name(), limit.origin)
    });
    let expected = [
        "spans_per_second 10 tier gold",
        "bytes_per_second unlimited built-in",
        "burst 1s tier gold",
        "error_reserve 10% built-in",
        "trace_spans unlimited built-in",
        "trace_bytes unlimited built-in",
        "open_traces unlimited built-in",
        "index_values unlimited built-in",
        "index_keys unlimited built-in",
        "queries 8 tenant",
        "weight 1 built-in",
        "retention 7d cluster",
        "stored_bytes unlimited built-in",
        "kept_bytes_per_day unlimited built-in",
        "cold_requests 20,000 built-in",
        "cold_bytes 512MiB built-in",
    ];
    assert_eq!(shown.collect::<Vec<_>>(), expected);
    assert_eq!(view.losses.len(), 1);
    assert!(view.limits[0].refused.unwrap() > 0);

    let set = |name: &str, value: &str| vec![(name.to_owned(), value.to_owned())];
    let author = Author::default();
    let unknown = set("tier", "silver");
    let wrong = tenants
        .set_limits(&author, &shop, &unknown, &[], Consent::Change)
        .await;
    assert_eq!(wrong.unwrap_err().class, ErrorClass::Invalid);
    let lifted = set("spans_per_second", "unlimited");
    tenants
        .set_limits(&author, &shop, &lifted, &[], Consent::Change)
        .await
        .unwrap();
    for trace in 5..9 {
        node.send(&shop, &ten_spans(trace)).await;
    }
    let unknown = tenants.tenant(&"shp".parse().unwrap()).await.unwrap_err();
    assert_eq!(unknown.class, ErrorClass::NotFound);
    assert_eq!(tenants.limits().await.tenants.len(), 1);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_at_its_limit_gets_no_more_spans_from_any_node() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let tenants = nodes[0].node.tenants();
    let file = "tenants: {shop: {trace_spans: 100}, team: {}}";
    apply(tenants.as_ref(), file).await;
    let (shop, team): (TenantId, TenantId) = ("shop".parse().unwrap(), "team".parse().unwrap());
    pass(2).await;
    let spans = |trace: u8, tens: u8, error: bool| {
        let ids = (1..=10).map(|id| tens * 10 + id);
        let spans = ids.map(|id| Sent {
            error,
            ..span(trace, id, 1)
        });
        spans.collect::<Vec<_>>()
    };
    let (mut accepted, mut message) = (0, String::new());
    for tens in 0..18 {
        let node = &nodes[usize::from(tens) % 3];
        let sent = node.try_send(&shop, &spans(1, tens, false)).await.unwrap();
        assert_eq!(sent.accepted + sent.rejected, 10);
        accepted += sent.accepted;
        message = sent.message;
        node.send(&team, &spans(1, tens, false)).await;
        pass(3).await;
    }
    // Each node hears of it in the answer to what it sends.
    assert!((100..=130).contains(&accepted), "{accepted}");
    assert!(message.contains("10 spans of tenant `shop`"), "{message}");
    assert!(message.contains("trace_spans (100, tenant)"), "{message}");
    // Errors have room, and so have other traces.
    nodes[0].send(&shop, &spans(1, 20, true)).await;
    nodes[0].send(&shop, &spans(2, 0, false)).await;
    // Each node has stored one placeholder.
    let found = nodes[1].spans(&shop, 1).await.len();
    assert_eq!(found as u64, accepted + 10 + 3);
    let view = tenants.tenant(&shop).await.unwrap();
    let lost = &view.losses[0];
    assert_eq!((&*lost.cause, lost.spans), ("trace_spans", 180 - accepted));
    assert_eq!(lost.services, [("shop".to_owned(), lost.spans)]);

    // The trace did not show that it was cut. It does so also when the primary of its shard is gone.
    assert_eq!(placeholders(&nodes[1], &team, 1).await, []);
    assert_eq!(placeholders(&nodes[1], &shop, 2).await, []);
    move_shards(&nodes[0].node, 1, &[1, 2, 3]).await;
    let [primary, others @ ..] = nodes;
    primary.node.stop().await;
    pass(30).await;
    for node in &others {
        assert_eq!(placeholders(node, &shop, 1).await, [Limit::TraceSpans; 3]);
        // Drawings rely on the extent, whichever node has answered.
        let extent = node.find(&shop, 1).await.unwrap().extent.unwrap();
        let found = node.search(&shop, SearchFilter::default()).await;
        let found = found
            .iter()
            .find(|one| one.trace_id == trace_id(1))
            .unwrap();
        assert_eq!(
            (extent.start, extent.end.since(extent.start)),
            (found.start, found.duration)
        );
    }
    stop_all(others.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rejected_span_that_is_sent_again_counts_once_beside_its_placeholder() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let set_limit = async |limit: u32| {
        let file = format!("tenants: {{{tenant}: {{trace_spans: {limit}}}}}");
        apply(nodes[0].node.tenants().as_ref(), &file).await;
        pass(2).await;
    };
    // The first span that is rejected has the later ones as its children.
    let spans = Vec::from_iter((1..=200).map(|id| Sent {
        error: id == 1,
        note: if id == 101 { "parent" } else { "" },
        ..span(1, id, if id > 101 { 101 } else { u8::from(id > 1) })
    }));
    let send_all = async || {
        let mut rejected = 0;
        for some in spans.chunks(20) {
            let before_ms = nodes[0].clock.now().since(BEGIN) / UnixNanos::PER_MILLI;
            let some = Vec::from_iter(some.iter().map(|sent| Sent {
                before_ms,
                ..sent.clone()
            }));
            rejected += nodes[0].try_send(&tenant, &some).await.unwrap().rejected;
            pass(1).await;
        }
        rejected
    };
    let assert_counted = async |spans: u64, what: &str| {
        for (text, expected) in [
            ("{} | count_over_time() by (name)", spans),
            ("{ name != `spandrel.cut` } | count_over_time()", spans),
            ("{ status = error } >> {} | count_over_time()", spans - 1),
            (
                "{ span.shop.note = `parent` } > {} | count_over_time()",
                spans.saturating_sub(101),
            ),
            // As in a search, the placeholder is among the spans of the trace until its span arrives.
            (
                &format!("{{}} | count() = {} | count_over_time()", spans.max(101)),
                spans,
            ),
            ("{} > { span.spandrel.cut != nil } | count_over_time()", 1),
            ("{ span.spandrel.cut != nil } | count_over_time()", 1),
        ] {
            let counted = value(&nodes[1], text).await;
            assert_eq!(counted.to_string(), expected.to_string(), "{what}: {text}");
        }
        let calls = sums(&statistics(&nodes[1], &tenant).await)[0].1;
        assert_eq!(calls, spans, "{what}");
    };
    set_limit(100).await;
    let rejected = send_all().await;
    assert_eq!(rejected, 100);
    pass(30).await;
    assert_counted(100, "cut").await;

    set_limit(1_000).await;
    assert_eq!(send_all().await, 0);
    pass(30).await;
    assert_counted(200, "sent again").await;
    for place in ["memory", "blocks"] {
        for (text, traces) in [
            ("{ span.shop.note = `parent` } > {} | count() = 99", 1),
            (
                "{ span.shop.note = `parent` } > { span.absent = nil } | count() = 99",
                1,
            ),
            ("{} | count() = 200", 1),
            ("{} > { span.spandrel.cut != nil }", 1),
            ("{ span.spandrel.cut != nil && span.http.route = nil }", 1),
            ("{ span.absent = nil }", 1),
            ("{ span.http.route = nil }", 0),
            ("{ name = `absent` || !(.http.route =~ `/items.*`) }", 0),
        ] {
            for node in &nodes {
                let found = crate::late::found(node, text, SearchOrder::Newest).await;
                assert_eq!(found.len(), traces, "{text} in {place}");
            }
        }
        tokio::join!(nodes[0].flush(), nodes[1].flush(), nodes[2].flush());
    }
    assert_eq!(
        placeholders(&nodes[2], &tenant, 1).await,
        [Limit::TraceSpans]
    );
    stop_all(nodes.map(|one| one.node)).await;
}

/// An export failed for its placeholder after its other spans had been committed.
#[tokio::test(start_paused = true)]
async fn an_export_whose_placeholder_fails_stores_nothing() {
    let mut cluster = Cluster::new();
    cluster.replication = 1;
    let [node, second, third] = cluster.three().await;
    until(&node, |view| {
        view.nodes.iter().all(|one| one.primary_shards > 0)
    })
    .await;
    apply(
        node.tenants().as_ref(),
        "tenants: {shop: {trace_spans: 100}}",
    )
    .await;
    let (clock, shop) = (cluster.clock.clone(), "shop".parse().unwrap());
    let node = TestNode { node, clock };
    pass(10).await;
    for trace in 1..=8 {
        let full: Vec<Sent> = (1..=100).map(|id| span(trace, id, 0)).collect();
        node.send(&shop, &full).await;
        pass(1).await;
        // The answer for an error span, which still has room, tells the node that the trace is full.
        let failed = Sent {
            error: true,
            ..span(trace, 101, 1)
        };
        node.send(&shop, &[failed]).await;
    }
    let others = [address(2), address(3)];
    others.iter().for_each(|one| cluster.network.cut_off(one));
    let is_answered = async |spans: &[Sent]| {
        let answer = timeout(Duration::from_secs(2), node.try_send(&shop, spans));
        matches!(answer.await, Ok(Ok(_)))
    };
    let mut near = 100;
    while !is_answered(&[span(near, 100, 0)]).await {
        near += 1;
    }
    let mut answered = 0;
    for trace in 1..=8 {
        answered += usize::from(is_answered(&[span(trace, 102, 1), span(near, trace, 100)]).await);
    }
    assert!(answered < 8);

    others.iter().for_each(|one| cluster.network.heal(one));
    pass(10).await;
    assert_eq!(node.spans(&shop, near).await.len(), 1 + answered);
    for trace in 1..=8 {
        assert!(is_answered(&[span(trace, 102, 1)]).await);
        assert_eq!(placeholders(&node, &shop, trace).await, [Limit::TraceSpans]);
    }
    stop_all([node.node, second, third]).await;
}

/// The limits that the placeholders of a trace name.
async fn placeholders(node: &TestNode, tenant: &TenantId, trace: u8) -> Vec<Limit> {
    let mut reader = node.find(tenant, trace).await.unwrap().reader;
    let mut limits = Vec::new();
    while let Some(piece) = reader.next().await.unwrap() {
        visit_placeholders(&piece, &mut |limit| limits.push(limit));
    }
    limits
}

#[tokio::test(start_paused = true)]
async fn a_tenant_learns_why_its_traces_are_dropped() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let policy = "policies:
  - {name: noise, type: drop, drop_sub_policy: [{name: a, type: service, values: [noise]}]}
  - {name: few, type: and, and_sub_policy: [
      {name: b, type: service, values: [web]},
      {name: c, type: rate_limiting, spans_per_second: 1}]}";
    let node = start(dir.path(), &clock, policy).await;
    let tenant = TenantId::default();
    for (trace, service) in [(1, "noise"), (2, "web"), (3, "web"), (4, "cart")] {
        let sent = Sent {
            service,
            ..span(trace, 1, 0)
        };
        node.send(&tenant, &[sent]).await;
    }
    pass(15).await;
    let (dir, file) = (node.node.tenants(), "tenants: {default: {queries: 8}}");
    apply(dir.as_ref(), file).await;
    let view = dir.tenant(&tenant).await.unwrap();
    let mut dropped = view.losses.iter().map(|loss| (&*loss.cause, loss.spans));
    let mut dropped: Vec<_> = dropped.by_ref().collect();
    dropped.sort_unstable();
    assert_eq!(dropped, [("few/c", 1), ("noise", 1), ("none", 1)]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn losses_name_the_last_start_and_count_exports_that_fail_while_nodes_are_down() {
    let cluster = Cluster::new();
    let ([first, second, third], tenant) = (cluster.three().await, TenantId::default());
    third.stop().await;
    let before = cluster.clock.now();
    let (first, third) = (cluster.test_node(first), cluster.restart(3).await);
    pass(30).await;
    let since = first
        .node
        .tenants()
        .tenant(&tenant)
        .await
        .unwrap()
        .counted_since
        .unwrap();
    assert!(before <= since && since < cluster.clock.now());

    move_shards(&first.node, 2, &[2, 3]).await;
    cluster.network.cut_off(&address(1));
    first.try_send(&tenant, &ten_spans(1)).await.unwrap_err();
    let losses = first.node.tenants().tenant(&tenant).await.unwrap().losses;
    assert_eq!(
        Vec::from_iter(losses.iter().map(|loss| (&*loss.kind, loss.spans))),
        [("failed", 10)]
    );
    stop_all([first.node, second, third]).await;
}

/// The retentions were checked after the tenants were created, and not at all in a dry run.
#[tokio::test(start_paused = true)]
async fn a_file_with_a_fault_changes_nothing() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let mut options = options(dir.path(), KEEP_ALL_POLICY);
    options.seed.shards = 64;
    let node = Node::start(options, environment(&clock)).await.unwrap();
    let apply = async |yaml, consent| {
        let (tenants, file) = (node.tenants(), LimitsFile::parse(yaml).unwrap());
        tenants
            .apply_limits(&Author::default(), file, consent)
            .await
            .map(|applied| applied.differences)
    };
    for consent in [Consent::DryRun, Consent::Change] {
        let refused = apply("tenants: {shop: {}, team: {retention: 900d}}", consent).await;
        assert!(refused.unwrap_err().message.contains("at most 341d"));
    }
    assert_eq!(node.admin().settings().tenants(), [TenantId::default()]);
    // Tenants and tiers without limits are created too.
    let applied = apply("{tiers: {gold: {}}, tenants: {shop: {}}}", Consent::Change).await;
    let settings: Vec<_> = applied
        .unwrap()
        .into_iter()
        .map(|one| one.setting)
        .collect();
    assert_eq!(settings, ["tier gold (new)", "tenant shop (new)"]);
    apply("tenants: {shop: {tier: gold}}", Consent::Change)
        .await
        .unwrap();
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn values_beyond_the_limit_are_not_indexed_and_still_found() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let mut node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let file = "tenants: {shop: {index_values: 150}, team: {}}";
    apply(node.node.tenants().as_ref(), file).await;
    let both: [TenantId; 2] = ["shop", "team"].map(|name| name.parse().unwrap());
    let order = |trace: u8, id: u8| format!("order-{trace}-{id}");
    // Each round writes a page with 100 new values for each tenant. Expected are the hundreds in this hour's index.
    for (trace, expected) in (1..).zip([[1, 1], [2, 2], [2, 3], [2, 4], [1, 1]]) {
        if trace == 4 {
            node.node.stop().await;
            node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
        } else if trace == 5 {
            clock.jump(HOUR + HOUR / 2);
        }
        for (tenant, hundreds) in both.iter().zip(expected) {
            let spans = (1..=100).map(|id| Sent {
                note: order(trace, id).leak(),
                ..span(trace, id, 0)
            });
            node.send(tenant, &spans.collect::<Vec<_>>()).await;
            pass(15).await;
            node.flush().await;
            pass(6).await;
            let view = node.node.tenants().tenant(tenant).await.unwrap();
            let shown = view
                .limits
                .iter()
                .find(|one| one.limit == Limit::IndexValues);
            let indexed = shown.unwrap().now.unwrap();
            assert_eq!(
                (indexed / 100.0).floor(),
                f64::from(hundreds),
                "{tenant}, trace {trace}"
            );
            for earlier in 1..=trace {
                let filter = SearchFilter::of(Test::Value(order(earlier, 7)));
                let found = node.search(tenant, filter).await;
                let found: Vec<_> = found.iter().map(|one| one.trace_id).collect();
                assert_eq!(found, [trace_id(earlier)]);
            }
        }
    }
    node.node.stop().await;
}
