//! `compare`: how often each value of each attribute occurs in the selected spans, and in the others, the baseline.
//!
//! It passes no limit, whatever the spans have: long values are cut, and the rarest values and attributes are dropped.

use std::borrow::Cow;
use std::sync::Arc;

use smallvec::SmallVec;

use super::SeriesError;
use super::codec::{Reader, put_text, put_value};
use super::frequent::{Entry, Frequent};
use super::hits::{Groups, Hits, at, visit_elements};
use super::keys::NIL;
use crate::amount::counted;
use crate::evaluate::rows::pick;
use crate::evaluate::{Column, Condition, SpanRows};
use crate::ids::UnixNanos;
use crate::limits::{
    MAX_COMPARE_BYTES, MAX_COMPARED_ATTRIBUTES, MAX_COMPARED_VALUE_BYTES, MAX_COMPARED_VALUES,
};
use crate::query::{Field, Scope, Selection, Value};
use crate::series::{Series, Steps};

const INTRINSICS: [Field; 4] = [
    Field::Name,
    Field::Status,
    Field::Kind,
    Field::StatusMessage,
];
const SCOPES: [Scope; 3] = [Scope::Span, Scope::Resource, Scope::Event];
/// The values of the label `__meta_type`, by side.
const SIDES: [&str; 2] = ["baseline", "selection"];
/// A note names at most so many attributes.
const NAMED_ATTRIBUTES: usize = 5;

type Values = Frequent<Value, ()>;

/// The counts of one `compare`.
#[derive(Debug, Clone)]
pub(super) struct Comparison {
    condition: Arc<Condition>,
    range: Option<(UnixNanos, UnixNanos)>,
    top: usize,
    steps: usize,
    /// The counts of an attribute are those of the spans that have it.
    attributes: Frequent<Field, Values>,
    /// The memory of all `Values`.
    value_bytes: usize,
    keep_values: usize,
    keep_attributes: usize,
    has_long_values: bool,
}

/// The hits of one call, grouped by step and side.
struct Sided {
    hits: Hits,
    /// For each hit.
    is_selected: Vec<bool>,
    groups: Groups,
}

impl Comparison {
    pub(super) fn new(selection: &Selection, steps: usize) -> Self {
        // One crowded attribute may take a quarter of the memory.
        let entry = Values::entry_bytes(&Value::Nil, steps) + MAX_COMPARED_VALUE_BYTES;
        let affordable = (MAX_COMPARE_BYTES / 4 / (3 * entry)).max(1);
        Self {
            condition: Arc::new(Condition::new(&selection.predicate)),
            range: selection.range,
            top: selection.top,
            steps,
            attributes: Frequent::default(),
            value_bytes: 0,
            keep_values: MAX_COMPARED_VALUES.max(selection.top).min(affordable),
            keep_attributes: MAX_COMPARED_ATTRIBUTES,
            has_long_values: false,
        }
    }

    pub(super) fn add(&mut self, rows: &mut dyn SpanRows, hits: Hits) -> Result<(), SeriesError> {
        let mut is_selected = pick(&self.condition.rows(rows)?, &hits.rows);
        if let Some((from, to)) = self.range {
            for (is_selected, start) in is_selected.iter_mut().zip(&rows.starts_of(&hits.rows)?) {
                *is_selected &= (from.0..=to.0).contains(start);
            }
        }
        let mut groups = Groups::new(hits.len());
        let code = |(step, is): (&u32, &bool)| 2 * step + u32::from(*is);
        groups.split(
            hits.steps.iter().zip(&is_selected).map(code),
            2 * self.steps,
        );
        let sided = Sided {
            hits,
            is_selected,
            groups,
        };
        let mut fields = rows.attribute_fields()?;
        fields.retain(|it| matches!(it, Field::Attribute(scope, _) if SCOPES.contains(scope)));
        // Each span has a service, if only the placeholder.
        fields.extend(INTRINSICS.into_iter().chain([Field::service()]));
        fields.sort_unstable();
        fields.dedup();
        for field in fields {
            self.count(&field, &rows.column_of(&field, &sided.hits.rows)?, &sided);
            self.fit();
        }
        Ok(())
    }

    fn count(&mut self, field: &Field, column: &Column, sided: &Sided) {
        if column.values.iter().all(|it| matches!(it, Value::Nil)) {
            return;
        }
        let mut groups = sided.groups.clone();
        groups.split_by_column(column);
        let mut weights = vec![0.0; groups.firsts.len()];
        for (of_hit, group) in sided.hits.weights.iter().zip(&groups.of_hit) {
            if let Some(weight) = weights.get_mut(*group as usize) {
                *weight += of_hit;
            }
        }
        let firsts = groups.firsts.iter().zip(weights);
        let found = firsts.filter_map(|(first, weight)| {
            let values = distinct_values(column.value(*first as usize));
            (!values.is_empty()).then_some((*first, weight, values))
        });
        let mut found = found.peekable();
        if found.peek().is_none() {
            return;
        }
        let (steps, keep) = (self.steps, self.keep_values);
        let known = self.attributes.entries.get(field);
        self.value_bytes -= known.map_or(0, |it| it.inner.memory_bytes());
        self.value_bytes += self.attributes.update(field, steps, |attribute| {
            for (hit, weight, values) in found {
                let side = usize::from(at(&sided.is_selected, hit));
                let step = at(&sided.hits.steps, hit);
                attribute.count(step, side, weight);
                for value in values {
                    self.has_long_values |= matches!(value, Cow::Owned(_));
                    let counts = &mut attribute.inner;
                    counts.update(&value, steps, |it| it.count(step, side, weight));
                    if counts.is_crowded(keep) {
                        counts.prune(keep);
                    }
                }
            }
            attribute.inner.memory_bytes()
        });
    }

    /// Drops what is rarest until the rest fits its memory: first values that would not be shown, then attributes.
    fn fit(&mut self) {
        if self.attributes.is_crowded(self.keep_attributes) {
            self.attributes.prune(self.keep_attributes);
            self.measure();
        }
        while self.memory_bytes() > MAX_COMPARE_BYTES && self.keep_values * self.keep_attributes > 1
        {
            if self.keep_values > self.top.max(1) || self.keep_attributes == 1 {
                self.keep_values /= 2;
                for attribute in self.attributes.entries.values_mut() {
                    attribute.inner.prune(self.keep_values);
                }
            } else {
                self.keep_attributes /= 2;
                self.attributes.prune(self.keep_attributes);
            }
            self.measure();
        }
    }

    fn measure(&mut self) {
        let attributes = self.attributes.entries.values();
        self.value_bytes = attributes.map(|it| it.inner.memory_bytes()).sum();
    }

    pub(super) fn merge(&mut self, other: Self) {
        let keep = self.keep_values;
        self.has_long_values |= other.has_long_values;
        self.attributes.merge(other.attributes, |values, other| {
            values.merge(other, |(), ()| {});
            if values.is_crowded(keep) {
                values.prune(keep);
            }
        });
        self.measure();
        self.fit();
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.attributes.memory_bytes() + self.value_bytes
    }

    /// The series, those of the most common attributes first while they are within the limits, and notes.
    pub(super) fn finish(&self, steps: Steps) -> (Vec<Series>, Vec<String>) {
        let mut attributes: Vec<_> = self.attributes.entries.iter().collect();
        let weight = |attribute: &Entry<Values>| attribute.total(0) + attribute.total(1);
        attributes.sort_by(|a, b| weight(b.1).total_cmp(&weight(a.1)).then(a.0.cmp(b.0)));
        let (mut series, mut inexact, mut omitted) = (Vec::new(), Vec::new(), Vec::new());
        for (field, attribute) in attributes {
            let more = self.series_of(field, attribute, steps);
            if SeriesError::check_size(series.len() + more.len(), steps.count).is_err() {
                omitted.push(field);
                continue;
            }
            series.extend(more);
            inexact.extend(attribute.inner.has_dropped().then_some(field));
        }
        let notes = [
            listed(&inexact).map(|names| {
                format!("the rarest values of {names} were dropped while counting, so the counts of their other values may be too low")
            }),
            self.attributes.has_dropped().then(|| {
                "the spans have too many attributes, so the rarest were dropped while counting, and the counts of rare ones may be too low".to_owned()
            }),
            listed(&omitted).map(|names| {
                format!("the answer has no room for {names}: use a longer step, or ask for fewer values")
            }),
            self.has_long_values.then(|| {
                format!("values of more than {MAX_COMPARED_VALUE_BYTES} bytes are cut, and those that begin alike are counted as one")
            }),
        ];
        (series, notes.into_iter().flatten().collect())
    }

    fn series_of(&self, field: &Field, attribute: &Entry<Values>, steps: Steps) -> Vec<Series> {
        let name = field.to_string();
        let line =
            |(label, meta): (&str, &str), value: &Value, count: &dyn Fn(usize) -> f64| Series {
                labels: vec![
                    (label.to_owned(), meta.into()),
                    (name.clone(), value.clone()),
                ],
                samples: (0..steps.count)
                    .map(|it| (steps.time(it), count(it)))
                    .collect(),
                exemplars: Vec::new(),
            };
        let (mut series, nil) = (Vec::new(), Value::from(NIL));
        let mut has_more = attribute.inner.has_dropped();
        for (side, word) in SIDES.into_iter().enumerate() {
            let values = attribute.inner.entries.iter();
            let values = values.map(|(value, entry)| (entry.total(side), value, entry));
            let mut values: Vec<_> = values.filter(|it| it.0 > 0.0).collect();
            values.sort_by(|a, b| b.0.total_cmp(&a.0).then_with(|| a.1.cmp(b.1)));
            has_more |= values.len() > self.top;
            for (_, value, entry) in values.into_iter().take(self.top) {
                let count = |step: usize| entry.counts.get(step).map_or(0.0, |it| it[side]);
                series.push(line(("__meta_type", word), value, &count));
            }
            if attribute.total(side) > 0.0 {
                let count = |step: usize| attribute.counts.get(step).map_or(0.0, |it| it[side]);
                series.push(line(
                    ("__meta_type", &format!("{word}_total")),
                    &nil,
                    &count,
                ));
            }
        }
        if has_more {
            series.push(line(("__meta_error", "__too_many_values__"), &nil, &|_| {
                0.0
            }));
        }
        series
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.has_long_values.into());
        self.attributes.encode(out, put_field, |out, values| {
            values.encode(out, put_value, |_, ()| {});
        });
    }

    pub(super) fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), SeriesError> {
        let steps = self.steps;
        let value = |reader: &mut Reader<'_>| reader.values(1)?.pop().ok_or(SeriesError::Damaged);
        let values = |reader: &mut Reader<'_>, memory: &mut usize| {
            Values::decode(reader, (steps, memory), value, |_, _| Ok(()))
        };
        self.has_long_values = reader.flag()?;
        // A node that sends more entries than fit is cut off here.
        let memory = &mut { MAX_COMPARE_BYTES / 4 * 5 };
        self.attributes = Frequent::decode(reader, (steps, memory), read_field, values)?;
        self.measure();
        self.fit();
        Ok(())
    }
}

/// The values that a span has for an attribute: each element of a list once. Only a text that was cut is owned.
fn distinct_values(value: &Value) -> SmallVec<[Cow<'_, Value>; 1]> {
    let mut values = SmallVec::new();
    visit_elements(value, &mut |element| {
        values.push(match element {
            Value::Text(text) if text.len() > MAX_COMPARED_VALUE_BYTES => {
                let end = text.floor_char_boundary(MAX_COMPARED_VALUE_BYTES);
                Cow::Owned(Value::Text(format!("{}…", text.get(..end).unwrap_or(""))))
            }
            other => Cow::Borrowed(other),
        });
    });
    values.sort_unstable();
    values.dedup();
    values
}

/// Names the first few attributes; `None` without any.
fn listed(fields: &[&Field]) -> Option<String> {
    let named = fields.iter().take(NAMED_ATTRIBUTES);
    let names = Vec::from_iter(named.map(|field| format!("`{field}`"))).join(", ");
    match fields.len().saturating_sub(NAMED_ATTRIBUTES) {
        0 => (!fields.is_empty()).then_some(names),
        more => Some(format!(
            "{names} and {}",
            counted(more, "more attribute", "more attributes")
        )),
    }
}

/// Appends the place of a field among the intrinsics and then the scopes, and the key of an attribute.
fn put_field(out: &mut Vec<u8>, field: &Field) {
    let mut tags = (0u8..).zip(
        INTRINSICS
            .iter()
            .map(|it| it == field)
            .chain(SCOPES.map(|scope| matches!(field, Field::Attribute(own, _) if *own == scope))),
    );
    out.push(tags.find(|it| it.1).map_or(u8::MAX, |it| it.0));
    if let Field::Attribute(_, key) = field {
        put_text(out, key);
    }
}

fn read_field(reader: &mut Reader<'_>) -> Result<Field, SeriesError> {
    let tag = reader.count(INTRINSICS.len() + SCOPES.len())?;
    if let Some(intrinsic) = INTRINSICS.get(tag) {
        return Ok(intrinsic.clone());
    }
    let scope = SCOPES.get(tag - INTRINSICS.len());
    Ok(Field::Attribute(
        *scope.ok_or(SeriesError::Damaged)?,
        reader.text()?,
    ))
}
