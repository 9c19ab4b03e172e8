//! Stores the sums of pages in small rows, so that a query fetches only the durations that it needs.

use std::cell::RefCell;

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableTable, WriteTransaction};

use super::{Place, open_row, seal_row};
use crate::block::error::BlockError;
use crate::block::limits::{MIN_SUMMED_SPANS, SUMS_PAGE_SHARE, SUMS_ROW_BYTES};
use crate::block::read::stored_page::read_chunks;
use crate::block::schema::SUMS;
use crate::guard::GuardedWrites;
use crate::page::{EncodedPage, PageBytes, PageError, encode_sums};

const OF_SUMS: u8 = b'S';

pub(crate) type SumsTable = ReadOnlyTable<Place, &'static [u8]>;

fn key_of((tenant, page): Place, row: u16) -> Place {
    (tenant, page << u16::BITS | u64::from(row))
}

pub(super) fn put_sums(
    transaction: &WriteTransaction,
    place: Place,
    page: &EncodedPage,
) -> Result<(), BlockError> {
    if page.span_count >= MIN_SUMMED_SPANS
        && let Some(sums) = encode_sums(page, page.bytes.len() / SUMS_PAGE_SHARE)
    {
        let mut table = transaction.open_table(SUMS)?;
        for (chunk, number) in sums.chunks(SUMS_ROW_BYTES).zip(0..=u16::MAX) {
            let key = key_of(place, number);
            table.put(key, &*seal_row(OF_SUMS, key, |row| row.extend(chunk)))?;
        }
    }
    Ok(())
}

/// Removes the sums of a page whose spans count in others from now on.
pub(crate) fn remove_sums(transaction: &WriteTransaction, place: Place) -> Result<(), BlockError> {
    let keys = key_of(place, 0)..=key_of(place, u16::MAX);
    Ok(transaction
        .open_table(SUMS)?
        .retain_in(keys, |_, _| false)?)
}

/// The rows of one page, read on demand.
pub(crate) struct StoredSums<'a> {
    pub(crate) table: &'a SumsTable,
    pub(crate) place: Place,
    pub(crate) last: RefCell<Option<(usize, Bytes)>>,
}

impl PageBytes for StoredSums<'_> {
    fn read(&self, offset: usize, len: usize) -> Result<Bytes, PageError> {
        let row = |number: usize| {
            let key = key_of(self.place, number.try_into().ok()?);
            let row = self.table.get(key).ok()??;
            Some(Bytes::copy_from_slice(
                open_row(OF_SUMS, key, row.value())?.rest(),
            ))
        };
        read_chunks(
            (offset, len),
            SUMS_ROW_BYTES,
            &mut self.last.borrow_mut(),
            |number| Ok(row(number)),
        )
    }
}
