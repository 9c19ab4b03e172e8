//! Estimates how rare a trace is among those of its tenant, in a fixed amount of memory.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::rate::Minutes;
use crate::ids::{TenantId, UnixNanos};
use crate::limits::{COUNTED_SAMPLING_KEYS, NEW_KEYS_COUNT_AS};
use crate::policy::decide::facts::TraceFacts;
use crate::policy::decide::keys::Sources;
use crate::splitmix::mix;

/// The number of rarities. A trace of the rarity `n` has a key that about one trace in 2^n has.
pub(super) const RARITIES: usize = 24;
/// The slots that a key can have. Together they fill one cache line.
const WAYS: usize = 8;

/// Counts the traces with each key, and halves all counts every minute.
///
/// A new key replaces the least frequent one of its set, so ids in span names push out each other and not the keys that
/// recur. Keys without a count are as rare as they are together: they are rare in a steady system, and common in one
/// that invents a name for each request.
#[derive(Debug, Clone)]
pub(super) struct KeyCounts {
    sources: Sources,
    /// Empty until the first trace.
    sets: Vec<[Slot; WAYS]>,
    tenants: BTreeMap<TenantId, Totals>,
    minutes: Minutes,
}

/// A key with its count; free if that is 0.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    check: u32,
    traces: u32,
}

#[derive(Debug, Clone, Copy)]
struct Totals {
    /// Keeps the tenant's keys apart from equal ones of others.
    seed: u64,
    traces: u64,
    /// Traces with a key that had no count.
    with_new_key: u64,
}

impl Totals {
    /// The rarity of a trace whose keys have these counts.
    fn rarity(&self, counts: impl Iterator<Item = u32>) -> usize {
        let traces = counts.map(|count| match count {
            0 => self.with_new_key / NEW_KEYS_COUNT_AS,
            _ => u64::from(count),
        });
        let rarest = traces.min().unwrap_or(self.traces);
        // 181 / 128 is the root of 2, so the logarithm is rounded to the nearest whole number.
        let one_in = (self.traces + 1).saturating_mul(181) / 128 / (rarest + 1);
        (one_in.max(1).ilog2() as usize).min(RARITIES - 1)
    }

    /// The set of a key, and the check that identifies it there.
    #[allow(clippy::cast_possible_truncation)] // takes the two halves of a hash
    fn place(&self, key: u64) -> (usize, u32) {
        let hash = mix(key ^ self.seed);
        let set = (hash >> 32) as usize % (COUNTED_SAMPLING_KEYS / WAYS);
        (set, hash as u32)
    }
}

impl KeyCounts {
    pub(super) fn new(sources: Sources) -> Self {
        Self {
            sources,
            sets: Vec::new(),
            tenants: BTreeMap::new(),
            minutes: Minutes::default(),
        }
    }

    pub(super) fn advance(&mut self, now: UnixNanos) {
        let halvings = u32::try_from(self.minutes.advance(now)).unwrap_or(u32::MAX);
        if halvings == 0 {
            return;
        }
        for slot in self.sets.iter_mut().flatten() {
            slot.traces = slot.traces.unbounded_shr(halvings);
        }
        self.tenants.retain(|_, totals| {
            totals.traces = totals.traces.unbounded_shr(halvings);
            totals.with_new_key = totals.with_new_key.unbounded_shr(halvings);
            totals.traces > 0
        });
    }

    /// The rarity of a trace, below [`RARITIES`].
    pub(super) fn rarity(&self, facts: &TraceFacts<'_>) -> usize {
        let Some(totals) = self.tenants.get(facts.tenant) else {
            return 0;
        };
        totals.rarity(self.sources.hashes(facts.keys).map(|key| {
            let (set, check) = totals.place(key);
            let mut slots = self.sets[set].iter();
            let slot = slots.find(|slot| slot.check == check);
            slot.map_or(0, |slot| slot.traces)
        }))
    }

    /// Counts a trace, and returns the rarity that it had before.
    pub(super) fn count(&mut self, facts: &TraceFacts<'_>) -> usize {
        if self.sets.is_empty() {
            self.sets = vec![[Slot::default(); WAYS]; COUNTED_SAMPLING_KEYS / WAYS];
        }
        let totals = super::entry_of(&mut self.tenants, facts.tenant, || Totals {
            seed: xxh3_64(facts.tenant.as_str().as_bytes()),
            traces: 0,
            with_new_key: 0,
        });
        let mut has_new_key = false;
        let rarity = totals.rarity(self.sources.hashes(facts.keys).map(|key| {
            let (set, check) = totals.place(key);
            let before = increment(&mut self.sets[set], check);
            has_new_key |= before == 0;
            before
        }));
        totals.traces += 1;
        totals.with_new_key += u64::from(has_new_key);
        rarity
    }
}

/// Counts a key in its set, and returns its earlier count.
fn increment(set: &mut [Slot; WAYS], check: u32) -> u32 {
    if let Some(slot) = set.iter_mut().find(|slot| slot.check == check) {
        let before = slot.traces;
        slot.traces = before.saturating_add(1);
        return before;
    }
    // The search begins at a slot that depends on the key. Otherwise each new key would replace the one before it.
    let slots = (0..WAYS).map(|step| (check as usize % WAYS + step) % WAYS);
    let least = slots.min_by_key(|&at| set[at].traces).unwrap_or_default();
    set[least] = Slot { check, traces: 1 };
    0
}
