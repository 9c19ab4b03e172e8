//! A directory without `raft/` founded a new cluster, whose defaults deleted the traces and opened the access.

use std::fs;

use spandrel_actors::directory::restore_settings;
use spandrel_actors::membership::{NodeStart, settings_dir};
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::{AccessMode, AccessSetting, Author};
use spandrel_storage::disk::RealDisk;

use crate::limits::apply;
use crate::support::cold::{move_now, turn_on};
use crate::support::members::{Cluster, join_at};
use crate::support::{pass, span};

async fn refusal(cluster: &Cluster, number: u64, start: NodeStart) -> String {
    cluster.try_start(number, start).await.err().unwrap().reason
}

#[tokio::test(start_paused = true)]
async fn a_single_node_gets_its_settings_and_traces_back() {
    let (cluster, shop) = (Cluster::new(), "shop".parse::<TenantId>().unwrap());
    let (dir, raft) = (cluster.data_dir(1), settings_dir(&cluster.data_dir(1)));
    let mut node = cluster.test_node(cluster.found().await);
    apply(
        node.node.tenants().as_ref(),
        "tenants: {shop: {retention: 90d}}",
    )
    .await;
    node.node
        .admin()
        .set(&Author::default(), &AccessSetting::from(AccessMode::Always))
        .await
        .unwrap();
    turn_on(&node.node).await;
    let limits = node.node.tenants().limits().await;
    let losses: [&dyn Fn() -> std::io::Result<()>; 3] = [
        &|| fs::remove_dir_all(&raft),
        &|| fs::remove_file(raft.join("raft.redb")),
        &|| fs::remove_dir_all(&raft).and_then(|()| fs::create_dir(&raft)),
    ];
    for (last, lose) in (1..).zip(losses) {
        node.send(&shop, &[span(last, 1, 0)]).await;
        node.node.stop().await;
        restore_settings(&RealDisk, &dir, true).expect_err("a log is never replaced");
        lose().unwrap();
        assert!(
            refusal(&cluster, 1, NodeStart::Found)
                .await
                .contains("node restore-settings")
        );

        restore_settings(&RealDisk, &dir, false).unwrap();
        node = cluster.test_node(cluster.restart(1).await);
        pass(15).await;
        assert_eq!(node.node.access("").mode(), AccessMode::Always.into());
        assert_eq!(node.node.tenants().limits().await, limits);
        for trace in 1..=last {
            assert_eq!(node.spans(&shop, trace).await.len(), 1);
        }
        move_now(&node.node).await;
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_outdated_copy_needs_consent() {
    let cluster = Cluster::new();
    let (dir, copy) = (
        cluster.data_dir(1),
        cluster.data_dir(1).join("settings.copy"),
    );
    cluster.found().await.stop().await;
    let old = fs::read(&copy).unwrap();
    cluster.restart(1).await.stop().await;
    fs::write(&copy, old).unwrap();
    fs::remove_dir_all(settings_dir(&dir)).unwrap();

    let refused = restore_settings(&RealDisk, &dir, false).unwrap_err();
    assert!(refused.reason.contains("--i-accept-loss"), "{refused}");
    restore_settings(&RealDisk, &dir, true).unwrap();
    cluster.restart(1).await.stop().await;
}

/// `returning.rs` takes the way out, with an empty directory.
#[tokio::test(start_paused = true)]
async fn a_member_becomes_no_second_cluster() {
    let cluster = Cluster::new();
    let (first, second) = (cluster.found().await, cluster.join(2).await);
    first.stop().await;
    fs::remove_dir_all(settings_dir(&cluster.data_dir(1))).unwrap();

    for start in [NodeStart::Found, join_at(&[2])] {
        assert!(
            refusal(&cluster, 1, start)
                .await
                .contains("with an empty --data-dir")
        );
    }
    restore_settings(&RealDisk, &cluster.data_dir(1), true).unwrap_err();
    second.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_first_start_is_no_loss() {
    let cluster = Cluster::new();
    refusal(&cluster, 1, join_at(&[2])).await;
    let raft = settings_dir(&cluster.data_dir(1));
    fs::create_dir_all(&raft).unwrap();
    fs::write(raft.join("raft.redb.new"), "half").unwrap();
    cluster.found().await.stop().await;
}
