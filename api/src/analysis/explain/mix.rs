//! Gives the baseline the period's mix of the requests inside one root operation: of customers, of the paths and GraphQL
//! operations of one endpoint, and of the routes behind a gateway.
//!
//! Other attributes may tell how the program behaved, as a flag or a missed cache does. Their shares are left alone.

use std::collections::BTreeMap;

use spandrel_model::meaning::{GRAPHQL_OPERATION, Request};
use spandrel_model::otlp::visit_attributes;
use spandrel_model::template::{Template, shortened};

use super::changes::LEAST_FACTOR;
use super::measure::Measured;
use super::places::PlaceId;
use super::record::Record;
use super::statistics::{CERTAIN, LEAST_TRACES};
use super::{AFTER, BEFORE};
use crate::analysis::survey::differences::strata::effective_size;
use crate::limits::{MAX_REQUEST_TRAITS, MAX_SURVEYED_TEXT_BYTES};

/// A key names the sender if it ends in one of these words, or in one of them and an ending.
const SENDERS: [&str; 11] = [
    "account",
    "country",
    "customer",
    "merchant",
    "org",
    "organisation",
    "organization",
    "region",
    "tenant",
    "user",
    "workspace",
];
const ENDINGS: [&str; 5] = ["", "id", "name", "plan", "tier"];
/// The standard errors from which a share is matched. Matching the chance differences of many values would waste traces.
const LEAST_ERRORS: f64 = 2.0;
/// Values that have vanished keep so much of their weight. They may be the routes of a service that is silent now.
const LEAST_WEIGHT: f64 = 0.001;

/// The sender of a request and what it asks for, as keys with their values.
pub(super) type Traits = BTreeMap<String, String>;

/// A value that many more requests of a root operation have in the period.
pub(super) struct Shift {
    pub(super) root: PlaceId,
    pub(super) key: String,
    pub(super) value: String,
    pub(super) shares: [f64; 2],
    /// The number of those further requests.
    pub(super) added: f64,
}

impl Measured<'_> {
    pub(super) fn traits(&self, Record { places, values, .. }: &Record) -> Traits {
        let own = values
            .set(self.contexts[self.root].resource)
            .iter()
            .map(|one| values.value(*one));
        let senders = own
            .filter(|one| names_sender(&one.key))
            .take(MAX_REQUEST_TRAITS / 2);
        let mut traits = Traits::from_iter(senders.map(|one| (one.key.clone(), one.text.clone())));
        let routed = self.routed();
        if let Some(at) = routed {
            let place = self.contexts[at].place;
            let (service, name) = (places.service(place), places[place].template.as_str());
            traits.insert("route".to_owned(), format!("{service} {name}"));
        }
        let handler = routed.unwrap_or(self.root);
        let requests = [self.root, handler].map(|at| Request::of(self.contexts[at].message));
        if let Some(request) = requests.iter().find(|one| one.url.is_some()) {
            let path = Template::of(request.path().unwrap_or("/"));
            traits.insert("path".to_owned(), path.as_str().to_owned());
        }
        let mut is_graphql = false;
        let spans = self.contexts.iter().zip(&self.waits.steps);
        for (context, _) in spans.filter(|(_, step)| !step.span.role.is_outgoing()) {
            // Further down, an operation is the choice of a program.
            let is_asked = [self.root, handler].contains(&context.entry);
            // Stored spans are valid. If not, the attributes before the fault are used.
            let _ = visit_attributes(context.message, &mut |key, value| {
                is_graphql |= is_asked && key == "graphql.operation.type";
                let is_sender = traits.len() < MAX_REQUEST_TRAITS && names_sender(key);
                if (is_sender || is_asked && key == GRAPHQL_OPERATION) && !traits.contains_key(key)
                {
                    traits.extend(value.text().map(|text| (key.to_owned(), shortened(&text))));
                }
            });
        }
        if is_graphql {
            traits
                .entry(GRAPHQL_OPERATION.to_owned())
                .or_insert_with(|| "nil".to_owned());
        }
        traits
    }

    /// The span to which a gateway has passed the request. A gateway makes one call, and its name has no route, as
    /// `ingress`, `GET` or `GET /*`.
    fn routed(&self) -> Option<usize> {
        let name = self.waits.steps[self.root].name;
        let spans = self.contexts.iter().zip(&self.waits.steps);
        let mut calls =
            spans.filter(|(one, step)| one.entry == self.root && step.span.role.is_outgoing());
        match (calls.next(), calls.next()) {
            (Some((call, _)), None) if !name.contains('/') || name.ends_with('*') => call.server,
            _ => None,
        }
    }
}

/// Takes `customer.id`, `app.org`, `tenant_id` and `enduserId`, but not `user.cache_hit`.
pub(super) fn names_sender(key: &str) -> bool {
    let without = |text, end: &str| {
        let (rest, own) = <[u8]>::split_at_checked(text, text.len().checked_sub(end.len())?)?;
        own.eq_ignore_ascii_case(end.as_bytes()).then_some(rest)
    };
    let mut stems = ENDINGS
        .iter()
        .filter_map(|end| without(key.as_bytes(), end));
    key.len() <= MAX_SURVEYED_TEXT_BYTES
        && stems.any(|stem| {
            let stem = match stem {
                [stem @ .., b'.' | b'_' | b'-'] => stem,
                _ => stem,
            };
            SENDERS.iter().any(|word| without(stem, word).is_some())
        })
}

impl Record {
    /// Only the traces that have a key are weighed against each other, because an incident may keep others from getting it.
    pub(super) fn weigh_traits(&mut self) {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (at, trace) in self.traces.iter().enumerate() {
            for key in trace.traits.keys().filter(|_| trace.weight > 0.0) {
                groups
                    .entry((trace.root, key.clone()))
                    .or_default()
                    .push(at);
            }
        }
        for ((root, key), members) in groups {
            let traces = members.iter().map(|at| &self.traces[*at]);
            let mix = Mix::of(&Vec::from_iter(traces.map(|one| Member {
                side: one.planned.side,
                value: &one.traits[&key],
                weight: one.weight,
            })));
            self.shifts.extend(mix.shifts(root, &key));
            let factors = mix.factors();
            for (at, factor) in members.into_iter().zip(factors) {
                self.traces[at].weight *= factor;
            }
        }
        self.shifts
            .sort_by(|one, other| other.added.total_cmp(&one.added));
    }
}

/// A request with its value of one key.
pub(super) struct Member<'a> {
    pub(super) side: usize,
    pub(super) value: &'a str,
    pub(super) weight: f64,
}

/// The shares of the values of one key. Values that a period lacks are one class, `None`: new users stand for former ones.
pub(super) struct Mix<'a> {
    /// The side and the class of each member.
    members: Vec<(usize, Option<&'a str>)>,
    shares: BTreeMap<Option<&'a str>, [f64; 2]>,
    totals: [f64; 2],
    sizes: [f64; 2],
}

impl<'a> Mix<'a> {
    pub(super) fn of(members: &[Member<'a>]) -> Self {
        let weights = |side| {
            let own = members.iter().filter(move |one| one.side == side);
            own.map(|one| one.weight)
        };
        let mut counts = BTreeMap::<&str, [usize; 2]>::new();
        for one in members {
            counts.entry(one.value).or_default()[one.side] += 1;
        }
        let mut mix = Self {
            members: Vec::new(),
            shares: BTreeMap::new(),
            totals: [BEFORE, AFTER].map(|side| weights(side).sum()),
            sizes: [BEFORE, AFTER].map(|side| effective_size(weights(side))),
        };
        for &Member {
            side,
            value,
            weight,
        } in members
        {
            let [before, after] = counts[value];
            let class = (before >= LEAST_TRACES && after > 0).then_some(value);
            mix.shares.entry(class).or_default()[side] += weight / mix.totals[side];
            mix.members.push((side, class));
        }
        mix
    }

    /// The standard errors between two shares; 0 if a period lacks the key.
    fn errors(&self, [was, now]: [f64; 2]) -> f64 {
        let [before, after] = self.sizes;
        let pooled = (was * before + now * after) / (before + after);
        let variance = pooled * (1.0 - pooled) * (1.0 / before + 1.0 / after);
        if variance > 0.0 {
            (now - was).abs() / variance.sqrt()
        } else {
            0.0
        }
    }

    /// The factor for the weight of each member; none if no share has changed. The baseline keeps its sum.
    pub(super) fn factors(&self) -> Vec<f64> {
        let has_changed = |shares: &[f64; 2]| self.errors(*shares) >= LEAST_ERRORS;
        if !self.shares.values().any(has_changed) {
            return Vec::new();
        }
        let steady = self.shares.values().filter(|shares| !has_changed(shares));
        let steady = [BEFORE, AFTER].map(|side| steady.clone().map(|one| one[side]).sum::<f64>());
        let factor = |class: Option<&str>| {
            let own = Some(self.shares[&class]).filter(has_changed);
            let [was, now] = own.unwrap_or(steady);
            // A few rare requests cannot stand for many new ones.
            let most = if class.is_none() && own.is_some() {
                1.0
            } else {
                f64::MAX
            };
            (now / was.max(f64::MIN_POSITIVE)).clamp(LEAST_WEIGHT, most)
        };
        let shares = self.shares.iter();
        let sum: f64 = shares.map(|(class, [was, _])| was * factor(*class)).sum();
        let of_member = |&(side, class)| match side {
            BEFORE => factor(class) / sum,
            _ => 1.0,
        };
        self.members.iter().map(of_member).collect()
    }

    fn shifts(&self, root: PlaceId, key: &str) -> impl Iterator<Item = Shift> {
        self.shares.iter().filter_map(move |(class, &[was, now])| {
            let is_notable = now >= LEAST_FACTOR * was && self.errors([was, now]) >= CERTAIN;
            class.filter(|_| is_notable).map(|value| Shift {
                root,
                key: key.to_owned(),
                value: value.to_owned(),
                shares: [was, now],
                added: (now - was) * self.totals[AFTER],
            })
        })
    }
}
