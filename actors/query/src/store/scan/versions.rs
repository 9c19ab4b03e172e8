//! Gives each step of a scan a version, so that the scan can skip those whose sums are known.
//!
//! The version is a hash of all that the sums of single spans depend on: the pages and archives with such starts, which never
//! change, and the traces in their hours that are reweighed or left out. Copies of a span have the same start, so they
//! concern the same step. A step in which a span of the journal has counted has no version.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use spandrel_model::ids::Bucket;
use xxhash_rust::xxh3::Xxh3Default;

use super::Scan;
use crate::coverage::{Gap, Starts};
use crate::limits::MAX_LOCATED_TRACES;
use crate::store::archives::parts::Place;

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Scan {
    /// Finds the versions, and forgets the pages that only known steps need. `live` tells the steps with spans of the journal.
    pub(super) fn skip_known_steps(&self, live: &[bool]) -> Result<(), Gap> {
        if self.reweighed.len() + self.selection.left_out.len() > MAX_LOCATED_TRACES {
            return Ok(());
        }
        let (steps, exceptions) = (self.selection.steps, self.exceptions()?);
        // The version of a step is the sum of the changes up to it.
        let mut changes = vec![0_u64; steps.count + 1];
        let mut add = |starts: &Starts, bucket, source: u64| {
            let (range, hash) = (
                steps.indexes_of(starts),
                hash_of((bucket, source, exceptions.get(&bucket))),
            );
            changes[range.start] = changes[range.start].wrapping_add(hash);
            changes[range.end] = changes[range.end].wrapping_sub(hash);
        };
        let mut pages = self.pages.lock();
        for page in pages.iter().map(|pending| &pending.page) {
            add(
                &page.starts,
                page.bucket,
                hash_of((self.snapshot.block_id(page.bucket), page.page)),
            );
        }
        for one in self.archives.values() {
            add(
                &one.entry.starts,
                one.entry.id.bucket,
                hash_of((one.entry.id.hash, Vec::from_iter(one.shards.iter()))),
            );
        }
        let mut version = 0_u64;
        let versions = Vec::from_iter(changes.iter().zip(live).map(|(change, is_live)| {
            version = version.wrapping_add(*change);
            (!is_live).then_some(version)
        }));
        self.versions.get_or_init(|| versions);
        pages.retain(|page| self.needs(&page.starts));
        Ok(())
    }

    /// For each hour a hash of its traces that do not count as their marks say.
    fn exceptions(&self) -> Result<BTreeMap<Bucket, u64>, Gap> {
        let reweighed = self
            .reweighed
            .iter()
            .map(|(id, raised)| (*id, Some(*raised)));
        let traces =
            Vec::from_iter(reweighed.chain(self.selection.left_out.iter().map(|id| (*id, None))));
        let (store, mut hours) = (&self.store, BTreeMap::<Bucket, u64>::new());
        let keys = Vec::from_iter(traces.iter().map(|(id, _)| (store.shard(*id), *id)));
        let fragments = store
            .fragments_of_all(&keys, Some(&store.starts))
            .map_err(Gap::damaged)?;
        for ((trace, key), fragments) in traces.iter().zip(keys).zip(fragments) {
            let parts = self.parts_of(&[key], &store.starts)?.concat();
            for bucket in fragments
                .iter()
                .map(|one| one.bucket)
                .chain(parts.iter().map(Place::bucket))
            {
                let hash = hours.entry(bucket).or_default();
                *hash = hash.wrapping_add(hash_of(trace));
            }
        }
        Ok(hours)
    }

    /// Whether the caller has the sums of a step.
    pub(super) fn is_known(&self, step: usize) -> bool {
        let version = self
            .versions
            .get()
            .and_then(|all| all.get(step))
            .filter(|it| it.is_some());
        version.is_some() && version == self.selection.known.get(step)
    }

    /// Whether spans with such starts may count in a step that is not known.
    pub(super) fn needs(&self, starts: &Starts) -> bool {
        !self
            .selection
            .steps
            .indexes_of(starts)
            .all(|step| self.is_known(step))
    }
}
