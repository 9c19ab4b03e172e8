//! The counters of spans, verdicts and replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, histogram};
use spandrel_assembler::{Applied, ShardState};
use spandrel_model::ids::UnixNanos;
use spandrel_model::otlp::{ChangedSpans, RejectedSpans};
use spandrel_model::verdict::{CONTINUED_POLICY, Trigger, Verdict, VerdictRecord};
use spandrel_runtime::quotas::FullTrace;
use spandrel_runtime::seconds;

/// Counts the spans of a request: accepted, rejected, changed.
pub(crate) fn received(
    accepted: u64,
    rejected: &RejectedSpans,
    full: &[FullTrace],
    changed: &ChangedSpans,
    bytes: u64,
) {
    counter!("spandrel_span_bytes_received_total").increment(bytes);
    let rejected = rejected
        .iter()
        .map(|(reason, count)| (reason.as_str(), count));
    let full = full.iter().map(|one| (one.limit.name(), one.rejected));
    let mut received = accepted;
    for (reason, count) in rejected.chain(full) {
        counter!("spandrel_spans_rejected_total", "reason" => reason).increment(count);
        received += count;
    }
    counter!("spandrel_spans_received_total").increment(received);
    for (reason, count) in changed.iter() {
        counter!("spandrel_spans_changed_total", "reason" => reason.as_str()).increment(count);
    }
}

/// Counts a request that was refused as a whole, with its size: its spans were not scanned, so their number is unknown.
pub(crate) fn refused(reason: &'static str, bytes: u64) {
    counter!("spandrel_requests_refused_total", "reason" => reason).increment(1);
    counter!("spandrel_request_bytes_refused_total", "reason" => reason).increment(bytes);
}

pub(crate) fn applied(applied: &Applied) {
    counter!("spandrel_spans_applied_total").increment(applied.spans);
    if applied.duplicates > 0 {
        counter!("spandrel_spans_duplicate_total").increment(applied.duplicates);
    }
    if applied.conflicts > 0 {
        counter!("spandrel_spans_conflicting_total").increment(applied.conflicts);
    }
    if applied.late > 0 {
        counter!("spandrel_spans_late_total").increment(applied.late);
    }
}

/// Counts verdicts that became durable; `policy` returns the name of a verdict's policy.
pub(crate) fn decided(
    records: &[VerdictRecord],
    now: UnixNanos,
    policy: impl Fn(&VerdictRecord) -> Arc<str>,
) {
    let mut by_policy: BTreeMap<(u16, u32, &str), (Arc<str>, u64)> = BTreeMap::new();
    // Looking a metric up costs more than counting, so each is looked up once for all records.
    let mut by_trigger: BTreeMap<(Trigger, &str), (u64, u64)> = BTreeMap::new();
    for record in records {
        let verdict = match record.verdict {
            Verdict::Keep => "keep",
            Verdict::Drop => "drop",
        };
        let decided = (record.policy, record.policy_version, verdict);
        let (_, count) = by_policy
            .entry(decided)
            .or_insert_with(|| (policy(record), 0));
        *count += 1;
        let (traces, spans) = by_trigger.entry((record.trigger, verdict)).or_default();
        *traces += 1;
        *spans += u64::from(record.span_count);
    }
    for ((trigger, verdict), (traces, spans)) in by_trigger {
        let trigger = trigger.as_str();
        counter!("spandrel_traces_decided_total", "verdict" => verdict, "trigger" => trigger)
            .increment(traces);
        counter!("spandrel_spans_decided_total", "verdict" => verdict, "trigger" => trigger)
            .increment(spans);
    }
    for ((_, _, verdict), (policy, count)) in by_policy {
        let policy = spandrel_runtime::label_value(&policy);
        counter!("spandrel_policy_decisions_total", "policy" => policy, "verdict" => verdict)
            .increment(count);
    }
    // The keep of a continued trace has the time of its first one.
    if let Some(first) = records.iter().find(|one| one.policy != CONTINUED_POLICY) {
        histogram!("spandrel_verdict_commit_seconds").record(seconds(now.since(first.decided_at)));
    }
}

/// Records for how long traces waited for these verdicts, which have become durable and are not applied to `state` yet.
pub(crate) fn decision_delays(state: &ShardState, records: &[VerdictRecord], now: UnixNanos) {
    let mut histograms = BTreeMap::new();
    for record in records {
        let Some(since) = state.waiting_since(record) else {
            continue;
        };
        let trigger = record.trigger.as_str();
        let look_up = || histogram!("spandrel_decision_delay_seconds", "trigger" => trigger);
        let histogram = histograms.entry(record.trigger).or_insert_with(look_up);
        histogram.record(seconds(now.since(since)));
    }
}

/// Counts joining replicas of shards led here that became complete: `went_on` (they resumed) or `filled` (by a resync).
pub(crate) fn replicas_joined(how: &'static str, replicas: u64) {
    counter!("spandrel_replicas_joined_total", "how" => how).increment(replicas);
}

/// Records for how long a shard led here acknowledged nothing, and the reason.
pub(crate) fn shard_paused(why: &'static str, pause: Duration) {
    histogram!("spandrel_shard_pause_seconds", "why" => why).record(pause);
}

/// Counts bytes of memory that are in use without credit.
pub(crate) fn uncovered(bytes: u64) {
    counter!("spandrel_credit_uncovered_bytes_total").increment(bytes);
}
