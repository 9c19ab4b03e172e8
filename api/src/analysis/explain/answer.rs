//! Puts the response together, and judges whether the absence of causes is good news.

use std::collections::{BTreeMap, BTreeSet};

use super::causes::{percent, time};
use super::changes::{Bar, Change, LEAST_RISE};
use super::places::PlaceId;
use super::queues::Delay;
use super::record::{Measure, Record};
use super::roots::Root;
use super::statistics::{CERTAIN, ENOUGH_TRACES, LIKELY, Scale};
use super::{AFTER, BEFORE, Compared, ExplainRequest, Notes, doubts};
use crate::analysis::survey::differences::narrowing::Narrowing;
use crate::analysis::survey::rounded;
use crate::dto::{CallRow, ExplainedPeriod, Explanation};
use crate::input::time::Instant;
use crate::limits::{MAX_CAUSES, MAX_EXPLAINED_ROOTS, MAX_NAMED_REASONS};

/// The factor by which an operation must be slower for the summary to say so.
const NOTABLY_SLOWER: f64 = Bar::SLIGHT.factor;

/// `silent` has the services that have vanished.
pub(super) fn answer(
    request: &ExplainRequest,
    record: &Record,
    silent: Vec<Change>,
    mut notes: Notes,
) -> Compared {
    let mut changes = if notes.is_biased {
        silent
    } else {
        compare(request, record, silent, &mut notes)
    };
    record.rank(&mut changes);
    notes.is_cut |= record.is_cut || changes.len() > MAX_CAUSES;
    shorten(&mut changes);
    let roots = record.roots();
    doubts::note(request, record, &roots, &changes, &mut notes);
    let root = shown_root(record, &roots, changes.first());
    let (tree, lacks_rows) = record.tree.rows(record, root, &changes);
    let may_fail = request.operation.is_some() || fails_more(record, root, &changes);
    let may_be_slower = takes_longer(record, root, &changes);
    let top = tree.first().filter(|_| !notes.is_biased);
    let effect = top.and_then(|row| effect(row, [may_fail, may_be_slower]));
    let has_vanished = record.totals[AFTER] == 0.0 && record.totals[BEFORE] >= ENOUGH_TRACES;
    notes.has_stopped |= has_vanished && notes.receipt.is_complete() && !notes.is_biased;
    let (verdict, summary) = verdict(request, record, &changes, effect, &notes);
    let [baseline, period] = [BEFORE, AFTER].map(|side| ExplainedPeriod {
        from: Instant(request.periods[side].start),
        to: Instant(request.periods[side].end),
        traces: rounded(record.totals[side]),
        read: record.of_side(side).count() as u64,
        with_dropped: notes.with_dropped[side],
    });
    let mut blamed = changes.iter().flat_map(|change| record.all(change.key));
    let is_crossed = blamed.any(|one| !record.values.is_in_scope(one.sets[0], &request.scope));
    let narrowing = Narrowing::new(
        request.query.clone(),
        request.scope.condition().ok().filter(|_| is_crossed),
    );
    let ([calls, callers], lacks_calls) = record
        .calls
        .as_ref()
        .map(|it| it.rows(record))
        .unwrap_or_default();
    let answer = Explanation {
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
        calls,
        callers,
        is_onset: false,
        is_over: false,
        also_unusual: None,
        has_stopped: notes.has_stopped,
        is_biased: notes.is_biased,
        hints: notes.hints,
        is_estimate: [&baseline, &period]
            .iter()
            .any(|side| side.read != side.traces)
            || !notes.receipt.is_complete(),
        is_cut: notes.is_cut || lacks_rows || lacks_calls || roots.len() > MAX_EXPLAINED_ROOTS,
        period,
        baseline,
        receipt: notes.receipt.into(),
    };
    let may_move = request.finds_onset && !notes.is_biased && !notes.has_stopped;
    Compared {
        answer,
        has_suspicion: notes.has_suspicion,
        suggested: may_move
            .then(|| record.suggested_periods(request, &changes))
            .flatten(),
    }
}

/// The verdict and its sentences. `effect` is what the callers notice.
fn verdict(
    request: &ExplainRequest,
    record: &Record,
    causes: &[Change],
    effect: Option<String>,
    notes: &Notes,
) -> (&'static str, String) {
    let (verdict, sentence) = if let Some(first) = causes.first() {
        let service = record.places.services.text(first.service);
        let unnoticed = effect.is_none().then(|| match first.silent {
            Some(_) => format!("Spans of {service} are missing."),
            None => format!("Something has changed in {service}."),
        });
        ("changed", common_peer(record, causes).or(unnoticed))
    } else if !notes.has_doubt && notes.receipt.is_complete() {
        let summary = match &notes.slower_root {
            Some(figures) => format!("No span has changed much, but {figures}."),
            None => "Nothing has changed clearly.".to_owned(),
        };
        return ("unchanged", summary);
    } else if notes.has_stopped {
        let sentence = if request.query.is_everything() {
            "Traces have stopped arriving."
        } else {
            "No more traces meet these conditions."
        };
        ("too_few_traces", Some(sentence.to_owned()))
    } else if doubts::sizes(record)
        .iter()
        .any(|size| *size < ENOUGH_TRACES)
    {
        let sentence = "Too little could be compared to say whether anything has changed.";
        ("too_few_traces", Some(sentence.to_owned()))
    } else {
        let sentence = "No cause was found, but an incident cannot be ruled out.";
        ("too_few_traces", Some(sentence.to_owned()))
    };
    (
        verdict,
        Vec::from_iter(effect.into_iter().chain(sentence)).join(" "),
    )
}

/// A database or a host without spans can only be blamed through its callers.
fn common_peer(record: &Record, causes: &[Change]) -> Option<String> {
    let mut callers = BTreeMap::<_, BTreeSet<_>>::new();
    for one in causes
        .iter()
        .filter(|one| matches!(one.key.1, Measure::Time | Measure::Failed))
    {
        if let Some(peer) = record.places.peer(one.key.0) {
            callers.entry(peer).or_default().insert(one.service);
        }
    }
    let (peer, services) = callers.iter().max_by_key(|(_, services)| services.len())?;
    (services.len() > 1).then(|| {
        format!(
            "The calls of {} services to {peer} have changed, so look there first.",
            services.len()
        )
    })
}

/// Adds the other causes to the silent services, and notes the changes that are no causes.
fn compare(
    request: &ExplainRequest,
    record: &Record,
    silent: Vec<Change>,
    notes: &mut Notes,
) -> Vec<Change> {
    let (mut causes, rearranged) = record.changes(Bar::CAUSE);
    note_harmless(record, rearranged, notes);
    let likely = of_few_requests(record, &causes, LIKELY);
    let few = if likely.is_empty() {
        Vec::new()
    } else {
        of_few_requests(record, &causes, CERTAIN)
    };
    let (slower, known) = (record.slower_root(), [&causes[..], &few].concat());
    causes.extend(slower.iter().flat_map(|root| record.parts_of(root, &known)));
    causes.extend(silent);
    // A consumer that waits for a slow service falls behind, so queues are blamed last.
    let queues = of_queues(request, record, notes);
    if causes.is_empty() {
        causes = queues;
    } else {
        let is_news = |one: &&Change| {
            !causes
                .iter()
                .any(|it| it.silent.is_some() && it.service == one.service)
        };
        let others = queues.iter().filter(is_news).take(MAX_NAMED_REASONS);
        notes.hints.extend(
            others.map(|one| format!("this may follow from a cause: {}", record.sentence_of(one))),
        );
    }
    // These come after the queues, because they are too small to explain a backlog.
    causes.extend(few);
    if causes.is_empty() {
        note_suspicions(record, likely, slower, notes);
    }
    causes
}

/// Notes the renamed spans, and the other mix of requests.
fn note_harmless(record: &Record, rearranged: BTreeSet<PlaceId>, notes: &mut Notes) {
    for place in rearranged.into_iter().take(MAX_NAMED_REASONS) {
        let place = record.places.named(place);
        notes.hints.push(format!(
            "the operation {place} has new or renamed spans below it, and takes no longer"
        ));
    }
    for shift in record.shifts.iter().take(MAX_NAMED_REASONS) {
        let ([was, now], root) = (shift.shares.map(percent), record.places.named(shift.root));
        notes.hints.push(format!(
            "{now} of the requests to {root} have {}={}, was {was}; they were compared with their own kind",
            shift.key, shift.value
        ));
    }
}

/// The changes that hardly move the mean of all requests. A measure that is already a cause is not repeated.
fn of_few_requests(record: &Record, causes: &[Change], errors: f64) -> Vec<Change> {
    let kinds = record.kinds();
    let keys = record.suspect_keys().filter(|key| {
        matches!(key.1, Measure::Time | Measure::Failed) && causes.iter().all(|it| it.key != *key)
    });
    let of_key = |key| {
        let mut found = record.changes_among(&kinds, key, errors);
        if found.is_empty() && key.1 == Measure::Failed {
            found.extend(record.new_failure(key, errors));
        }
        found
    };
    keys.flat_map(of_key).collect()
}

/// The backlogs, and the consumers without one that miss messages. Notes the other waits that have grown.
fn of_queues(request: &ExplainRequest, record: &Record, notes: &mut Notes) -> Vec<Change> {
    let waits = record.longer_waits().into_iter();
    let (backlogs, others): (Vec<_>, _) = waits.partition(|one| one.1 == Delay::Backlog);
    for (change, delay) in others.iter().take(MAX_NAMED_REASONS) {
        let ([was, now], consumer) = (change.means.map(time), record.places.named(change.key.0));
        let reason = match delay {
            Delay::Unclear => "a backlog, or several wrong clocks",
            _ => "a fixed delay, or a wrong clock",
        };
        notes.has_doubt |= *delay == Delay::Unclear;
        notes.hints.push(format!(
            "messages wait {now} for {consumer}, was {was}: {reason}"
        ));
    }
    let mut missed = record.missed_messages(request);
    missed.retain(|one| {
        backlogs
            .iter()
            .all(|(backlog, _)| backlog.key.0 != one.key.0)
    });
    backlogs
        .into_iter()
        .map(|(change, _)| change)
        .chain(missed)
        .collect()
}

/// Notes the changes that are too uncertain or too small for a cause.
fn note_suspicions(record: &Record, few: Vec<Change>, slower: Option<Change>, notes: &mut Notes) {
    let (mut likely, _) = record.changes(Bar::SUSPICION);
    if likely.is_empty() {
        likely = few;
    }
    record.rank(&mut likely);
    notes.has_suspicion = !likely.is_empty() || slower.is_some();
    if let Some(change) = likely.first() {
        let sentence = record.sentence_of(change);
        notes.doubt(format!(
            "this may be chance, so try longer periods or an earlier baseline: {sentence}"
        ));
    }
    if let Some(root) = slower {
        let ([was, now], name) = (root.means.map(time), record.places.named(root.key.0));
        let figures = format!("{name} takes {now}, was {was}");
        notes.hints.push(format!(
            "the operation {figures}, but no span has changed enough to be a cause"
        ));
        notes.slower_root = Some(figures);
        notes.has_doubt |= root.is_much_slower();
    }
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

/// Whether there is more than chance behind further failures of a root.
fn fails_more(record: &Record, root: Option<usize>, causes: &[Change]) -> bool {
    let rise = |root| record.change((root, Measure::Outcome), Bar::SUSPICION);
    let mut scales = causes.iter().map(|one| one.key.1.scale());
    scales.any(|scale| scale == Scale::Failures) || root.and_then(rise).is_some()
}

/// The same for its duration.
fn takes_longer(record: &Record, root: Option<usize>, causes: &[Change]) -> bool {
    let rise = |root| record.change((root, Measure::Request), Bar::NOTICEABLE);
    let mut scales = causes.iter().map(|one| one.key.1.scale());
    scales.any(|scale| matches!(scale, Scale::Time | Scale::Calls)) || root.and_then(rise).is_some()
}

/// The sentence about the callers of an operation. It names only what is more than chance.
fn effect(row: &CallRow, [may_fail, may_be_slower]: [bool; 2]) -> Option<String> {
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
            may_fail && after.errors - before.errors >= LEAST_RISE,
            may_be_slower && after.total_ms >= NOTABLY_SLOWER * before.total_ms,
        ) {
            (true, true) => format!("{} {fails}. It {takes}.", row.operation),
            (true, false) => format!("{} {fails}.", row.operation),
            (false, true) => format!("{} {takes}.", row.operation),
            (false, false) => return None,
        },
    )
}
