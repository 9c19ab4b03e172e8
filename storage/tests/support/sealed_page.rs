//! Creates pages with valid checksums and arbitrary content. Also used by the fuzz target `page`.
//!
//! An open page is a page without lengths, checksums and compression. It consists of a byte with the number of
//! groups; for each group, two bytes of length and its columns; a byte of length and the counters of the head; and
//! the list of columns in the head.

use bytes::Bytes;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::evaluate::{Condition, SpanRows};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Field;
use spandrel_model::search::TagCondition;
use spandrel_model::varint::{self, put_varint};
use spandrel_storage::page::{Contexts, PageError, PageReader, PageRows};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Size of the prefix before the head.
const PREFIX_BYTES: usize = 24;

/// Creates a page from an open one; missing parts are empty.
pub fn seal(open: &[u8]) -> Bytes {
    let mut rest = open;
    let [count] = take_array(&mut rest);
    let mut groups = Vec::new();
    for _ in 0..count {
        let len = u16::from_le_bytes(take_array(&mut rest));
        groups.push(take(&mut rest, usize::from(len)));
    }
    let [len] = take_array(&mut rest);
    let mut head = take(&mut rest, usize::from(len)).to_vec();
    put_varint(&mut head, groups.len() as u64);
    for group in &groups {
        head.push(0);
        put_varint(&mut head, group.len() as u64);
        put_varint(&mut head, group.len() as u64);
        head.extend(xxh3_64(group).to_le_bytes());
    }
    head.extend(rest);
    let stored = zstd::bulk::compress(&head, 1).unwrap();
    let mut page = b"SPPG\x01\0\0\0".to_vec();
    page.extend(u32::try_from(stored.len()).unwrap().to_le_bytes());
    page.extend(u32::try_from(head.len()).unwrap().to_le_bytes());
    let mut checksum = Xxh3::new();
    checksum.update(&page);
    checksum.update(&stored);
    page.extend(checksum.digest().to_le_bytes());
    page.extend(stored);
    page.extend(groups.concat());
    page.into()
}

/// Converts a valid page to an open one.
pub fn open(page: &[u8]) -> Vec<u8> {
    let number = |at: usize| {
        let bytes = page[at..at + 4].try_into().unwrap();
        usize::try_from(u32::from_le_bytes(bytes)).unwrap()
    };
    let (stored_len, raw_len) = (number(8), number(12));
    let groups_at = PREFIX_BYTES + stored_len;
    let head = zstd::bulk::decompress(&page[PREFIX_BYTES..groups_at], raw_len).unwrap();
    let mut rest = head.as_slice();
    take_varint(&mut rest);
    take_varint(&mut rest);
    let counts_len = head.len() - rest.len() + 16;
    let (counts, mut rest) = head.split_at(counts_len);
    let count = take_varint(&mut rest);
    let mut open = vec![u8::try_from(count).unwrap()];
    let mut at = groups_at;
    for _ in 0..count {
        let [method] = take_array(&mut rest);
        let (stored, raw) = (take_varint(&mut rest), take_varint(&mut rest));
        take(&mut rest, 8);
        let bytes = &page[at..at + stored];
        at += stored;
        let group = match method {
            0 => bytes.to_vec(),
            _ => zstd::bulk::decompress(bytes, raw).unwrap(),
        };
        open.extend(u16::try_from(group.len()).unwrap().to_le_bytes());
        open.extend(group);
    }
    open.push(u8::try_from(counts.len()).unwrap());
    open.extend(counts);
    open.extend(rest);
    open
}

/// Reads everything in a page, as far as it is valid. Returns the number of its spans.
///
/// # Errors
/// The first corrupt part.
pub fn read_all(page: &Bytes) -> Result<usize, PageError> {
    let mut reader = PageReader::open(page)?;
    let every: Vec<u32> = (0..reader.span_count()).collect();
    // Each part is read, even if another one is corrupt.
    let ids = reader.span_ids(&every);
    let mut keys = Vec::new();
    let listed = reader.attribute_keys(&mut |_, key| keys.push(key.to_owned()));
    let keys = listed.map(|()| keys);
    for key in keys.iter().flatten() {
        let attribute = (spandrel_model::query::Scope::Unscoped, key.as_str());
        let _ = reader.attribute_texts(attribute, &mut |_, _| true);
    }
    let key = keys.iter().flatten().next().cloned().unwrap_or_default();
    let tag = TagCondition {
        key,
        value: "1".to_owned(),
    };
    let filter = Predicate::Any(vec![
        Predicate::Test(Test::Duration { min: 1, max: 9 }),
        Predicate::Test(Test::Kind(SpanKind::Server)),
        Predicate::Test(Test::IsRoot),
        Predicate::Test(Test::Contains("1".to_owned())),
        [
            Test::Operation("a".to_owned()),
            Test::Status(StatusCode::Error),
            Test::Tag(tag),
        ]
        .into_iter()
        .collect(),
    ]);
    let mut contexts = Contexts::new(|_| Ok(Bytes::new()));
    let mut rows = PageRows::new(&mut reader, &mut contexts);
    let _ = rows.matching(&Condition::new(&filter));
    read_columns(&mut rows);
    let mut spans = 0;
    for fragment in reader.fragments()? {
        reader.contexts_of(&fragment)?;
        reader.visit(&fragment, &mut |_| spans += 1)?;
    }
    assert_eq!(spans, every.len());
    assert_eq!(ids?.len(), every.len());
    Ok(spans)
}

/// Reads columns of each kind. Any that can be read has a value for each row.
fn read_columns(rows: &mut PageRows<'_, '_>) {
    let attributes = rows.attribute_fields().unwrap_or_default();
    let intrinsics = [
        Field::Name,
        Field::Status,
        Field::StatusMessage,
        Field::Duration,
        Field::Size,
        Field::SpanId,
        Field::ParentId,
        Field::TraceId,
        Field::EventTimeSinceStart,
        Field::LinkTraceId,
    ];
    let (len, states) = (rows.len(), rows.trace_states());
    let fields = attributes.iter().take(8).chain(&intrinsics);
    for column in fields
        .map(|field| rows.column(field))
        .chain([states])
        .flatten()
    {
        let has_entry = |index: &u32| (*index as usize) < column.values.len();
        assert!(column.indexes.len() == len && column.indexes.iter().all(has_entry));
    }
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> &'a [u8] {
    let (taken, left) = rest.split_at(len.min(rest.len()));
    *rest = left;
    taken
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let mut array = [0; N];
    let taken = take(rest, N);
    array[..taken.len()].copy_from_slice(taken);
    array
}

fn take_varint(rest: &mut &[u8]) -> usize {
    let (value, len) = varint::read(rest).unwrap();
    take(rest, len);
    usize::try_from(value).unwrap()
}

/// Reads any bytes as the content of a page, which may be refused.
pub fn check_any(open: &[u8]) {
    let _ = read_all(&seal(open));
}
