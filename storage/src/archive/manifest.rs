//! The manifest of an hour lists its archives, and says which of them to read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use spandrel_model::cold::ArchiveTotals;
use spandrel_model::ids::{Bucket, ShardId, TenantId, UnixNanos};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::varint::put_varint;

use super::codec::{self, Format};
use super::error::ArchiveError;
use crate::block::{ShardTallies, Tally};
use crate::wire::Wire;

const FORMAT: Format = Format {
    magic: *b"SPDRLMAN",
    version: 1,
    what: "manifest of an hour",
};

/// The identity of an archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ArchiveId {
    /// The tenant that owns its traces.
    pub tenant: TenantId,
    /// The bucket of its block.
    pub bucket: Bucket,
    /// The XXH3-128 of its head.
    pub hash: u128,
}

/// An archive in a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveEntry {
    /// Its identity.
    pub id: ArchiveId,
    /// Identifies its block among those of all nodes. A block only gains spans.
    pub source: u64,
    /// The size of its head in bytes.
    pub head_bytes: u64,
    /// The size of all its objects in bytes.
    pub bytes: u64,
    /// Bounds of the starts of its spans and of their traces.
    pub starts: RangeInclusive<UnixNanos>,
    /// The latest end of its traces.
    pub latest_end: UnixNanos,
    /// Its spans.
    pub tallies: ShardTallies,
}

impl ArchiveEntry {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        codec::put_tenant(out, &self.id.tenant);
        out.extend_from_slice(&self.id.hash.to_le_bytes());
        out.extend_from_slice(&self.source.to_le_bytes());
        put_varint(out, self.head_bytes);
        put_varint(out, self.bytes);
        codec::put_times(out, &self.starts);
        put_varint(out, self.latest_end.0);
        codec::put_tallies(out, &self.tallies);
    }

    pub(super) fn decode(wire: &mut Wire<'_>, bucket: Bucket) -> Option<Self> {
        Some(Self {
            id: ArchiveId {
                tenant: codec::tenant(wire)?,
                bucket,
                hash: u128::from_le_bytes(wire.array()?),
            },
            source: wire.u64()?,
            head_bytes: wire.minimal_varint()?,
            bytes: wire.minimal_varint()?,
            starts: codec::times(wire)?,
            latest_end: UnixNanos(wire.minimal_varint()?),
            tallies: codec::tallies(wire)?,
        })
    }

    /// About the bytes that its head takes in memory.
    #[must_use]
    pub fn head_memory_bytes(&self) -> usize {
        let encoded = usize::try_from(self.head_bytes).unwrap_or(usize::MAX);
        encoded.saturating_mul(4).saturating_add(1_024)
    }

    /// Whether it has exactly these spans of a shard.
    #[must_use]
    pub fn covers(&self, shard: ShardId, tally: Tally) -> bool {
        self.tallies.get(&shard) == Some(&tally)
    }

    /// Whether a span or a trace in it may start within these times.
    #[must_use]
    pub fn may_start_in(&self, from: UnixNanos, to: UnixNanos) -> bool {
        *self.starts.start() <= to && from <= *self.starts.end()
    }
}

/// The archives of an hour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The hour.
    pub bucket: Bucket,
    /// The archives of each tenant that has some, in the order in which they were added.
    pub tenants: BTreeMap<TenantId, Vec<ArchiveEntry>>,
}

impl Manifest {
    /// A manifest without archives.
    #[must_use]
    pub fn empty(bucket: Bucket) -> Self {
        let tenants = BTreeMap::new();
        Self { bucket, tenants }
    }

    /// The archives of a tenant.
    #[must_use]
    pub fn of(&self, tenant: &TenantId) -> &[ArchiveEntry] {
        self.tenants.get(tenant).map_or(&[], Vec::as_slice)
    }

    /// All archives.
    pub fn archives(&self) -> impl Iterator<Item = &ArchiveEntry> {
        self.tenants.values().flatten()
    }

    /// Adds an archive of the hour. It replaces those of whose tallies it has all.
    pub fn add(&mut self, entry: ArchiveEntry) {
        let archives = self.tenants.entry(entry.id.tenant.clone()).or_default();
        archives.retain(|earlier| {
            let mut tallies = earlier.tallies.iter();
            !tallies.all(|(shard, tally)| entry.covers(*shard, *tally))
        });
        archives.push(entry);
    }

    /// Removes an archive, and adds the one that takes its place. Nothing changes if the archive is not listed.
    pub fn replace(&mut self, old: &ArchiveId, new: Option<ArchiveEntry>) {
        let Some(archives) = self.tenants.get_mut(&old.tenant) else {
            return;
        };
        if archives.extract_if(.., |entry| entry.id == *old).count() > 0 {
            new.into_iter().for_each(|entry| self.add(entry));
            self.tenants.retain(|_, archives| !archives.is_empty());
        }
    }

    /// The sums over its archives. Spans count only where they are read.
    #[must_use]
    pub fn totals(&self) -> ArchiveTotals {
        let archives = self.tenants.values();
        let read = archives.flat_map(|archives| archives.iter().zip(shards_to_read(archives)));
        read.map(|(entry, shards)| {
            let tallies = entry.tallies.iter();
            let tallies = tallies.filter(|(shard, _)| shards.contains(**shard));
            ArchiveTotals {
                archives: 1,
                spans: tallies.fold(0, |sum, (_, tally)| sum.saturating_add(tally.spans)),
                bytes: entry.bytes,
            }
        })
        .sum()
    }

    /// The bytes of its object.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        FORMAT.encode(|out| {
            put_varint(out, self.bucket.0.into());
            put_varint(out, self.archives().count() as u64);
            self.archives().for_each(|entry| entry.encode(out));
        })
    }

    /// Decodes the object with the manifest of a bucket.
    ///
    /// # Errors
    /// When the bytes are damaged, of another bucket, or of a newer format.
    pub fn decode(bytes: &[u8], bucket: Bucket) -> Result<Self, ArchiveError> {
        FORMAT.decode(bytes, |wire| {
            codec::bucket(wire).filter(|named| *named == bucket)?;
            let entries: Vec<_> = codec::list(wire, |wire| ArchiveEntry::decode(wire, bucket))?;
            let mut manifest = Self::empty(bucket);
            for entry in entries {
                let archives = manifest.tenants.entry(entry.id.tenant.clone());
                archives.or_default().push(entry);
            }
            Some(manifest)
        })
    }
}

/// The shards to read of each archive of one tenant and hour. A shard is left out where another archive has all its
/// spans: one with more spans from the same block, or a later one with the same tally.
///
/// A shard can remain in several archives, if replicas differed or a block was begun again. These may share spans.
#[must_use]
pub fn shards_to_read(archives: &[ArchiveEntry]) -> Vec<ShardSet> {
    let mut most: BTreeMap<(ShardId, u64), u64> = BTreeMap::new();
    for entry in archives {
        for (shard, tally) in &entry.tallies {
            let spans = most.entry((*shard, entry.source)).or_default();
            *spans = tally.spans.max(*spans);
        }
    }
    let key = |shard: &ShardId, tally: &Tally| (*shard, tally.spans, tally.hashes);
    let mut contained = BTreeSet::new();
    for entry in archives {
        let tallies = entry.tallies.iter();
        let outgrown = tallies
            .filter(|(shard, tally)| most.get(&(**shard, entry.source)) > Some(&tally.spans));
        contained.extend(outgrown.map(|(shard, tally)| key(shard, tally)));
    }
    let newest_first = archives.iter().rev().map(|entry| {
        let tallies = entry.tallies.iter();
        let new = tallies.filter(|(shard, tally)| contained.insert(key(shard, tally)));
        new.map(|(shard, _)| *shard).collect()
    });
    let mut shards: Vec<ShardSet> = newest_first.collect();
    shards.reverse();
    shards
}
