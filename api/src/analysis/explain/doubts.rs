//! Notes what could not be compared, and the changes that are no causes but no good news either.

use spandrel_model::amount::counted;

use super::causes::{number, percent, time};
use super::changes::{Bar, Change, LEAST_FACTOR, LEAST_RISE};
use super::record::{Measure, Record};
use super::roots::Root;
use super::silence::{OUTAGE_SHARE, PAUSE_FACTOR, is_steady, longest_pause, starts};
use super::statistics::{ENOUGH_TRACES, LEAST_TRACES, ratio};
use super::{AFTER, BEFORE, ExplainRequest, Notes, seconds};
use crate::analysis::survey::differences::strata::effective_size;
use crate::input::time::format_second;
use crate::limits::MAX_NAMED_REASONS;

/// The share of the period's traces whose root operations must have been compared.
const LEAST_COMPARED: f64 = 0.5;
/// The factor by which the requests of a root operation must fall. Less happens on any evening.
const LOST_TRAFFIC: f64 = 5.0;
/// The rise of the share of refused requests. Scanners and typing errors cause smaller ones.
const REFUSED_RISE: f64 = 0.25;

/// The effective numbers of the traces that can be compared.
pub(super) fn sizes(record: &Record) -> [f64; 2] {
    [BEFORE, AFTER].map(|side| effective_size(record.of_side(side).map(|one| one.weight)).round())
}

pub(super) fn note(
    request: &ExplainRequest,
    record: &Record,
    roots: &[Root],
    causes: &[Change],
    notes: &mut Notes,
) {
    if record.is_cut {
        notes.doubt("there are too many different operations to compare all: name a service or an operation");
    }
    // Then the receipt has the reason, and other periods would not help.
    if !notes.receipt.is_complete() {
        return;
    }
    for (side, name) in [(BEFORE, "baseline"), (AFTER, "period")] {
        if record.totals[side] == 0.0 {
            let is_recent = request.settled(side) != request.periods[side];
            let recent = if is_recent {
                "; those of the last 10 s do not count, because their spans are still arriving"
            } else {
                ""
            };
            notes.doubt(format!("no traces were found in the {name}: check its times, the tenant and the conditions{recent}"));
        }
    }
    if record.totals.contains(&0.0) {
        return;
    }
    let [before, after] = sizes(record);
    if before.min(after) < ENOUGH_TRACES {
        notes.doubt(format!(
            "the traces that can be compared count as {after} in the period and {before} in the baseline, and {ENOUGH_TRACES} each are \
             needed to rule out a change: choose longer periods"
        ));
    }
    note_uncompared_roots(record, roots, notes);
    if !notes.is_biased {
        let is_silent = |root: &&Root| {
            causes
                .iter()
                .any(|one| one.silent.is_some() && one.service == record.places[root.place].service)
        };
        let lost = roots
            .iter()
            .filter(|root| !is_silent(root))
            .filter_map(|root| lost_traffic(request, record, root, roots));
        let refused = roots.iter().filter_map(|root| refusals(record, root));
        for reason in lost
            .take(MAX_NAMED_REASONS)
            .chain(refused.take(MAX_NAMED_REASONS))
        {
            notes.doubt(reason);
        }
        note_newcomers(record, notes);
        note_releases(request, record, notes);
        note_outage(request, record, notes);
    }
    let untested = record.observations.keys().filter(|key| {
        key.1 == Measure::Failed
            && !record.is_tested(**key)
            && record.answers(key.0).next().is_none()
    });
    if let count @ 1.. = untested.count() {
        let operations = counted(count, "operation was", "operations were");
        notes.hints.push(format!(
            "{operations} not compared, with fewer than {LEAST_TRACES} traces in one of the periods"
        ));
    }
}

fn note_uncompared_roots(record: &Record, roots: &[Root], notes: &mut Notes) {
    let share =
        |of: &dyn Fn(&Root) -> f64| roots.iter().map(of).sum::<f64>() / record.totals[AFTER];
    let compared = share(&|root| root.sides[AFTER].count * f64::from(root.is_compared()));
    if compared < LEAST_COMPARED {
        notes.doubt(format!(
            "only {} of the period's traces have a root operation that could be compared",
            percent(compared.abs())
        ));
    }
    let failed = share(&|root| root.sides[AFTER].failed * f64::from(!root.is_compared()));
    if failed >= LEAST_RISE {
        notes.doubt(format!("{} of the period's traces have failed in root operations that are new or too rare to compare", percent(failed)));
    }
    let [(vanished, was), (new, now)] = [BEFORE, AFTER].map(|side| {
        let own = roots
            .iter()
            .filter(|root| !root.is_compared())
            .map(|root| root.sides[side]);
        let read: usize = own.clone().map(|one| one.read).sum();
        (
            read as f64,
            own.clone().map(|one| one.ms).sum::<f64>() / own.map(|one| one.count).sum::<f64>(),
        )
    });
    if vanished.min(new) >= ENOUGH_TRACES && now >= LEAST_FACTOR * was {
        let [was, now] = [was, now].map(time);
        notes.doubt(format!("new root operations take {now}, and those that have vanished took {was}: they may be the same under other names"));
    }
}

fn note_newcomers(record: &Record, notes: &mut Notes) {
    let mut all = Vec::from_iter(record.newcomers.iter().map(|one| one.describe(record)));
    all.sort_by_key(|(_, is_worse)| !is_worse);
    for (hint, is_worse) in all.into_iter().take(MAX_NAMED_REASONS) {
        notes.hints.push(hint);
        notes.has_doubt |= is_worse;
    }
}

/// Notes the new versions that refuse requests or are too rare to be judged. Those of the requested service come first.
fn note_releases(request: &ExplainRequest, record: &Record, notes: &mut Notes) {
    let mut all = Vec::new();
    for canary in record.releases.values().flatten() {
        let version = record.values.value(canary.value);
        let service = record.places.services.text(version.owner.service);
        let (name, numbers) = (
            format!("version {} of {service}", version.text),
            canary.traces(),
        );
        let [(_, was), (count, now)] = [BEFORE, AFTER].map(|side| {
            let traces = numbers.iter().map(|at| &record.traces[*at]);
            let own = traces.filter(|one| one.planned.side == side);
            let refused = own.clone().filter(|one| one.is_refused).map(|one| one.sent);
            let sent = own.clone().map(|one| one.sent);
            (own.count(), ratio(refused.sum(), sent.sum()))
        });
        if count < Bar::CAUSE.canary_traces {
            let hint = format!(
                "{name} is in only {count} of the traces that were read, too few to judge it alone"
            );
            all.push((request.service.as_deref() == Some(service), hint));
        } else if now - was >= REFUSED_RISE {
            let [was, now] = [was, now].map(percent);
            let hint = format!(
                "{now} of the requests that reach {name} are refused with a status such as 401 or 404, was {was}"
            );
            all.push((true, hint));
        }
    }
    all.sort_by_key(|(is_doubt, _)| !is_doubt);
    for (is_doubt, hint) in all.into_iter().take(MAX_NAMED_REASONS) {
        notes.hints.push(hint);
        notes.has_doubt |= is_doubt;
    }
}

/// Notes a long pause of all traffic between two traces of the period. `silence` looks after its end.
fn note_outage(request: &ExplainRequest, record: &Record, notes: &mut Notes) {
    let [usual, recent] = [BEFORE, AFTER].map(|side| starts(record.of_side(side)));
    let pauses = recent.windows(2).map(|pair| pair[0]..pair[1]);
    let Some(pause) = pauses.max_by_key(|one| one.end.since(one.start)) else {
        return;
    };
    let usual_nanos = longest_pause(&usual, &request.settled(BEFORE));
    if seconds(&pause) >= OUTAGE_SHARE * request.seconds(AFTER)
        && pause.end.since(pause.start) >= usual_nanos.saturating_mul(PAUSE_FACTOR)
    {
        let [from, to] = [pause.start, pause.end].map(format_second);
        notes.doubt(format!(
            "there are no traces from about {from} to {to}: the traffic or the export had stopped"
        ));
    }
}

/// Requests that no longer arrive leave no trace that could show why.
fn lost_traffic(
    request: &ExplainRequest,
    record: &Record,
    root: &Root,
    all: &[Root],
) -> Option<String> {
    let [was, now] = [BEFORE, AFTER].map(|side| root.sides[side].count / request.seconds(side));
    let may_be_renamed = all.iter().any(|other| {
        record.places[other.place].service == record.places[root.place].service
            && other.sides[BEFORE].read == 0
            && other.sides[AFTER].count * LEAST_FACTOR >= was * request.seconds(AFTER)
    });
    let expected = (was * request.seconds(AFTER)).min(root.sides[BEFORE].read as f64);
    let usual = starts(record.of_side(BEFORE).filter(|one| one.root == root.place));
    let is_lost =
        expected >= ENOUGH_TRACES && was >= LOST_TRAFFIC * now && is_steady(record, &usual);
    (is_lost && !may_be_renamed).then(|| {
        let [was, now] = [was, now].map(|rate| number(60.0 * rate));
        format!(
            "the operation {} gets {now} requests a minute, was {was}: its callers may not reach it",
            record.places.named(root.place)
        )
    })
}

/// By the conventions, a server that answers 401 or 404 has not failed.
fn refusals(record: &Record, root: &Root) -> Option<String> {
    let [was, now] = root.sides.map(|side| ratio(side.refused, side.count));
    let is_known = |side: usize| root.sides[side].read as f64 >= ENOUGH_TRACES;
    let has_baseline = is_known(BEFORE) || root.sides[BEFORE].refused == 0.0;
    (is_known(AFTER) && has_baseline && now - was >= REFUSED_RISE).then(|| {
        let [was, now] = [was, now].map(percent);
        format!(
            "the operation {} refuses {now} of the requests with a status such as 401 or 404, was {was}",
            record.places.named(root.place)
        )
    })
}
