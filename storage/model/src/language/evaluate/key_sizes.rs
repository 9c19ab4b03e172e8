//! Adds up the bytes of attributes by their keys, for the spans of one page or one frame.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::fields::Nested;
use crate::limits::MAX_COST_ROWS;
use crate::otlp::parts::{RawPair, repeated};
use crate::otlp::{RawContext, number};
use crate::series::Cost;
use crate::varint::varint_len;

/// Stands for a key, so that the values of a column need no lookup. The default is that of the keys past the limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyNumber(usize);

/// The cost of a key, and the last row that had it.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    cost: Cost,
    last_row: Option<usize>,
}

/// The cost of each key. A source adds its rows in order, so that a span counts once for a key that it has several times.
#[derive(Debug)]
pub struct KeySizes {
    /// For each row the number of spans that it stands for; 0 if it does not count.
    weights: Vec<f64>,
    numbers: HashMap<Box<[u8]>, KeyNumber, FixedState>,
    /// By [`KeyNumber`].
    slots: Vec<Slot>,
}

impl KeySizes {
    pub(super) fn new(weights: Vec<f64>) -> Self {
        Self {
            weights,
            numbers: HashMap::default(),
            slots: vec![Slot::default()],
        }
    }

    /// The number of a key, which it gets unless it has one.
    pub fn number(&mut self, key: &[u8]) -> KeyNumber {
        if let Some(known) = self.numbers.get(key) {
            return *known;
        }
        if self.numbers.len() >= MAX_COST_ROWS {
            return KeyNumber::default();
        }
        let number = KeyNumber(self.slots.len());
        self.slots.push(Slot::default());
        self.numbers.insert(key.into(), number);
        number
    }

    fn weight(&self, row: usize) -> Option<f64> {
        self.weights.get(row).copied().filter(|it| *it > 0.0)
    }

    /// Adds an attribute that takes `bytes` in its message. Each of them takes `disk_per_byte` on disk.
    #[allow(clippy::cast_precision_loss)] // far fewer than 2^52 bytes
    pub fn add(&mut self, row: usize, (key, bytes): (KeyNumber, usize), disk_per_byte: f64) {
        let Some((weight, slot)) = self.weight(row).zip(self.slots.get_mut(key.0)) else {
            return;
        };
        let is_first = slot.last_row.replace(row) != Some(row);
        slot.cost += Cost {
            spans: if is_first { weight } else { 0.0 },
            bytes: weight * bytes as f64,
            disk_bytes: weight * bytes as f64 * disk_per_byte,
        };
    }

    /// Adds the attributes of an event or a link.
    pub fn add_nested(&mut self, row: usize, nested: (Nested, &[u8]), disk_per_byte: f64) {
        let field = match nested.0 {
            Nested::Event => number::EVENT_ATTRIBUTES,
            Nested::Link => number::LINK_ATTRIBUTES,
        };
        self.add_pairs(row, repeated(nested.1, field), disk_per_byte);
    }

    /// Adds the attributes of a span, its events and its links.
    pub fn add_span(&mut self, row: usize, span: &[u8], disk_per_byte: f64) {
        self.add_pairs(row, repeated(span, number::SPAN_ATTRIBUTES), disk_per_byte);
        for nested in [Nested::Event, Nested::Link] {
            for message in nested.messages(span) {
                self.add_nested(row, (nested, message), disk_per_byte);
            }
        }
    }

    fn add_pairs<'a>(
        &mut self,
        row: usize,
        messages: impl Iterator<Item = &'a [u8]>,
        disk_per_byte: f64,
    ) {
        if self.weight(row).is_none() {
            return;
        }
        for (key, bytes) in messages.filter_map(sized_key) {
            let key = self.number(key);
            self.add(row, (key, bytes), disk_per_byte);
        }
    }

    /// The keys that a counted row has, in the order of their first use. `None` stands for those past the limit.
    pub(super) fn costs(&self) -> impl Iterator<Item = (Option<&[u8]>, Cost)> {
        let mut keys = vec![None; self.slots.len()];
        for (key, number) in &self.numbers {
            if let Some(place) = keys.get_mut(number.0) {
                *place = Some(&**key);
            }
        }
        let costs = keys.into_iter().zip(self.slots.iter().map(|it| it.cost));
        costs.filter(|(_, cost)| cost.spans > 0.0)
    }
}

/// The keys of a resource and a scope, each with the bytes of its attribute.
pub(super) fn context_keys<'a>(
    context: &RawContext<'a>,
) -> impl Iterator<Item = (&'a [u8], usize)> + use<'a> {
    let of_resource = repeated(context.resource, number::RESOURCE_ATTRIBUTES);
    let of_scope = repeated(context.scope, number::SCOPE_ATTRIBUTES);
    of_resource.chain(of_scope).filter_map(sized_key)
}

/// The key of an attribute, and its bytes. The tag and the length leave with the attribute too.
fn sized_key(message: &[u8]) -> Option<(&[u8], usize)> {
    let bytes = 1 + varint_len(message.len() as u64) + message.len();
    Some((RawPair::read(message)?.key, bytes))
}
