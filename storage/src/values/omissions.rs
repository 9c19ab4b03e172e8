//! A run's own record of the keys that it leaves out, so that a lookup needs no settings.
//!
//! A page that leaves keys out has an entry that says so, and a marker entry for each of them. If they are too many, the
//! page is *crowded* and has no markers: it may then have any key, except those that the run lists as indexed. That list
//! is exact. Entries could not take its place, because they have only a part of a hash, and a false match would hide a
//! page.

use std::collections::BTreeMap;

use spandrel_model::varint::put_varint;

use super::hash::ValueHasher;
use super::lookup::WantedHashes;
use crate::wire::Wire;

/// The omissions of each tenant that has some, or that has a limit on its keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Omissions(pub(super) BTreeMap<ValueHasher, TenantOmissions>);

/// The omissions of one tenant in a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TenantOmissions {
    /// Its crowded pages, ascending.
    pub(super) crowded: Vec<u64>,
    /// The number of its pages in the block, up to the end of the run.
    pub(super) pages: u64,
    /// The keys that are indexed at the end of the run, ascending by hash.
    pub(super) indexed: Vec<IndexedKey>,
}

/// A key whose values are indexed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexedKey {
    pub(super) hash: u64,
    /// No page from this one on leaves the key out.
    pub(super) since: u64,
    /// The number of pages with the key.
    pub(super) pages: u64,
}

impl Omissions {
    /// The omissions of consecutive runs as one, for the pages that `keep` accepts.
    pub(super) fn merged<'a>(
        runs: impl Iterator<Item = &'a Self>,
        keep: &dyn Fn(u64) -> bool,
    ) -> Self {
        let mut merged = Self::default();
        for (tenant, later) in runs.flat_map(|run| &run.0) {
            let all = merged.0.entry(*tenant).or_default();
            let crowded = later.crowded.iter().copied();
            all.crowded.extend(crowded.filter(|page| keep(*page)));
            all.pages = later.pages;
            all.indexed.clone_from(&later.indexed);
        }
        merged
    }

    /// Removes the lists of keys that no lookup needs, which would stay in memory for the whole retention.
    pub(super) fn finish(&mut self) {
        for tenant in self.0.values_mut().filter(|one| one.crowded.is_empty()) {
            tenant.indexed = Vec::new();
        }
    }

    /// Appends the form in a run's description.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.0.len() as u64);
        for (hasher, tenant) in &self.0 {
            out.extend_from_slice(&hasher.tenant.to_le_bytes());
            put_varint(out, tenant.pages);
            put_varint(out, tenant.crowded.len() as u64);
            for page in &tenant.crowded {
                put_varint(out, *page);
            }
            put_varint(out, tenant.indexed.len() as u64);
            for key in &tenant.indexed {
                out.extend_from_slice(&key.hash.to_le_bytes());
                put_varint(out, key.since);
                put_varint(out, key.pages);
            }
        }
    }

    pub(super) fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        let mut all = Self::default();
        for _ in 0..wire.minimal_varint()? {
            let hasher = ValueHasher {
                tenant: wire.u64()?,
            };
            let tenant = all.0.entry(hasher).or_default();
            tenant.pages = wire.minimal_varint()?;
            for _ in 0..wire.minimal_varint()? {
                tenant.crowded.push(wire.minimal_varint()?);
            }
            for _ in 0..wire.minimal_varint()? {
                tenant.indexed.push(IndexedKey {
                    hash: wire.u64()?,
                    since: wire.minimal_varint()?,
                    pages: wire.minimal_varint()?,
                });
            }
        }
        Some(all)
    }
}

impl TenantOmissions {
    /// The markers of the pages that may have left the attribute out.
    pub(super) fn markers(hasher: ValueHasher, wanted: &WantedHashes) -> Vec<u64> {
        match &wanted.keys {
            None => vec![hasher.any_marker()],
            Some(keys) => keys.iter().map(|key| hasher.marker(*key)).collect(),
        }
    }

    /// The crowded pages that may have left the attribute out.
    pub(super) fn crowded_with(&self, wanted: &WantedHashes) -> &[u64] {
        let since = |hash: &u64| {
            let place = self.indexed.binary_search_by_key(hash, |key| key.hash);
            let key = place.ok().and_then(|place| self.indexed.get(place));
            key.map_or(u64::MAX, |key| key.since)
        };
        let keys = wanted.keys.as_ref();
        let since = keys.and_then(|keys| keys.iter().map(since).max());
        let before = |page: &u64| since.is_none_or(|since| *page < since);
        let end = self.crowded.partition_point(before);
        self.crowded.get(..end).unwrap_or_default()
    }
}
