//! Erased traces leave every file and object, nothing brings them back, and all other traces stay.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use spandrel_model::batch::SpanKind;
use spandrel_model::cold::AdoptRequest;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::query::Statement;
use spandrel_model::search::{NamesKind, NamesRequest, SearchFilter};
use spandrel_model::series::{SeriesRequest, Steps};
use spandrel_model::services::Grouping;
use spandrel_model::settings::Restore;
use spandrel_model::survey::SurveyRequest;
use spandrel_model::tenancy::Author;
use spandrel_model::traceql;
use spandrel_runtime::Clock;
use spandrel_test_spans::has_secret;

use crate::store_accidents::old_copy::{COPY, adopt, back_up};
use crate::support::cold::{URL, finished, move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, Sent, TestNode, pass, span, trace_id};
use crate::takeover::{found, from_cold, keep, production, shop};

const SECRET: &str = "hush-4471-Qz";

/// A span with the secret in an attribute.
fn leak(trace: u8, id: u8) -> Sent {
    Sent {
        note: SECRET,
        ..span(trace, id, id - 1)
    }
}

async fn erase(node: &TestNode, traces: &[u8]) -> Result<usize, PortError> {
    let ids = Vec::from_iter(traces.iter().copied().map(trace_id));
    node.node
        .tenants()
        .erase(&Author::default(), &shop(), &ids)
        .await
}

async fn await_end(node: &TestNode) {
    for _ in 0..120 {
        if !node.node.tenants().erasure().is_under_way {
            return;
        }
        pass(1).await;
    }
    panic!("{:?}", node.node.tenants().erasure());
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

/// The places with the secret: `store`, and the folders of these nodes, such as `1/journal`.
fn places(cluster: &Cluster, nodes: &[u64]) -> BTreeSet<String> {
    let mut places = BTreeSet::new();
    for node in nodes {
        let dir = cluster.data_dir(*node);
        let mut files = files(&dir);
        files.retain(|path| has_secret(&std::fs::read(path).unwrap(), SECRET));
        let folders = files
            .iter()
            .map(|path| path.strip_prefix(&dir).unwrap().iter().next().unwrap());
        places.extend(folders.map(|folder| format!("{node}/{}", folder.display())));
    }
    let store = cluster.stores.at(URL);
    let has_it = store
        .objects
        .lock()
        .values()
        .any(|bytes| has_secret(bytes, SECRET));
    places.extend(has_it.then(|| "store".to_owned()));
    places
}

async fn searched(node: &TestNode, tenant: &TenantId) -> BTreeSet<u8> {
    let found = node.search(tenant, SearchFilter::default()).await;
    found.iter().map(|one| one.trace_id.0[1]).collect()
}

/// The traces of a survey, and the spans of a series.
async fn counted(node: &TestNode) -> (f64, f64) {
    let (query, now) = (node.node.query(), node.clock.now());
    let survey = SurveyRequest::of(&node.request(&shop(), SearchFilter::default()));
    let outcomes = query.survey(survey).await.unwrap().survey.outcomes;
    let Ok(Statement::Metrics(spans)) = traceql::parse("{} | count_over_time()") else {
        panic!("no series");
    };
    let series = SeriesRequest {
        tenant: shop(),
        query: spans,
        steps: Steps::instant(now.minus(24 * HOUR), now.plus(HOUR)),
        exemplars: 0,
        timeout_ms: 10_000,
        options: Default::default(),
    };
    let series = query.series(series).await.unwrap().series;
    (
        outcomes.iter().map(|one| one.traces).sum(),
        series[0].samples[0].1,
    )
}

async fn three(cluster: &Cluster) -> [TestNode; 3] {
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    nodes[0]
        .node
        .admin()
        .create_tenant(&Author::default(), shop())
        .await
        .unwrap();
    turn_on(&nodes[0].node).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn no_file_and_no_object_has_the_secret_and_the_other_traces_stay() {
    let (cluster, other) = (Cluster::new(), TenantId::default());
    let nodes = three(&cluster).await;
    let (all, first) = (nodes.each_ref(), &nodes[0]);
    // Trace 11 is in the store and restored, 12 in the store and in a block, 13 in a block, and 14 is open.
    first.send(&shop(), &[leak(11, 1), leak(12, 1)]).await;
    first.send(&other, &[span(11, 1, 0)]).await;
    keep(&all, &shop(), 1).await;
    move_now(&first.node).await;
    let restore = Restore {
        from: UnixNanos(0),
        to: UnixNanos(u64::MAX),
        tenant: None,
        until: UnixNanos(0),
    };
    first
        .node
        .cold()
        .start_restore(&Author::default(), restore, 86_400)
        .await
        .unwrap();
    finished(&first.node).await;
    cluster.clock.jump(HOUR);
    first.send(&shop(), &[leak(12, 2), leak(13, 1)]).await;
    keep(&all, &shop(), 2).await;
    first.send(&shop(), &[leak(14, 1), span(3, 1, 0)]).await;
    // An interrupted upload has left an object that nothing names.
    let store = cluster.stores.at(URL);
    let objects = store.objects.lock().clone();
    let (name, bytes) = objects
        .iter()
        .find(|(_, bytes)| has_secret(bytes, SECRET))
        .unwrap();
    store
        .objects
        .lock()
        .insert(format!("{name}7"), bytes.clone());
    let before = places(&cluster, &[2]);
    assert_eq!(
        Vec::from_iter(&before),
        ["2/blocks", "2/cold", "2/journal", "store"]
    );

    erase(first, &[11, 12, 13, 14]).await.unwrap();
    assert_eq!(found(first, 1..=14).await, [1, 2, 3]);
    assert_eq!(searched(first, &shop()).await, [1, 2, 3].into());
    assert_eq!(counted(first).await, (3.0, 3.0));
    await_end(first).await;
    assert_eq!(counted(first).await, (3.0, 3.0));
    assert_eq!(places(&cluster, &[1, 2, 3]), [].into());

    let again = nodes[1]
        .try_send(&shop(), &[leak(11, 1), span(4, 1, 0)])
        .await
        .unwrap();
    assert!(
        (again.accepted, again.rejected) == (1, 1) && again.message.contains("erased"),
        "{again:?}"
    );
    first.node.admin().repair().await.unwrap();
    pass(30).await;
    move_now(&first.node).await;
    assert_eq!(places(&cluster, &[1, 2, 3]), [].into());
    for node in all {
        assert_eq!(found(node, 1..=14).await, [1, 2, 3, 4]);
        assert_eq!(searched(node, &other).await, [11].into());
    }
    let audit = first.node.access("local").audit(UnixNanos(0)).await;
    assert!(
        audit
            .iter()
            .any(|one| one.setting == "erasure" && one.after == "4 traces of tenant `shop`")
    );
    stop_all(nodes.map(|node| node.node)).await;
    let new = from_cold(&cluster, 5, false).await;
    await_end(&new).await;
    assert_eq!(searched(&new, &shop()).await, [1, 2, 3, 4].into());
    new.node.stop().await;
}

/// The terms of the index are compressed, so only the index itself can tell that it has one. Trace 12 is still open at the end.
#[tokio::test(start_paused = true)]
async fn the_index_forgets_the_names_of_erased_traces() {
    let (cluster, node, _) = production().await;
    let named = Sent {
        service: SECRET,
        ..span(11, 1, 0)
    };
    node.send(&shop(), std::slice::from_ref(&named)).await;
    keep(&[&node], &shop(), 4).await;
    let services = async || {
        let request = NamesRequest {
            tenant: shop(),
            kind: NamesKind::Services,
            from: UnixNanos(0),
            to: UnixNanos(u64::MAX),
            limit: 10,
            prefix: String::new(),
        };
        let answer = node.node.query().names(request).await.unwrap();
        (
            Vec::from_iter(answer.names.into_iter().map(|one| one.name)),
            answer.receipt.is_complete(),
        )
    };
    assert_eq!(services().await.0, [SECRET, "shop"]);
    let mut segments = files(&cluster.data_dir(1).join("index"));
    segments.retain(|path| path.extension().is_some_and(|ending| ending == "segment"));
    segments.extend(files(&cluster.data_dir(1).join("values")));
    assert!(!segments.is_empty());

    node.send(&shop(), &[Sent { trace: 12, ..named }]).await;
    erase(&node, &[11, 12]).await.unwrap();
    assert!(!services().await.1, "the list says that it may be wrong");
    await_end(&node).await;
    assert_eq!(services().await, (vec!["shop".to_owned()], true));
    assert!(segments.iter().all(|path| !path.exists()), "{segments:?}");
    assert_eq!(searched(&node, &shop()).await, [1, 2, 3, 4].into());
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_absent_node_and_an_absent_store_are_named_and_bring_nothing_back() {
    let cluster = Cluster::new();
    let [first, second, third] = three(&cluster).await;
    first.send(&shop(), &[leak(11, 1)]).await;
    keep(&[&first, &second, &third], &shop(), 1).await;
    move_now(&first.node).await;
    first.send(&shop(), &[leak(12, 1)]).await;
    keep(&[&first, &second, &third], &shop(), 2).await;
    third.node.stop().await;
    let store = cluster.stores.at(URL);
    store.is_absent.store(true, Ordering::Relaxed);

    erase(&first, &[11, 12]).await.unwrap();
    pass(15).await;
    let view = first.node.tenants().erasure();
    let waiting = view
        .nodes
        .iter()
        .filter(|(_, (report, _))| !report.is_done());
    assert_eq!(
        Vec::from_iter(waiting.map(|(node, (_, is_reached))| (*node, *is_reached))),
        [(NodeId(3), false)]
    );
    assert!(
        view.store
            .unwrap()
            .error
            .unwrap()
            .contains("cannot be reached")
    );
    store.is_absent.store(false, Ordering::Relaxed);
    pass(40).await;
    assert!(first.node.tenants().erasure().is_under_way);
    assert_eq!(places(&cluster, &[1, 2]), [].into());

    let third = cluster.test_node(cluster.restart(3).await);
    assert!(third.find(&shop(), 12).await.is_none());
    first.node.admin().repair().await.unwrap();
    await_end(&first).await;
    assert_eq!(places(&cluster, &[1, 2, 3]), [].into());
    assert_eq!(searched(&third, &shop()).await, [1, 2].into());
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_adopts_the_store_erases_the_traces_too() {
    let (cluster, node, _) = production().await;
    node.send(&shop(), &[leak(11, 1)]).await;
    keep(&[&node], &shop(), 4).await;
    move_now(&node.node).await;
    node.send(&shop(), &[leak(12, 1)]).await;
    keep(&[&node], &shop(), 5).await;
    let node = back_up(&cluster, node).await;
    erase(&node, &[11, 12]).await.unwrap();
    await_end(&node).await;
    node.node.stop().await;

    let copy = cluster.test_node(cluster.restart(COPY).await);
    adopt(&copy, AdoptRequest::default()).await.unwrap();
    await_end(&copy).await;
    assert_eq!(places(&cluster, &[COPY]), [].into());
    assert_eq!(searched(&copy, &shop()).await, [1, 2, 3, 4, 5].into());
    copy.node.stop().await;
}

/// The operations of a node's statistics with their services and calls, in lines.
async fn operations(node: &TestNode) -> BTreeSet<String> {
    let mut request = crate::counts::request(node, &shop());
    request.by = Grouping {
        operation: true,
        ..Grouping::default()
    };
    let answer = node.node.query().statistics(request).await.unwrap();
    let series = answer.series.iter();
    let lines = series.map(|one| {
        let operation = one.operation.as_deref().unwrap_or_default();
        format!("{} {operation} {}", one.service, one.tally.calls())
    });
    lines.collect()
}

/// A client had named its span after an address with a token, which statistics and metrics showed after the erasure.
#[tokio::test(start_paused = true)]
async fn a_name_leaves_the_counts_of_all_nodes_with_its_last_trace() {
    let cluster = Cluster::new();
    let [first, second, third] = three(&cluster).await;
    let server = |trace, service, name| Sent {
        service,
        name,
        kind: SpanKind::Server,
        ..span(trace, 1, 0)
    };
    let spans = [
        server(1, "shop", "cart"),
        server(11, "shop", "cart"),
        server(12, "shop", SECRET),
        server(13, "shop", SECRET),
    ];
    first.send(&shop(), &spans).await;
    pass(30).await;
    assert!(places(&cluster, &[3]).contains("3/counts"));
    third.node.stop().await;
    pass(15).await;

    assert_eq!(erase(&first, &[11, 12]).await.unwrap(), 0);
    pass(15).await;
    let shared = ["shop cart 2".to_owned(), format!("shop {SECRET} 2")];
    assert_eq!(operations(&second).await, shared.into());
    // The edge of trace 14 is counted only after its erasure.
    first.send(&shop(), &[server(14, SECRET, "cart")]).await;
    assert_eq!(erase(&second, &[13, 14]).await.unwrap(), 0);
    pass(15).await;
    let third = cluster.test_node(cluster.restart(3).await);
    await_end(&first).await;
    pass(60).await;

    assert_eq!(places(&cluster, &[1, 2, 3]), [].into());
    let left = ["shop cart 2", "shop (other) 2", "(other) cart 1"].map(str::to_owned);
    for node in [&first, &second, &third] {
        assert_eq!(operations(node).await, left.clone().into());
        let totals = node.node.query().service_totals(&shop()).await.unwrap();
        assert!(!format!("{totals:?}").contains(SECRET), "{totals:?}");
    }
    stop_all([first.node, second.node, third.node]).await;
}

/// A request read its traces for five seconds, and the names of the other traces stayed.
#[tokio::test(start_paused = true)]
async fn the_names_of_all_traces_leave_the_counts_however_slow_the_store_is() {
    let cluster = Cluster::new();
    let nodes = three(&cluster).await;
    let traces = Vec::from_iter(1..=64);
    for of_hour in traces.chunks(8) {
        let named = |trace: &u8| Sent {
            name: format!("{SECRET}-{trace}").leak(),
            kind: SpanKind::Server,
            ..span(*trace, 1, 0)
        };
        nodes[0]
            .send(&shop(), &Vec::from_iter(of_hour.iter().map(named)))
            .await;
        pass(15).await;
        cluster.clock.jump(HOUR);
    }
    move_now(&nodes[0].node).await;
    pass(600).await;
    assert!(places(&cluster, &[1]).contains("1/counts"));

    let (store, began) = (cluster.stores.at(URL), tokio::time::Instant::now());
    *store.read_delay.lock() = Some(Duration::from_millis(1_500));
    assert_eq!(erase(&nodes[0], &traces).await.unwrap(), 0);
    assert!(
        began.elapsed() > Duration::from_secs(6),
        "too fast for this test"
    );
    *store.read_delay.lock() = None;
    await_end(&nodes[0]).await;
    assert!(
        !places(&cluster, &[1, 2, 3])
            .iter()
            .any(|place| place.ends_with("counts"))
    );
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_name_is_erased_from_the_counts_of_one_tenant_without_its_trace() {
    let cluster = Cluster::new();
    let nodes = three(&cluster).await;
    let server = |trace, name| Sent {
        name,
        kind: SpanKind::Server,
        ..span(trace, 1, 0)
    };
    for tenant in [shop(), TenantId::default()] {
        nodes[0]
            .send(&tenant, &[server(1, "cart"), server(2, SECRET)])
            .await;
    }
    pass(30).await;
    let erase = async |text: &str, accepts_loss| {
        let (tenants, author) = (nodes[1].node.tenants(), Author::default());
        let texts = [text.to_owned()];
        tenants
            .erase_names(&author, &shop(), &texts, accepts_loss)
            .await
    };
    let part = &SECRET[2..9];
    let unasked = erase(part, false).await.unwrap_err();
    assert!(
        unasked
            .message
            .contains(&format!("1 name for good, such as [{SECRET:?}]"))
    );
    let absent = erase("absent", true).await.unwrap_err();
    assert!(absent.message.starts_with("no name"));
    erase(part, true).await.unwrap();
    await_end(&nodes[0]).await;

    let left = ["shop cart 1", "shop (other) 1"].map(str::to_owned);
    let mut of_other_tenant = String::new();
    for node in &nodes {
        assert_eq!(operations(node).await, left.clone().into());
        let query = node.node.query();
        let totals = query.service_totals(&shop()).await.unwrap();
        assert!(!format!("{totals:?}").contains(SECRET), "{totals:?}");
        of_other_tenant += &format!("{:?}", query.service_totals(&TenantId::default()).await);
    }
    assert!(of_other_tenant.contains(SECRET), "{of_other_tenant}");
    assert!(nodes[2].find(&shop(), 2).await.is_some());
    stop_all(nodes.map(|node| node.node)).await;
}
