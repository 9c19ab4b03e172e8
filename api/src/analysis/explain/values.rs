//! Numbers the attribute values that may carry a change, and the sets of them that spans and resources have.
//!
//! **Invariant.** A value that has no number at its first use never gets one, so a set lacks no value that has a number.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use spandrel_model::otlp::{RawValue, visit_attributes, visit_resource_attributes};

use crate::analysis::spans::Name;
use crate::analysis::survey::differences::attributes::{is_arbitrary, is_symptom};
use crate::input::scope::ScopeInput;
use crate::limits::{MAX_CARRIER_BYTES, MAX_CARRIER_VALUES, MAX_SURVEYED_TEXT_BYTES};

/// The bytes that the tables take for a value or a set, beside its content.
const ENTRY_BYTES: usize = 128;

pub(super) type ValueId = u32;
pub(super) type SetId = u32;

/// What has an attribute.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Owner {
    pub(super) service: Name,
    pub(super) is_resource: bool,
}

pub(super) struct Value {
    pub(super) owner: Owner,
    pub(super) key: String,
    pub(super) text: String,
}

#[derive(Default)]
pub(super) struct Values {
    hasher: RandomState,
    numbers: HashMap<u64, ValueId>,
    /// The number of values of each key, so that ids cannot take all room.
    of_keys: HashMap<u64, usize>,
    all: Vec<Value>,
    value_bytes: usize,
    set_numbers: HashMap<Arc<[ValueId]>, SetId>,
    sets: Vec<Arc<[ValueId]>>,
    pub(super) set_bytes: usize,
}

impl Values {
    /// The set of the attributes of a `Span` or `Resource` message.
    pub(super) fn set_of(&mut self, owner: Owner, message: &[u8]) -> SetId {
        let mut set = Vec::new();
        let visit = if owner.is_resource {
            visit_resource_attributes
        } else {
            visit_attributes
        };
        // Stored spans are valid. If not, the attributes before the fault are used.
        let _ = visit(message, &mut |key, value: RawValue<'_>| {
            value.visit_single(&mut |single| {
                set.extend(
                    single
                        .text()
                        .and_then(|text| self.number(owner, key, &text)),
                );
                true
            });
        });
        set.sort_unstable();
        set.dedup();
        *self
            .set_numbers
            .entry(set.into())
            .or_insert_with_key(|set| {
                self.set_bytes += ENTRY_BYTES + size_of_val(&**set);
                self.sets.push(Arc::clone(set));
                SetId::try_from(self.sets.len() - 1).unwrap_or_default()
            })
    }

    /// The values of a set, in ascending order.
    pub(super) fn set(&self, set: SetId) -> &[ValueId] {
        &self.sets[set as usize]
    }

    pub(super) fn value(&self, value: ValueId) -> &Value {
        &self.all[value as usize]
    }

    pub(super) fn is_in_scope(&self, resource: SetId, scope: &ScopeInput) -> bool {
        let values = self.set(resource).iter().map(|it| self.value(*it));
        scope.admits(|key| Some(&values.clone().find(|it| it.key == key)?.text))
    }

    /// The values of spans by key and text. Of several services, the first counts.
    pub(super) fn of_spans(&self) -> BTreeMap<(&str, &str), ValueId> {
        let mut found = BTreeMap::new();
        for (number, value) in (0..).zip(&self.all).filter(|(_, it)| !it.owner.is_resource) {
            found.entry((&*value.key, &*value.text)).or_insert(number);
        }
        found
    }

    fn number(&mut self, owner: Owner, key: &str, text: &str) -> Option<ValueId> {
        if key.len().max(text.len()) > MAX_SURVEYED_TEXT_BYTES {
            return None;
        }
        let hash = self.hasher.hash_one((owner, key, text));
        if let Some(known) = self.numbers.get(&hash) {
            return Some(*known);
        }
        // A response is the result of a change, and not its reason.
        let is_result = is_symptom(key, text)
            || key.contains(".response") && !key.ends_with(".model")
            || key == "http.status_text";
        if is_result
            || is_arbitrary(key, text)
            || key == "service.name"
            || self.value_bytes >= MAX_CARRIER_BYTES
        {
            return None;
        }
        let of_key = self
            .of_keys
            .entry(self.hasher.hash_one((owner, key)))
            .or_default();
        let number = ValueId::try_from(self.all.len())
            .ok()
            .filter(|_| *of_key < MAX_CARRIER_VALUES)?;
        *of_key += 1;
        self.value_bytes += ENTRY_BYTES + key.len() + text.len();
        self.all.push(Value {
            owner,
            key: key.to_owned(),
            text: text.to_owned(),
        });
        self.numbers.insert(hash, number);
        Some(number)
    }
}
