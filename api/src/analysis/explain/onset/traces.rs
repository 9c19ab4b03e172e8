//! Finds the time of a change in the traces that were read. They show what the counts hide: one customer, one message of a
//! failure, or a slight delay.

use std::ops::Range;

use spandrel_model::services::Minute;

use super::super::canary::Canary;
use super::super::changes::{Bar, Change};
use super::super::mix::names_sender;
use super::super::record::{Key, Measure, Observation, Record};
use super::super::statistics::{CERTAIN, LEAST_TRACES, LIKELY, Points, Scale};
use super::super::{AFTER, BEFORE, ExplainRequest, Period};

/// The most steps into which the observations of a measure are divided. Every run of steps is tried.
const MOST_STEPS: usize = 60;
/// Healthy systems have shorter bursts, and the counts show those that matter.
const LEAST_NANOS: u64 = 2 * Minute::NANOS;
/// The first of so many parts of the observations must precede the trouble.
const USUAL_PARTS: usize = 8;
/// A period is worth a comparison of its own if its bounds move by one of so many parts of the requested one.
const MOVED_PARTS: u64 = 10;
/// The time of one message is preferred by this factor, because that of all failures may begin with an unrelated one.
const MESSAGE_ADVANTAGE: f64 = 1.15;

/// A time in which a measure is worse than before, by so many standard errors.
struct Lead {
    period: Period,
    errors: f64,
}

impl Record {
    /// The baseline and the period of the `causes`, or else of the clearest change, unless they are nearly those of the request.
    pub(in super::super) fn suggested_periods(
        &self,
        request: &ExplainRequest,
        causes: &[Change],
    ) -> Option<[Period; 2]> {
        let (first, asked) = (request.periods[BEFORE].start, &request.periods[AFTER]);
        let Period { start, end } = self.time_of_trouble(causes, asked)?;
        let moved = start.0.abs_diff(asked.start.0) + asked.end.since(end);
        // The trouble may have begun in earlier traces that were not read.
        let margin = end.since(start).min(start.since(first)) / 5;
        (moved >= asked.end.since(asked.start) / MOVED_PARTS)
            .then(|| [first..start.minus(margin), start..end])
    }

    /// Trouble begins with its greatest cause, and is over when all causes are.
    fn time_of_trouble(&self, causes: &[Change], asked: &Period) -> Option<Period> {
        let kinds = self.kinds();
        if causes.is_empty() {
            let keys = self.suspect_keys().chain(self.root_keys());
            return clearest(keys.flat_map(|key| self.leads(key, None, &kinds, asked)));
        }
        let mut times = causes
            .iter()
            .map(|one| clearest(self.leads(one.key, Some(one), &kinds, asked)));
        let Period { start, end } = times.next()??;
        let ends = times.map(|time| time.map_or(asked.end, |it| it.end));
        Some(start..ends.fold(end, Ord::max))
    }

    fn leads(
        &self,
        key: Key,
        cause: Option<&Change>,
        kinds: &[Canary],
        asked: &Period,
    ) -> Vec<Lead> {
        // Numbers of calls follow the mix of requests, which is matched only between the periods.
        if key.1.scale() == Scale::Calls {
            return Vec::new();
        }
        let all = self.levelled(key, self.compared(key), |it| !names_sender(it));
        let (all, mut leads) = (self.levelled(key, all, names_sender), Vec::new());
        // The time of a known cause is not stretched to the least length, because it would then begin too early.
        let least_nanos = if cause.is_some() { 0 } else { LEAST_NANOS };
        let mut look_at =
            |sides: &_, bar| leads.extend(self.lead(key, sides, bar, asked, least_nanos));
        look_at(&all, Bar::LEAD);
        let carrier = cause.and_then(|it| {
            it.canary
                .or_else(|| self.carriers(it, &self.compared(key)).first().copied())
        });
        if let Some(value) = carrier {
            let own = |side: &Vec<Observation>| {
                side.iter()
                    .copied()
                    .filter(|one| self.has(one, value))
                    .collect()
            };
            look_at(&all.each_ref().map(own), Bar::LEAD);
        }
        if matches!(key.1, Measure::Time | Measure::Failed) {
            // A customer who shares the trouble of all may have noticed it late.
            let is_suspect = |kind: &&Canary| cause.is_none() || carrier == Some(kind.value);
            for kind in kinds.iter().filter(is_suspect) {
                look_at(&kind.narrow(&all), Bar::KIND);
            }
        }
        if key.1 == Measure::Failed {
            let of_message = |sides| self.lead(key, &sides, Bar::LEAD, asked, least_nanos);
            leads.extend(self.by_message(key).filter_map(of_message).map(|it| Lead {
                errors: it.errors * MESSAGE_ADVANTAGE,
                ..it
            }));
        }
        leads
    }

    fn lead(
        &self,
        key: Key,
        sides: &[Vec<Observation>; 2],
        bar: Bar,
        asked: &Period,
        least_nanos: u64,
    ) -> Option<Lead> {
        let start = |one: &Observation| self.traces[one.trace].planned.found.start;
        let mut all = sides.concat();
        all.sort_by_key(|one| (start(one), one.trace));
        let time = |at: usize| all.get(at).map_or(asked.end, start);
        let run = worst_run(&all, |run| {
            time(run.end) > asked.start && time(run.end).since(time(run.start)) >= least_nanos
        })?;
        let parts = [&all[..run.start], &all[run.clone()], &all[run.end..]];
        let change = self.change_between(key, &[parts[0], parts[1]].map(Vec::from), bar)?;
        let [before, during, since] = parts.map(|part| Points::of(self, part));
        let is_over = asked.end.since(time(run.end)) >= LEAST_NANOS
            && since.mean() < before.mean().midpoint(during.mean())
            && during.errors_from(&since, key.1.scale()) >= CERTAIN;
        let errors = self.errors_between(key, [&before, &during]);
        // The comparison reads more sessions of that time, so they need not be certain yet.
        let is_clear = errors >= LIKELY
            && during.errors_from(&before, key.1.scale()) >= CERTAIN
            && during.len() >= Bar::KIND.canary_traces;
        (change.is_large() && is_clear).then(|| Lead {
            period: time(run.start)..if is_over { time(run.end) } else { asked.end },
            errors,
        })
    }
}

fn clearest(leads: impl IntoIterator<Item = Lead>) -> Option<Period> {
    let best = leads
        .into_iter()
        .max_by(|one, other| one.errors.total_cmp(&other.errors))?;
    Some(best.period)
}

/// The allowed run whose values are highest beside the others, by the likelihood of two Poisson rates. Unlike a sum of
/// squares, that does not overrate two failures in a row.
fn worst_run(
    all: &[Observation],
    is_allowed: impl Fn(&Range<usize>) -> bool,
) -> Option<Range<usize>> {
    let (mut sums, mut total) = (vec![0.0], 0.0);
    for one in all {
        total += one.value().max(0.0).ln_1p();
        sums.push(total);
    }
    let likelihood =
        |sum: f64, count: usize| sum * (sum.max(f64::MIN_POSITIVE) / count as f64).ln();
    let (count, step) = (all.len(), all.len().div_ceil(MOST_STEPS).max(1));
    let first = LEAST_TRACES.max(count / USUAL_PARTS);
    let search = |starts: Range<usize>, ends: Range<usize>, step: usize| {
        let mut best = (likelihood(total, count), None);
        for start in (starts.start.max(first)..starts.end).step_by(step) {
            let ends = ends.start.max(start + LEAST_TRACES)..ends.end.min(count + 1);
            for end in ends.rev().step_by(step) {
                let (sum, inside) = (sums[end] - sums[start], end - start);
                if sum * count as f64 > total * inside as f64 {
                    let fit = likelihood(sum, inside) + likelihood(total - sum, count - inside);
                    if fit > best.0 && is_allowed(&(start..end)) {
                        best = (fit, Some(start..end));
                    }
                }
            }
        }
        best.1
    };
    let rough = search(0..count, 0..usize::MAX, step)?;
    let reach = step.min(MOST_STEPS);
    let near = |at: usize| at.saturating_sub(reach)..at + reach;
    search(near(rough.start), near(rough.end), 1)
}
