//! The mergeable state of a query for cost.

use std::collections::BTreeMap;

use super::SeriesError;
use super::codec::{Reader, checked, put_number, put_value};
use super::context_costs::{Charge, ContextCosts, ContextId};
use super::hits::{Groups, Hits, at};
use super::keys::value_bytes;
use crate::evaluate::key_sizes::context_keys;
use crate::evaluate::{KeySizes, RowsError, SpanRows};
use crate::ids::UnixNanos;
use crate::limits::{MAX_COST_CONTEXT_BYTES, MAX_COST_ROWS, MAX_LABEL_BYTES};
use crate::otlp::RawContext;
use crate::query::{Field, Value};
use crate::series::{Cost, CostBy, Costs};
use crate::varint::put_varint;

/// The memory of a row besides its value: the nodes of the tree may be half empty.
const ROW_BYTES: usize = 2 * size_of::<(Value, Cost)>();

/// The cost by value or key.
///
/// Invariant: there are at most [`MAX_COST_ROWS`] rows, and their values take at most [`MAX_LABEL_BYTES`].
#[derive(Debug, Clone)]
pub(super) struct CostTable {
    by: CostBy,
    rows: BTreeMap<Value, Cost>,
    label_bytes: usize,
    /// They join the rows and the total last, so that two tables which are merged count each of them once.
    contexts: ContextCosts,
    /// These three are as in [`Costs`].
    merged: Cost,
    total: Cost,
    spans_without_page: f64,
}

/// The hits of one page or frame that share a resource and a scope.
#[derive(Default)]
struct Users<'v> {
    count: f64,
    latest: UnixNanos,
    /// The sum of their weights for each value of the field.
    weights: BTreeMap<&'v Value, f64>,
}

impl CostTable {
    /// A table by the values of a field, or without one by keys.
    pub(super) fn new(field: Option<&Field>) -> Self {
        Self {
            by: field.cloned().map_or(CostBy::Key, CostBy::Field),
            rows: BTreeMap::new(),
            label_bytes: 0,
            contexts: ContextCosts::default(),
            merged: Cost::default(),
            total: Cost::default(),
            spans_without_page: 0.0,
        }
    }

    pub(super) fn add(&mut self, rows: &mut dyn SpanRows, hits: &Hits) -> Result<(), RowsError> {
        let costs = costs_of(rows, hits)?;
        let mut sum = Cost::default();
        costs.iter().for_each(|cost| sum += *cost);
        self.total += sum;
        if rows.disk_bytes().is_none() {
            self.spans_without_page += sum.spans;
        }
        let CostBy::Field(field) = &self.by else {
            self.add_keys(rows, hits)?;
            return self.add_contexts(rows, hits, &|_| &Value::Nil);
        };
        let (column, mut groups) = (rows.column_of(field, &hits.rows)?, Groups::new(hits.len()));
        groups.split_by_column(&column);
        let mut sums = vec![Cost::default(); groups.firsts.len()];
        for (group, cost) in groups.of_hit.iter().zip(costs) {
            if let Some(sum) = sums.get_mut(*group as usize) {
                *sum += cost;
            }
        }
        for (first, sum) in groups.firsts.iter().zip(sums) {
            self.add_row(column.value(*first as usize), sum);
        }
        self.add_contexts(rows, hits, &|hit| column.value(hit))
    }

    /// Charges the resources and scopes of the hits. `value_of` gives the value of the field for the number of a hit.
    fn add_contexts<'v>(
        &mut self,
        rows: &mut dyn SpanRows,
        hits: &Hits,
        value_of: &dyn Fn(usize) -> &'v Value,
    ) -> Result<(), RowsError> {
        let (starts, is_on_disk) = (rows.starts_of(&hits.rows)?, rows.disk_bytes().is_some());
        let mut users = BTreeMap::<u32, Users<'_>>::new();
        let numbers = rows.contexts_of(&hits.rows)?.into_iter().zip(starts);
        for (hit, ((number, start), weight)) in numbers.zip(&hits.weights).enumerate() {
            let users = users.entry(number).or_default();
            users.latest = users.latest.max(UnixNanos(start));
            users.count += 1.0;
            *users.weights.entry(value_of(hit)).or_default() += weight;
        }
        for (number, users) in users {
            rows.visit_context(number, &mut |context| {
                let (bytes, parts) = self.divided(context, &users);
                let charge = Charge {
                    parts,
                    bytes,
                    is_on_disk,
                };
                self.contexts
                    .add(ContextId::new(context, users.latest), charge);
            })?;
            self.bound_contexts();
        }
        Ok(())
    }

    /// The bytes of a context, and those of each row. In a sample it stands for as many others as its spans do. A key of it
    /// also gets these spans.
    #[allow(clippy::cast_precision_loss)] // far fewer than 2^52 bytes
    fn divided(&mut self, context: &RawContext<'_>, users: &Users<'_>) -> (f64, Vec<(Value, f64)>) {
        let spans: f64 = users.weights.values().sum();
        let weighted = |bytes: usize, weight: f64| bytes as f64 * weight / users.count;
        let bytes = context.cost_bytes();
        let mut parts = Vec::new();
        if self.by == CostBy::Key {
            for (key, bytes) in context_keys(context) {
                let key = Value::from(&*String::from_utf8_lossy(key));
                self.add_row(
                    &key,
                    Cost {
                        spans,
                        ..Cost::default()
                    },
                );
                parts.push((key, weighted(bytes, spans)));
            }
        } else {
            let weights = users.weights.iter();
            parts.extend(
                weights.map(|(value, weight)| ((*value).clone(), weighted(bytes, *weight))),
            );
        }
        (weighted(bytes, spans), parts)
    }

    fn bound_contexts(&mut self) {
        if self.contexts.memory_bytes > MAX_COST_CONTEXT_BYTES {
            self.settle_contexts();
        }
    }

    fn settle_contexts(&mut self) {
        for charge in self.contexts.take() {
            self.total += charge.cost(charge.bytes);
            for (value, bytes) in &charge.parts {
                self.add_row(value, charge.cost(*bytes));
            }
        }
    }

    fn add_keys(&mut self, rows: &mut dyn SpanRows, hits: &Hits) -> Result<(), RowsError> {
        let mut weights = vec![0.0; rows.len()];
        for (row, of_hit) in hits.rows.iter().zip(&hits.weights) {
            if let Some(weight) = weights.get_mut(*row as usize) {
                *weight = *of_hit;
            }
        }
        let mut sizes = KeySizes::new(weights);
        rows.add_key_sizes(&mut sizes)?;
        for (key, cost) in sizes.costs() {
            match key {
                Some(key) => self.add_row(&Value::from(&*String::from_utf8_lossy(key)), cost),
                None => self.merged += cost,
            }
        }
        Ok(())
    }

    fn add_row(&mut self, value: &Value, cost: Cost) {
        if let Some(known) = self.rows.get_mut(value) {
            *known += cost;
            return;
        }
        self.label_bytes += value_bytes(value);
        self.rows.insert(value.clone(), cost);
        if self.rows.len() > MAX_COST_ROWS || self.label_bytes > MAX_LABEL_BYTES {
            self.merge_small_rows();
        }
    }

    /// Frees half of the room, so that the rows are seldom sorted.
    fn merge_small_rows(&mut self) {
        for (value, cost) in self.take_rows() {
            let bytes = self.label_bytes + value_bytes(&value);
            if self.rows.len() < MAX_COST_ROWS / 2 && bytes <= MAX_LABEL_BYTES / 2 {
                self.label_bytes = bytes;
                self.rows.insert(value, cost);
            } else {
                self.merged += cost;
            }
        }
    }

    /// Removes all rows, and returns them with the largest first.
    fn take_rows(&mut self) -> Vec<(Value, Cost)> {
        let mut rows = Vec::from_iter(std::mem::take(&mut self.rows));
        rows.sort_unstable_by(|a, b| self.by.order(a, b));
        self.label_bytes = 0;
        rows
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (value, cost) in &other.rows {
            self.add_row(value, *cost);
        }
        self.contexts.merge(&other.contexts);
        self.bound_contexts();
        self.merged += other.merged;
        self.total += other.total;
        self.spans_without_page += other.spans_without_page;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.rows.len() * ROW_BYTES + self.label_bytes + self.contexts.memory_bytes
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let costs = self.clone().finish();
        put_cost(out, costs.merged);
        put_cost(out, costs.total);
        put_number(out, costs.spans_without_page);
        put_varint(out, costs.rows.len() as u64);
        for (value, cost) in &costs.rows {
            put_value(out, value);
            put_cost(out, *cost);
        }
    }

    pub(super) fn decode(&mut self, reader: &mut Reader<'_>) -> Result<(), SeriesError> {
        self.merged = read_cost(reader)?;
        self.total = read_cost(reader)?;
        self.spans_without_page = read_amount(reader)?;
        for _ in 0..reader.count(MAX_COST_ROWS)? {
            let value = reader.values(1)?.pop().unwrap_or_default();
            self.add_row(&value, read_cost(reader)?);
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Costs {
        self.settle_contexts();
        Costs {
            rows: self.take_rows(),
            merged: self.merged,
            total: self.total,
            spans_without_page: self.spans_without_page,
        }
    }
}

/// The cost of each hit. The bytes of a page are divided among all its spans by size, also those that do not count here.
#[allow(clippy::cast_precision_loss)] // a page has far fewer than 2^52 bytes
fn costs_of(rows: &mut dyn SpanRows, hits: &Hits) -> Result<Vec<Cost>, RowsError> {
    let column = rows.column(&Field::Size)?;
    let size = |row| column.value(row).number().unwrap_or(0.0);
    let sizes: Vec<f64> = (0..rows.len()).map(size).collect();
    let disk_per_byte = rows.disk_bytes().unwrap_or(0) as f64 / sizes.iter().sum::<f64>().max(1.0);
    let cost = |(row, weight): (&u32, &f64)| {
        let bytes = weight * at(&sizes, *row);
        Cost {
            spans: *weight,
            bytes,
            disk_bytes: bytes * disk_per_byte,
        }
    };
    Ok(hits.rows.iter().zip(&hits.weights).map(cost).collect())
}

fn put_cost(out: &mut Vec<u8>, cost: Cost) {
    for amount in [cost.spans, cost.bytes, cost.disk_bytes] {
        put_number(out, amount);
    }
}

fn read_amount(reader: &mut Reader<'_>) -> Result<f64, SeriesError> {
    let amount = reader.finite()?;
    checked(amount >= 0.0).map(|()| amount)
}

fn read_cost(reader: &mut Reader<'_>) -> Result<Cost, SeriesError> {
    Ok(Cost {
        spans: read_amount(reader)?,
        bytes: read_amount(reader)?,
        disk_bytes: read_amount(reader)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_bytes(bytes: f64) -> Cost {
        Cost {
            spans: 1.0,
            bytes,
            disk_bytes: bytes / 8.0,
        }
    }

    #[test]
    fn too_many_values_leave_the_largest_and_a_true_sum() {
        let mut table = CostTable::new(Some(&Field::Name));
        let count = 2 * i32::try_from(MAX_COST_ROWS).unwrap();
        for number in 0..count {
            table.add_row(&Value::Int(number.into()), of_bytes(1.0));
            if number == 9_000 {
                table.add_row(&"large".into(), of_bytes(500.0));
                table.add_row(&Value::Text("x".repeat(MAX_LABEL_BYTES)), of_bytes(900.0));
            }
            assert!(table.rows.len() <= MAX_COST_ROWS && table.label_bytes <= MAX_LABEL_BYTES);
        }
        let costs = table.finish();
        assert_eq!(costs.rows[0], ("large".into(), of_bytes(500.0)));
        let listed: f64 = costs.rows.iter().map(|row| row.1.bytes).sum();
        assert_eq!(listed + costs.merged.bytes, f64::from(count) + 1_400.0);
    }

    #[test]
    fn a_table_is_decoded_whole_or_not_at_all() {
        let mut table = CostTable::new(None);
        table.add_row(&Value::Nil, of_bytes(3.0));
        table.add_row(&"a".into(), of_bytes(5.0));
        (table.merged, table.total) = (of_bytes(1.0), of_bytes(9.0));
        table.spans_without_page = 2.0;
        let mut bytes = Vec::new();
        table.encode(&mut bytes);
        let decode = |bytes: &[u8]| {
            let mut decoded = CostTable::new(None);
            decoded.decode(&mut Reader(bytes)).ok()?;
            Some(decoded.finish())
        };
        assert_eq!(decode(&bytes), Some(table.finish()));
        assert!((0..bytes.len()).all(|len| decode(&bytes[..len]).is_none()));
    }
}
