//! Describes the metrics of this crate for Prometheus, and creates the counters with the value 0: Prometheus sees no
//! increase if a counter first appears with 1.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, histogram};
use spandrel_model::otlp::{ChangeReason, RejectReason};
use spandrel_model::verdict::Trigger;
use spandrel_shards::{DISK_RESERVE, FAIR_SHARE, LOW_PRIORITY, MEMORY};

use crate::linker::{Direction, Outcome};

/// The reasons for which a node refuses requests of any tenant.
const REFUSALS: &[&str] = &[MEMORY, FAIR_SHARE, LOW_PRIORITY, DISK_RESERVE];

/// The name of the only histogram whose durations reach hours.
pub const DECISION_DELAY: &str = "spandrel_decision_delay_seconds";

const PLAIN: &[(&str, &str)] = &[
    (
        "spandrel_blocks_expired_total",
        "Blocks deleted at the end of the retention",
    ),
    (
        "spandrel_blocks_moved_total",
        "Blocks removed because archives of the cold tier cover them",
    ),
    (
        "spandrel_credit_uncovered_bytes_total",
        "Growth of open traces that no memory credit covered",
    ),
    (
        "spandrel_failovers_total",
        "Shards that failed over to another replica",
    ),
    (
        "spandrel_linker_links_shed_total",
        "Links between traces that arrived faster than the linker took them",
    ),
    (
        "spandrel_linker_jobs_shed_total",
        "Failed traces whose neighbours the linker no longer looks for, because it has too many",
    ),
    (
        "spandrel_blocks_given_total",
        "Blocks that were removed because a node with an emptier disk took them",
    ),
    (
        "spandrel_inventory_buckets_total",
        "Buckets that were compared with every other holder",
    ),
    (
        "spandrel_inventory_pages_replaced_total",
        "Unreadable pages that were replaced from another node",
    ),
    (
        "spandrel_spans_copied_total",
        "Stored spans that were taken from other nodes in repairs and moves",
    ),
    (
        "spandrel_inventory_spans_mended_total",
        "Missing spans that were copied from another node",
    ),
    (
        "spandrel_inventory_spans_total",
        "Stored spans that were read and counted for comparison",
    ),
    (
        "spandrel_journal_slices_trimmed_total",
        "Slices of the journal deleted",
    ),
    (
        "spandrel_link_connections_refused_total",
        "Refused connections to the link address",
    ),
    (
        "spandrel_node_returns_total",
        "Times that the cluster marked this node down while it was running",
    ),
    (
        "spandrel_pressure_changes_total",
        "Changes of the memory pressure level",
    ),
    (
        "spandrel_requests_without_token_total",
        "Accepted requests without a valid token",
    ),
    (
        "spandrel_span_bytes_received_total",
        "Bytes of acknowledged export requests, uncompressed",
    ),
    (
        "spandrel_spans_applied_total",
        "New spans that reached their trace",
    ),
    (
        "spandrel_spans_conflicting_total",
        "Spans with the id of another span and other content",
    ),
    (
        "spandrel_spans_duplicate_total",
        "Spans that the trace already had",
    ),
    (
        "spandrel_spans_expired_total",
        "Spans removed from blocks that other tenants still need",
    ),
    (
        "spandrel_spans_late_total",
        "Spans of traces that were decided before",
    ),
    (
        "spandrel_spans_received_total",
        "Spans of acknowledged export requests, rejected ones included",
    ),
];

/// Counters with one label, and its values that start at 0. Other values appear with their first count.
const LABELLED: &[(&str, &str, &str, &[&str])] = &[
    (
        "spandrel_token_refusals_total",
        "Requests refused for their token, or for the lack of one",
        "reason",
        &["none", "malformed", "unknown", "expired", "role", "tenant"],
    ),
    (
        "spandrel_link_calls_refused_total",
        "Refused calls of other nodes",
        "reason",
        &[],
    ),
    (
        "spandrel_link_sent_bytes_total",
        "Bytes sent to other nodes, by whether these are in another zone",
        "to",
        &["same_zone", "other_zone"],
    ),
    (
        "spandrel_link_sessions_ended_total",
        "Sessions with other nodes that have ended",
        "reason",
        &["closed", "silent", "no_answer"],
    ),
    (
        "spandrel_page_shipments_total",
        "Pages of this node sent to followers",
        "outcome",
        &["taken", "refused", "failed", "skipped"],
    ),
    (
        "spandrel_pages_received_total",
        "Pages of primaries that were stored, or why this node built them itself",
        "outcome",
        &["taken", "absent", "not_kept", "paged", "records", "spans"],
    ),
    (
        "spandrel_query_failovers_total",
        "Nodes that did not answer a query in full",
        "reason",
        &["failed", "late", "damaged"],
    ),
    (
        "spandrel_replicas_joined_total",
        "Replicas that caught up with their shard",
        "how",
        &["went_on", "filled"],
    ),
    (
        "spandrel_request_bytes_refused_total",
        "Bytes of export requests refused whole",
        "reason",
        REFUSALS,
    ),
    (
        "spandrel_requests_refused_total",
        "Export requests refused whole",
        "reason",
        REFUSALS,
    ),
    (
        "spandrel_stage_cpu_nanoseconds_total",
        "Processor time of each stage",
        "stage",
        &[],
    ),
    (
        "spandrel_storage_write_errors_total",
        "Failed writes and syncs in this data directory, also before restarts",
        "store",
        &[],
    ),
];

const GAUGES: &[(&str, &str)] = &[
    (
        "spandrel_bound_reached",
        "1 if the node was short of this in the last ten minutes; its status names a setting that would do",
    ),
    (
        "spandrel_cold_bytes",
        "Bytes of all archives in the cold store; the same on every node",
    ),
    (
        "spandrel_cold_lost_archives",
        "Archives of which this node has found an object missing or damaged in the store",
    ),
    (
        "spandrel_cold_failing",
        "1 while this node's work for the cold tier fails",
    ),
    (
        "spandrel_counts_bytes",
        "Bytes of the file with the service statistics of all nodes",
    ),
    (
        "spandrel_counts_failing",
        "1 while this node cannot save its service statistics",
    ),
    (
        "spandrel_cold_local_bytes",
        "Bytes of this node's catalogue of the archives, and of its restored archives",
    ),
    (
        "spandrel_cold_waiting_hours",
        "Sealed blocks of this node that archives do not cover",
    ),
    (
        "spandrel_credit_capacity_bytes",
        "Memory for requests, open traces and queries",
    ),
    (
        "spandrel_credit_entries_bytes",
        "Memory that open traces take",
    ),
    (
        "spandrel_credit_peak_bytes",
        "Highest use of this memory so far",
    ),
    ("spandrel_credit_used_bytes", "Memory in use"),
    (
        "spandrel_credit_waiting_requests",
        "Requests that wait for memory",
    ),
    (
        "spandrel_decision_wait_seconds",
        "The times idle and max_age of the policy in force",
    ),
    ("spandrel_disk_bytes", "Bytes on disk"),
    (
        "spandrel_disk_free_bytes",
        "Free bytes of the disk that has the data directory",
    ),
    ("spandrel_disk_hangs", "1 while the disk does not answer"),
    (
        "spandrel_disk_lasts_seconds",
        "Estimated time until the disk reaches its reserve; infinite if old hours go before that",
    ),
    (
        "spandrel_disk_size_bytes",
        "Size of the disk that has the data directory",
    ),
    (
        "spandrel_inventory_age_seconds",
        "The longest time for which an hour has not been compared with its other holders",
    ),
    (
        "spandrel_blocks_lost",
        "Hours whose block on this node is missing or destroyed",
    ),
    (
        "spandrel_expiring_bytes_per_day",
        "Bytes of blocks that expire within a day",
    ),
    (
        "spandrel_expiry_paused",
        "1 while a leap of the clock pauses expiry",
    ),
    (
        "spandrel_hot_growth_bytes_per_day",
        "Estimated bytes that a day adds to blocks and indexes, before expiry and moves",
    ),
    (
        "spandrel_index_lag_seconds",
        "Time since the oldest data that an index lacks was stored in a block",
    ),
    (
        "spandrel_paging_failed_traces",
        "Kept traces that could not be written to a block, and stay in the journal",
    ),
    (
        "spandrel_journal_age_seconds",
        "Time that the journal covers",
    ),
    (
        "spandrel_journal_recovery_window_seconds",
        "Time that the journal should cover",
    ),
    (
        "spandrel_oldest_open_trace_seconds",
        "Longest time that a trace of this node's shards has waited for its verdict so far",
    ),
    ("spandrel_open_traces", "Traces that wait for a decision"),
    (
        "spandrel_pressure_level",
        "Pressure: 0 none, 1 to 3 as memory fills, 4 spans are refused because the disk is full",
    ),
    (
        "spandrel_hours_lacking_copies",
        "Hours whose stored traces have too few copies, or copies in too few zones",
    ),
    (
        "spandrel_majority_lost",
        "1 while this node reaches no leader or no majority of the voters",
    ),
    (
        "spandrel_shards_lacking_copies",
        "Shards with too few replicas on running nodes",
    ),
    (
        "spandrel_tenant_indexed_keys",
        "Attribute keys of a tenant that count against its limit index_keys on this node, in this hour",
    ),
    (
        "spandrel_tenant_indexed_values",
        "Entries of a tenant in this node's index of attribute values, in this hour",
    ),
    (
        "spandrel_tenant_keys_beyond_limit",
        "Attribute keys of a tenant that its limit index_keys leaves out on this node, in this hour",
    ),
    (
        "spandrel_tenant_limit_used_ratio",
        "Part of a tenant's limit that this node is offered",
    ),
    (
        "spandrel_tenant_stored_bytes",
        "Bytes of a tenant's kept traces on this node",
    ),
    (
        "spandrel_token_expiry_seconds",
        "Time until the next valid token expires; infinite if none does",
    ),
    (
        "spandrel_unindexed_traces",
        "Stored traces that the index lacks",
    ),
    (
        "spandrel_unpaged_traces",
        "Kept traces that no block has yet",
    ),
    (
        "spandrel_waiting_shards",
        "Shards whose complete replicas are all on nodes that are down",
    ),
    (
        "spandrel_window_waiting_requests",
        "Requests that wait for the window of their tenant",
    ),
    (
        "spandrel_writer_queue_bytes",
        "Uncompressed bytes that wait for the next write of the journal",
    ),
];

const HISTOGRAMS: &[(&str, &str)] = &[
    (
        "spandrel_credit_wait_seconds",
        "Time for which a request waited for memory",
    ),
    (
        "spandrel_decision_delay_seconds",
        "Time from the receipt of a trace's first span until its first verdict is durable",
    ),
    (
        "spandrel_query_seconds",
        "Time of a query, including the responses of other nodes",
    ),
    (
        "spandrel_shard_pause_seconds",
        "Time for which a shard acknowledged nothing",
    ),
    (
        "spandrel_verdict_commit_seconds",
        "Time from a decision to its durability",
    ),
];

/// Describes the metrics of a node to the process's recorder, and creates its counters.
pub fn describe_metrics() {
    for &(name, text) in PLAIN {
        describe_counter!(name, text);
        counter!(name).increment(0);
    }
    for &(name, text, label, values) in LABELLED {
        describe_counter!(name, text);
        for &value in values {
            counter!(name, label => value).increment(0);
        }
    }
    for &(name, text) in GAUGES {
        describe_gauge!(name, text);
    }
    for &(name, text) in HISTOGRAMS {
        describe_histogram!(name, text);
    }
    describe_counter!(
        "spandrel_spans_changed_total",
        "Changes of spans by limits, attribute rules and the built-in rules for credentials"
    );
    for reason in ChangeReason::ALL {
        counter!("spandrel_spans_changed_total", "reason" => reason.as_str()).increment(0);
    }
    describe_counter!(
        "spandrel_spans_rejected_total",
        "Spans rejected for their content"
    );
    for reason in RejectReason::ALL {
        counter!("spandrel_spans_rejected_total", "reason" => reason.as_str()).increment(0);
    }
    describe_counter!("spandrel_cold_requests_total", "Requests to the cold store");
    for operation in ["put", "get", "list", "delete"] {
        for outcome in ["ok", "not_found", "failed"] {
            counter!("spandrel_cold_requests_total", "operation" => operation, "outcome" => outcome).increment(0);
        }
    }
    describe_counter!(
        "spandrel_tenant_spans_total",
        "Spans by tenant: accepted, refused for a limit or a full node, rejected, or dropped by the sampling policy"
    );
    describe_counter!(
        "spandrel_error_reserve_spans_total",
        "Error spans found in refused requests, by tenant: stored from the reserve, or refused too"
    );
    describe_counter!("spandrel_traces_decided_total", "Decided traces");
    describe_counter!("spandrel_spans_decided_total", "Spans of decided traces");
    describe_counter!(
        "spandrel_policy_decisions_total",
        "Decided traces by the policy that decided; without a name when none keeps the trace"
    );
    describe_flows();
    for query in ["search", "series", "survey", "trace", "names"] {
        let _ = histogram!("spandrel_query_seconds", "query" => query);
    }
    let _ = histogram!("spandrel_credit_wait_seconds");
    for trigger in (0..=u8::MAX).map_while(Trigger::from_number) {
        if !trigger.follows_drop() {
            let _ = histogram!(DECISION_DELAY, "trigger" => trigger.as_str());
        }
        for verdict in ["keep", "drop"] {
            for name in [
                "spandrel_traces_decided_total",
                "spandrel_spans_decided_total",
            ] {
                counter!(name, "verdict" => verdict, "trigger" => trigger.as_str()).increment(0);
            }
        }
    }
}

fn describe_flows() {
    describe_counter!(
        "spandrel_linked_traces_total",
        "Neighbours of failed traces that the linker has asked for, by direction and outcome"
    );
    for direction in Direction::ALL.map(Direction::as_str) {
        for outcome in Outcome::ALL.map(Outcome::as_str) {
            counter!("spandrel_linked_traces_total", "direction" => direction, "outcome" => outcome).increment(0);
        }
    }
    describe_gauge!(
        "spandrel_linker_jobs",
        "Failed traces whose neighbours the linker looks for"
    );
    describe_counter!(
        "spandrel_histories_unread_total",
        "Traces with late spans whose earlier spans could not be read"
    );
    describe_counter!(
        "spandrel_old_spans_total",
        "Imported and old spans that the service metrics leave out, by tenant and by what has counted them"
    );
    describe_counter!(
        "spandrel_propagation_checked_total",
        "Spans whose context propagation was checked, by tenant and check"
    );
    describe_counter!(
        "spandrel_propagation_faults_total",
        "Spans that failed a check of context propagation, by tenant and check"
    );
}
