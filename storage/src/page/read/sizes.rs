//! Measures the messages of spans from their columns, without rebuilding them.

use std::sync::Arc;

use spandrel_model::evaluate::{KeySizes, Nested};

use super::reader::{PageReader, Rows};
use super::rebuild::{attribute_lengths, bytes_field_len};
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, value_column};
use crate::page::layout::Head;
use crate::page::values::Values;

/// One field of a span's message.
struct SizedField<'v> {
    row: usize,
    step: Step,
    /// Its value as the column has it; empty for ids and times.
    value: &'v [u8],
    /// Its bytes in the message, with tag and length.
    bytes: usize,
    /// The whole field, if it is stored beside the value.
    as_sent: Option<&'v [u8]>,
}

/// All columns whose values differ in length.
struct Measurer {
    head: Arc<Head>,
    /// By step.
    columns: Vec<Option<Values>>,
}

impl Measurer {
    fn new(reader: &mut PageReader<'_>) -> Result<Self, PageError> {
        let (head, rows) = (Arc::clone(&reader.head), reader.rows()?);
        let mut uses = vec![0usize; rows.shapes.len()];
        for shape in &rows.row_shapes {
            *uses
                .get_mut(*shape as usize)
                .ok_or_else(|| corrupt("shapes"))? += 1;
        }
        let mut counts = vec![0usize; usize::from(FIRST_ATTRIBUTE) + head.attributes.len()];
        for (shape, uses) in (0u32..).zip(uses) {
            let steps = rows.shapes.steps(shape).iter();
            for column in steps.filter_map(|step| value_column(*step)) {
                *counts
                    .get_mut(usize::from(column))
                    .ok_or_else(|| corrupt("shapes"))? += uses;
            }
        }
        let read = |(count, step)| (count > 0).then(|| reader.values(step, count)).transpose();
        let columns = counts.into_iter().zip(0..).map(read);
        Ok(Self {
            columns: columns.collect::<Result<_, _>>()?,
            head,
        })
    }

    /// Shows each field of each row, in order.
    fn visit(&self, rows: &Rows, mut visit: impl FnMut(SizedField<'_>)) -> Result<(), PageError> {
        let mut positions = vec![0usize; self.columns.len()];
        let mut take = |step: Step| {
            let Some(column) = value_column(step).map(usize::from) else {
                return Some(&[][..]);
            };
            let position = positions.get_mut(column)?;
            *position += 1;
            self.columns.get(column)?.as_ref()?.value(*position - 1)
        };
        let damaged = || corrupt("columns of a span");
        for (row, shape) in rows.row_shapes.iter().enumerate() {
            let mut steps = rows.shapes.steps(*shape).iter().copied();
            let mut as_sent = None;
            while let Some(step) = steps.next() {
                let value = take(step).ok_or_else(damaged)?;
                let bytes = match step {
                    field::AS_SENT => {
                        as_sent = Some(value);
                        continue;
                    }
                    // The code is the next step, but the same field.
                    field::STATUS_MESSAGE_CODE => (steps.next())
                        .filter(|next| *next == field::STATUS_CODE)
                        .and_then(&mut take)
                        .map(|code| bytes_field_len(bytes_field_len(value.len()) + 1 + code.len())),
                    _ => self.field_bytes(step, value.len()),
                };
                let bytes = bytes.ok_or_else(damaged)?;
                visit(SizedField {
                    row,
                    step,
                    value,
                    bytes: as_sent.map_or(bytes, <[u8]>::len),
                    as_sent: as_sent.take(),
                });
            }
        }
        Ok(())
    }

    /// The bytes of a field whose value has `len` bytes in its column.
    fn field_bytes(&self, step: Step, len: usize) -> Option<usize> {
        Some(match step {
            field::RAW | field::UNKNOWN => len,
            field::TRACE_ID => bytes_field_len(16),
            field::SPAN_ID | field::PARENT => bytes_field_len(8),
            field::PARENT_EMPTY | field::STATUS_EMPTY => bytes_field_len(0),
            field::START | field::END => 1 + 8,
            field::TRACE_STATE | field::NAME | field::EVENT | field::LINK => bytes_field_len(len),
            field::KIND
            | field::DROPPED_ATTRIBUTES
            | field::DROPPED_EVENTS
            | field::DROPPED_LINKS => 1 + len,
            field::FLAGS => 2 + len,
            field::STATUS_CODE => bytes_field_len(1 + len),
            field::STATUS_MESSAGE => bytes_field_len(bytes_field_len(len)),
            _ => {
                let number = usize::from(step.checked_sub(FIRST_ATTRIBUTE)?);
                let column = self.head.attributes.get(number)?;
                bytes_field_len(attribute_lengths(&column.key, column.kind, len).1)
            }
        })
    }

    /// For each step, the bytes that its column takes on disk for each byte that its fields have in the messages.
    #[allow(clippy::cast_precision_loss)] // a page has far fewer than 2^52 bytes
    fn disk_per_byte(&self, rows: &Rows) -> Result<Vec<f64>, PageError> {
        let mut sums = vec![0usize; self.columns.len()];
        self.visit(rows, |one| {
            add(&mut sums, one.step.into(), one.bytes);
            if one.as_sent.is_some() {
                add(&mut sums, field::AS_SENT.into(), one.bytes);
            }
        })?;
        let ratio = |(sum, step): (usize, Step)| self.head.disk_bytes_of(step) / sum.max(1) as f64;
        Ok(sums.into_iter().zip(0..).map(ratio).collect())
    }
}

fn add(sums: &mut [usize], at: usize, bytes: usize) {
    if let Some(sum) = sums.get_mut(at) {
        *sum += bytes;
    }
}

impl PageReader<'_> {
    /// The bytes of each span's message.
    pub(crate) fn span_sizes(&mut self) -> Result<Vec<usize>, PageError> {
        let mut sizes = vec![0; self.span_count() as usize];
        let measurer = Measurer::new(self)?;
        measurer.visit(self.rows()?, |field| {
            add(&mut sizes, field.row, field.bytes)
        })?;
        Ok(sizes)
    }

    /// Adds the attributes of all spans, events and links. The disk bytes of a column are divided among its values by size.
    pub(crate) fn add_key_sizes(&mut self, sizes: &mut KeySizes) -> Result<(), PageError> {
        let (measurer, rows) = (Measurer::new(self)?, self.rows()?);
        let ratios = measurer.disk_per_byte(rows)?;
        let columns = measurer.head.attributes.iter();
        let keys = Vec::from_iter(columns.map(|column| sizes.number(&column.key)));
        let ratio_of = |step: Step| ratios.get(usize::from(step)).copied().unwrap_or(0.0);
        measurer.visit(
            rows,
            |SizedField {
                 row,
                 step,
                 value,
                 bytes,
                 as_sent,
             }| {
                let ratio = ratio_of(step);
                if let Some(message) = as_sent {
                    return sizes.add_span(row, message, ratio + ratio_of(field::AS_SENT));
                }
                match step {
                    field::RAW => sizes.add_span(row, value, ratio),
                    field::EVENT => sizes.add_nested(row, (Nested::Event, value), ratio),
                    field::LINK => sizes.add_nested(row, (Nested::Link, value), ratio),
                    _ => {
                        let number = step.checked_sub(FIRST_ATTRIBUTE);
                        if let Some(key) = number.and_then(|number| keys.get(usize::from(number))) {
                            sizes.add(row, (*key, bytes), ratio);
                        }
                    }
                }
            },
        )
    }
}
