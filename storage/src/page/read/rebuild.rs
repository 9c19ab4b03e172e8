//! Rebuilds the messages of spans from their columns, byte for byte.

use std::ops::Range;

use spandrel_model::evaluate::{Projection, set_rows};
use spandrel_model::ids::{SpanId, TraceId};
use spandrel_model::varint::{put_varint, unzigzag, varint_len};

use super::reader::PageReader;
use crate::page::context::ContextHash;
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, ValueKind, value_column};
use crate::page::search::presence::presence;
use crate::page::values::Values;
use crate::page::write::builder::PlacedFragment;
use crate::wire::{Wire, put_bytes};

/// A span of a page.
#[derive(Debug, Clone, Copy)]
pub struct RebuiltSpan<'a> {
    /// Its id; zero when it has none.
    pub span_id: SpanId,
    /// Its resource and scope.
    pub context: ContextHash,
    /// Its message, identical to the original bytes.
    pub span: &'a [u8],
}

/// A values column and the current position in it.
struct Cursor {
    step: Step,
    values: Values,
    next: usize,
    attribute: Option<(Box<[u8]>, ValueKind)>,
}

impl Cursor {
    fn take(&mut self) -> Option<&[u8]> {
        let value = self.values.value(self.next)?;
        self.next += 1;
        Some(value)
    }
}

/// The columns from which spans are rebuilt, with the current positions.
struct Rebuilder {
    /// The trace of the current fragment.
    trace_id: TraceId,
    /// Index into `cursors` of each step.
    cursor_of: Vec<u16>,
    cursors: Vec<Cursor>,
    /// As [`PageReader::left_out`].
    left_out: Vec<bool>,
    parents: Vec<Parent>,
    next_parent: usize,
}

#[derive(Debug, Clone, Copy)]
enum Parent {
    Distance(i64),
    Id([u8; 8]),
}

impl Parent {
    /// The id of the parent of the span in `row`, given the ids of all rows.
    fn id(self, row: usize, ids: &[[u8; 8]]) -> Option<[u8; 8]> {
        match self {
            Self::Id(id) => Some(id),
            Self::Distance(distance) => {
                let distance = isize::try_from(distance).ok()?;
                ids.get(row.checked_add_signed(distance)?).copied()
            }
        }
    }
}

const NO_CURSOR: u16 = u16::MAX;

impl PageReader<'_> {
    /// From now on, rebuilt spans may lack the attributes, events and links that a query does not read. Their columns are
    /// then not decompressed.
    pub fn project(&mut self, projection: &Projection) {
        let fixed = (0..FIRST_ATTRIBUTE).map(|step| match step {
            field::EVENT => !projection.has_events,
            field::LINK => !projection.has_links,
            _ => false,
        });
        let attributes = self.head.attributes.iter();
        let attributes = attributes.map(|column| !projection.has_attribute(&column.key));
        self.left_out = fixed.chain(attributes).collect();
    }

    /// Rebuilds the spans of a fragment in order.
    ///
    /// # Errors
    /// When required columns are corrupt or cannot be read. Some spans may have been visited before the error.
    pub fn visit(
        &mut self,
        fragment: &PlacedFragment,
        visit: &mut dyn FnMut(RebuiltSpan<'_>),
    ) -> Result<(), PageError> {
        self.visit_all(&[fragment], &mut |_, span| visit(span))
    }

    /// [`Self::visit`] for several fragments, in the order of their rows; `visit` also gets the index of the
    /// fragment. The columns are read once, however many fragments there are.
    ///
    /// # Errors
    /// As [`Self::visit`].
    pub fn visit_all(
        &mut self,
        fragments: &[&PlacedFragment],
        visit: &mut dyn FnMut(usize, RebuiltSpan<'_>),
    ) -> Result<(), PageError> {
        let misplaced = || corrupt("rows of a fragment");
        let (Some(first), Some(last)) = (fragments.first(), fragments.last()) else {
            return Ok(());
        };
        let end = last.first_row.checked_add(last.rows);
        let end = end.filter(|&end| end <= self.span_count());
        let end = end.ok_or_else(misplaced)? as usize;
        let mut next = first.first_row as usize;
        self.times()?;
        let mut rebuilder = self.rebuilder(next..end.max(next))?;
        let ids = self.column(field::SPAN_ID)?;
        let (ids, _) = ids.as_chunks::<8>();
        let mut out = Vec::with_capacity(1_024);
        for (at, fragment) in fragments.iter().enumerate() {
            let start = fragment.first_row as usize;
            let rows = start..start.saturating_add(fragment.rows as usize);
            if start < next || rows.end > end {
                return Err(misplaced());
            }
            for row in next..start {
                rebuilder.skip(self.steps_of(row)?);
            }
            next = rows.end;
            rebuilder.trace_id = fragment.head.trace_id;
            for row in rows {
                let span = self.rebuild(&mut rebuilder, row, ids, &mut out)?;
                visit(at, span);
            }
        }
        Ok(())
    }

    fn rebuild<'o>(
        &mut self,
        rebuilder: &mut Rebuilder,
        row: usize,
        ids: &[[u8; 8]],
        out: &'o mut Vec<u8>,
    ) -> Result<RebuiltSpan<'o>, PageError> {
        out.clear();
        let times = self.times()?;
        let (Some(&start), Some(&end)) = (times.starts.get(row), times.ends.get(row)) else {
            return Err(corrupt("times"));
        };
        rebuilder
            .write(self.steps_of(row)?, row, ids, (start, end), out)
            .ok_or_else(|| corrupt("columns of a span"))?;
        let rows = self.rows()?;
        let context = rows
            .row_contexts
            .get(row)
            .and_then(|&number| rows.contexts.get(number as usize))
            .ok_or_else(|| corrupt("context of a span"))?;
        Ok(RebuiltSpan {
            span_id: SpanId(ids.get(row).copied().unwrap_or_default()),
            context: *context,
            span: out,
        })
    }

    fn steps_of(&mut self, row: usize) -> Result<&[Step], PageError> {
        let rows = self.rows()?;
        let shape = rows.row_shapes.get(row).ok_or_else(|| corrupt("shapes"))?;
        Ok(rows.shapes.steps(*shape))
    }

    /// Positions a cursor at the first value for `rows` in each column that they use.
    fn rebuilder(&mut self, rows: Range<usize>) -> Result<Rebuilder, PageError> {
        let columns = FIRST_ATTRIBUTE as usize + self.head.attributes.len();
        let (mut before, mut within, mut all) = (
            vec![0usize; columns],
            vec![0usize; columns],
            vec![0usize; columns],
        );
        let page = self.rows()?;
        let mut histograms = [(); 3].map(|()| vec![0usize; page.shapes.len()]);
        for (row, &shape) in page.row_shapes.iter().enumerate() {
            let [before, within, all] = &mut histograms;
            let shape = shape as usize;
            count(all, shape, 1);
            count(before, shape, usize::from(row < rows.start));
            count(within, shape, usize::from(rows.contains(&row)));
        }
        for (counts, histogram) in [&mut before, &mut within, &mut all]
            .into_iter()
            .zip(&histograms)
        {
            for (&times, number) in histogram.iter().zip(0u32..) {
                if times > 0 {
                    for &step in page.shapes.steps(number) {
                        count(counts, usize::from(counted_column(step)), times);
                    }
                }
            }
        }
        let mut rebuilder = Rebuilder {
            trace_id: TraceId([0; 16]),
            cursor_of: vec![NO_CURSOR; columns],
            cursors: Vec::new(),
            left_out: self.left_out.clone(),
            parents: Vec::new(),
            next_parent: 0,
        };
        for (step, ((&before, &within), &all)) in before.iter().zip(&within).zip(&all).enumerate() {
            let step = Step::try_from(step).map_err(|_| corrupt("number of columns"))?;
            if within > 0 && value_column(step).is_some() && !rebuilder.leaves_out(step) {
                self.add_cursor(&mut rebuilder, step, before, all)?;
            }
        }
        let parent = usize::from(field::PARENT);
        let skipped = before.get(parent).copied().unwrap_or(0);
        let wanted = within.get(parent).copied().unwrap_or(0);
        if wanted > 0 {
            rebuilder.parents = self.parents(skipped, wanted)?;
        }
        Ok(rebuilder)
    }

    fn add_cursor(
        &mut self,
        rebuilder: &mut Rebuilder,
        step: Step,
        next: usize,
        count: usize,
    ) -> Result<(), PageError> {
        let values = self.values(step, count)?;
        let attribute = step
            .checked_sub(FIRST_ATTRIBUTE)
            .and_then(|index| self.head.attributes.get(usize::from(index)))
            .map(|column| (column.key.clone(), column.kind));
        let number = u16::try_from(rebuilder.cursors.len()).unwrap_or(NO_CURSOR);
        if let Some(slot) = rebuilder.cursor_of.get_mut(usize::from(step)) {
            *slot = number;
        }
        rebuilder.cursors.push(Cursor {
            step,
            values,
            next,
            attribute,
        });
        Ok(())
    }

    /// The parent id of each row; zero for a span without one, and for one that is stored as raw bytes.
    pub(crate) fn parent_ids(&mut self) -> Result<Vec<SpanId>, PageError> {
        let page = self.rows()?;
        let rows = set_rows(&presence(page, field::PARENT));
        let mut found = vec![SpanId([0; 8]); page.row_shapes.len()];
        if rows.is_empty() {
            return Ok(found);
        }
        let (codes, ids) = (self.column(field::PARENT)?, self.column(field::PARENT_IDS)?);
        let (mut codes, mut ids) = (Wire::new(&codes), Wire::new(&ids));
        let own = self.column(field::SPAN_ID)?;
        for row in rows.into_iter().map(|row| row as usize) {
            let id = next_parent(&mut codes, &mut ids).and_then(|it| it.id(row, own.as_chunks().0));
            let (id, slot) = id
                .zip(found.get_mut(row))
                .ok_or_else(|| corrupt("parents"))?;
            *slot = SpanId(id);
        }
        Ok(found)
    }

    fn parents(&mut self, skipped: usize, wanted: usize) -> Result<Vec<Parent>, PageError> {
        let (codes, ids) = (self.column(field::PARENT)?, self.column(field::PARENT_IDS)?);
        parse_parents(&codes, &ids, skipped, wanted).ok_or_else(|| corrupt("parents"))
    }
}

fn count(counts: &mut [usize], index: usize, times: usize) {
    if let Some(count) = counts.get_mut(index) {
        *count += times;
    }
}

/// The column whose values a step consumes, including columns that are not values columns.
fn counted_column(step: Step) -> Step {
    value_column(step).unwrap_or(step)
}

#[inline]
fn next_parent(codes: &mut Wire<'_>, ids: &mut Wire<'_>) -> Option<Parent> {
    Some(match codes.minimal_varint()?.checked_sub(1) {
        None => Parent::Id(ids.array()?),
        Some(distance) => Parent::Distance(unzigzag(distance)),
    })
}

fn parse_parents(codes: &[u8], ids: &[u8], skipped: usize, wanted: usize) -> Option<Vec<Parent>> {
    let (mut codes, mut ids) = (Wire::new(codes), Wire::new(ids));
    for _ in 0..skipped {
        next_parent(&mut codes, &mut ids)?;
    }
    let mut parents = Vec::with_capacity(wanted.min(codes.rest().len()));
    for _ in 0..wanted {
        parents.push(next_parent(&mut codes, &mut ids)?);
    }
    Some(parents)
}

impl Rebuilder {
    fn cursor(&mut self, step: Step) -> Option<&mut Cursor> {
        let number = *self.cursor_of.get(usize::from(step))?;
        self.cursors.get_mut(usize::from(number))
    }

    fn leaves_out(&self, step: Step) -> bool {
        self.left_out.get(usize::from(step)) == Some(&true)
    }

    /// Skips a span, or some of its steps.
    fn skip(&mut self, shape: &[Step]) {
        for &step in shape {
            match counted_column(step) {
                field::PARENT => self.next_parent += 1,
                column => {
                    if let Some(cursor) = self.cursor(column) {
                        cursor.next += 1;
                    }
                }
            }
        }
    }

    fn write(
        &mut self,
        shape: &[Step],
        row: usize,
        ids: &[[u8; 8]],
        (start, end): (u64, u64),
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let mut steps = shape.iter().copied();
        while let Some(step) = steps.next() {
            match step {
                field::RAW | field::UNKNOWN => out.extend_from_slice(self.cursor(step)?.take()?),
                field::AS_SENT => {
                    out.extend_from_slice(self.cursor(step)?.take()?);
                    match steps.next()? {
                        first @ field::STATUS_MESSAGE_CODE => self.skip(&[first, steps.next()?]),
                        meaning => self.skip(&[meaning]),
                    }
                }
                field::TRACE_ID => {
                    out.push(0x0a);
                    put_bytes(out, &self.trace_id.0);
                }
                field::SPAN_ID => {
                    out.push(0x12);
                    put_bytes(out, ids.get(row)?);
                }
                field::PARENT => {
                    out.push(0x22);
                    put_bytes(out, &self.parent(row, ids)?);
                }
                field::PARENT_EMPTY => out.extend_from_slice(&[0x22, 0]),
                field::START => {
                    out.push(0x39);
                    out.extend_from_slice(&start.to_le_bytes());
                }
                field::END => {
                    out.push(0x41);
                    out.extend_from_slice(&end.to_le_bytes());
                }
                field::STATUS_EMPTY => out.extend_from_slice(&[0x7a, 0]),
                field::STATUS_MESSAGE | field::STATUS_CODE => self.write_status(step, out)?,
                field::STATUS_MESSAGE_CODE => {
                    // This step writes message and code, so it also consumes the step of the code.
                    if steps.next()? != field::STATUS_CODE {
                        return None;
                    }
                    self.write_full_status(out)?;
                }
                _ if self.leaves_out(step) => {}
                _ => self.write_value(step, out)?,
            }
        }
        Some(())
    }

    fn parent(&mut self, row: usize, ids: &[[u8; 8]]) -> Option<[u8; 8]> {
        let parent = *self.parents.get(self.next_parent)?;
        self.next_parent += 1;
        parent.id(row, ids)
    }

    fn write_status(&mut self, step: Step, out: &mut Vec<u8>) -> Option<()> {
        let value = self.cursor(step)?.take()?;
        out.push(0x7a);
        match step {
            field::STATUS_CODE => {
                put_varint(out, 1 + value.len() as u64);
                out.push(0x18);
                out.extend_from_slice(value);
            }
            _ => {
                put_varint(out, bytes_field_len(value.len()) as u64);
                out.push(0x12);
                put_bytes(out, value);
            }
        }
        Some(())
    }

    fn write_full_status(&mut self, out: &mut Vec<u8>) -> Option<()> {
        let code: [u8; 10] = {
            // Fits: a varint has at most ten bytes.
            let value = self.cursor(field::STATUS_CODE)?.take()?;
            let mut code = [0; 10];
            code.get_mut(..value.len())?.copy_from_slice(value);
            code
        };
        let code_len = code.iter().position(|byte| *byte < 0x80)? + 1;
        let code = code.get(..code_len)?;
        let message = self.cursor(field::STATUS_MESSAGE)?.take()?;
        out.push(0x7a);
        put_varint(
            out,
            (bytes_field_len(message.len()) + 1 + code.len()) as u64,
        );
        out.push(0x12);
        put_bytes(out, message);
        out.push(0x18);
        out.extend_from_slice(code);
        Some(())
    }

    fn write_value(&mut self, step: Step, out: &mut Vec<u8>) -> Option<()> {
        let cursor = self.cursor(step)?;
        debug_assert_eq!(cursor.step, step);
        let value = cursor.values.value(cursor.next)?;
        cursor.next += 1;
        if let Some((key, kind)) = &cursor.attribute {
            write_attribute(key, *kind, value, out);
            return Some(());
        }
        let (tag, form): (&[u8], Form) = match step {
            field::TRACE_STATE => (&[0x1a], Form::Bytes),
            field::NAME => (&[0x2a], Form::Bytes),
            field::KIND => (&[0x30], Form::Bare),
            field::DROPPED_ATTRIBUTES => (&[0x50], Form::Bare),
            field::EVENT => (&[0x5a], Form::Bytes),
            field::DROPPED_EVENTS => (&[0x60], Form::Bare),
            field::LINK => (&[0x6a], Form::Bytes),
            field::DROPPED_LINKS => (&[0x70], Form::Bare),
            field::FLAGS => (&[0x85, 0x01], Form::Bare),
            _ => return None,
        };
        out.extend_from_slice(tag);
        match form {
            Form::Bytes => put_bytes(out, value),
            Form::Bare => out.extend_from_slice(value),
        }
        Some(())
    }
}

/// Whether a length precedes the value of a field.
enum Form {
    Bytes,
    Bare,
}

/// Length of a field with a one-byte tag, a length and a value of `len` bytes.
pub(super) fn bytes_field_len(len: usize) -> usize {
    1 + varint_len(len as u64) + len
}

/// The lengths of the `AnyValue` and the `KeyValue` of an attribute whose value has `len` bytes in its column.
pub(super) fn attribute_lengths(key: &[u8], kind: ValueKind, len: usize) -> (usize, usize) {
    let any_len = match kind {
        ValueKind::Text => bytes_field_len(len),
        ValueKind::Int | ValueKind::Double | ValueKind::Bool => 1 + len,
        ValueKind::Other => len,
    };
    (
        any_len,
        bytes_field_len(key.len()) + bytes_field_len(any_len),
    )
}

/// Writes `Span.attributes`: a `KeyValue` with key and value in this order.
fn write_attribute(key: &[u8], kind: ValueKind, value: &[u8], out: &mut Vec<u8>) {
    let (any_len, pair_len) = attribute_lengths(key, kind, value.len());
    out.push(0x4a);
    put_varint(out, pair_len as u64);
    out.push(0x0a);
    put_bytes(out, key);
    out.push(0x12);
    put_varint(out, any_len as u64);
    match kind {
        ValueKind::Text => {
            out.push(0x0a);
            put_bytes(out, value);
            return;
        }
        ValueKind::Int => out.push(0x18),
        ValueKind::Double => out.push(0x21),
        ValueKind::Bool => out.push(0x10),
        ValueKind::Other => {}
    }
    out.extend_from_slice(value);
}
