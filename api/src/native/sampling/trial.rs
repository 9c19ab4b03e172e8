//! Runs a dry run, and turns its sums into daily figures and notes.

use std::time::Duration;

use spandrel_model::amount::{SECONDS_PER_DAY, counted};
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::policy::PolicySet;
use spandrel_model::policy::dry_run::{Changed, DryRunAnswer, DryRunRequest, DryRunSums, Volume};
use spandrel_model::predicate::Predicate;

use crate::analysis::hints::policy::{conditions, for_dry_run};
use crate::analysis::hints::units;
use crate::dto::{
    ChangedTraces, DryRunResponse, DryRunWindow, KeptVolume, LostOperation, TriedPolicy,
};
use crate::input::time::{Instant, has_short_duration, nanos_to_ms, now};
use crate::limits::{MIN_DISK_SAMPLE_SPANS, POLICY_HINT_NANOS};
use crate::server::ports::Ports;
use crate::wire::proto;

/// A request, with the properties of its file that the response names.
pub(super) struct Trial {
    request: DryRunRequest,
    policies: Vec<String>,
    conditions: Vec<Predicate>,
    has_rate_limits: bool,
    has_flows: bool,
}

impl Trial {
    pub(super) fn new(
        tenant: TenantId,
        may_read_all: bool,
        set: &PolicySet,
        last: Duration,
    ) -> Self {
        Self {
            request: DryRunRequest {
                tenant,
                may_read_all,
                yaml: set.yaml().to_owned(),
                idle_ms: set.decision_idle_ms(),
                last,
            },
            policies: set.policy_names().map(str::to_owned).collect(),
            conditions: conditions(set),
            has_rate_limits: set.has_rate_limits(),
            has_flows: set.flows().is_some(),
        }
    }

    pub(super) async fn run(
        self,
        ports: &Ports,
        progress: &(dyn Fn(f64) + Send + Sync),
    ) -> Result<DryRunResponse, PortError> {
        let answer = ports.dry_runs.run(self.request.clone(), progress).await?;
        let (tenant, to) = (&self.request.tenant, now());
        let from = answer.receipt.from.min(to.minus(POLICY_HINT_NANOS));
        let mut warnings = for_dry_run(&*ports.query, tenant, &self.conditions, (from, to)).await;
        if !has_short_duration(&self.request.yaml) {
            warnings.extend(units::for_conditions(&self.conditions));
        }
        Ok(self.response(answer, warnings))
    }

    fn response(self, answer: DryRunAnswer, warnings: Vec<String>) -> DryRunResponse {
        let notes = [self.window_notes(&answer), self.trace_notes(&answer.sums)].concat();
        let (from, to, sums) = (answer.receipt.from, answer.receipt.to, answer.sums);
        let nanos = to.since(from);
        let policies = self.policies.into_iter().enumerate();
        let policies = policies.map(|(ordinal, policy)| {
            let of_policy = sums.policies.get(ordinal).copied().unwrap_or_default();
            TriedPolicy {
                policy,
                kept_traces: of_policy.kept.traces,
                dropped_traces: of_policy.dropped,
                bytes_per_day: per_day(of_policy.kept.bytes, nanos),
            }
        });
        let lost_operations = answer.lost_operations.into_iter();
        let lost_operations = lost_operations.map(|lost| LostOperation {
            service: lost.service,
            operation: lost.operation,
            traces: lost.traces,
        });
        DryRunResponse {
            window: DryRunWindow {
                from: Instant(from),
                to: Instant(to),
                seconds: nanos_to_ms(nanos) / 1_000.0,
            },
            traces: sums.traces,
            current: kept(sums.current, &sums, nanos),
            tried: kept(sums.tried, &sums, nanos),
            policies: policies.collect(),
            gained: changed(&sums.gained),
            lost: changed(&sums.lost),
            lost_errors: changed(&sums.lost_errors),
            lost_operations: lost_operations.collect(),
            promoted_traces: sums.promoted,
            linked_traces: sums.linked,
            undecided_traces: sums.undecided,
            over_budget_traces: sums.over_budget,
            warnings,
            notes,
            receipt: proto::Receipt::from(answer.receipt).into(),
        }
    }

    fn window_notes(&self, answer: &DryRunAnswer) -> Vec<String> {
        let is_empty = answer.receipt.from >= answer.receipt.to;
        let length = Duration::from_nanos(answer.receipt.to.since(answer.receipt.from));
        let is_explained = is_empty || answer.begins_late || answer.ends_early;
        let notes = [
            (
                !answer.receipt.is_complete(),
                "Some traces are missing from all figures: the receipt names the nodes.",
            ),
            (
                is_empty,
                "The window is empty: the journals hold nothing that is older than `decision.idle`.",
            ),
            (
                !is_empty,
                "Daily figures extrapolate this window; traffic at other times of the day may differ.",
            ),
            (
                answer.begins_late && !is_empty,
                "The window begins later than was asked for, because the journals reach no further back: a node is new, has got shards lately, or has trimmed its journal.",
            ),
            (
                answer.ends_early,
                "The window ends early, because a node has replayed as much as it may; a shorter period shows newer traces.",
            ),
            (
                !is_explained && length + Duration::from_secs(1) < self.request.last,
                "The window ends early, because many newer traces are not decided yet.",
            ),
            (
                self.has_rate_limits,
                "Rate limits start afresh, so even an unchanged one loses some traces and gains others.",
            ),
            (
                self.has_rate_limits && !self.request.may_read_all,
                "Only this tenant was replayed, against the whole of each rate limit; it would get less while other tenants send.",
            ),
        ];
        let notes = notes.into_iter().filter(|(applies, _)| *applies);
        notes.map(|(_, note)| note.to_owned()).collect()
    }

    fn trace_notes(&self, sums: &DryRunSums) -> Vec<String> {
        let linked = match (self.has_flows, sums.lost_errors.traces) {
            (false, _) => {
                "kept as linked to a failed one; this file has no `flows`, and keeps no traces for that reason"
            }
            (true, 0) => {
                "kept as linked to a failed one, and taken to be kept again: links are not replayed"
            }
            (true, _) => {
                "kept as linked to a failed one, and taken to be kept again, although those of the lost failures would be lost too: links are not replayed"
            }
        };
        let counts = [
            (
                sums.over_budget,
                "kept by the file, but would be dropped by the tenant's `kept_bytes_per_day`",
            ),
            (sums.linked, linked),
            (sums.promoted, "promoted, and left out"),
            (
                sums.undecided,
                "not decided yet, and left out, which makes the daily figures too low",
            ),
            (
                sums.of_earlier_policy,
                "decided by an earlier version of the policy than the one in force",
            ),
            (
                sums.with_unlisted_operations,
                "too varied to compare all operations, so the list of lost operations may be inexact",
            ),
        ];
        let counts = counts.into_iter().filter(|(traces, _)| *traces > 0);
        let note =
            |(traces, text)| format!("{} {text}.", counted(traces, "trace was", "traces were"));
        counts.map(note).collect()
    }
}

/// `value * numerator / denominator`; 0 without a denominator.
fn scaled(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = (u128::from(value) * u128::from(numerator)).checked_div(denominator.into());
    u64::try_from(scaled.unwrap_or(0)).unwrap_or(u64::MAX)
}

fn per_day(amount: u64, window_nanos: u64) -> u64 {
    let day = SECONDS_PER_DAY * UnixNanos::PER_SECOND;
    scaled(amount, day, window_nanos)
}

fn kept(volume: Volume, sums: &DryRunSums, window_nanos: u64) -> KeptVolume {
    let spans_per_day = per_day(volume.spans, window_nanos);
    let disk = scaled(spans_per_day, sums.stored_bytes, sums.stored_spans);
    KeptVolume {
        traces: volume.traces,
        bytes: volume.bytes,
        bytes_per_day: per_day(volume.bytes, window_nanos),
        disk_bytes_per_day: (sums.stored_spans >= MIN_DISK_SAMPLE_SPANS).then_some(disk),
    }
}

fn changed(changed: &Changed) -> ChangedTraces {
    let examples = changed.examples.iter();
    ChangedTraces {
        traces: changed.traces,
        examples: examples.map(|(_, id)| id.to_string()).collect(),
    }
}
