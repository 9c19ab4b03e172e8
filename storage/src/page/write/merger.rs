//! Builds a page from fragments of other pages. It moves values from column to column, and never rebuilds a span.

use std::ops::Range;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::builder::{EncodedPage, FragmentHead, PlacedFragment, place_rows};
use super::columns::Columns;
use crate::page::context::{ContextHash, StoredContext};
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, value_column};
use crate::page::layout::AttributeColumn;
use crate::page::limits::{MAX_ATTRIBUTE_COLUMNS, MAX_PAGE_SPANS, MERGED_PAGE_BYTES};
use crate::page::read::reader::PageReader;
use crate::page::values::Values;

/// Reads a resource and scope of the other page.
pub(crate) type ContextOf<'a> = &'a dyn Fn(ContextHash) -> Result<Bytes, PageError>;

/// An attribute column, and how many before it have the same key and type.
type ColumnName = (AttributeColumn, usize);

/// A span, with the numbers that it has in the new page.
struct Row {
    shape: u32,
    context: u32,
    span_id: [u8; 8],
    parent: Option<[u8; 8]>,
    times: (u64, u64),
    /// Its place in [`PageMerger::values`].
    values: Range<usize>,
}

/// Collects fragments in any order. The page has only the keys, values and contexts of these fragments.
#[derive(Default)]
pub(crate) struct PageMerger {
    columns: Columns,
    keys: Vec<AttributeColumn>,
    steps: HashMap<ColumnName, Step, FixedState>,
    contexts: Vec<StoredContext>,
    context_numbers: HashMap<ContextHash, u32, FixedState>,
    /// Each fragment with its place in `rows`.
    fragments: Vec<(FragmentHead, Range<usize>)>,
    rows: Vec<Row>,
    /// The column and the entry of each value, row after row.
    values: Vec<(Step, u32)>,
    /// Bytes of the keys and values of all rows.
    bytes: usize,
}

/// The wanted values in a column of the other page.
#[derive(Default, Clone)]
struct Picks {
    /// The number of all values in the column.
    count: usize,
    /// The place of each wanted one in the column, and among the wanted values of all columns.
    places: Vec<(u32, u32)>,
}

/// A column of the other page that has wanted values.
type Column<'a> = (Step, Values, &'a Picks);

impl PageMerger {
    /// Number of spans so far.
    pub(crate) fn span_count(&self) -> usize {
        self.rows.len()
    }

    /// Whether it can take any fragments of this page. An empty one always can.
    pub(crate) fn has_room_for(&self, page: &PageReader<'_>) -> bool {
        let columns = self.keys.len() + page.head.attributes.len();
        self.rows.is_empty()
            || (self.bytes < MERGED_PAGE_BYTES
                && columns <= MAX_ATTRIBUTE_COLUMNS
                && self.rows.len() + page.span_count() as usize <= MAX_PAGE_SPANS as usize)
    }

    /// Adds fragments of a page for which it [has room](Self::has_room_for). Their heads may differ from those in that page.
    /// If a fragment was added before, the spans are appended to it. After an error, none was added.
    pub(crate) fn add(
        &mut self,
        page: &mut PageReader<'_>,
        fragments: &[PlacedFragment],
        context_of: ContextOf<'_>,
    ) -> Result<(), PageError> {
        let malformed = || corrupt("columns of a span");
        let (picks, bounds) = pick(page, fragments)?;
        let (ids, parents) = (page.column(field::SPAN_ID)?, page.parent_ids()?);
        let times = page.times()?;
        let times = Vec::from_iter(times.starts.iter().copied().zip(times.ends.iter().copied()));
        let columns = read_columns(page, &picks)?;
        let contexts = self.number_contexts(page, fragments, context_of)?;
        let first_value = self.values.len();
        let steps = self.move_columns(page, columns).ok_or_else(malformed)?;

        let stored = page.rows()?;
        let mut shapes = vec![None; stored.shapes.len()];
        let mut row_of = |row: usize| {
            let number = *stored.row_shapes.get(row)?;
            let (shape, has_parent) = match shapes.get_mut(number as usize)? {
                Some(known) => *known,
                unknown => {
                    let old = stored.shapes.steps(number);
                    let new = old
                        .iter()
                        .map(|&step| steps.get(usize::from(step)).copied());
                    let new = self
                        .columns
                        .shapes
                        .number(&new.collect::<Option<Vec<_>>>()?);
                    *unknown.insert((new, old.contains(&field::PARENT)))
                }
            };
            Some(Row {
                shape,
                context: (*contexts.get(*stored.row_contexts.get(row)? as usize)?)?,
                span_id: *ids.as_chunks().0.get(row)?,
                parent: has_parent.then_some(parents.get(row)?.0),
                times: *times.get(row)?,
                values: first_value + bounds.get(row)?..first_value + bounds.get(row + 1)?,
            })
        };
        let mut added = Vec::with_capacity(fragments.len());
        for fragment in fragments.iter().filter(|fragment| fragment.rows > 0) {
            let first = self.rows.len();
            for row in rows_of(fragment) {
                self.rows.push(row_of(row).ok_or_else(malformed)?);
            }
            added.push((fragment.head, first..self.rows.len()));
        }
        self.fragments.extend(added);
        Ok(())
    }

    /// Appends the picked values of a page to `values`, and returns the new step for each of its steps.
    fn move_columns(&mut self, page: &PageReader<'_>, read: Vec<Column<'_>>) -> Option<Vec<Step>> {
        let (first_value, names) = (self.values.len(), column_names(&page.head.attributes));
        let count: usize = read.iter().map(|(.., picks)| picks.places.len()).sum();
        self.values.resize(first_value + count, (0, 0));
        let mut steps = Vec::from_iter((0..).take(usize::from(FIRST_ATTRIBUTE) + names.len()));
        // One column after the other: a row's values would each miss the processor's cache.
        for (step, values, picks) in read {
            let name = step.checked_sub(FIRST_ATTRIBUTE);
            let new = steps.get_mut(usize::from(step))?;
            if let Some(name) = name.and_then(|index| names.get(usize::from(index))) {
                *new = self.step_of(name)?;
                self.bytes += name.0.key.len() * picks.places.len();
            }
            self.move_values(*new, &values, picks, first_value)?;
        }
        Some(steps)
    }

    /// The new number of each context of the page that these fragments have.
    fn number_contexts(
        &mut self,
        page: &mut PageReader<'_>,
        fragments: &[PlacedFragment],
        context_of: ContextOf<'_>,
    ) -> Result<Vec<Option<u32>>, PageError> {
        let stored = page.rows()?;
        let (mut is_used, mut read) = (vec![false; stored.contexts.len()], Vec::new());
        for fragment in fragments {
            for context in stored
                .row_contexts
                .get(rows_of(fragment))
                .unwrap_or_default()
            {
                if let Some(is_used) = is_used.get_mut(*context as usize) {
                    *is_used = true;
                }
            }
        }
        for (&hash, is_used) in stored.contexts.iter().zip(is_used) {
            if is_used && !self.context_numbers.contains_key(&hash) {
                let bytes = context_of(hash)?;
                read.push(StoredContext { hash, bytes });
            }
        }
        for context in read {
            // Fits: there are at most as many contexts as spans.
            let number = u32::try_from(self.contexts.len()).unwrap_or(u32::MAX);
            self.context_numbers.insert(context.hash, number);
            self.contexts.push(context);
        }
        let numbers = stored.contexts.iter();
        Ok(Vec::from_iter(
            numbers.map(|hash| self.context_numbers.get(hash).copied()),
        ))
    }

    /// Moves the wanted values of a column to that of `step`. Each entry of a dictionary is looked up only once.
    fn move_values(
        &mut self,
        step: Step,
        values: &Values,
        picks: &Picks,
        first: usize,
    ) -> Option<()> {
        let (column, mut entries) = (self.columns.of_step(step)?, vec![None; values.entries()]);
        for &(from, to) in &picks.places {
            let index = values.index(from as usize)?;
            let value = values.entry(index)?;
            let entry = *entries
                .get_mut(index)?
                .get_or_insert_with(|| column.entry(value));
            // The column learns from this whether a dictionary is worth its time.
            column.push(entry);
            *self.values.get_mut(first + to as usize)? = (step, entry);
            self.bytes += value.len();
        }
        Some(())
    }

    /// The step of an attribute column, which is added if necessary.
    fn step_of(&mut self, name: &ColumnName) -> Option<Step> {
        let new = FIRST_ATTRIBUTE.checked_add(Step::try_from(self.keys.len()).ok()?)?;
        let step = *self.steps.entry(name.clone()).or_insert(new);
        if step == new {
            self.keys.push(name.0.clone());
        }
        Some(step)
    }

    /// The page, without marks; `None` when it has no spans. It fails only when memory is short.
    pub(crate) fn finish(mut self) -> std::io::Result<Option<EncodedPage>> {
        let columns = &mut self.columns;
        let all = columns.fixed.iter_mut().chain(&mut columns.attributes);
        all.for_each(|column| column.rewind());
        self.fragments.sort_by_key(|(head, _)| head.key());
        let (mut placed, mut number) = (Vec::new(), 0u32);
        for (head, rows) in self.fragments {
            let first_row = number;
            for row in self.rows.get(rows).unwrap_or_default() {
                for &(step, entry) in self.values.get(row.values.clone()).unwrap_or_default() {
                    if let Some(column) = columns.of_step(step) {
                        column.push(entry);
                    }
                }
                columns.row_shapes.push(row.shape);
                columns.row_contexts.push(row.context);
                columns.span_ids.push(row.span_id);
                columns.times.push(row.times);
                columns.parents.extend(row.parent.map(|id| (number, id)));
                number += 1;
            }
            place_rows(&mut placed, head, number - first_row);
        }
        if placed.is_empty() {
            return Ok(None);
        }
        let keys = self.keys.iter().map(|column| (&*column.key, column.kind));
        columns.write(placed, self.contexts, keys).map(Some)
    }
}

fn rows_of(fragment: &PlacedFragment) -> Range<usize> {
    fragment.first_row as usize..fragment.first_row as usize + fragment.rows as usize
}

/// Finds the values of some fragments in the column of each step. Also returns how many of them come before each row, and
/// before the end.
fn pick(
    page: &mut PageReader<'_>,
    fragments: &[PlacedFragment],
) -> Result<(Vec<Picks>, Vec<usize>), PageError> {
    let steps = usize::from(FIRST_ATTRIBUTE) + page.head.attributes.len();
    let (mut picks, stored) = (vec![Picks::default(); steps], page.rows()?);
    let mut is_wanted = vec![false; stored.row_shapes.len()];
    for fragment in fragments {
        let rows = is_wanted.get_mut(rows_of(fragment));
        rows.ok_or_else(|| corrupt("rows of a fragment"))?
            .fill(true);
    }
    let (mut bounds, mut wanted) = (vec![0], 0);
    for (&shape, is_wanted) in stored.row_shapes.iter().zip(is_wanted) {
        let steps = stored.shapes.steps(shape).iter();
        for step in steps.filter_map(|&step| value_column(step)) {
            let picks = picks.get_mut(usize::from(step));
            let picks = picks.ok_or_else(|| corrupt("shapes"))?;
            if is_wanted {
                // Fits: a page has at most 200,000 rows of 1,024 fields.
                let from = u32::try_from(picks.count).unwrap_or(u32::MAX);
                picks.places.push((from, wanted));
                wanted += 1;
            }
            picks.count += 1;
        }
        bounds.push(wanted as usize);
    }
    Ok((picks, bounds))
}

fn read_columns<'a>(
    page: &mut PageReader<'_>,
    picks: &'a [Picks],
) -> Result<Vec<Column<'a>>, PageError> {
    let all = picks.iter().zip(0..);
    all.filter(|(picks, _)| !picks.places.is_empty())
        .map(|(picks, step)| Ok((step, page.values(step, picks.count)?, picks)))
        .collect()
}

fn column_names(columns: &[AttributeColumn]) -> Vec<ColumnName> {
    let mut repeats: HashMap<_, usize, FixedState> = HashMap::default();
    let names = columns.iter().map(|column| {
        let seen = repeats.entry(column).or_default();
        *seen += 1;
        (column.clone(), *seen - 1)
    });
    names.collect()
}

impl EncodedPage {
    /// A page with only these of its fragments, without marks.
    pub(crate) fn only(&self, fragments: &[PlacedFragment]) -> Result<Self, PageError> {
        let (mut merger, mut page) = (PageMerger::default(), PageReader::open(&self.bytes)?);
        merger.add(&mut page, fragments, &self.context_of())?;
        let page = merger.finish().map_err(|it| PageError::Source(it.into()))?;
        page.ok_or_else(|| corrupt("fragments"))
    }
}
