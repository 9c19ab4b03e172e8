//! Earlier samplers keep every root, but only half of the jobs.

use spandrel_actors::archive_scan::ArchiveScan;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::{RawSpan, visit_spans};
use spandrel_model::settings::PolicyFile;
use spandrel_runtime::Store;

use super::send;
use crate::counts::{BEGIN, cluster};
use crate::flows::{series, value};
use crate::support::cold::{URL, move_now, turn_on};
use crate::support::members::Cluster;
use crate::support::{HOUR, Sent, TestNode, apply, pass, span};
use crate::takeover::from_cold;

const HALF: &str = "policies:\n  - {name: half, type: probabilistic, sampling_percentage: 50";
const JOBS: &str = "{ name = `job` } | count_over_time()";

/// A node whose sampler has these further fields, and 256 traces whose ids have an even randomness. Half of the jobs come late.
async fn sampled(cluster: &Cluster, fields: &str) -> TestNode {
    let node = cluster.test_node(cluster.found().await);
    apply::<PolicyFile>(&node.node, &format!("{HALF}{fields}}}"))
        .await
        .unwrap();
    let roots = (0..=u8::MAX).map(|trace| Sent {
        trace_state: "ot=th:0",
        ..span(trace, 1, 0)
    });
    let jobs = (128..=u8::MAX).map(|trace| Sent {
        name: "job",
        trace_state: "ot=th:8",
        ..span(trace, 2, 1)
    });
    let (early, late): (Vec<_>, Vec<_>) = jobs.partition(|job| job.trace % 2 == 0);
    send(&node, &Vec::from_iter(roots.chain(early))).await;
    pass(15).await;
    node.flush().await;
    send(&node, &late).await;
    pass(15).await;
    node
}

#[tokio::test(start_paused = true)]
async fn spans_of_one_trace_with_different_earlier_rates_each_stand_for_all() {
    let cluster = cluster();
    let node = sampled(&cluster, "").await;
    for spans in ["{ name = `job` }", "{ name != `job` }", "{} >> {}"] {
        let count = value(&node, &format!("{spans} | count_over_time()")).await;
        assert_eq!(count.to_string(), "256", "{spans}");
    }
    // Only the jobs that a sampler with a quarter keeps show its threshold.
    for (trace, expected) in [(191, ["", "ot=th:8"]), (192, ["ot=th:8", "ot=th:c"])] {
        let (mut found, mut states) = (
            node.find(&TenantId::default(), trace).await.unwrap(),
            Vec::new(),
        );
        while let Some(piece) = found.reader.next().await.unwrap() {
            visit_spans(&piece, &mut |_, span| {
                states.push(RawSpan::read(span).trace_state.to_vec())
            })
            .unwrap();
        }
        states.sort_unstable();
        assert_eq!(states, expected.map(str::as_bytes), "trace {trace}");
    }

    // A reader of the archives cannot tell them apart, and knows that.
    turn_on(&node.node).await;
    move_now(&node.node).await;
    let store = Store(cluster.stores.at(URL));
    let scan = ArchiveScan::open(store, &TenantId::default(), BEGIN..BEGIN.plus(HOUR)).await;
    let (mut scan, mut doubtful) = (scan.unwrap(), 0);
    while let Some(pieces) = scan.next_page().await.unwrap() {
        doubtful += pieces.iter().filter(|piece| piece.may_overcount).count();
    }
    assert_eq!(doubtful, (128..192).len());

    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_sampler_with_a_salt_is_independent_of_earlier_ones_also_after_a_takeover() {
    let cluster = cluster();
    let node = sampled(&cluster, ", hash_salt: a").await;
    assert_independent(&node).await;

    // The new cluster knows only the last policy.
    apply::<PolicyFile>(&node.node, &format!("{HALF}}}"))
        .await
        .unwrap();
    turn_on(&node.node).await;
    move_now(&node.node).await;
    node.node.stop().await;
    let node = from_cold(&cluster, 2, false).await;
    assert_independent(&node).await;
    node.node.stop().await;
}

async fn assert_independent(node: &TestNode) {
    let stored = value(node, &format!("{JOBS} with(extrapolate=false)")).await;
    assert!((40.0..90.0).contains(&stored), "{stored}");
    assert_eq!(
        value(node, JOBS).await.to_string(),
        (4.0 * stored).to_string()
    );
    let notes = series(node, JOBS).await.notes;
    assert!(
        notes.iter().any(|note| note.contains("different rates")),
        "{notes:?}"
    );
}
