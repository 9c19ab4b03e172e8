//! The sums of a page: its spans by class and second, so that the usual series need not open it.
//!
//! A class is a service, a name, a kind and a status, for roots or other spans that were kept with one probability. A
//! condition is evaluated once for each class, and only the cells and durations of the selected ones are decoded.
//! `docs/internals/formats.md` describes the bytes.

mod rows;
#[cfg(test)]
mod sums_test;
mod write;

use std::ops::Range;

use bytes::Bytes;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::evaluate::all_rows;
use spandrel_model::ids::{ShardId, UnixNanos};
use spandrel_model::verdict::CERTAIN;

pub use self::rows::SumRows;
pub(crate) use self::write::encode_sums;
use super::PageBytes;
use super::limits::MAX_PAGE_SPANS;
use crate::wire::Wire;

/// The bytes that tell the length of the head.
const PREFIX_BYTES: usize = 4;

/// The sums of a page. Whatever cannot be read is `None`, and then the page itself has the answer.
pub struct PageSums<'a> {
    source: &'a dyn PageBytes,
    /// All but the durations.
    head: Bytes,
    /// The earliest and the latest start of a span.
    pub starts: (UnixNanos, UnixNanos),
    /// The number of spans of each shard.
    pub shards: Vec<(ShardId, u32)>,
    /// The places of services and names in the head.
    texts: Vec<Range<usize>>,
    classes: Vec<Class>,
}

struct Class {
    service: u32,
    name: u32,
    kind: SpanKind,
    status: StatusCode,
    is_root: bool,
    probability: u64,
    /// A place in the head.
    cells: Range<usize>,
    /// A place in the source; empty if durations were left out.
    durations: Range<usize>,
}

/// The number of the second that has a start. Like a step, a second includes its end.
fn second_of(start: u64) -> u64 {
    start.div_ceil(UnixNanos::PER_SECOND)
}

fn number<T: TryFrom<u64>>(wire: &mut Wire<'_>) -> Option<T> {
    wire.minimal_varint()?.try_into().ok()
}

fn place_of_bytes(wire: &mut Wire<'_>) -> Option<Range<usize>> {
    let len = wire.minimal_bytes()?.len();
    Some(wire.position() - len..wire.position())
}

fn list<T>(
    wire: &mut Wire<'_>,
    mut read: impl FnMut(&mut Wire<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    let count: usize = number(wire)?;
    let mut all = Vec::with_capacity(count.min(wire.rest().len()));
    for _ in 0..count {
        all.push(read(wire)?);
    }
    Some(all)
}

impl<'a> PageSums<'a> {
    pub(crate) fn open(source: &'a dyn PageBytes) -> Option<Self> {
        let len = Wire::new(&source.read(0, PREFIX_BYTES).ok()?).u32()? as usize;
        let head = source.read(PREFIX_BYTES, len).ok()?;
        let (wire, mut end) = (&mut Wire::new(&head), PREFIX_BYTES + len);
        let starts = (UnixNanos(wire.u64()?), UnixNanos(wire.u64()?));
        let shards = list(wire, |wire| Some((ShardId(number(wire)?), number(wire)?)))?;
        let texts = list(wire, place_of_bytes)?;
        let classes = list(wire, |wire| {
            let (traits, begin) = (i32::from(wire.byte()?), end);
            end = end.checked_add(number(wire)?)?;
            Some(Class {
                kind: SpanKind::from_wire(traits >> 3),
                status: StatusCode::from_wire(traits >> 1 & 3),
                is_root: traits & 1 == 1,
                durations: begin..end,
                service: number(wire)?,
                name: number(wire)?,
                probability: CERTAIN.checked_sub(number(wire)?)?,
                cells: place_of_bytes(wire)?,
            })
        })?;
        Some(Self {
            source,
            head,
            starts,
            shards,
            texts,
            classes,
        })
    }

    /// One row for each class, for conditions.
    #[must_use]
    pub fn classes(&self) -> SumRows<'_> {
        SumRows {
            classes: all_rows(self.classes.len()),
            ..SumRows::new(self)
        }
    }

    /// One row for each second with spans of each of some classes. Its start lies in that second and within those of the page.
    #[must_use]
    pub fn cells(&self, classes: &[u32]) -> Option<SumRows<'_>> {
        let (mut rows, (earliest, latest)) = (SumRows::new(self), self.starts);
        for class in classes {
            let cells = self.classes.get(*class as usize)?.cells.clone();
            let (wire, mut second) = (&mut Wire::new(self.head.get(cells)?), second_of(earliest.0));
            while !wire.is_empty() {
                second = second.checked_add(number(wire)?)?;
                rows.classes.push(*class);
                rows.starts
                    .push(latest.0.min(second.saturating_mul(UnixNanos::PER_SECOND)));
                rows.spans.push(number(wire)?);
            }
        }
        let starts = || rows.starts.iter().copied();
        rows.start_range = starts().min().zip(starts().max());
        Some(rows)
    }

    /// One row for each span of some classes, with its duration and the start of its [cell](Self::cells).
    #[must_use]
    pub fn spans(&self, classes: &[u32]) -> Option<SumRows<'_>> {
        let (cells, mut rows) = (self.cells(classes)?, SumRows::new(self));
        let count: usize = cells.spans.iter().map(|spans| *spans as usize).sum();
        rows.durations.reserve(count.min(MAX_PAGE_SPANS as usize));
        for class in classes {
            let place = &self.classes.get(*class as usize)?.durations;
            let bytes = self.source.read(place.start, place.len()).ok()?;
            let mut wire = Wire::new(&bytes);
            while !wire.is_empty() {
                rows.durations.push(wire.fitting_varint()?);
            }
        }
        if rows.durations.len() != count {
            return None;
        }
        rows.start_range = cells.start_range;
        (rows.classes, rows.starts, rows.spans) = (
            Vec::with_capacity(count),
            Vec::with_capacity(count),
            vec![1; count],
        );
        for ((class, start), spans) in cells.classes.into_iter().zip(cells.starts).zip(cells.spans)
        {
            rows.classes
                .extend(std::iter::repeat_n(class, spans as usize));
            rows.starts
                .extend(std::iter::repeat_n(start, spans as usize));
        }
        Some(rows)
    }
}
