//! Records which of the traces that are read have each attribute value.

use std::collections::HashMap;

use super::attributes::Attribute;
use super::trace_set::TraceSet;
use crate::limits::MAX_TALLIED_VALUES;

/// The traces with one key and value, in any service or in one service.
#[derive(Debug, Default)]
struct ValueTraces {
    traces: TraceSet,
    /// Hash of the service with this value; 0 if several have it.
    service: u64,
    /// Stored from the second trace on, because most values are ids that occur only once.
    text: Option<Box<Text>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Text {
    pub(super) key: String,
    pub(super) value: String,
    /// `None` for the value in any service.
    pub(super) service: Option<String>,
    pub(super) is_of_resource: bool,
    pub(super) is_part: bool,
}

/// The traces of all values.
///
/// Invariant: after each trace there are at most [`MAX_TALLIED_VALUES`] values.
#[derive(Debug, Default)]
pub(super) struct TracesByValue(HashMap<u64, ValueTraces>);

impl TracesByValue {
    /// Adds the trace that has this place in the plan.
    pub(super) fn add(&mut self, number: usize, attributes: &[Attribute<'_>]) {
        for attribute in attributes {
            for (hash, service) in [
                (attribute.hash, None),
                (attribute.service_hash, Some(attribute.service)),
            ] {
                let tally = self.0.entry(hash).or_insert_with(|| ValueTraces {
                    service: attribute.service_hash,
                    ..ValueTraces::default()
                });
                if tally.service != attribute.service_hash {
                    tally.service = 0;
                }
                tally.traces.insert(number);
                // If only one service has the value, the tally over all services is equal.
                let is_distinct = service.is_some() || tally.service == 0;
                if tally.text.is_none() && is_distinct && tally.traces.len() > 1 {
                    tally.text = Some(Box::new(Text {
                        key: attribute.key.to_owned(),
                        value: attribute.value.to_string(),
                        service: service.map(str::to_owned),
                        is_of_resource: attribute.is_of_resource,
                        is_part: attribute.is_part,
                    }));
                }
            }
        }
        self.forget_rare();
    }

    /// The values that several traces have, in no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Text, TraceSet)> {
        self.0
            .values()
            .filter_map(|tally| Some((tally.text.as_deref()?, tally.traces)))
    }

    /// Removes the rarest values: ids occur in one trace, meaningful values in many.
    fn forget_rare(&mut self) {
        let mut least = 2;
        while self.0.len() > MAX_TALLIED_VALUES {
            self.0.retain(|_, tally| tally.traces.len() >= least);
            least *= 2;
        }
    }
}
