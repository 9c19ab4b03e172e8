//! Stores the digests and sums of pages, and answers from them.
//!
//! They only save work. A page whose row is missing, damaged or in the wrong place is read itself, as are the pages of
//! early blocks. The numbers of pages are never reused, so an intact row is never out of date. A commit that meets a damaged tree
//! stops the writes to the block, as with any other table: the file cannot be trusted then.

#[cfg(test)]
mod digests_test;
pub(crate) mod sums;

use redb::{ReadableTable, WriteTransaction};
use spandrel_model::predicate::Predicate;
use spandrel_model::query::Scope;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::error::{BlockError, KeyOrder, panic_as_damage};
use super::file::View;
use super::read::snapshot::ListedPage;
use super::schema::{BOUNDS, KEYS, PAGES};
use crate::guard::GuardedWrites;
use crate::page::{Bounds, Digest, EncodedPage, KeyList};
use crate::wire::Wire;

const VERSION: u8 = 1;
/// The first byte of a row, since these tables have the same keys.
const OF_BOUNDS: u8 = b'B';
const OF_KEYS: u8 = b'K';

/// The numbers of a tenant and a page.
type Place = (u16, u64);

/// Stores the digest of a tenant's newest page.
pub(crate) fn put_digest(
    transaction: &WriteTransaction,
    place: Place,
    page: &EncodedPage,
) -> Result<(), BlockError> {
    // Queries report a corrupt page when they read it.
    let Ok(Digest { bounds, keys }) = Digest::of(page) else {
        return Ok(());
    };
    let row = seal_row(OF_BOUNDS, place, |row| bounds.write(row));
    transaction.open_table(BOUNDS)?.put(place, &*row)?;
    if keys.is_whole() {
        put_keys(transaction, place, keys)?;
    }
    sums::put_sums(transaction, place, page)
}

/// Adds the keys to the tenant's last list, if that has room and no page lies between. Otherwise they begin a new one.
fn put_keys(
    transaction: &WriteTransaction,
    (tenant, page): Place,
    keys: KeyList,
) -> Result<(), BlockError> {
    let earlier = (tenant, 0)..(tenant, page);
    let (pages, mut lists) = (
        transaction.open_table(PAGES)?,
        transaction.open_table(KEYS)?,
    );
    let previous = pages.range(earlier.clone())?.next_back().transpose()?;
    let previous = previous.map_or((tenant, 0), |(place, _)| place.value());
    let extend = |first: Place, row: &[u8]| {
        let (last, mut list) = read_keys(first, row)?;
        keys.iter().for_each(|(scope, key)| list.add(scope, key));
        let is_next = earlier.contains(&first) && previous.0 == tenant && previous.1 <= last;
        (is_next && list.is_whole()).then_some((first, list))
    };
    let newest = lists.range(earlier.clone())?.next_back().transpose()?;
    let extended = newest.and_then(|(first, row)| extend(first.value(), row.value()));
    let (first, list) = extended.unwrap_or(((tenant, page), keys));
    let row = seal_row(OF_KEYS, first, |row| {
        row.extend(page.to_le_bytes());
        list.write(row);
    });
    lists.put(first, &*row)?;
    Ok(())
}

/// Removes the pages whose bounds show that none of their spans meets a condition.
pub(crate) fn retain_within_bounds(
    view: &View,
    tenant: u16,
    condition: &Predicate,
    pages: &mut Vec<ListedPage>,
) -> Result<(), BlockError> {
    if !Bounds::can_exclude(condition) {
        return Ok(());
    }
    let mut admitted = vec![true; pages.len()];
    until_damage(|| {
        let table = view.table(BOUNDS)?;
        for (listed, is_admitted) in pages.iter().zip(&mut admitted) {
            let place = (tenant, listed.page);
            let row = table.get(place)?;
            let bounds = row.and_then(|row| Bounds::read(open_row(OF_BOUNDS, place, row.value())?));
            *is_admitted = bounds.is_none_or(|bounds| bounds.admit(condition));
        }
        Ok(())
    })?;
    let mut admitted = admitted.into_iter();
    pages.retain(|_| admitted.next().unwrap_or(true));
    Ok(())
}

/// Visits the listed keys of a tenant, and removes the pages that they cover from `pages`, which ascend.
pub(crate) fn visit_listed_keys(
    view: &View,
    tenant: u16,
    pages: &mut Vec<u64>,
    visit: &mut dyn FnMut(Scope, &str),
) -> Result<(), BlockError> {
    until_damage(|| {
        let mut order = KeyOrder::of_table("lists of keys");
        for row in view.table(KEYS)?.range((tenant, 0)..=(tenant, u64::MAX))? {
            let (place, row) = row?;
            let (owner, first) = place.value();
            order.check(first, owner == tenant)?;
            if let Some((last, list)) = read_keys((tenant, first), row.value()) {
                list.iter().for_each(|(scope, key)| visit(scope, key));
                let start = pages.partition_point(|page| *page < first);
                pages.drain(start..pages.partition_point(|page| *page <= last).max(start));
            }
        }
        Ok(())
    })
}

/// Reads as far as a table is intact. A missing table counts as damage too.
pub(crate) fn until_damage(
    read: impl FnOnce() -> Result<(), BlockError>,
) -> Result<(), BlockError> {
    match panic_as_damage(read) {
        Err(error) if error.is_damage() => Ok(()),
        result => result,
    }
}

/// The last page of a list, and its keys.
fn read_keys(first: Place, row: &[u8]) -> Option<(u64, KeyList)> {
    let mut wire = open_row(OF_KEYS, first, row)?;
    Some((wire.u64()?, KeyList::read(wire)?))
}

fn seal_row(kind: u8, place: Place, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut row = vec![kind, VERSION];
    write(&mut row);
    row.extend(checksum(place, &row));
    row
}

fn open_row(kind: u8, place: Place, row: &[u8]) -> Option<Wire<'_>> {
    let (covered, stored) = row.split_last_chunk()?;
    let content = covered.strip_prefix(&[kind, VERSION])?;
    (checksum(place, covered) == *stored).then(|| Wire::new(content))
}

fn checksum((tenant, page): Place, covered: &[u8]) -> [u8; 8] {
    xxh3_64_with_seed(covered, page << u16::BITS | u64::from(tenant)).to_le_bytes()
}
