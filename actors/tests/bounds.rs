//! Bounds that rely on the bound of another part, each at its value and at one more.

use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use spandrel_actors::limits::LIMITS_PER_COMMAND;
use spandrel_link::MAX_LINK_MESSAGE_BYTES;
use spandrel_link::limits::{MAX_ANSWER_BYTES, MAX_LINK_ADDRESS_BYTES};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, Term, TraceId};
use spandrel_model::limits::{MAX_LISTED_TRACES, MAX_POLICY_BYTES};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::ExportOutcome;
use spandrel_model::settings::PolicyFile;
use spandrel_model::tenancy::{Author, Limit};
use spandrel_pages::limits::INVENTORY_SLICES_PER_RESPONSE;
use spandrel_raft::Command;
use spandrel_raft::limits::{
    MAX_ADDRESS_BYTES, MAX_COMMAND_BYTES, MAX_COPIES, MAX_HOLDER_CHANGES, MAX_MESSAGE_BYTES,
};
use spandrel_raft::state::{HolderChange, HolderKey};
use spandrel_runtime::limits::{MAX_SHARED_LIMITS, MAX_STEERED_NAME_BYTES, MAX_STEERED_SERVICES};
use spandrel_runtime::{Clock, wire};
use spandrel_test_spans::{encoded, without_resource};

use crate::flows::{stop, three};
use crate::support::members::{Cluster, address, same_state, stop_all};
use crate::support::{TestClock, TestNode, apply, pass, start};

const _: () = assert!(MAX_MESSAGE_BYTES <= MAX_LINK_MESSAGE_BYTES);
const _: () = assert!(MAX_ADDRESS_BYTES <= MAX_LINK_ADDRESS_BYTES);

fn numbered(number: usize) -> TraceId {
    TraceId((number as u128 + 1).to_be_bytes())
}

/// Sends one request with this many traces of one span.
async fn send_traces(node: &TestNode, traces: usize) -> Result<ExportOutcome, PortError> {
    let now = node.clock.now().0;
    let spans = (0..traces).map(|number| Span {
        trace_id: numbered(number).0.to_vec(),
        span_id: vec![1; 8],
        start_time_unix_nano: now - 2,
        end_time_unix_nano: now - 1,
        ..Span::default()
    });
    let bytes = Bytes::from(encoded([without_resource(spans)]));
    let (ingest, tenant) = (node.node.ingest(), TenantId::default());
    ingest
        .send(&tenant, (bytes.len() as u64, || bytes), Duration::ZERO)
        .await
}

async fn assert_refused_for_good(node: &TestNode, traces: usize) {
    let (tenant, credit) = (TenantId::default(), node.node.credit().capacity);
    let unread = node
        .node
        .ingest()
        .admit(&tenant, credit, Duration::ZERO)
        .await;
    for refusal in [
        unread.unwrap_err(),
        send_traces(node, traces).await.unwrap_err(),
    ] {
        assert_eq!(
            (refusal.class, refusal.retry_after_ms),
            (ErrorClass::TooLarge, None),
            "{refusal}"
        );
    }
    assert_eq!(send_traces(node, 100).await.unwrap().accepted, 100);
}

/// The entries of a request below the size limit needed more than all credit. It got a hint to retry, and so blocked the
/// queue of its client for ever.
#[tokio::test(start_paused = true)]
async fn a_request_that_never_fits_is_refused_for_good() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let alone = start(dir.path(), &clock, KEEP_ALL_POLICY).await;
    assert_refused_for_good(&alone, 120_000).await;
    alone.node.stop().await;

    let cluster = Cluster::new();
    let nodes = three(&cluster, "").await;
    assert_refused_for_good(&nodes[1], 50_000).await;
    stop(nodes).await;
}

/// Limits were divided into commands by their number alone. With many fields, a command was too large for Raft.
#[tokio::test(start_paused = true)]
async fn the_largest_settings_reach_a_node_that_was_away() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    let (tenants, author) = (nodes[1].tenants(), Author::default());
    let erase = async |traces| {
        let traces = Vec::from_iter((0..traces).map(numbered));
        tenants.erase(&author, &TenantId::default(), &traces).await
    };
    erase(MAX_LISTED_TRACES).await.unwrap();
    assert_eq!(
        erase(MAX_LISTED_TRACES + 1).await.unwrap_err().class,
        ErrorClass::Invalid
    );
    cluster.network.cut_off(&address(3));
    pass(3).await;

    let policy = |bytes| {
        format!(
            "{KEEP_ALL_POLICY}#{}",
            "-".repeat(bytes - KEEP_ALL_POLICY.len() - 1)
        )
    };
    apply::<PolicyFile>(&nodes[1], &policy(MAX_POLICY_BYTES))
        .await
        .unwrap();
    let refused = apply::<PolicyFile>(&nodes[1], &policy(MAX_POLICY_BYTES + 1)).await;
    assert_eq!(refused.unwrap_err().class, ErrorClass::Invalid);

    let limits = "spans_per_second: 100000, bytes_per_second: 100MB, trace_spans: 100000, trace_bytes: 100MB, \
                  open_traces: 100000, index_values: 1000000, stored_bytes: 500GB, kept_bytes_per_day: 50GB";
    let tiers = (0..=LIMITS_PER_COMMAND).map(|number| format!("  t{number:063}: {{{limits}}}\n"));
    let file = format!("tiers:\n{}", String::from_iter(tiers));
    crate::limits::apply(tenants.as_ref(), &file).await;

    cluster.network.heal(&address(3));
    let state = same_state(&nodes.each_ref()).await;
    assert!(state.tenancy.documents.len() > LIMITS_PER_COMMAND);
    stop_all(nodes).await;
}

#[test]
fn the_largest_batch_of_holders_fits_a_command() {
    let holders = Vec::from_iter((0..=u64::from(u16::MAX)).rev().map(NodeId).take(MAX_COPIES));
    let change = HolderChange {
        bucket: Bucket(u32::MAX),
        key: HolderKey {
            shard: ShardId(u16::MAX),
            term: Term(u64::MAX),
        },
        expected: holders.clone(),
        holders,
    };
    let changes = vec![change; MAX_HOLDER_CHANGES];
    let bytes = Command::SetHolders { changes }.encoded_bytes();
    assert!(bytes <= MAX_COMMAND_BYTES, "{bytes}");
}

#[test]
fn the_largest_reports_fit_a_message() {
    let tenant = "t".repeat(64);
    assert!(
        tenant.parse::<TenantId>().is_ok() && format!("{tenant}t").parse::<TenantId>().is_err()
    );
    let names = Limit::RATES.map(|limit| limit.name().to_owned());
    let demand = wire::RateDemand {
        tenant: tenant.clone(),
        limit: names.into_iter().max_by_key(String::len).unwrap(),
        offered: 1.0,
        unused: 1.0,
        saved: 1.0,
    };
    let service = wire::SampledService {
        tenant: tenant.clone(),
        service: "s".repeat(MAX_STEERED_NAME_BYTES),
        arrived: 1.0,
        is_followed: true,
        probability: 1.0,
        is_outdated: true,
    };
    let shares = wire::SharesRequest {
        services: vec![service; MAX_STEERED_SERVICES],
        demands: vec![demand; MAX_SHARED_LIMITS],
    };
    let slice = wire::SliceTally {
        tenant,
        shard: u32::MAX,
        slice: u32::MAX,
        tally: Some(wire::Tally {
            spans: u64::MAX,
            hashes: 1,
        }),
    };
    let tallies = wire::SliceTallies {
        slices: vec![slice; INVENTORY_SLICES_PER_RESPONSE],
        is_last: true,
    };
    for bytes in [shares.encoded_len(), tallies.encoded_len()] {
        assert!(bytes <= MAX_ANSWER_BYTES, "{bytes}");
    }
}
