//! Retentions of single tenants.

use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::search::SearchFilter;
use spandrel_model::tenancy::{Author, Consent, Limit, LimitsFile};

use crate::limits::apply;
use crate::support::cold::{move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, Sent, TestClock, TestNode, pass, span, start, trace_id};

/// Creates the tenant `shop` with these limits, and `team` without any.
async fn two_tenants(node: &TestNode, of_shop: &str) -> (TenantId, TenantId) {
    let file = format!("tenants: {{shop: {of_shop}, team: {{}}}}");
    apply(node.node.tenants().as_ref(), &file).await;
    ("shop".parse().unwrap(), "team".parse().unwrap())
}

/// Whether a tenant finds its trace by id, and by a search over all times.
async fn finds(node: &TestNode, tenant: &TenantId, trace: u8) -> bool {
    let by_id = node.find(tenant, trace).await.is_some();
    let filter = SearchFilter {
        from: UnixNanos(0),
        ..SearchFilter::default()
    };
    let found = node.search(tenant, filter).await;
    assert_eq!(found.len(), usize::from(by_id));
    by_id
}

#[tokio::test(start_paused = true)]
async fn a_tenants_retention_hides_at_once_and_deletes_after_an_hour() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let (shop, team) = two_tenants(&node, "{}").await;
    let (tenants, author) = (node.node.tenants(), Author::default());
    node.send(&shop, &[span(1, 1, 0)]).await;
    node.send(&team, &[span(2, 1, 0)]).await;
    pass(15).await;
    node.flush().await;
    clock.jump(6 * HOUR);
    pass(30).await;
    assert!(finds(&node, &shop, 1).await && finds(&node, &team, 2).await);

    let harmless = [("retention".to_owned(), "7h".to_owned())];
    let set = tenants.set_limits(&author, &shop, &harmless, &[], Consent::Change);
    set.await.expect("it hides nothing");

    let shorter = [("retention".to_owned(), "4h".to_owned())];
    let shorten = async || {
        let unasked = tenants.set_limits(&author, &shop, &shorter, &[], Consent::Change);
        assert_eq!(unasked.await.unwrap_err().code, "loss");
        assert!(finds(&node, &shop, 1).await);
        let set = tenants.set_limits(&author, &shop, &shorter, &[], Consent::Loss);
        set.await.unwrap();
        assert!(!finds(&node, &shop, 1).await, "hidden at once");
        pass(30).await;
    };
    let inherit = async || {
        let unset = ["retention".to_owned()];
        let set = tenants.set_limits(&author, &shop, &[], &unset, Consent::Change);
        set.await.unwrap();
        pass(30).await;
    };
    shorten().await;
    assert!(!finds(&node, &shop, 1).await && finds(&node, &team, 2).await);
    inherit().await;
    assert!(finds(&node, &shop, 1).await, "nothing was deleted yet");

    shorten().await;
    clock.jump(HOUR);
    pass(30).await;
    inherit().await;
    assert!(!finds(&node, &shop, 1).await && finds(&node, &team, 2).await);
    node.node.stop().await;

    // A tenant that keeps its traces longer than the cluster.
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let longer = [("retention".to_owned(), "30d".to_owned())];
    let tenants = node.node.tenants();
    let set = tenants.set_limits(&author, &team, &longer, &[], Consent::Change);
    set.await.unwrap();
    clock.leap(10 * 24 * HOUR, &node.node).await;
    pass(30).await;
    assert!(finds(&node, &team, 2).await);
    clock.leap(25 * 24 * HOUR, &node.node).await;
    pass(30).await;
    assert!(!finds(&node, &team, 2).await);
    node.node.stop().await;
}

/// The check searched by the times of the spans, but retention goes by the hour of their receipt.
#[tokio::test(start_paused = true)]
async fn traces_of_a_sender_whose_clock_is_ahead_are_not_hidden_without_consent() {
    let (cluster, author) = (Cluster::new(), Author::default());
    let mut node = cluster.test_node(cluster.found().await);
    let (shop, _) = two_tenants(&node, "{}").await;
    turn_on(&node.node).await;
    node.clock = TestClock::new();
    node.clock.jump(5 * HOUR);
    node.send(&shop, &[span(1, 1, 0)]).await;
    pass(15).await;
    node.flush().await;
    cluster.clock.jump(6 * HOUR);
    pass(30).await;
    let tenants = node.node.tenants();
    let set = async |retention: &str| {
        let limits = [("retention".to_owned(), retention.to_owned())];
        tenants
            .set_limits(&author, &shop, &limits, &[], Consent::Change)
            .await
    };

    assert_eq!(set("4h").await.unwrap_err().code, "loss");
    move_now(&node.node).await;
    pass(600).await;
    assert_eq!(set("4h").await.unwrap_err().code, "loss");
    set("7h").await.expect("it hides nothing");
    assert!(node.find(&shop, 1).await.is_some());
    node.node.stop().await;
}

/// A file that raised another limit left the retention out, and the default deleted months of archives.
#[tokio::test(start_paused = true)]
async fn a_retention_of_stored_traces_shrinks_as_a_side_effect_only_with_consent() {
    let (cluster, author) = (Cluster::new(), Author::default());
    let node = cluster.test_node(cluster.found().await);
    let (shop, team) = two_tenants(&node, "{retention: 30d}").await;
    apply(
        node.node.tenants().as_ref(),
        "tiers: {free: {retention: 1d}}",
    )
    .await;
    turn_on(&node.node).await;
    node.send(&shop, &[span(1, 1, 0)]).await;
    pass(15).await;
    move_now(&node.node).await;
    node.node.stop().await;
    cluster.clock.jump(10 * 24 * HOUR);
    let node = cluster.test_node(cluster.restart(1).await);
    let tenants = node.node.tenants();
    let omit = async |consent| {
        let file = LimitsFile::parse("tenants: {shop: {queries: 32}}").unwrap();
        tenants.apply_limits(&author, file, consent).await
    };
    let (free, unset) = (
        [("tier".to_owned(), "free".to_owned())],
        ["retention".to_owned()],
    );
    let set_free = async |tenant| {
        tenants
            .set_limits(&author, tenant, &free, &unset, Consent::Change)
            .await
    };

    assert_eq!(omit(Consent::Change).await.unwrap_err().code, "loss");
    assert_eq!(set_free(&shop).await.unwrap_err().code, "loss");
    assert!(omit(Consent::DryRun).await.unwrap().warnings[1].contains("--i-accept-loss"));
    assert!(finds(&node, &shop, 1).await);
    set_free(&team).await.expect("it has no traces");

    assert!(omit(Consent::Loss).await.unwrap().warnings[0].contains("from 30d to 7d"));
    assert!(!finds(&node, &shop, 1).await);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_block_affects_only_tenants_that_still_keep_its_hour() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let (shop, team) = two_tenants(&node, "{retention: 4h}").await;
    node.send(&team, &[span(1, 1, 0)]).await;
    pass(15).await;
    node.flush().await;
    clock.jump(6 * HOUR);
    pass(30).await;
    node.node.stop().await;
    for file in std::fs::read_dir(dir.path().join("blocks")).unwrap() {
        std::fs::write(file.unwrap().path(), [0xff; 8_192]).unwrap();
    }

    let node = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    let of_team = node.node.query().trace(&team, trace_id(2)).await;
    assert_eq!(of_team.err().unwrap().code, "block_damaged");
    assert!(!finds(&node, &shop, 2).await);
    node.send(&shop, &[span(3, 1, 0)]).await;
    pass(15).await;
    assert!(node.find(&shop, 3).await.unwrap().is_complete());
    node.node.stop().await;
}

/// Random text of 60,000 characters, which hardly compresses.
pub(crate) fn noise(seed: u64) -> &'static str {
    let mut state = seed;
    let mut text = String::with_capacity(60_000);
    while text.len() < 60_000 {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        text += &format!("{:08x}", state >> 32);
    }
    text.leak()
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_too_much_storage_loses_its_oldest_hours() {
    let cluster = Cluster::new();
    let ([node, others @ ..], clock) = (cluster.three().await, &cluster.clock);
    let node = TestNode {
        node,
        clock: clock.clone(),
    };
    pass(15).await;
    let (shop, team) = two_tenants(&node, "{}").await;
    let (tenants, author) = (node.node.tenants(), Author::default());
    for hour in 1..=5 {
        let spans = (1..=20).map(|id| Sent {
            note: noise(u64::from(hour) << 8 | u64::from(id)),
            ..span(hour, id, 0)
        });
        node.send(&shop, &spans.collect::<Vec<_>>()).await;
        node.send(&team, &[span(hour, 1, 0)]).await;
        pass(15).await;
        for node in others.iter().chain([&node.node]) {
            node.admin().flush().await.unwrap();
        }
        clock.jump(HOUR);
        pass(15).await;
    }
    let stored = async || {
        let view = tenants.tenant(&shop).await.unwrap();
        let stored = view.limits.iter().find(|it| it.limit == Limit::StoredBytes);
        stored.unwrap().now.unwrap()
    };
    let all = stored().await;
    assert!((2e6..4e6).contains(&all), "{all}");
    let set = async |value: &str, consent| {
        let value = [("stored_bytes".to_owned(), value.to_owned())];
        tenants
            .set_limits(&author, &shop, &value, &[], consent)
            .await
    };
    set("5MB", Consent::Change).await.expect("it hides nothing");
    assert_eq!(set("2MB", Consent::Change).await.unwrap_err().code, "loss");
    let limit = async |value: &str| {
        set(value, Consent::Loss).await.unwrap();
        pass(90).await;
    };
    let kept = async || {
        let mut kept = Vec::new();
        for hour in 1..=5 {
            kept.push(node.find(&shop, hour).await.is_some());
            assert!(node.find(&team, hour).await.is_some());
        }
        kept
    };
    limit("2MB").await;
    let some = kept().await;
    assert!(some.is_sorted() && !some[0] && some[4], "{some:?}");
    limit("10MB").await;
    assert_eq!(kept().await, [true; 5], "nothing was deleted yet");
    limit("2MB").await;
    clock.jump(HOUR);
    pass(90).await;
    assert!(stored().await < all * 0.8);
    limit("unlimited").await;
    assert_eq!(kept().await, some);
    let audit = &node.node.cluster().tenancy.audit;
    let mut changes = audit.iter().filter(|note| note.after != "joined");
    assert!(changes.all(|note| note.by == "loopback"), "{audit:?}");
    stop_all(others.into_iter().chain([node.node])).await;
}
