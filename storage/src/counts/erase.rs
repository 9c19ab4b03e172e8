//! Takes erased names out of the sheets of all origins. The store is written again as a new file, because a database keeps
//! what it has replaced in its free pages.
//!
//! A sheet keeps its revision. Each node does the same to its own copy, so an origin that is gone needs no successor.

use std::borrow::Cow;

use redb::ReadableTable;
use spandrel_model::ids::TenantId;
use spandrel_model::services::limits::HOUR_BOUNDS;
use spandrel_model::services::{
    CallCounts, CountRange, Detail, ErasedNames, Minute, RowKey, Rows, Subject,
};

use super::schema::{OPEN_HOURS, ORIGINS, RECORDS, SHEETS, Writer};
use super::sheet::{self, Sheet, SheetId, SheetRows};
use super::{CountStore, CountsError, DATABASE, Overview, SET_ASIDE, failed};
use crate::block::{BlockError, durable, panic_as_damage};
use crate::guard::{Guarded, GuardedWrites};
use crate::limits::COUNTS_CACHE_BYTES;
use crate::reopened::open_database;

/// The name of the new file until it is complete.
pub(super) const DRAFT: &str = "counts.erasing";

impl CountStore {
    /// Visits all rows of a tenant with their calls. Names that are erased already are replaced.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn visit_names(
        &self,
        tenant: &TenantId,
        erased: &ErasedNames,
        mut see: impl FnMut(Subject, RowKey<'_>, u64),
    ) -> Result<(), CountsError> {
        let all = CountRange {
            from: Minute(0),
            to: Minute(u32::MAX).hour(),
            step: None,
        };
        let mut room = CallCounts::default();
        for subject in [Subject::Spans, Subject::Edges] {
            let ids = self.plan((tenant, subject), all, Minute(0))?;
            let mut visit = |id: SheetId, rows: Option<&SheetRows>| {
                rows.and_then(|rows| {
                    rows.visit(|key, tally| {
                        let key = erased.replace((tenant, id.minute), key);
                        see(subject, key, tally.read(&mut room)?.calls());
                        Some(())
                    })
                });
            };
            self.read((tenant, &ids), usize::MAX, &mut visit)?;
        }
        Ok(())
    }

    /// Writes the store again without these names, and deletes a damaged store that was set aside. Other writes wait.
    ///
    /// # Errors
    /// When the disk fails. The store has the old file or the new file.
    pub fn erase(&self, erased: &ErasedNames) -> Result<(), CountsError> {
        let _writing = self.writing.lock();
        let replaced = panic_as_damage(|| self.replace_file(erased));
        if replaced.is_err() {
            // Its room is needed, above all on a full disk. The next opening removes a draft that stays.
            let _ = self.disk.remove(&self.dir.join(DRAFT));
        }
        replaced.map_err(|error| failed(&error))?
    }

    /// The outer error is that of the files, the inner error that of the open store.
    fn replace_file(&self, erased: &ErasedNames) -> Result<Result<(), CountsError>, BlockError> {
        let draft = self.dir.join(DRAFT);
        self.disk.remove(&draft)?;
        let new = open_database(&*self.disk, &self.dir, DRAFT, COUNTS_CACHE_BYTES)?;
        let overview = match self.copy_into(&new, erased) {
            Ok(overview) => overview,
            Err(error) => return Ok(self.disk.remove(&draft).map(|()| Err(error))?),
        };
        self.database.replace(|| {
            self.disk.rename(&draft, &self.dir.join(DATABASE))?;
            self.disk.remove(&self.dir.join(SET_ASIDE))?;
            self.disk.sync_dir(&self.dir)?;
            *self.overview.lock() = overview.into();
            Ok(new)
        })?;
        Ok(Ok(()))
    }

    fn copy_into(&self, new: &Guarded, erased: &ErasedNames) -> Result<Overview, CountsError> {
        self.reading(|old| {
            let transaction = durable(new.begin_write()?)?;
            let mut writer = Writer::new(&transaction, Overview::clone(&self.overview()))?;
            writer.overview.bytes = 0;
            for row in old.open_table(RECORDS)?.iter()? {
                let (key, record) = row?;
                let record = self.without_names(record.value(), erased)?;
                writer.overview.bytes += record.len() as u64;
                writer.records.put(key.value(), &*record)?;
            }
            for row in old.open_table(SHEETS)?.iter()? {
                let (key, revision) = row?;
                writer.sheets.put(key.value(), revision.value())?;
            }
            for row in old.open_table(OPEN_HOURS)?.iter()? {
                writer.open_hours.put(row?.0.value(), ())?;
            }
            for row in old.open_table(ORIGINS)?.iter()? {
                let (origin, revisions) = row?;
                writer.origins.put(origin.value(), revisions.value())?;
            }
            let overview = writer.finish()?;
            transaction.commit()?;
            Ok(overview)
        })
    }

    /// A record without erased names. Nothing can tell what damaged rows have, so they are cut off, and stay damaged.
    pub(super) fn without_names<'a>(
        &self,
        record: &'a [u8],
        erased: &ErasedNames,
    ) -> Result<Cow<'a, [u8]>, BlockError> {
        let Some(sheet) = Sheet::parse(record).filter(|sheet| erased.concerns(&sheet.tenant))
        else {
            return Ok(record.into());
        };
        let (mut rows, mut room) = (Rows::new(HOUR_BOUNDS, self.seed), CallCounts::default());
        let read = sheet.rows().and_then(|stored| {
            stored.visit(|key, tally| {
                let tally = tally.read(&mut room)?;
                rows.update(key, Detail::Stored, |sum: &mut CallCounts| sum.add(tally));
                Some(())
            })
        });
        if read.is_none() {
            return Ok(sheet.without_rows(record).into());
        }
        let place = (&sheet.tenant, sheet.id.minute);
        Ok(
            match erased.replace_in(place, sheet.id.subject, &rows, self.seed) {
                Some(clean) => sheet::encode(&sheet.tenant, sheet.id, &clean)?.into(),
                None => record.into(),
            },
        )
    }
}
