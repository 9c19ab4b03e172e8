//! Counts attribute values in the selected traces and in the others.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use super::attributes::Attribute;
use crate::dto::DifferingAttribute;
use crate::limits::{MAX_DIFFERENCES, MAX_TALLIED_VALUES, MIN_DIFFERENCE};

/// The set that a trace belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Selected = 0,
    Others = 1,
}

/// The traces with one key and value, in any service or in one service.
#[derive(Debug, Default)]
struct ValueTraces {
    /// Weighted number of traces, by side.
    weights: [f64; 2],
    traces: u32,
    /// The trace that was counted last.
    last: u32,
    /// A sum over the traces with this value. Two values in the same traces have the same sum.
    fingerprint: u64,
    /// Hash of the service with this value; 0 if several have it.
    service: u64,
    /// Stored from the second trace on, because most values are ids that occur only once.
    text: Option<Box<Text>>,
}

#[derive(Debug)]
struct Text {
    key: String,
    value: String,
    service: String,
    is_of_resource: bool,
    is_of_one_service: bool,
}

/// The counts of all values.
///
/// Invariant: after each trace there are at most [`MAX_TALLIED_VALUES`] values.
#[derive(Debug)]
pub(super) struct TracesByValue {
    hasher: RandomState,
    values: HashMap<u64, ValueTraces>,
    totals: [f64; 2],
    read: [u64; 2],
    traces: u32,
}

impl TracesByValue {
    pub(super) fn new(hasher: RandomState) -> Self {
        Self {
            hasher,
            values: HashMap::new(),
            totals: [0.0; 2],
            read: [0; 2],
            traces: 0,
        }
    }

    /// Number of traces counted on a side.
    pub(super) fn read(&self, side: Side) -> u64 {
        self.read[side as usize]
    }

    /// Adds a trace with a weight.
    pub(super) fn add(&mut self, side: Side, weight: f64, attributes: &[Attribute<'_>]) {
        self.totals[side as usize] += weight;
        self.read[side as usize] += 1;
        self.traces += 1;
        let trace = self.traces;
        let mark = self.hasher.hash_one(trace);
        for attribute in attributes {
            for (hash, is_of_one_service) in
                [(attribute.hash, false), (attribute.service_hash, true)]
            {
                let tally = self.values.entry(hash).or_default();
                if tally.traces == 0 {
                    tally.service = attribute.service_hash;
                } else if tally.service != attribute.service_hash {
                    tally.service = 0;
                }
                if tally.last == trace {
                    continue;
                }
                tally.last = trace;
                tally.traces += 1;
                tally.weights[side as usize] += weight;
                tally.fingerprint = tally.fingerprint.wrapping_add(mark);
                if tally.traces == 2 {
                    tally.text = Some(Box::new(Text {
                        key: attribute.key.to_owned(),
                        value: attribute.value.to_string(),
                        service: attribute.service.to_owned(),
                        is_of_resource: attribute.is_of_resource,
                        is_of_one_service,
                    }));
                }
            }
        }
        self.forget_rare();
    }

    /// Removes the rarest values: ids occur in one trace, meaningful values in many.
    fn forget_rare(&mut self) {
        let mut least = 2;
        while self.values.len() > MAX_TALLIED_VALUES {
            self.values.retain(|_, tally| tally.traces >= least);
            least *= 2;
        }
    }

    /// The least difference that is not likely to be chance: with `n` traces, shares vary by about the square root of
    /// `1 / n`.
    fn least_difference(&self) -> f64 {
        let read = u32::try_from(self.read(Side::Selected)).unwrap_or(u32::MAX);
        MIN_DIFFERENCE.max(f64::from(read.max(1)).sqrt().recip())
    }

    /// The attributes that are more frequent in the selected traces, the greatest difference first. Attributes that
    /// only say that something failed are last.
    pub(super) fn differences(&self) -> Vec<DifferingAttribute> {
        let share = |tally: &ValueTraces, side: Side| {
            let side = side as usize;
            if self.totals[side] > 0.0 {
                tally.weights[side] / self.totals[side]
            } else {
                0.0
            }
        };
        let least = self.least_difference();
        let mut found: Vec<(&Text, &ValueTraces, f64, f64)> = self
            .values
            .values()
            .filter_map(|tally| {
                let text = tally.text.as_deref()?;
                // If only one service has the value, the tally over all services is equal.
                let is_of_several = !text.is_of_one_service && tally.service == 0;
                let (selected, others) = (share(tally, Side::Selected), share(tally, Side::Others));
                let differs = selected - others > least;
                (differs && (text.is_of_one_service || is_of_several))
                    .then_some((text, tally, selected, others))
            })
            .collect();
        found.sort_by(|one, other| {
            let rank = |(text, ..): &(&Text, &ValueTraces, f64, f64)| {
                let is_of_resource = Reverse(text.is_of_resource);
                let names_program = Reverse(names_program(&text.key));
                (
                    names_program,
                    is_of_resource,
                    text.key.len(),
                    text.is_of_one_service,
                )
            };
            let symptom = is_symptom(&one.0.key).cmp(&is_symptom(&other.0.key));
            let weight = |(text, _, selected, others): &(&Text, &ValueTraces, f64, f64)| {
                let bonus = if names_program(&text.key) {
                    PROGRAM_BONUS
                } else {
                    0.0
                };
                selected - others + bonus
            };
            let difference = weight(other).total_cmp(&weight(one));
            let texts = |text: &Text| (text.key.clone(), text.value.clone(), text.service.clone());
            symptom
                .then(difference)
                .then_with(|| rank(one).cmp(&rank(other)))
                .then_with(|| texts(one.0).cmp(&texts(other.0)))
        });
        let mut told = HashSet::new();
        found
            .into_iter()
            .filter(|(_, tally, ..)| told.insert(tally.fingerprint))
            .take(MAX_DIFFERENCES)
            .map(
                |(text, _, selected_share, other_share)| DifferingAttribute {
                    key: text.key.clone(),
                    value: text.value.clone(),
                    service: text.is_of_one_service.then(|| text.service.clone()),
                    selected_share,
                    other_share,
                },
            )
            .collect()
    }
}

/// Extra weight of attributes that name the program. In a sample of 200 traces, the zone of a faulty release differs
/// nearly as much as its version.
const PROGRAM_BONUS: f64 = 0.1;

/// Attributes that name the program. Developers change them, and the hosts, images and ids of processes change with
/// them.
fn names_program(key: &str) -> bool {
    matches!(key, "service.version" | "service.name")
}

/// Whether an attribute says that something failed, rather than why.
fn is_symptom(key: &str) -> bool {
    key == "error"
        || key.starts_with("error.")
        || key.starts_with("exception.")
        || key.starts_with("otel.status_")
        || key.ends_with("status_code")
}
