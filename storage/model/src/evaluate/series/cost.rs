//! The mergeable state of a query for cost.

use std::collections::BTreeMap;

use super::SeriesError;
use super::codec::{Reader, checked, put_number, put_value};
use super::hits::{Groups, Hits, at};
use super::keys::value_bytes;
use crate::evaluate::{KeySizes, RowsError, SpanRows};
use crate::limits::{MAX_COST_ROWS, MAX_LABEL_BYTES};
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
    /// These three are as in [`Costs`].
    merged: Cost,
    total: Cost,
    spans_without_page: f64,
}

impl CostTable {
    /// A table by the values of a field, or without one by keys.
    pub(super) fn new(field: Option<&Field>) -> Self {
        Self {
            by: field.cloned().map_or(CostBy::Key, CostBy::Field),
            rows: BTreeMap::new(),
            label_bytes: 0,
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
            return self.add_keys(rows, hits);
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
        Ok(())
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
        self.merged += other.merged;
        self.total += other.total;
        self.spans_without_page += other.spans_without_page;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.rows.len() * ROW_BYTES + self.label_bytes
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_cost(out, self.merged);
        put_cost(out, self.total);
        put_number(out, self.spans_without_page);
        put_varint(out, self.rows.len() as u64);
        for (value, cost) in &self.rows {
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
