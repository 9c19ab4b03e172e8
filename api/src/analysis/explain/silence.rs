//! Finds the services that have stopped although no trace of the period misses them: those that began traces, and the one
//! that the request names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::Query;
use spandrel_model::predicate::Test;
use spandrel_model::query::Spansets;
use spandrel_model::services::Minute;

use super::changes::{Change, FAILURE_MS};
use super::choice::counted_spans;
use super::record::{Key, Measure, Record, Trace};
use super::statistics::ENOUGH_TRACES;
use super::{AFTER, BEFORE, ExplainRequest, Notes, Period, seconds};
use crate::analysis::budget::Budget;
use crate::analysis::probe::Probe;
use crate::analysis::survey::rounded;
use crate::input::scope::ScopeInput;
use crate::input::time::format_second;
use crate::limits::MAX_CAUSES;

/// A silence at the end of the period must last so many times as long as the longest pause in the baseline,
pub(super) const PAUSE_FACTOR: u64 = 3;
/// and one of so many parts of the period.
const PERIOD_PARTS: u64 = 10;
/// The share of the period without any traces from which nothing can be ruled out.
pub(super) const OUTAGE_SHARE: f64 = 1.0 / 3.0;

/// A service whose traces in the sample end too early.
pub(super) struct Suspect {
    /// The change if it is silent for the whole period.
    pub(super) change: Change,
    /// The shortest silence that counts if it has traces in the period.
    least_nanos: u64,
    /// The start of its last trace in the sample of the period, which may be a dropped one.
    last: Option<UnixNanos>,
}

/// The suspects that have stopped while other services go on, whatever the conditions and the sampling policy.
pub(super) async fn confirmed(
    query: &dyn Query,
    request: &ExplainRequest,
    record: &Record,
    budget: Budget,
    notes: &mut Notes,
) -> Vec<Change> {
    let (period, mut silent, mut outage) = (request.settled(AFTER), Vec::new(), None);
    let probe = Probe {
        include_dropped: true,
        ..Probe::new(query, &request.tenant, (period.start, period.end), budget)
    };
    for Suspect {
        change,
        least_nanos,
        last,
    } in suspects(request, record)
    {
        let service = record.places.services.text(change.service);
        let Some(quiet) = quiet_end(probe, service, &request.scope).await else {
            notes.doubt(format!(
                "`{service}` may have stopped sending spans, but not all traces could be searched"
            ));
            continue;
        };
        let quiet = quiet.start.max(last.map_or(quiet.start, |at| at.plus(1)))..quiet.end;
        let overdue = if quiet == period {
            period.start
        } else {
            quiet.start.plus(least_nanos)
        };
        if overdue >= period.end {
            continue;
        }
        let (later, share) = (
            Probe {
                range: (overdue, period.end),
                ..probe
            },
            seconds(&quiet) / seconds(&period),
        );
        if later.finds(Spansets::default()).await == Some(true) {
            silent.push(Change {
                means: [0.0, share],
                traces: change.traces * share,
                ..change
            });
        } else if (share >= OUTAGE_SHARE || request.finds_onset) && quiet != period {
            outage = outage.max(Some(quiet.start));
        }
    }
    if let Some(since) = outage {
        notes.has_stopped = true;
        notes.doubt(format!(
            "all traces end at about {}: the traffic or the export has stopped",
            format_second(since)
        ));
    }
    silent
}

/// The end of the probe's range in which a service has no spans; it may be empty.
async fn quiet_end(probe: Probe<'_>, service: &str, scope: &ScopeInput) -> Option<Period> {
    let after_newest = |probe| async move {
        let Probe {
            range: (start, end),
            ..
        } = probe;
        let found = probe
            .search(scope.narrow(Test::service(service).into()).ok()?, 1)
            .await
            .filter(|found| found.receipt.is_complete())?;
        Some(
            found
                .traces
                .first()
                .map_or(start, |newest| newest.start.plus(1))..end,
        )
    };
    let quiet = after_newest(Probe {
        include_dropped: false,
        ..probe
    })
    .await?;
    // Counts know of dropped traces without a walk through the journal, but only by whole minutes.
    let minute = |at: UnixNanos| at.minus(at.0 % Minute::NANOS);
    let inner = minute(quiet.start.plus(2 * Minute::NANOS))..minute(quiet.end);
    let counted = counted_spans(
        probe.query,
        probe.tenant,
        Some((service, scope)),
        &inner,
        probe.budget,
    )
    .await;
    match counted
        .ok()
        .and_then(|(spans, range)| spans.filter(|_| range == inner))
    {
        Some(0) => Some(quiet),
        // The dropped traces that were counted may have expired.
        Some(_) => after_newest(probe)
            .await
            .map(|all| if all == quiet { all.end..all.end } else { all }),
        None => after_newest(probe).await,
    }
}

pub(super) fn suspects(request: &ExplainRequest, record: &Record) -> Vec<Suspect> {
    let named = request
        .service
        .as_ref()
        .and_then(|name| record.places.services.known(name));
    let mut services = BTreeMap::<_, (Vec<_>, BTreeSet<usize>)>::new();
    for (&(place, measure), all) in &record.observations {
        let service = record.places[place].service;
        if measure == Measure::Request || measure == Measure::Outcome && Some(service) == named {
            let (keys, traces) = services.entry(service).or_default();
            keys.push((all.len(), Reverse((place, measure))));
            traces.extend(all.iter().map(|one| one.trace));
        }
    }
    let suspects = services.into_values().filter_map(|(keys, traces)| {
        let usual = traces
            .into_iter()
            .map(|at| &record.traces[at])
            .filter(|one| one.planned.side == BEFORE);
        suspect(
            request,
            record,
            keys.into_iter().max()?.1.0,
            &Vec::from_iter(usual),
        )
    });
    suspects.take(MAX_CAUSES).collect()
}

/// `key` is that of the service's most frequent operation, and `usual` has its traces in the baseline.
fn suspect(
    request: &ExplainRequest,
    record: &Record,
    key: Key,
    usual: &[&Trace],
) -> Option<Suspect> {
    let ([baseline, period], service) = (
        [BEFORE, AFTER].map(|side| request.settled(side)),
        record.places[key.0].service,
    );
    let own = starts(usual.iter().copied());
    let sent: f64 = usual.iter().map(|one| one.sent).sum();
    let (rate, pause) = (sent / seconds(&baseline), longest_pause(&own, &baseline));
    // A root is sent when it ends, so the last ones of the period may still be running.
    let running = usual.iter().map(|one| one.planned.found.duration).max()?;
    let bounds = [
        pause.saturating_mul(PAUSE_FACTOR),
        period.end.since(period.start) / PERIOD_PARTS,
        rounded(1e9 * ENOUGH_TRACES / rate),
    ];
    let least_nanos = bounds.into_iter().max()?.saturating_add(running);
    let recent = record
        .of_side(AFTER)
        .filter(|one| one.services.contains(&service));
    let last = starts(recent).pop();
    let ends_early = match last {
        Some(last) => period.end.since(last) >= least_nanos,
        None => is_steady(record, &own) && request.now.since(period.start) > running,
    };
    let traces = rate * seconds(&period);
    let change = Change {
        key,
        means: [0.0, 1.0],
        added_ms: FAILURE_MS,
        traces,
        least_ms: 0.0,
        service,
        silent: Some(key.0),
        canary: None,
    };
    (ends_early && sent.min(traces) >= ENOUGH_TRACES).then_some(Suspect {
        change,
        least_nanos,
        last,
    })
}

/// The most nanoseconds of a period without any of these starts, which are sorted.
pub(super) fn longest_pause(starts: &[UnixNanos], period: &Period) -> u64 {
    let edges = [&[period.start], starts, &[period.end]].concat();
    let pauses = edges.windows(2).map(|pair| pair[1].since(pair[0]));
    pauses.max().unwrap_or_default()
}

/// Whether these starts cover half of the baseline's traffic. A job that has run once is not expected again.
pub(super) fn is_steady(record: &Record, own: &[UnixNanos]) -> bool {
    let length = |starts: &[UnixNanos]| Some(starts.last()?.since(starts[0]));
    length(own) >= length(&starts(record.of_side(BEFORE))).map(|all| all / 2)
}

pub(super) fn starts<'a>(traces: impl Iterator<Item = &'a Trace>) -> Vec<UnixNanos> {
    let mut starts = Vec::from_iter(traces.map(|one| one.planned.found.start));
    starts.sort_unstable();
    starts
}
