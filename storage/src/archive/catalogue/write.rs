//! Adds to the catalogue what a node has downloaded or counted. One caller at a time adds hours and heads.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use redb::{ReadableTable, WriteTransaction};
use spandrel_model::ids::Bucket;

use super::read::manifest_in;
use super::schema::{
    ARCHIVES, CONTINUED, COUNTS, FREED, HEADS, HOURS, IDS, LACKING, MISFILED, PLACES,
    PlacedArchive, VOCABULARIES, WEEKS, Week, encode_archives, encode_census, encode_hour, week,
};
use super::{Catalogue, CatalogueHour};
use crate::archive::Vocabulary;
use crate::archive::error::ArchiveError;
use crate::archive::head::Head;
use crate::archive::manifest::{ArchiveId, Manifest};
use crate::block::{BlockError, Census};
use crate::guard::GuardedWrites;

impl Catalogue {
    /// Stores groups of an archive's ids from the number `first` on: the pieces of [`Head::id_groups`]. With the last
    /// ones the caller passes the bytes of the head, and the archive can be read from then on.
    ///
    /// # Errors
    /// When the catalogue cannot be written.
    pub fn add_ids(
        &self,
        head: &Head,
        (first, groups): (u64, &[Bytes]),
        head_bytes: Option<&[u8]>,
    ) -> Result<(), ArchiveError> {
        let ArchiveId { bucket, hash, .. } = head.entry.id;
        self.using(|files| {
            files.write(|transaction| {
                if transaction
                    .open_table(HEADS)?
                    .get((bucket.0, hash))?
                    .is_some()
                {
                    return Ok(());
                }
                let mut ids = transaction.open_table(IDS)?;
                for (group, bytes) in (first..).zip(groups) {
                    ids.put((bucket.0, hash, group), bytes.as_ref())?;
                }
                let added: u64 = groups.iter().map(|group| group.len() as u64).sum();
                change_freed(transaction, |freed| freed.saturating_sub(added))?;
                let Some(bytes) = head_bytes else {
                    return Ok(());
                };
                // The first groups are gone if the catalogue was opened again meanwhile. The archive then stays lacking.
                let stored = ids.range((bucket.0, hash, 0)..=(bucket.0, hash, u64::MAX))?;
                if stored.count() as u64 == head.ids.run.groups() {
                    add_head(transaction, head, bytes)?;
                }
                Ok(())
            })
        })?;
        let mut work = self.directory_work.lock();
        let before = work.growing.replace(week(bucket));
        work.weeks.extend(before.into_iter().chain([week(bucket)]));
        Ok(())
    }

    /// Stores the vocabularies of those archives that it still has.
    ///
    /// # Errors
    /// When the catalogue cannot be written.
    pub fn add_vocabularies(
        &self,
        archives: &[(ArchiveId, Vocabulary)],
    ) -> Result<(), ArchiveError> {
        self.using(|files| {
            files.write(|transaction| {
                let heads = transaction.open_table(HEADS)?;
                let mut table = transaction.open_table(VOCABULARIES)?;
                for (id, vocabulary) in archives {
                    if heads.get((id.bucket.0, id.hash))?.is_some() {
                        table.put((id.bucket.0, id.hash), vocabulary.encode().as_slice())?;
                    }
                }
                Ok(())
            })
        })
    }

    /// Replaces the manifest of an hour by the one with this number, or removes it. Forgets the archives that are no
    /// longer listed.
    ///
    /// # Errors
    /// When the catalogue cannot be written.
    pub fn set_hour(
        &self,
        bucket: Bucket,
        manifest: Option<(u64, &Manifest)>,
    ) -> Result<(), ArchiveError> {
        let hour = manifest.map(|(number, manifest)| CatalogueHour {
            manifest: number,
            totals: manifest.totals(),
        });
        let manifest = manifest.map(|(_, manifest)| manifest);
        self.using(|files| {
            files.write(|transaction| {
                remove_hour(transaction, bucket)?;
                if let Some((hour, manifest)) = hour.as_ref().zip(manifest) {
                    add_hour(transaction, hour, manifest)?;
                }
                let archives = manifest.into_iter().flat_map(Manifest::archives);
                let listed = archives.map(|entry| entry.id.hash).collect();
                remove_unlisted(transaction, bucket, &listed)
            })?;
            self.directory_work.lock().weeks.insert(week(bucket));
            let mut hours = self.hours.lock();
            let mut changed = (**hours).clone();
            changed.remove(&bucket);
            changed.extend(hour.map(|hour| (bucket, hour)));
            *hours = Arc::new(changed);
            Ok(())
        })
    }

    /// Stores the count of this node's block, and forgets those of the buckets that `has_block` rejects.
    ///
    /// # Errors
    /// When the catalogue cannot be written.
    pub fn set_census(
        &self,
        (bucket, census): (Bucket, &Census),
        has_block: &dyn Fn(Bucket) -> bool,
    ) -> Result<(), ArchiveError> {
        self.using(|files| {
            files.write(|transaction| {
                let mut counts = transaction.open_table(COUNTS)?;
                counts.retain(|bucket, _| has_block(Bucket(bucket)))?;
                counts.put(bucket.0, encode_census(census).as_slice())?;
                Ok(())
            })
        })
    }
}

fn add_head(transaction: &WriteTransaction, head: &Head, bytes: &[u8]) -> Result<(), BlockError> {
    let id = &head.entry.id;
    let mut heads = transaction.open_table(HEADS)?;
    heads.put((id.bucket.0, id.hash), bytes)?;
    let mut lacking = transaction.open_table(LACKING)?;
    lacking.delete((id.tenant.as_str(), id.bucket.0, id.hash))?;
    place(transaction, head)
}

/// Gives an archive the next places of its week. Its ids must be in the database.
pub(super) fn place(transaction: &WriteTransaction, head: &Head) -> Result<(), BlockError> {
    let (number, run) = (week(head.entry.id.bucket), &head.ids.run);
    let mut weeks = transaction.open_table(WEEKS)?;
    let mut week = Week::read(&weeks, number)?;
    let archive = PlacedArchive {
        id: head.entry.id.clone(),
        places: week.next_place..week.next_place + run.places().max(1),
        entries: run.entries(),
        layout: run.id_layout(),
    };
    let mut places = transaction.open_table(PLACES)?;
    places.put((number, week.next_place), archive.encode().as_slice())?;
    week.next_place = archive.places.end;
    weeks.put(number, week.encode().as_slice())?;
    Ok(())
}

pub(super) fn change_freed(
    transaction: &WriteTransaction,
    change: impl FnOnce(u64) -> u64,
) -> Result<(), BlockError> {
    let mut table = transaction.open_table(FREED)?;
    let before = table.get(())?.map_or(0, |row| row.value());
    table.put((), change(before))?;
    Ok(())
}

fn remove_hour(transaction: &WriteTransaction, bucket: Bucket) -> Result<(), BlockError> {
    let (mut hours, mut archives) = (
        transaction.open_table(HOURS)?,
        transaction.open_table(ARCHIVES)?,
    );
    let Some((_, earlier)) = manifest_in(&hours, &archives, bucket)? else {
        return Ok(());
    };
    let mut lacking = transaction.open_table(LACKING)?;
    for ArchiveId { tenant, hash, .. } in earlier.archives().map(|entry| &entry.id) {
        archives.delete((tenant.as_str(), bucket.0))?;
        lacking.delete((tenant.as_str(), bucket.0, *hash))?;
    }
    hours.delete(bucket.0)?;
    Ok(())
}

fn add_hour(
    transaction: &WriteTransaction,
    hour: &CatalogueHour,
    manifest: &Manifest,
) -> Result<(), BlockError> {
    let bucket = manifest.bucket.0;
    let row = encode_hour(hour, manifest.tenants.keys());
    transaction.open_table(HOURS)?.put(bucket, row.as_slice())?;
    let mut archives = transaction.open_table(ARCHIVES)?;
    for (tenant, entries) in &manifest.tenants {
        archives.put(
            (tenant.as_str(), bucket),
            encode_archives(entries).as_slice(),
        )?;
    }
    let (heads, mut lacking) = (
        transaction.open_table(HEADS)?,
        transaction.open_table(LACKING)?,
    );
    for ArchiveId { tenant, hash, .. } in manifest.archives().map(|entry| &entry.id) {
        if heads.get((bucket, *hash))?.is_none() {
            lacking.put((tenant.as_str(), bucket, *hash), ())?;
        }
    }
    Ok(())
}

/// Removes heads, vocabularies, places, lists, results of checks and ids. Files keep the ids until they are merged again.
pub(super) fn remove_unlisted(
    transaction: &WriteTransaction,
    Bucket(bucket): Bucket,
    listed: &BTreeSet<u128>,
) -> Result<(), BlockError> {
    let mut has_removed = false;
    for table in [HEADS, VOCABULARIES] {
        let hashes = (bucket, 0)..=(bucket, u128::MAX);
        transaction
            .open_table(table)?
            .retain_in(hashes, |(_, hash), _| {
                has_removed |= !listed.contains(&hash);
                listed.contains(&hash)
            })?;
    }
    if has_removed {
        let week = week(Bucket(bucket));
        let is_gone =
            |PlacedArchive { id, .. }| id.bucket.0 == bucket && !listed.contains(&id.hash);
        transaction
            .open_table(PLACES)?
            .retain_in((week, 0)..=(week, u64::MAX), |_, row| {
                !PlacedArchive::decode(row).is_ok_and(is_gone)
            })?;
    }
    transaction
        .open_table(CONTINUED)?
        .retain(|(_, of, hash), _| of != bucket || listed.contains(&hash))?;
    let hashes = (bucket, 0)..=(bucket, u128::MAX);
    transaction
        .open_table(MISFILED)?
        .retain_in(hashes, |(_, hash), _| listed.contains(&hash))?;
    let mut ids = transaction.open_table(IDS)?;
    let groups = (bucket, 0, 0)..=(bucket, u128::MAX, u64::MAX);
    Ok(ids.retain_in(groups, |(_, hash, _), _| listed.contains(&hash))?)
}

/// Removes the heads that were downloaded for an hour that never followed.
pub(super) fn remove_strays(
    transaction: &WriteTransaction,
    hours: impl Iterator<Item = Bucket>,
) -> Result<(), BlockError> {
    let first_in = |buckets: Range<u32>| -> Result<Option<u32>, BlockError> {
        let heads = transaction.open_table(HEADS)?;
        let first = heads.range((buckets.start, 0)..(buckets.end, 0))?.next();
        Ok(first.transpose()?.map(|(key, _)| key.value().0))
    };
    let mut from = 0;
    for Bucket(hour) in hours.chain([Bucket(u32::MAX)]) {
        while from < hour
            && let Some(stray) = first_in(from..hour)?
        {
            remove_unlisted(transaction, Bucket(stray), &BTreeSet::new())?;
            from = stray.max(from).saturating_add(1);
        }
        from = hour.saturating_add(1);
    }
    Ok(())
}
