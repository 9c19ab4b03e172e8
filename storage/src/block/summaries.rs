//! Encodes batches of summaries: each distinct class and attribute once per batch, then compressed.

use std::hash::Hash;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::added_keys::AddedKeys;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::{Bucket, Lsn, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::{AttributeText, RootSpan, SpanClass, SummaryDecision, TraceSummary};
use spandrel_model::varint::{delta, put_varint};
use spandrel_model::verdict::Trigger;
use xxhash_rust::xxh3::xxh3_64;

use super::limits::{MAX_SUMMARY_BATCH_BYTES, SUMMARY_BATCH};
use crate::wire::{Wire, put_bytes};

/// The version of a batch without added keys.
const VERSION_1: u8 = 1;
/// The version of a batch with added keys.
const VERSION_2: u8 = 2;
const LEVEL: i32 = 1;
const HAS_ROOT: u8 = 1;
const TRUNCATED: u8 = 2;
/// Set when the root has no parent. Early summaries lack it.
const PARENTLESS_ROOT: u8 = 4;
/// Set when the summary ends with the number of its set of added keys.
const HAS_ADDED_KEYS: u8 = 8;
/// Set when the standard keys are listed for events, links and scopes too. Early summaries lack it.
const LISTS_NESTED: u8 = 16;

/// Numbers values in the order of their first occurrence.
struct Dictionary<T> {
    numbers: HashMap<T, u64, FixedState>,
    entries: Vec<T>,
}

impl<T: Hash + Eq + Clone> Dictionary<T> {
    fn new() -> Self {
        Self {
            numbers: HashMap::with_capacity_and_hasher(SUMMARY_BATCH, FixedState::default()),
            entries: Vec::new(),
        }
    }

    fn number(&mut self, value: &T) -> u64 {
        if let Some(&number) = self.numbers.get(value) {
            return number;
        }
        let number = self.entries.len() as u64;
        self.numbers.insert(value.clone(), number);
        self.entries.push(value.clone());
        number
    }
}

/// Encodes summaries of one tenant and bucket.
pub(crate) fn encode(tenant: &TenantId, summaries: &[&TraceSummary]) -> std::io::Result<Vec<u8>> {
    let (mut texts, mut classes, mut attributes) =
        (Dictionary::new(), Dictionary::new(), Dictionary::new());
    let mut key_sets = Dictionary::new();
    let mut body = Vec::new();
    put_varint(&mut body, summaries.len() as u64);
    let mut before = 0u64;
    for summary in summaries {
        put_varint(&mut body, u64::from(summary.shard.0));
        body.extend_from_slice(&summary.trace_id.0);
        put_varint(&mut body, summary.fragment.0);
        put_varint(&mut body, delta(before, summary.start.0));
        // In early summaries the first time is the start that the verdict knew, and this the way from there to the true one.
        put_varint(&mut body, delta(summary.start.0, summary.start.0));
        put_varint(&mut body, delta(summary.start.0, summary.end.0));
        before = summary.start.0;
        let root = match &summary.root {
            None => 0,
            Some(root) => HAS_ROOT | (u8::from(root.parentless) * PARENTLESS_ROOT),
        };
        let added = u8::from(!summary.added_keys.is_empty()) * HAS_ADDED_KEYS;
        let nested = u8::from(!summary.omits_nested) * LISTS_NESTED;
        body.push(root | added | nested | (u8::from(summary.truncated) * TRUNCATED));
        if let Some(root) = &summary.root {
            body.extend_from_slice(&root.span_id.0);
            put_varint(&mut body, texts.number(&root.service));
            put_varint(&mut body, texts.number(&root.operation));
        }
        let decision = &summary.decision;
        put_varint(&mut body, texts.number(&decision.policy));
        body.push(decision.trigger as u8);
        put_varint(&mut body, u64::from(decision.policy_version));
        put_varint(&mut body, decision.probability);
        put_varint(&mut body, delta(summary.start.0, decision.decided_at.0));
        put_varint(&mut body, u64::from(summary.span_count));
        put_varint(&mut body, u64::from(summary.error_count));
        put_varint(&mut body, summary.classes.len() as u64);
        for class in &summary.classes {
            put_varint(&mut body, classes.number(&class));
        }
        put_varint(&mut body, summary.attributes.len() as u64);
        for attribute in &summary.attributes {
            put_varint(&mut body, attributes.number(&attribute));
        }
        if added != 0 {
            let keys: Vec<&Arc<str>> = summary.added_keys.iter().collect();
            put_varint(&mut body, key_sets.number(&keys));
        }
    }
    let mut entries = Vec::new();
    put_varint(&mut entries, classes.entries.len() as u64);
    for class in &classes.entries {
        put_varint(&mut entries, texts.number(&class.service));
        put_varint(&mut entries, texts.number(&class.operation));
        entries.push((class.kind as u8) << 4 | class.status as u8);
    }
    put_varint(&mut entries, attributes.entries.len() as u64);
    for attribute in &attributes.entries {
        put_varint(&mut entries, texts.number(&attribute.key));
        put_varint(&mut entries, texts.number(&attribute.value));
    }
    let version = put_key_sets(&mut entries, &key_sets.entries, &mut texts);
    let mut raw = Vec::with_capacity(body.len() + entries.len() + 1_024);
    put_bytes(&mut raw, tenant.as_str().as_bytes());
    put_varint(&mut raw, texts.entries.len() as u64);
    for text in &texts.entries {
        put_bytes(&mut raw, text.as_bytes());
    }
    raw.extend_from_slice(&entries);
    raw.extend_from_slice(&body);
    seal(version, &raw)
}

/// Appends the sets of added keys if there are any, and returns the version that the batch needs.
fn put_key_sets(
    out: &mut Vec<u8>,
    sets: &[Vec<&Arc<str>>],
    texts: &mut Dictionary<Arc<str>>,
) -> u8 {
    if sets.is_empty() {
        return VERSION_1;
    }
    put_varint(out, sets.len() as u64);
    for keys in sets {
        put_varint(out, keys.len() as u64);
        for key in keys {
            put_varint(out, texts.number(key));
        }
    }
    VERSION_2
}

/// Compresses a batch, and adds its version and its checksum.
fn seal(version: u8, raw: &[u8]) -> std::io::Result<Vec<u8>> {
    let compressed = zstd::bulk::compress(raw, LEVEL)?;
    let mut out = Vec::with_capacity(compressed.len() + 16);
    out.push(version);
    put_varint(&mut out, raw.len() as u64);
    out.extend_from_slice(&compressed);
    let checksum = xxh3_64(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    Ok(out)
}

/// A verified and decompressed batch. Each summary is decoded on demand.
///
/// Decoding one summary takes about a hundredth of the time of decoding all 128.
#[derive(Debug)]
pub(crate) struct Batch {
    tenant: TenantId,
    bucket: Bucket,
    dictionaries: Dictionaries,
    body: Vec<u8>,
    places: Vec<Place>,
}

/// Offset of a summary in the body, and the start to which its own is relative.
#[derive(Debug, Clone, Copy)]
struct Place {
    at: usize,
    before: u64,
}

impl Batch {
    /// Verifies and decompresses a stored batch; `None` when it is malformed.
    pub(crate) fn open(stored: &[u8], bucket: Bucket) -> Option<Self> {
        let (covered, checksum) = stored.split_last_chunk::<8>()?;
        if xxh3_64(covered) != u64::from_le_bytes(*checksum) {
            return None;
        }
        let mut wire = Wire::new(covered);
        let version = wire.byte()?;
        if !matches!(version, VERSION_1 | VERSION_2) {
            return None;
        }
        let raw_len = usize::try_from(wire.minimal_varint()?).ok()?;
        if raw_len > MAX_SUMMARY_BATCH_BYTES {
            return None;
        }
        let raw = crate::compression::decompress(wire.rest(), raw_len).ok()?;
        let mut wire = Wire::new(&raw);
        let tenant = std::str::from_utf8(wire.minimal_bytes()?)
            .ok()?
            .parse()
            .ok()?;
        let dictionaries = Dictionaries::read(&mut wire, version)?;
        let count = usize::try_from(wire.minimal_varint()?).ok()?;
        if count > SUMMARY_BATCH {
            return None;
        }
        let body = wire.rest().to_vec();
        let mut wire = Wire::new(&body);
        let mut places = Vec::with_capacity(count);
        let mut before = 0u64;
        for _ in 0..count {
            let at = wire.position();
            places.push(Place { at, before });
            before = skip_summary(&mut wire, before)?;
        }
        wire.is_empty().then_some(Self {
            tenant,
            bucket,
            dictionaries,
            places,
            body,
        })
    }

    /// The number of summaries.
    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// Decodes the summary at an index; `None` when there is none or it is malformed.
    pub(crate) fn summary(&self, number: usize) -> Option<TraceSummary> {
        let place = self.places.get(number)?;
        let mut wire = Wire::new(self.body.get(place.at..)?);
        self.dictionaries
            .summary(&mut wire, &self.tenant, self.bucket, place.before)
    }

    /// Approximate memory use in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.body.capacity()
            + self.places.capacity() * size_of::<Place>()
            + self.dictionaries.memory_bytes()
    }
}

/// Skips a summary and returns its start.
fn skip_summary(wire: &mut Wire<'_>, before: u64) -> Option<u64> {
    wire.minimal_varint()?;
    wire.take(size_of::<TraceId>())?;
    wire.minimal_varint()?;
    let start = wire.undelta(before)?;
    // Earliest start and end.
    wire.minimal_varint()?;
    wire.minimal_varint()?;
    let flags = wire.byte()?;
    if flags & HAS_ROOT != 0 {
        wire.take(size_of::<SpanId>())?;
        wire.minimal_varint()?;
        wire.minimal_varint()?;
    }
    wire.minimal_varint()?;
    wire.byte()?;
    // Policy version, probability, time of the decision, span count, error count.
    for _ in 0..5 {
        wire.minimal_varint()?;
    }
    for _ in ["classes", "attributes"] {
        for _ in 0..wire.minimal_varint()? {
            wire.minimal_varint()?;
        }
    }
    if flags & HAS_ADDED_KEYS != 0 {
        wire.minimal_varint()?;
    }
    Some(start)
}

#[derive(Debug)]
struct Dictionaries {
    texts: Vec<Arc<str>>,
    classes: Vec<SpanClass>,
    attributes: Vec<AttributeText>,
    key_sets: Vec<AddedKeys>,
}

/// Reads a count and that many items. Each item takes at least one byte, so the number of remaining bytes limits the
/// count.
fn list<T>(wire: &mut Wire<'_>, read: impl Fn(&mut Wire<'_>) -> Option<T>) -> Option<Vec<T>> {
    let count = usize::try_from(wire.minimal_varint()?).ok()?;
    if count > wire.rest().len() {
        return None;
    }
    (0..count).map(|_| read(wire)).collect()
}

impl Dictionaries {
    fn read(wire: &mut Wire<'_>, version: u8) -> Option<Self> {
        let mut dictionaries = Self {
            texts: list(wire, |wire| {
                std::str::from_utf8(wire.minimal_bytes()?)
                    .ok()
                    .map(Arc::from)
            })?,
            classes: Vec::new(),
            attributes: Vec::new(),
            key_sets: Vec::new(),
        };
        dictionaries.classes = list(wire, |wire| {
            let (service, operation) = (dictionaries.text(wire)?, dictionaries.text(wire)?);
            let code = wire.byte()?;
            Some(SpanClass {
                service,
                operation,
                kind: SpanKind::from_wire(i32::from(code >> 4)),
                status: StatusCode::from_wire(i32::from(code & 0x0f)),
            })
        })?;
        dictionaries.attributes = list(wire, |wire| {
            Some(AttributeText {
                key: dictionaries.text(wire)?,
                value: dictionaries.text(wire)?,
            })
        })?;
        if version == VERSION_2 {
            dictionaries.key_sets = list(wire, |wire| {
                list(wire, |wire| dictionaries.text(wire)).map(AddedKeys::from_iter)
            })?;
        }
        Some(dictionaries)
    }

    fn memory_bytes(&self) -> usize {
        // Each text takes its bytes and two reference counters, in addition to its pointer.
        let texts = self.texts.iter().map(|text| text.len() + 16);
        let key_sets = self.key_sets.iter();
        let key_sets =
            key_sets.map(|set| size_of::<AddedKeys>() + set.iter().count() * size_of::<Arc<str>>());
        texts.chain(key_sets).sum::<usize>()
            + self.texts.capacity() * size_of::<Arc<str>>()
            + self.classes.capacity() * size_of::<SpanClass>()
            + self.attributes.capacity() * size_of::<AttributeText>()
    }

    fn text(&self, wire: &mut Wire<'_>) -> Option<Arc<str>> {
        entry(&self.texts, wire)
    }

    fn summary(
        &self,
        wire: &mut Wire<'_>,
        tenant: &TenantId,
        bucket: Bucket,
        before: u64,
    ) -> Option<TraceSummary> {
        let shard = ShardId(u16::try_from(wire.minimal_varint()?).ok()?);
        let trace_id = TraceId(wire.array()?);
        let fragment = Lsn(wire.minimal_varint()?);
        let start = wire.undelta(before)?;
        let earliest = wire.undelta(start)?;
        let end = wire.undelta(start)?;
        let flags = wire.byte()?;
        let root = match flags & HAS_ROOT {
            0 => None,
            _ => Some(RootSpan {
                span_id: SpanId(wire.array()?),
                service: self.text(wire)?,
                operation: self.text(wire)?,
                parentless: flags & PARENTLESS_ROOT != 0,
            }),
        };
        let decision = SummaryDecision {
            policy: self.text(wire)?,
            trigger: Trigger::from_number(wire.byte()?)?,
            policy_version: u32::try_from(wire.minimal_varint()?).ok()?,
            probability: wire.minimal_varint()?,
            decided_at: UnixNanos(wire.undelta(start)?),
        };
        Some(TraceSummary {
            tenant: tenant.clone(),
            shard,
            trace_id,
            fragment,
            bucket,
            start: UnixNanos(earliest),
            end: UnixNanos(end),
            root,
            span_count: u32::try_from(wire.minimal_varint()?).ok()?,
            error_count: u32::try_from(wire.minimal_varint()?).ok()?,
            classes: list(wire, |wire| entry(&self.classes, wire))?,
            attributes: list(wire, |wire| entry(&self.attributes, wire))?,
            added_keys: match flags & HAS_ADDED_KEYS {
                0 => AddedKeys::default(),
                _ => entry(&self.key_sets, wire)?,
            },
            omits_nested: flags & LISTS_NESTED == 0,
            truncated: flags & TRUNCATED != 0,
            decision,
        })
    }
}

fn entry<T: Clone>(entries: &[T], wire: &mut Wire<'_>) -> Option<T> {
    let number = usize::try_from(wire.minimal_varint()?).ok()?;
    entries.get(number).cloned()
}

#[cfg(test)]
#[path = "summaries_test.rs"]
mod tests;
