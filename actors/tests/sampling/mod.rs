//! `dynamic` policies and daily budgets in a cluster.

use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::{Author, Consent};

use crate::counts::{cluster, statistics, sums};
use crate::flows::{stop, stored, three, value};
use crate::support::flows::{Stage, failed, healthy};
use crate::support::{TestNode, pass};

const DYNAMIC: &str = "  - {name: healthy, type: dynamic, traces_per_second: 30}\n";
const RATE: u32 = 200;
const SECONDS: u32 = 100;
/// The size of a healthy [`Stage`], whose trace has one span.
const TRACE_BYTES: u32 = 57;

async fn set_budget(node: &TestNode, traces_per_second: u32) -> Result<(), PortError> {
    let bytes = traces_per_second * TRACE_BYTES * 86_400;
    let limit = [("kept_bytes_per_day".to_owned(), bytes.to_string())];
    let (tenants, author) = (node.node.tenants(), Author::default());
    tenants
        .set_limits(&author, &TenantId::default(), &limit, &[], Consent::Change)
        .await
        .map(drop)
}

#[tokio::test(start_paused = true)]
async fn three_nodes_share_a_budget_and_weights_agree_with_the_exact_counts() {
    let cluster = cluster();
    let nodes = three(&cluster, DYNAMIC).await;
    let tenant = TenantId::default();
    nodes[0].send_stages(&tenant, [failed(0, &[])]).await;
    set_budget(&nodes[0], 25).await.unwrap();
    pass(2).await;
    for (second, node) in (0..SECONDS).zip(nodes.iter().cycle()) {
        let stages = (1..=RATE).map(|place| match (place, second * RATE + place) {
            (1, number) => failed(number, &[]),
            (2, number) => Stage {
                service: "rare",
                ..healthy(number, &[])
            },
            (_, number) => healthy(number, &[]),
        });
        node.send_stages(&tenant, stages).await;
        pass(1).await;
    }
    pass(15).await;

    let counted = statistics(&nodes[1], &tenant).await;
    let mut kept = 0.0;
    for (service, calls, _) in sums(&counted) {
        let text = format!("{{ resource.service.name = \"{service}\" }} | count_over_time()");
        let (weight, calls) = (
            value(&nodes[2], &text).await,
            f64::from(u32::try_from(calls).unwrap()),
        );
        assert!(
            (weight / calls - 1.0).abs() < 0.1,
            "{service}: {weight} for {calls}"
        );
        let spans = stored(&nodes[0], service).await;
        assert!(
            service == "shop" || spans > 0.9 * calls,
            "{service}: {spans} of {calls}"
        );
        kept += spans;
    }
    // The policy keeps 90 a second. The nodes begin with the savings of a minute, and spend most of them.
    let seconds = kept / 25.0 - f64::from(SECONDS);
    assert!((20.0..70.0).contains(&seconds), "{kept} traces");
    let losses = nodes[0]
        .node
        .tenants()
        .tenant(&tenant)
        .await
        .unwrap()
        .losses;
    let mut causes: Vec<&str> = losses.iter().map(|loss| loss.cause.as_str()).collect();
    causes.sort_unstable();
    assert_eq!(causes, ["healthy", "kept_bytes_per_day"]);
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn the_failed_traces_that_a_budget_drops_are_counted_once() {
    let cluster = cluster();
    let nodes = three(&cluster, DYNAMIC).await;
    let tenant = TenantId::default();
    nodes[0].send_stages(&tenant, [healthy(0, &[])]).await;
    set_budget(&nodes[0], 1).await.unwrap();
    pass(2).await;
    let stages = (1..=400).map(|number| match number % 2 {
        0 => healthy(number, &[]),
        _ => Stage {
            service: "broken",
            ..failed(number, &[])
        },
    });
    nodes[0].send_stages(&tenant, stages).await;
    pass(15).await;

    let view = nodes[1].node.tenants().tenant(&tenant).await.unwrap();
    let counted = view.losses.iter().find(|loss| loss.kind == "failed_traces");
    let dropped = f64::from(u32::try_from(counted.unwrap().spans).unwrap());
    assert_eq!(dropped + stored(&nodes[0], "broken").await, 200.0);
    stop(nodes).await;
}
