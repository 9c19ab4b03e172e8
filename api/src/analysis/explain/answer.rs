//! Puts the response together, and judges whether the absence of causes is good news.

use spandrel_model::amount::counted;
use spandrel_model::meaning::Role;

use super::causes::{percent, time};
use super::changes::{Change, LEAST_FACTOR, LEAST_RISE};
use super::record::{Measure, Record};
use super::roots::Root;
use super::statistics::{CERTAIN, ENOUGH_TRACES, LEAST_TRACES, LIKELY, Points, effective_size};
use super::{AFTER, BEFORE, ExplainRequest, Notes};
use crate::analysis::survey::differences::narrowing::Narrowing;
use crate::analysis::survey::rounded;
use crate::dto::{CallRow, ExplainedPeriod, Explanation};
use crate::input::time::Instant;
use crate::limits::{MAX_CAUSES, MAX_EXPLAINED_ROOTS, MAX_NAMED_REASONS};

/// The share of the period's traces whose root operations must have been compared.
const LEAST_COMPARED: f64 = 0.5;
/// The share of their rise by which waits must spread to suggest a backlog.
const BACKLOG_SPREAD: f64 = 0.25;
/// The factor by which an operation must be slower for the summary to say so.
const NOTABLY_SLOWER: f64 = 1.1;

/// `silent` has the services that have vanished.
pub(super) fn answer(
    request: &ExplainRequest,
    record: &Record,
    silent: Vec<Change>,
    mut notes: Notes,
) -> Explanation {
    let (mut changes, has_slower_root) = if notes.is_biased {
        Default::default()
    } else {
        compare(record, &mut notes)
    };
    changes.extend(silent);
    record.rank(&mut changes);
    notes.is_cut |= record.is_cut || changes.len() > MAX_CAUSES;
    shorten(&mut changes);
    let roots = record.roots();
    note_gaps(request, record, &roots, &mut notes);
    let (tree, lacks_rows) = record.tree.rows(
        record,
        shown_root(record, &roots, changes.first()),
        &changes,
    );
    let (verdict, summary) = if !changes.is_empty() || has_slower_root {
        (
            "changed",
            tree.first()
                .and_then(effect)
                .unwrap_or_else(|| "Something has changed.".to_owned()),
        )
    } else if notes.has_doubt || !notes.receipt.is_complete() {
        (
            "too_few_traces",
            "Too little could be compared to say whether anything has changed.".to_owned(),
        )
    } else {
        ("unchanged", "Nothing has changed clearly.".to_owned())
    };
    let [baseline, period] = [BEFORE, AFTER].map(|side| ExplainedPeriod {
        from: Instant(request.periods[side].start),
        to: Instant(request.periods[side].end),
        traces: rounded(record.totals[side]),
        read: record.of_side(side).count() as u64,
        with_dropped: notes.with_dropped[side],
    });
    let narrowing = Narrowing(request.query.clone());
    Explanation {
        verdict: verdict.to_owned(),
        summary,
        causes: changes
            .iter()
            .map(|change| record.cause(change, &narrowing))
            .collect(),
        operations: roots
            .iter()
            .take(MAX_EXPLAINED_ROOTS)
            .map(|root| root.row(record, request))
            .collect(),
        tree,
        hints: notes.hints,
        is_estimate: [&baseline, &period]
            .iter()
            .any(|side| side.read != side.traces)
            || !notes.receipt.is_complete(),
        is_cut: notes.is_cut || lacks_rows || roots.len() > MAX_EXPLAINED_ROOTS,
        period,
        baseline,
        receipt: notes.receipt.into(),
    }
}

/// The causes, and whether a root operation is slower without any. Notes the changes that are no causes.
fn compare(record: &Record, notes: &mut Notes) -> (Vec<Change>, bool) {
    let (changes, rearranged) = record.changes(CERTAIN);
    for place in rearranged.into_iter().take(MAX_NAMED_REASONS) {
        notes.hints.push(format!(
            "{} has new or renamed spans below it, and takes no longer",
            named(record, place)
        ));
    }
    for shift in record.shifts.iter().take(MAX_NAMED_REASONS) {
        let ([was, now], root) = (shift.shares.map(percent), named(record, shift.root));
        notes.hints.push(format!(
            "{now} of the requests to {root} have {}={}, was {was}; they were compared with their own kind",
            shift.key, shift.value
        ));
    }
    note_waits(record, notes);
    if !changes.is_empty() {
        return (changes, false);
    }
    if let Some(reason) = likely_cause(record) {
        notes.doubt(reason);
    }
    let slower = slower_root(record);
    notes.hints.extend(slower.clone());
    (changes, slower.is_some())
}

fn named(record: &Record, place: usize) -> String {
    format!(
        "{} of {}",
        record.places.label(place),
        record.places.service(place)
    )
}

/// The large changes of the measures that are no causes.
fn longer(
    record: &Record,
    is_wanted: impl Fn(Role, Measure) -> bool,
) -> impl Iterator<Item = Change> {
    let keys = record
        .observations
        .keys()
        .filter(move |key| is_wanted(record.places[key.0].role, key.1));
    keys.filter_map(|key| record.change(*key, CERTAIN))
        .filter(Change::is_large)
}

fn note_waits(record: &Record, notes: &mut Notes) {
    let waits = longer(record, |role, measure| {
        role == Role::Send && matches!(measure, Measure::Answer(_))
    });
    for Change { key, means, .. } in waits.take(MAX_NAMED_REASONS) {
        let (Measure::Answer(consumer), [was, now]) = (key.1, means.map(time)) else {
            continue;
        };
        notes.hints.push(format!(
            "messages wait {now} for {}, was {was}: a backlog, or a wrong clock",
            named(record, consumer)
        ));
        // A wrong clock adds the same to all waits, and a backlog spreads them.
        let sides = record.sides(key).map(|side| Points::of(record, &side));
        let [usual, spread] = sides.map(|side| side.quantile(0.9) - side.quantile(0.1));
        notes.has_doubt |= spread - usual >= BACKLOG_SPREAD * (means[AFTER] - means[BEFORE]);
    }
}

/// If a root operation takes longer, a sentence about the innermost span that does.
fn slower_root(record: &Record) -> Option<String> {
    let root = longer(record, |role, measure| {
        measure == Measure::Request && role != Role::Receive
    })
    .next()?;
    let parents = longer(record, |_, measure| measure == Measure::Parent);
    let innermost = parents
        .min_by(|one, other| one.means[AFTER].total_cmp(&other.means[AFTER]))
        .unwrap_or(root);
    let (name, [was, now]) = (named(record, innermost.key.0), innermost.means.map(time));
    Some(format!(
        "{name} takes {now}, was {was}, but no span below it accounts for that: its calls may run in turn now"
    ))
}

fn likely_cause(record: &Record) -> Option<String> {
    let (mut changes, _) = record.changes(LIKELY);
    record.rank(&mut changes);
    let cause = record.cause(changes.first()?, &Narrowing(Default::default()));
    Some(format!(
        "this may be chance, so try longer periods or an earlier baseline: {}",
        cause.summary
    ))
}

/// Leaves out the last changes, but the first of a service only if no other is left.
fn shorten(changes: &mut Vec<Change>) {
    let services = changes.chunk_by(|one, other| one.service == other.service);
    let turns = Vec::from_iter(services.flat_map(|own| 0..own.len()));
    let mut kept = Vec::from_iter(0..changes.len());
    kept.sort_by_key(|at| turns[*at]);
    kept.truncate(MAX_CAUSES);
    kept.sort_unstable();
    *changes = kept.into_iter().map(|at| changes[at]).collect();
}

/// The root that has lost most time among those with the first cause. Another one may have lost more by chance.
fn shown_root(record: &Record, roots: &[Root], first: Option<&Change>) -> Option<usize> {
    let affected = first.map_or(&[][..], |change| record.all(change.key));
    let is_affected = |root: &&Root| {
        affected
            .iter()
            .any(|one| record.traces[one.trace].root == root.place)
    };
    roots
        .iter()
        .find(is_affected)
        .or(roots.first())
        .map(|root| root.place)
}

/// Notes what could not be compared.
fn note_gaps(request: &ExplainRequest, record: &Record, roots: &[Root], notes: &mut Notes) {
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
    let [before, after] = [BEFORE, AFTER]
        .map(|side| effective_size(record.of_side(side).map(|one| one.weight)).round());
    if before.min(after) < ENOUGH_TRACES {
        notes.doubt(format!(
            "the traces that can be compared count as {after} in the period and {before} in the baseline, and {ENOUGH_TRACES} each are \
             needed to rule out a change: choose longer periods"
        ));
    }
    note_uncompared_roots(record, roots, notes);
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

/// What the callers of an operation notice.
fn effect(row: &CallRow) -> Option<String> {
    let (before, after) = row.before.zip(row.after)?;
    let takes = format!(
        "takes {}, was {}",
        time(after.total_ms),
        time(before.total_ms)
    );
    let fails = format!(
        "fails in {} of the requests, was {}",
        percent(after.errors),
        percent(before.errors)
    );
    Some(
        match (
            after.errors - before.errors >= LEAST_RISE,
            after.total_ms >= NOTABLY_SLOWER * before.total_ms,
        ) {
            (true, true) => format!("{} {fails}. It {takes}.", row.operation),
            (true, false) => format!("{} {fails}.", row.operation),
            (false, true) => format!("{} {takes}.", row.operation),
            (false, false) => return None,
        },
    )
}
