//! Finds a trace in all archives at once. Asking the run of each archive would take thousands of lookups, so the
//! directory has one run for each week, from the hashes of ids to the archives that may have them.
//!
//! The directory is a value index in which a week stands for a block, and a [`Share`] for a page. It may lag: the
//! archives of shares that it does not cover yet are asked one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use redb::{ReadTransaction, ReadableDatabase};
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId};

use super::schema::{ARCHIVES, IDS, SERIAL, SHARES, Share, damaged, decode_archives, week};
use super::write::remove_unlisted;
use super::{Catalogue, Files};
use crate::archive::error::ArchiveError;
use crate::archive::head::Head;
use crate::archive::limits::{DIRECTORY_BUCKETS, DIRECTORY_STEP_IDS};
use crate::archive::manifest::{ArchiveId, shards_to_read};
use crate::block::BlockError;
use crate::values::{HashedPages, Lookup, PageHashes, ValueHasher};

/// The id of every week in the value index.
const BLOCK_ID: u64 = 1;

/// Archives, each with the numbers of some of its parts.
type FoundParts = Vec<(Arc<Head>, Vec<usize>)>;

impl Catalogue {
    /// The archives of some buckets with each trace, oldest first, without those whose shard need not be read or whose ids
    /// are [lacking](Self::lacking). A part is named in vain about once in 2^40 / (its traces) lookups.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn locate_all(
        &self,
        tenant: &TenantId,
        traces: &[(ShardId, TraceId)],
        buckets: Range<Bucket>,
    ) -> Result<Vec<FoundParts>, ArchiveError> {
        self.reading(|files, transaction| {
            let find = |&(shard, trace): &(ShardId, TraceId)| {
                self.find(files, transaction, (tenant, shard, trace), &buckets)
            };
            traces.iter().map(find).collect()
        })
    }

    fn find(
        &self,
        files: &Files,
        transaction: &ReadTransaction,
        (tenant, shard, trace): (&TenantId, ShardId, TraceId),
        buckets: &Range<Bucket>,
    ) -> Result<FoundParts, BlockError> {
        let hasher = ValueHasher::new(tenant);
        let lookup = Lookup::under_any_key(hasher, vec![vec![hasher.link(&trace.0)]]);
        let mut found = Vec::new();
        for id in self.candidates(files, transaction, &lookup, buckets)? {
            let is_wanted = id.tenant == *tenant && buckets.contains(&id.bucket);
            if is_wanted
                && is_read(transaction, &id, shard)?
                && let Some(head) = self.head_in(transaction, &id)?
            {
                let parts = parts_with_id(transaction, &head, &lookup)?;
                found.extend((!parts.is_empty()).then_some((head, parts)));
            }
        }
        Ok(found)
    }

    /// The archives that the directory names for a hash, and those that it does not cover.
    fn candidates(
        &self,
        files: &Files,
        transaction: &ReadTransaction,
        lookup: &Lookup,
        buckets: &Range<Bucket>,
    ) -> Result<BTreeSet<ArchiveId>, BlockError> {
        let (shares, mut archives) = (transaction.open_table(SHARES)?, BTreeSet::new());
        for week in self.weeks(buckets) {
            let found = files.directory.pages(Bucket(week), BLOCK_ID, lookup);
            for serial in found.pages {
                if let Some(row) = shares.get((week, serial))? {
                    archives.insert(Share::decode(row.value())?.archive);
                }
            }
            for row in shares.range((week, found.covered + 1)..=(week, u64::MAX))? {
                archives.insert(Share::decode(row?.1.value())?.archive);
            }
        }
        Ok(archives)
    }

    /// The weeks that have archives in these buckets.
    fn weeks(&self, buckets: &Range<Bucket>) -> Vec<u32> {
        let (hours, mut weeks, mut from) = (self.hours(), Vec::new(), buckets.start);
        while from < buckets.end
            && let Some((bucket, _)) = hours.range(from..buckets.end).next()
        {
            weeks.push(week(*bucket));
            from = Bucket((week(*bucket) + 1).saturating_mul(DIRECTORY_BUCKETS));
        }
        weeks
    }

    /// Takes one step to bring the directory up to date. Returns false if there was nothing to do. Call it between
    /// hours: a week without an hour is removed, with the heads that were added for it.
    ///
    /// # Errors
    /// When the catalogue cannot be read or written.
    pub fn update_directory(&self) -> Result<bool, ArchiveError> {
        let weeks = self.weeks(&(Bucket(0)..Bucket(u32::MAX)));
        self.using(|files| {
            let transaction = files.database.begin_read()?;
            let newest = transaction.open_table(SERIAL)?.get(())?;
            let newest = newest.map(|last| last.value().1);
            for &week in &weeks {
                let coverage = files.directory.coverage(Bucket(week), BLOCK_ID);
                let hashed = self.next_shares(&transaction, week, coverage.up_to)?;
                if !hashed.pages.is_empty() {
                    files.directory.add(Bucket(week), BLOCK_ID, hashed)?;
                    return Ok(true);
                }
                // The week that is still growing would be written again every hour.
                if coverage.up_to > 0 && !coverage.is_one_run && newest != Some(week) {
                    files.directory.merge_all(Bucket(week), BLOCK_ID)?;
                    return Ok(true);
                }
            }
            remove_empty_week(files, &transaction, &weeks)
        })
    }

    /// The ids of a week's next shares after a serial number.
    fn next_shares(
        &self,
        transaction: &ReadTransaction,
        week: u32,
        after: u64,
    ) -> Result<HashedPages, BlockError> {
        let (shares, ids) = (
            transaction.open_table(SHARES)?,
            transaction.open_table(IDS)?,
        );
        let mut hashed = HashedPages {
            after,
            ..HashedPages::default()
        };
        let mut count = 0;
        for row in shares.range((week, after + 1)..=(week, u64::MAX))? {
            let (key, row) = row?;
            let (share, mut hashes) = (Share::decode(row.value())?, Vec::new());
            let ArchiveId { bucket, hash, .. } = share.archive;
            let head = self.head_in(transaction, &share.archive)?;
            let run = head.as_ref().map(|head| &head.ids.run);
            let step = usize::try_from(share.of).unwrap_or(usize::MAX);
            for group in (share.number..run.map_or(0, |run| run.groups())).step_by(step) {
                // The cache may still have the head of an archive that has gone.
                if let Some((run, bytes)) = run.zip(ids.get((bucket.0, hash, group))?) {
                    run.hashes(group, bytes.value(), &mut hashes)
                        .ok_or_else(damaged)?;
                }
            }
            count += hashes.len() as u64 + 1;
            hashed.up_to = key.value().1;
            hashed.pages.push(PageHashes {
                page: hashed.up_to,
                hashes: Some(hashes),
            });
            if count >= DIRECTORY_STEP_IDS {
                break;
            }
        }
        Ok(hashed)
    }
}

/// Whether the manifest lists an archive, and this shard must be read in it.
fn is_read(
    transaction: &ReadTransaction,
    id: &ArchiveId,
    shard: ShardId,
) -> Result<bool, BlockError> {
    let table = transaction.open_table(ARCHIVES)?;
    let Some(row) = table.get((id.tenant.as_str(), id.bucket.0))? else {
        return Ok(false);
    };
    let archives = decode_archives(row.value(), (&id.tenant, id.bucket))?;
    let mut read = archives.iter().zip(shards_to_read(&archives));
    Ok(read.any(|(entry, shards)| entry.id == *id && shards.contains(shard)))
}

fn parts_with_id(
    transaction: &ReadTransaction,
    head: &Head,
    lookup: &Lookup,
) -> Result<Vec<usize>, BlockError> {
    let (ids, id, mut groups) = (
        transaction.open_table(IDS)?,
        &head.entry.id,
        BTreeMap::new(),
    );
    for group in head.ids.run.groups_for(lookup) {
        // The archive is listed and its head was cached, but the catalogue was begun again since.
        let Some(row) = ids.get((id.bucket.0, id.hash, group))? else {
            return Ok(Vec::new());
        };
        groups.insert(group, Bytes::copy_from_slice(row.value()));
    }
    let pages = head.ids.run.find(lookup, &groups).ok_or_else(damaged)?;
    Ok(head.parts_of(&pages).collect())
}

/// Removes the runs and shares of one week that has no hour. Returns false if there is none.
fn remove_empty_week(
    files: &Files,
    transaction: &ReadTransaction,
    weeks: &[u32],
) -> Result<bool, BlockError> {
    let (shares, mut from) = (transaction.open_table(SHARES)?, 0);
    while let Some(row) = shares.range((from, 0)..)?.next() {
        let week = row?.0.value().0;
        if weeks.binary_search(&week).is_err() {
            files.directory.remove(&|bucket| bucket.0 == week);
            files.write(|transaction| {
                let first = week * DIRECTORY_BUCKETS;
                for bucket in first..first.saturating_add(DIRECTORY_BUCKETS) {
                    remove_unlisted(transaction, Bucket(bucket), &BTreeSet::new())?;
                }
                let mut shares = transaction.open_table(SHARES)?;
                Ok(shares.retain_in((week, 0)..=(week, u64::MAX), |_, _| false)?)
            })?;
            return Ok(true);
        }
        from = week
            .checked_add(1)
            .filter(|next| *next > from)
            .ok_or_else(damaged)?;
    }
    Ok(false)
}
