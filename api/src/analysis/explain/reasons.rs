//! Notes how the spans of a place have failed and who has retried them, for the sentence of a cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use spandrel_model::meaning::{Failure, Meaning};
use spandrel_model::template::{Template, common};

use super::AFTER;
use super::changes::{Bar, Change};
use super::measure::Measured;
use super::places::{PlaceId, Places};
use super::record::{Key, Measure, Observation, Record};
use super::statistics::Points;
use crate::analysis::spans::{Name, beginning};
use crate::limits::MAX_SURVEYED_TEXT_BYTES;

/// The most messages of one place that are tested alone.
const MOST_MESSAGES: usize = 10;

/// The failure of a place in one trace.
pub(super) struct Reason {
    /// The first line of its exception or code; may be empty.
    pub(super) text: String,
    /// The service that has made the failed call again.
    retrier: Option<Name>,
    /// It has ended the request.
    is_fatal: bool,
}

impl Measured<'_> {
    pub(super) fn reasons(&self, places: &Places) -> BTreeMap<PlaceId, Reason> {
        let mut reasons = BTreeMap::new();
        for (at, (step, own)) in self.waits.steps.iter().zip(&self.contexts).enumerate() {
            // The call that has led to the span's request.
            let call = self.waits.steps[own.entry]
                .parent
                .filter(|it| self.waits.steps[*it].span.is_error);
            if !(step.span.is_error || own.entry == at && call.is_some()) {
                continue;
            }
            let reason = reasons.entry(own.place).or_insert_with(|| {
                let fatal = self
                    .fatal
                    .filter(|it| own.entry == at && self.contexts[*it].entry == at);
                let texts = fatal.into_iter().chain([at]).chain(call);
                let text = texts
                    .map(|it| description(self.contexts[it].message))
                    .find(|it| !it.is_empty());
                Reason {
                    text: text.unwrap_or_default(),
                    retrier: None,
                    is_fatal: false,
                }
            });
            reason.is_fatal |= step.is_fatal;
            let repeated = [at]
                .into_iter()
                .chain(call)
                .find(|it| self.waits.steps[*it].attempt.is_some());
            reason.retrier = reason
                .retrier
                .or(repeated.map(|it| places[self.contexts[it].place].service));
        }
        reasons
    }
}

fn description(message: &[u8]) -> String {
    // The sentence names the host already.
    let text = Failure::of(message, &Meaning::default()).description();
    beginning(
        text.lines().next().unwrap_or_default(),
        MAX_SURVEYED_TEXT_BYTES,
    )
    .to_owned()
}

impl Record {
    /// A rise of failures with a message that the baseline lacks. All requests of one customer may be a small share of the calls.
    pub(super) fn new_failure(&self, key: Key, errors: f64) -> Option<Change> {
        let change = self.change(key, Bar::FAINT)?;
        let is_new = self.by_message(key).any(|sides| {
            let [before, after] = sides.map(|side| Points::of(self, &side));
            before.mean() == 0.0 && after.errors_from(&before, key.1.scale()) >= errors
        });
        is_new.then_some(change)
    }

    /// The observations of a key for each frequent message of the period, as if no other failures had happened.
    pub(super) fn by_message(&self, key: Key) -> impl Iterator<Item = [Vec<Observation>; 2]> {
        let message = move |one: &Observation| {
            let reason = self.traces[one.trace].reasons.get(&key.0)?;
            (one.sum > 0.0).then(|| Template::of(&reason.text))
        };
        let (all, mut counts) = (self.compared(key), BTreeMap::<_, usize>::new());
        for text in all[AFTER].iter().filter_map(message) {
            *counts.entry(text).or_default() += 1;
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| Reverse(*count));
        counts
            .into_iter()
            .take(MOST_MESSAGES)
            .map(move |(text, _)| {
                let mut sides = all.clone();
                for one in sides.iter_mut().flatten() {
                    if message(one).as_ref() != Some(&text) {
                        one.sum = 0.0;
                    }
                }
                sides
            })
    }

    /// The end of the sentence of a change. It says what holds for most of the period's spans that show it.
    pub(super) fn reason(&self, change: &Change, after: &[Observation]) -> Option<String> {
        let (place, least) = match change.key {
            (place, Measure::Failed | Measure::Outcome | Measure::Unanswered) => (place, 0.0),
            (_, Measure::Calls(child)) if change.has_risen() => (child, change.means[0].ceil()),
            _ => return None,
        };
        let shown = Vec::from_iter(after.iter().filter(|one| one.value() > least));
        let is_passed_on = change.key.1 == Measure::Outcome;
        let reasons = shown.iter().filter_map(|one| {
            let mut all = self.traces[one.trace].reasons.iter();
            all.find(|(own, reason)| {
                if is_passed_on {
                    reason.is_fatal
                } else {
                    **own == place
                }
            })
        });
        let is_most = |count: usize| 2 * count > shown.len();
        let retriers = Vec::from_iter(reasons.clone().filter_map(|(_, one)| one.retrier));
        let retrier = retriers.first().filter(|_| is_most(retriers.len()));
        if matches!(change.key.1, Measure::Calls(_)) {
            return retrier.map(|_| ", to retry failures".to_owned());
        }
        let mut alike = BTreeMap::<_, Vec<_>>::new();
        for (own, one) in reasons.filter(|(_, one)| !one.text.is_empty()) {
            alike
                .entry((self.places.service(*own), Template::of(&one.text)))
                .or_default()
                .push(&one.text);
        }
        let usual = alike.into_iter().find(|(_, texts)| is_most(texts.len()));
        let clauses = [
            usual
                .as_ref()
                .filter(|_| is_passed_on)
                .map(|((origin, _), _)| format!(", from {origin}")),
            retrier.map(|it| format!(", so {} has to retry", self.places.services.text(*it))),
            usual.map(|((_, template), texts)| {
                format!(": {}", common(texts.into_iter(), &template))
            }),
        ];
        Some(clauses.into_iter().flatten().collect())
    }
}
