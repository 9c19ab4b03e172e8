//! Describes a change: its sentence, its examples, and the query for its traces.

use std::collections::BTreeSet;

use spandrel_model::meaning::Role;
use spandrel_model::query::Spansets;
use spandrel_model::traceql::quoted;

use super::AFTER;
use super::carriers::VERSION;
use super::changes::Change;
use super::record::{Measure, Observation, Record};
use super::statistics::{Points, Scale, ratio};
use super::values::ValueId;
use crate::analysis::survey::differences::narrowing::Narrowing;
use crate::dto::{Carrier, Cause};

/// Figures that differ by less than this share are about the same.
const SAME_FIGURE: f64 = 0.1;

/// A number with two or more digits that count.
pub(super) fn number(value: f64) -> String {
    let decimals = [10.0, 1.0].iter().filter(|bound| value < **bound).count();
    let text = format!("{value:.decimals$}");
    if decimals == 0 {
        text
    } else {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    }
}

pub(super) fn time(ms: f64) -> String {
    if ms < 1_000.0 {
        number(ms) + " ms"
    } else {
        number(ms / 1_000.0) + " s"
    }
}

fn times(calls: f64) -> String {
    match number(calls) {
        one if one == "1" => "once".to_owned(),
        other => other + " times",
    }
}

pub(super) fn percent(share: f64) -> String {
    number(100.0 * share) + " %"
}

/// Four decimals. More would only lengthen the answer.
pub(super) fn short(value: f64) -> f64 {
    (value * 1e4).round() / 1e4
}

impl Record {
    pub(super) fn sentence_of(&self, change: &Change) -> String {
        self.cause(change, &Narrowing(Spansets::default())).summary
    }

    pub(super) fn cause(&self, change: &Change, narrowing: &Narrowing) -> Cause {
        let (place, measure) = change.key;
        let sides = if change.silent == Some(place) {
            let usual = self
                .all(change.key)
                .iter()
                .filter(|one| self.traces[one.trace].planned.side != AFTER);
            [usual.copied().collect(), Vec::new()]
        } else {
            self.sides_of(change)
        };
        let carriers = self.named_carriers(change, &sides);
        let first = carriers.first().map_or(&[][..], Vec::as_slice);
        let attributes = Vec::from_iter(carriers.iter().map(|values| self.carrier(values, change)));
        let ((kind, unit), means) = (kind_and_unit(change), self.shown_means(change, &sides));
        let inside = carriers
            .first()
            .and_then(|values| self.figure_with(values, change, &sides, means[AFTER]));
        let reason = self.reason(change, &sides[AFTER]).unwrap_or_default();
        let [usual, example] = self.examples(change, sides, first.first().copied());
        let service = self.places.services.text(change.service);
        Cause {
            service: service.to_owned(),
            operation: self.places[change.silent.unwrap_or(place)].name.clone(),
            kind: kind.to_owned(),
            peer: self.peer(change),
            callee: matches!(measure, Measure::Gap(_))
                .then(|| self.places.service(place).to_owned()),
            call: match measure {
                Measure::Calls(child) if change.silent.is_none() => {
                    Some(self.places[child].name.clone())
                }
                _ => None,
            },
            before: short(means[0]),
            after: short(means[1]),
            unit: unit.to_owned(),
            added_ms: short(change.added_ms),
            request_share: short((change.traces / self.totals[AFTER]).min(1.0)),
            summary: format!(
                "{service}: {}{}{}{reason}",
                self.sentence(change, means),
                String::from_iter(attributes.iter().map(clause)),
                inside.unwrap_or_default()
            ),
            attributes,
            query: narrowing.to(&self.query(change, example.as_ref(), first)),
            example: example.map(|one| self.example(&one)),
            baseline_example: usual.map(|one| self.example(&one)),
        }
    }

    fn shown_means(&self, change: &Change, sides: &[Vec<Observation>; 2]) -> [f64; 2] {
        match (change.key.1, change.means) {
            (Measure::Calls(_), [was, now]) if change.silent.is_some() => [0.0, 1.0 - now / was],
            (Measure::Failed | Measure::Unanswered, _) => {
                sides.each_ref().map(|side| self.shown_mean(change, side))
            }
            (_, means) => means,
        }
    }

    fn shown_mean(&self, change: &Change, side: &[Observation]) -> f64 {
        let points = Points::of(self, side);
        // A trace with retries has more calls than others.
        if matches!(change.key.1, Measure::Failed | Measure::Unanswered) {
            ratio(
                points.mean_of(|one| one.value * one.spans),
                points.mean_of(|one| one.spans),
            )
        } else {
            points.mean()
        }
    }

    /// The clause with the figure of the spans that have a carrier, unless that is about the `mean` of all.
    fn figure_with(
        &self,
        carriers: &[ValueId],
        change: &Change,
        sides: &[Vec<Observation>; 2],
        mean: f64,
    ) -> Option<String> {
        let inside = sides[AFTER]
            .iter()
            .filter(|one| carriers.iter().any(|it| self.has(one, *it)));
        let own = self.shown_mean(change, &Vec::from_iter(inside.copied()));
        let text = match change.key.1.scale() {
            Scale::Time => time(own),
            Scale::Calls => times(own),
            Scale::Share | Scale::Failures => percent(own),
        };
        ((own - mean).abs() > SAME_FIGURE * mean).then(|| format!(" ({text} there)"))
    }

    /// `values` has at least one.
    fn carrier(&self, values: &[ValueId], change: &Change) -> Carrier {
        let value = self.values.value(values[0]);
        let other = Some(value.owner.service).filter(|service| *service != change.service);
        Carrier {
            key: value.key.clone(),
            value: value.text.clone(),
            other_values: values[1..]
                .iter()
                .map(|it| self.values.value(*it).text.clone())
                .collect(),
            service: other.map(|service| self.places.services.text(service).to_owned()),
        }
    }

    fn peer(&self, change: &Change) -> Option<String> {
        let (places, (place, measure)) = (&self.places, change.key);
        match (measure, change.silent) {
            (Measure::Wait(producer), _) => Some(places.service(producer).to_owned()),
            (_, Some(silent)) => (silent != place).then(|| places.service(place).to_owned()),
            (Measure::Gap(caller), _) if caller == change.service => {
                Some(places.service(place).to_owned())
            }
            (Measure::Gap(caller), _) => Some(places.services.text(caller).to_owned()),
            (Measure::Calls(child), _) => places.peer(child),
            _ => places.peer(place),
        }
    }

    fn sentence(&self, change: &Change, means: [f64; 2]) -> String {
        let (places, (place, measure)) = (&self.places, change.key);
        let (name, service) = (places.label(place), places.service(place));
        let ([share_was, share], [time_was, time]) = (means.map(percent), means.map(time));
        let (was, now) = (number(means[0]), times(means[1]));
        let calls = if places[place].role == Role::Send {
            "messages"
        } else {
            "calls"
        };
        match (measure, change.silent) {
            (Measure::Wait(producer), Some(_)) => format!(
                "{name} has no span for {share} of the messages that it used to get from {}",
                places.service(producer)
            ),
            (Measure::Wait(producer), None) => format!(
                "messages from {} wait {time} for {name}, was {time_was}",
                places.service(producer)
            ),
            (Measure::Parent, _) => format!(
                "{name} waits longer for its calls, which may run in turn now: it takes {time}, was {time_was}"
            ),
            (_, Some(silent)) if silent == place => {
                let job = match places[place].role {
                    Role::Work => "; a job that has ended looks the same",
                    _ => "",
                };
                let part = if means[AFTER] < 1.0 {
                    format!("{share} of ")
                } else {
                    String::new()
                };
                format!("{name} has stopped, and the service has no spans in {part}the period{job}")
            }
            (_, Some(silent)) => format!(
                "{} has no span for {share} of the {calls} from {service}, was {share_was}",
                places.label(silent)
            ),
            (Measure::Unanswered, _) => {
                format!("no span answers {name} in {share} of the {calls}, was {share_was}")
            }
            (Measure::Outcome, _) => {
                format!("{name} passes a failure on in {share} of the calls, was {share_was}")
            }
            (Measure::Calls(child), _) if now == "once" => {
                format!("{name} calls {} once, was {was} times", places.label(child))
            }
            (Measure::Failed, _) => {
                format!("{name} fails in {share} of the calls, was {share_was}")
            }
            (Measure::Calls(child), _) => {
                format!("{name} calls {} {now}, was {was}", places.label(child))
            }
            (Measure::Gap(caller), _) => format!(
                "the hop from {} to {name} of {service} takes {time}, was {time_was}",
                places.services.text(caller)
            ),
            _ if self
                .measures(place)
                .any(|one| matches!(one, Measure::Calls(_))) =>
            {
                format!("{name} itself takes {time}, was {time_was}")
            }
            _ => format!("{name} takes {time}, was {time_was}"),
        }
    }

    /// The median of the period's spans that show the change, and that of the baseline's spans under the same root.
    fn examples(
        &self,
        change: &Change,
        [mut before, mut after]: [Vec<Observation>; 2],
        carrier: Option<ValueId>,
    ) -> [Option<Observation>; 2] {
        let middle = change.means[0].midpoint(change.means[1]);
        let shows = |one: &Observation| (one.value() > middle) == change.has_risen();
        let prefer = |all: &mut Vec<Observation>, is_good: &dyn Fn(&Observation) -> bool| {
            if all.iter().any(is_good) {
                all.retain(is_good);
            }
        };
        let median = |mut all: Vec<Observation>| {
            all.sort_by(|one, other| one.value().total_cmp(&other.value()));
            all.get(all.len() / 2).copied()
        };
        prefer(&mut after, &shows);
        prefer(&mut after, &|one| {
            carrier.is_some_and(|value| self.has(one, value))
        });
        if change.key.1 == Measure::Failed {
            // A request that has recovered does not show the harm.
            let roots = BTreeSet::from_iter(after.iter().map(|one| self.traces[one.trace].root));
            let failed = BTreeSet::from_iter(
                roots
                    .into_iter()
                    .flat_map(|root| self.failed_traces((root, Measure::Outcome))),
            );
            prefer(&mut after, &|one| failed.contains(&one.trace));
        }
        let example = median(after);
        prefer(&mut before, &|one| !shows(one));
        prefer(&mut before, &|one| {
            example.is_some_and(|it| self.traces[it.trace].root == self.traces[one.trace].root)
        });
        prefer(&mut before, &|one| {
            !self.traces[one.trace].planned.found.has_failed()
        });
        [median(before), example]
    }

    /// It finds the example. TraceQL knows no own time, so it may find traces in which the spans only waited too.
    fn query(
        &self,
        change: &Change,
        example: Option<&Observation>,
        carriers: &[ValueId],
    ) -> String {
        let (places, (place, measure)) = (&self.places, change.key);
        let of_service = |service| {
            format!(
                "resource.service.name = {}",
                quoted(places.services.text(service))
            )
        };
        let (mut own, mut elsewhere) = (places.conditions(place), None);
        if let Some((number, example)) = carriers
            .first()
            .copied()
            .zip(example)
            .filter(|(value, example)| self.has(example, *value))
        {
            let value = self.values.value(number);
            let equals = |it: &ValueId| {
                format!(
                    "any.{} = {}",
                    quoted(&value.key),
                    quoted(&self.values.value(*it).text)
                )
            };
            let condition = format!(
                " && ({})",
                Vec::from_iter(carriers.iter().map(equals)).join(" || ")
            );
            if [0, 2]
                .iter()
                .any(|at| self.values.set(example.sets[*at]).contains(&number))
            {
                own += &condition;
            } else {
                elsewhere = Some(of_service(value.owner.service) + &condition);
            }
        }
        let middle = change.means[0].midpoint(change.means[1]);
        let long = if middle < 10.0 {
            format!("duration >= {}us", (middle * 1e3).floor())
        } else {
            format!("duration >= {}ms", middle.floor())
        };
        let query = match (measure, change.silent, example) {
            (.., None) => format!("{{ {own} }}"),
            (_, Some(silent), _) => format!("{{ {} }} !< {{ {own} }}", places.conditions(silent)),
            (Measure::Time | Measure::Parent, ..) => format!("{{ {own} && {long} }}"),
            (Measure::Gap(caller), ..) => {
                format!("{{ {} && {long} }} > {{ {own} }}", of_service(caller))
            }
            (Measure::Failed | Measure::Outcome, _, Some(example)) if example.is_error => {
                format!("{{ {own} && status = error }}")
            }
            (Measure::Failed, ..) => format!("{{ status = error }} > {{ {own} }}"),
            (Measure::Calls(child), ..) if change.has_risen() => format!(
                "{{ {own} }} > {{ {} }} | count() > {}",
                places.conditions(child),
                middle.floor()
            ),
            (Measure::Calls(child), _, Some(example)) if example.sum == 0.0 => {
                format!("{{ {} }} !< {{ {own} }}", places.conditions(child))
            }
            _ => format!("{{ {own} }}"),
        };
        elsewhere
            .into_iter()
            .fold(query, |query, other| format!("({query}) && {{ {other} }}"))
    }
}

fn kind_and_unit(change: &Change) -> (&'static str, &'static str) {
    match change.key.1 {
        _ if change.silent.is_some() => ("silent", "share"),
        Measure::Unanswered => ("silent", "share"),
        Measure::Failed | Measure::Outcome => ("errors", "share"),
        Measure::Calls(_) if change.has_risen() => ("more_calls", "calls"),
        Measure::Calls(_) => ("fewer_calls", "calls"),
        Measure::Gap(_) | Measure::Wait(_) => ("gap", "ms"),
        _ => ("slower", "ms"),
    }
}

fn clause(
    Carrier {
        key,
        value,
        other_values,
        service,
    }: &Carrier,
) -> String {
    let of = service
        .as_ref()
        .map(|service| format!(" of {service}"))
        .unwrap_or_default();
    let value = other_values
        .iter()
        .fold(value.clone(), |all, next| format!("{all} or {next}"));
    match key.as_str() {
        VERSION => format!(", in version {value}{of}"),
        "k8s.pod.name" => format!(", on pod {value}{of}"),
        _ => format!(", with {key}={value}{of}"),
    }
}
