//! Chooses and reads the sheets of a query. Each sheet is valid by itself, so they need no common snapshot.

use std::collections::BTreeSet;

use redb::ReadableTable;
use spandrel_model::ids::TenantId;
use spandrel_model::services::{CountRange, Minute, Subject};

use super::schema::{Found, RECORDS, SHEETS, find};
use super::sheet::{SheetId, SheetRows};
use super::{CountStore, CountsError};
use crate::block::BlockError;

impl CountStore {
    /// The sheets that have each count of a range once, in the order of time: sums where they fit, else minutes. Sheets
    /// that begin before `visible_from` are left out.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn plan(
        &self,
        (tenant, subject): (&TenantId, Subject),
        range: CountRange,
        visible_from: Minute,
    ) -> Result<Vec<SheetId>, CountsError> {
        let from = range.from.max(visible_from).min(range.to);
        self.reading(|transaction| {
            let sheets = transaction.open_table(SHEETS)?;
            let list = |is_hour| {
                let first = SheetId {
                    minute: from,
                    is_hour,
                    subject,
                    origin: 0,
                };
                let key = |minute: Minute| (tenant.as_str(), first.shape(), minute.0, 0);
                let ids = sheets.range(key(from)..key(range.to))?.map(|row| {
                    let (key, _) = row?;
                    let (_, _, minute, origin) = key.value();
                    let minute = Minute(minute);
                    Ok(SheetId {
                        minute,
                        origin,
                        ..first
                    })
                });
                ids.collect::<Result<Vec<SheetId>, BlockError>>()
            };
            let sums = list(true)?.into_iter();
            let sums: BTreeSet<SheetId> = sums.filter(|id| range.takes_sum_of(id.minute)).collect();
            let mut ids = list(false)?;
            ids.retain(|id| !sums.contains(&id.sum()));
            ids.extend(sums);
            ids.sort_unstable();
            Ok(ids)
        })
    }

    /// Calls `visit` with the rows of these sheets, or with `None` for a damaged one, until it has got about
    /// `most_bytes`. Returns the number of sheets that are done, and their bytes. A sheet that has expired is skipped.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn read(
        &self,
        (tenant, ids): (&TenantId, &[SheetId]),
        most_bytes: usize,
        visit: &mut dyn FnMut(SheetId, Option<&SheetRows>),
    ) -> Result<(usize, usize), CountsError> {
        self.reading(|transaction| {
            let (sheets, records) = (
                transaction.open_table(SHEETS)?,
                transaction.open_table(RECORDS)?,
            );
            let (mut done, mut bytes) = (0, 0);
            for &id in ids {
                match find(&sheets, &records, tenant, id)? {
                    Found::Absent => {}
                    Found::Damaged => visit(id, None),
                    Found::Rows(rows) => {
                        bytes += rows.bytes();
                        visit(id, Some(&rows));
                    }
                }
                done += 1;
                if bytes >= most_bytes {
                    break;
                }
            }
            Ok((done, bytes))
        })
    }
}
