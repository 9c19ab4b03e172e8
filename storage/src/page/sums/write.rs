//! Derives the sums of a page from its columns.

use std::sync::LazyLock;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::evaluate::{Column, Condition, SpanRows, all_rows, upstream_weights};
use spandrel_model::predicate::Predicate;
use spandrel_model::query::Value;
use spandrel_model::varint::put_varint;
use spandrel_model::verdict::CERTAIN;

use super::rows::FIELDS;
use super::second_of;
use crate::page::{EncodedPage, FragmentMark, PageReader, PageRows};
use crate::wire::put_bytes;

static USUAL: LazyLock<Condition> = LazyLock::new(|| Condition::new(&Predicate::usual()));

/// A class as it is stored. The order puts the durations of roots together, and then those of each service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Class {
    is_root: bool,
    service: u32,
    name: u32,
    kind_and_status: u32,
    probability: u64,
}

/// The spans of a page by class.
struct Sorted {
    /// Services and names, ascending.
    texts: Vec<String>,
    /// The second and the duration of each span, in the order of the seconds.
    classes: Vec<(Class, Vec<(u64, u64)>)>,
}

/// The sums of a page with marks in at most so many bytes, if need be without durations. `None` if they do not fit, or if a
/// span does not count as its mark says: it may be repeated, is a placeholder or untimed, or an earlier sampler weighs it.
pub(crate) fn encode_sums(page: &EncodedPage, most_bytes: usize) -> Option<Vec<u8>> {
    let (mut reader, mut contexts) = (PageReader::open(&page.bytes).ok()?, page.open_contexts());
    let marks = reader.marks().ok()??;
    let rows = &mut PageRows::new(&mut reader, &mut contexts);
    if !marks.iter().all(|mark| mark.is_original)
        || USUAL.rows(rows).ok()?.contains(&false)
        || upstream_weights(rows, &[]).ok()?.is_some()
    {
        return None;
    }
    let sorted = Sorted::new(page, &marks, rows)?;
    let forms = [true, false]
        .into_iter()
        .map(|with_durations| sorted.encode(page, with_durations));
    forms.flatten().find(|bytes| bytes.len() <= most_bytes)
}

impl Sorted {
    fn new(page: &EncodedPage, marks: &[FragmentMark], rows: &mut dyn SpanRows) -> Option<Self> {
        let (all, roots) = (all_rows(rows.len()), rows.roots().ok()?);
        let (starts, durations) = (rows.starts_of(&all).ok()?, rows.durations_of(&all).ok()?);
        let columns = FIELDS
            .each_ref()
            .map(|field| rows.column_of(field, &all).ok());
        let mut texts = Vec::new();
        for value in columns.iter().flatten().flat_map(|column| &column.values) {
            if let Value::Text(text) = value {
                texts.push(text.clone());
            }
        }
        texts.sort_unstable();
        texts.dedup();
        let [services, names, kinds, statuses] = columns.map(|column| codes(column?, &texts));
        let (services, names, kinds, statuses) = (services?, names?, kinds?, statuses?);
        let mut classes = HashMap::<Class, Vec<_>, FixedState>::default();
        for (fragment, mark) in page.fragments.iter().zip(marks) {
            for row in (fragment.first_row as usize..).take(fragment.rows as usize) {
                let class = Class {
                    is_root: *roots.get(row)?,
                    service: *services.get(row)?,
                    name: *names.get(row)?,
                    kind_and_status: kinds.get(row)? << 2 | statuses.get(row)?,
                    probability: mark.probability,
                };
                classes
                    .entry(class)
                    .or_default()
                    .push((second_of(*starts.get(row)?), *durations.get(row)?));
            }
        }
        let mut classes = Vec::from_iter(classes);
        classes.sort_unstable_by_key(|(class, _)| *class);
        for (_, spans) in &mut classes {
            spans.sort_by_key(|(second, _)| *second);
        }
        Some(Self { texts, classes })
    }

    fn encode(&self, page: &EncodedPage, with_durations: bool) -> Option<Vec<u8>> {
        let mut head = [page.min_start, page.max_start]
            .map(|time| time.0.to_le_bytes())
            .concat();
        let shards = Vec::from_iter(
            page.fragments
                .chunk_by(|one, next| one.head.shard == next.head.shard),
        );
        put_varint(&mut head, shards.len() as u64);
        for fragments in shards {
            put_varint(&mut head, fragments[0].head.shard.0.into());
            put_varint(
                &mut head,
                fragments.iter().map(|one| u64::from(one.rows)).sum(),
            );
        }
        put_varint(&mut head, self.texts.len() as u64);
        for text in &self.texts {
            put_bytes(&mut head, text.as_bytes());
        }
        put_varint(&mut head, self.classes.len() as u64);
        let (mut cells, mut durations) = (Vec::new(), Vec::new());
        for (class, spans) in &self.classes {
            let (before, mut second) = (durations.len(), second_of(page.min_start.0));
            if with_durations {
                spans
                    .iter()
                    .for_each(|(_, duration)| put_varint(&mut durations, *duration));
            }
            cells.clear();
            for cell in spans.chunk_by(|one, next| one.0 == next.0) {
                put_varint(&mut cells, cell[0].0.checked_sub(second)?);
                put_varint(&mut cells, cell.len() as u64);
                second = cell[0].0;
            }
            head.push(u8::try_from(class.kind_and_status << 1).ok()? | u8::from(class.is_root));
            put_varint(&mut head, (durations.len() - before) as u64);
            put_varint(&mut head, class.service.into());
            put_varint(&mut head, class.name.into());
            put_varint(&mut head, CERTAIN.checked_sub(class.probability)?);
            put_bytes(&mut head, &cells);
        }
        Some(
            [
                &u32::try_from(head.len()).ok()?.to_le_bytes()[..],
                &head,
                &durations,
            ]
            .concat(),
        )
    }
}

/// For each row its kind or status, or the position of its text.
fn codes(column: Column, texts: &[String]) -> Option<Vec<u32>> {
    let code = |value: &Value| match value {
        Value::Text(text) => texts.binary_search(text).ok()?.try_into().ok(),
        Value::Kind(kind) => Some(*kind as u32),
        Value::Status(status) => Some(*status as u32),
        _ => None,
    };
    let codes: Vec<u32> = column.values.iter().map(code).collect::<Option<_>>()?;
    column
        .indexes
        .into_iter()
        .map(|at| codes.get(at as usize).copied())
        .collect()
}
