//! Joins need a key, and members prove the link secret.

use std::sync::atomic::Ordering;
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_actors::membership::{JoinSecret, NodeStart};
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::settings::{ClusterSetting, Update};
use spandrel_model::tenancy::LinkSecret;

use super::{LOCAL_TOKEN, author, request, send};
use crate::support::members::{Cluster, address, join_at, stop_all, until, voters};
use crate::support::{HOUR, pass};

fn needing_keys(cluster: Cluster) -> Cluster {
    cluster.network.needs_keys.store(true, Ordering::Relaxed);
    cluster
}

fn with(token: &str) -> NodeStart {
    NodeStart::Join {
        addresses: vec![address(1)],
        token: Some(JoinSecret::from_text(token)),
        expected_shards: None,
    }
}

async fn new_token(node: &Node) -> String {
    node.admin()
        .create_join_token(&author())
        .await
        .unwrap()
        .token
}

async fn refusal(cluster: &Cluster, number: u64, start: NodeStart) -> String {
    cluster.try_start(number, start).await.err().unwrap().reason
}

fn secret_of(node: &Node) -> Option<LinkSecret> {
    LinkSecret::in_force(&*node.cluster())
}

#[tokio::test(start_paused = true)]
async fn a_node_with_the_join_secret_waits_for_a_member_and_needs_no_token() {
    let cluster = needing_keys(Cluster::new());
    let start = |number, start, secret: Option<&str>| {
        let mut options = cluster.options(number, start);
        options.join_secret = secret.map(JoinSecret::from_text);
        Node::start(options, cluster.environment(number))
    };
    let founds_late = async {
        tokio::time::sleep(Duration::from_secs(120)).await;
        start(1, NodeStart::Found, Some("shared")).await
    };
    let (first, second) = tokio::join!(founds_late, start(2, join_at(&[1]), Some("shared")));
    let (first, second) = (first.unwrap(), second.unwrap());
    for secret in [None, Some("other")] {
        let refused = start(3, join_at(&[1]), secret).await.err().unwrap();
        assert!(refused.reason.contains("--join-secret-file"), "{refused}");
    }
    let third = start(3, with(&new_token(&first).await), Some("other")).await;
    stop_all([first, second, third.unwrap()]).await;
}

#[tokio::test(start_paused = true)]
async fn a_join_token_admits_new_nodes_until_it_is_revoked_or_expires() {
    let cluster = needing_keys(Cluster::new());
    let first = cluster.found().await;
    for start in [join_at(&[1]), with("spandrel-join-00")] {
        let reason = refusal(&cluster, 2, start).await;
        assert!(reason.contains("spandrel token create --join"), "{reason}");
        assert!(!reason.contains("spandrel-join-00"), "{reason}");
    }
    let token = new_token(&first).await;
    let second = cluster.try_start(2, with(&token)).await.unwrap();
    let access = first.access(LOCAL_TOKEN);
    let listed = access.tokens().await.remove(0);
    let joined = access.audit(UnixNanos(0)).await.remove(0);
    let expected = (format!("join token {}", listed.id), address(2));
    assert_eq!((joined.by, joined.address), expected);
    assert!(send(&first, Some(&token)).await.is_err());

    access.revoke_token(&author(), &listed.id).await.unwrap();
    assert!(
        refusal(&cluster, 3, with(&token))
            .await
            .contains("not known")
    );
    // A member needs no token to return, not even by joining.
    second.stop().await;
    let second = cluster.try_start(2, join_at(&[1])).await.unwrap();

    let token = new_token(&first).await;
    cluster.clock.leap(25 * HOUR, &first).await;
    assert!(refusal(&cluster, 3, with(&token)).await.contains("expired"));
    stop_all([first, second]).await;
}

#[tokio::test(start_paused = true)]
async fn a_replaced_link_secret_locks_out_a_removed_node_and_no_member() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    let cluster = needing_keys(cluster);
    let join_token = new_token(&first).await;
    let access = first.access(LOCAL_TOKEN);
    let ingests = access.create_token(&author(), request(None)).await.unwrap();
    let before = first.cluster();
    third.stop().await;
    let admin = second.admin();
    let refused = admin.replace_link_secret(&author()).await.unwrap_err();
    assert!(refused.message.contains("node remove 3"), "{refused}");
    assert_eq!(secret_of(&first), LinkSecret::in_force(&*before));

    admin.remove_node(NodeId(3), true).await.unwrap();
    admin.replace_link_secret(&author()).await.unwrap();
    pass(1).await;
    let reason = refusal(&cluster, 3, join_at(&[1])).await;
    assert!(
        reason.contains("does not know this directory's link secret"),
        "{reason}"
    );
    assert!(
        refusal(&cluster, 4, with(&join_token))
            .await
            .contains("not known")
    );

    stop_all([first, second]).await;
    let (first, second) = tokio::join!(cluster.restart(1), cluster.restart(2));
    assert!(send(&second, Some(&ingests.secret)).await.is_ok());
    assert_eq!(first.cluster().tenancy.secret, before.tenancy.secret);
    stop_all([first, second]).await;
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_cluster_gets_a_random_secret_once_all_members_run() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    let update = Update::named::<LinkSecret>(&*nodes[0].cluster(), "", None).unwrap();
    nodes[0].admin().store(&author(), update).await.unwrap();
    pass(1).await;
    stop_all(nodes).await;
    for number in [2, 3] {
        std::fs::remove_file(cluster.data_dir(number).join("link.secret")).unwrap();
    }
    let cluster = needing_keys(cluster);
    let (first, second) = tokio::join!(cluster.restart(1), cluster.restart(2));
    pass(30).await;
    assert_eq!(secret_of(&first), None);
    let third = cluster.restart(3).await;
    pass(30).await;
    assert_eq!(secret_of(&third).unwrap().previous, None);
    until(&third, |view| {
        view.leader.is_some() && voters(view) == [1, 2, 3]
    })
    .await;
    stop_all([first, second, third]).await;
}
