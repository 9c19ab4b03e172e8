//! The earlier spans of a trace are larger than a message between nodes.

use spandrel_model::ids::TenantId;
use spandrel_model::splitmix::mix;

use super::joined::{first, grow, jobs};
use super::send;
use crate::support::members::{Cluster, stop_all};
use crate::support::{Sent, pass, span};

/// Text that hardly compresses.
fn noise(seed: u8) -> &'static str {
    let places = (0..450_000).map(|place| mix(place << 8 | u64::from(seed)));
    String::from_iter(places.map(|number| char::from(number.to_le_bytes()[0] & 127))).leak()
}

/// A recall made one record of each piece of a fetch. No link carried that record, so its shard committed nothing more.
#[tokio::test(start_paused = true)]
async fn a_recall_of_large_spans_reaches_every_replica() {
    let (cluster, traces) = (Cluster::new(), 1..=3);
    let first = first(&cluster, false).await;
    for (id, note) in (3..6).map(|id| (id, noise(id))) {
        for trace in traces.clone() {
            send(
                &first,
                &[Sent {
                    note,
                    ..span(trace, id, 1)
                }],
            )
            .await;
        }
    }
    pass(15).await;
    let (nodes, moved) = grow(&cluster, first).await;
    assert!(traces.contains(&moved[0]), "no trace needs a recall");
    send(&nodes[1], &jobs(true)).await;
    pass(30).await;
    for node in &nodes {
        let spans = node.spans_alone(&TenantId::default(), moved[0]).await;
        assert_eq!(spans.len(), 5);
    }
    stop_all(nodes.map(|node| node.node)).await;
}
