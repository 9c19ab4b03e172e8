//! The results of the checks of older archives for misfiled fragments.

use redb::ReadableTable;

use super::Catalogue;
use super::schema::{HEADS, MISFILED, damaged};
use crate::archive::error::ArchiveError;
use crate::archive::head::Head;
use crate::archive::manifest::ArchiveId;
use crate::guard::GuardedWrites;

/// What is known about the fragments of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filing {
    /// Each fragment has its summary, and so belongs to the archive's tenant.
    Right,
    /// This node has not checked it yet.
    Unchecked,
    /// Some fragments have no summary.
    Misfiled,
}

impl Filing {
    fn of_row(is_misfiled: Option<bool>) -> Self {
        match is_misfiled {
            Some(false) => Self::Right,
            None => Self::Unchecked,
            Some(true) => Self::Misfiled,
        }
    }
}

impl Catalogue {
    /// What is known about an archive.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn filing(&self, head: &Head) -> Result<Filing, ArchiveError> {
        if !head.needs_check {
            return Ok(Filing::Right);
        }
        let id = &head.entry.id;
        self.reading(|_, transaction| {
            let row = transaction
                .open_table(MISFILED)?
                .get_owned((id.bucket.0, id.hash))?;
            Ok(Filing::of_row(row.map(|row| row.value())))
        })
    }

    /// Stores the result of a check.
    ///
    /// # Errors
    /// When the catalogue cannot be written.
    pub fn set_filing(&self, id: &ArchiveId, filing: Filing) -> Result<(), ArchiveError> {
        self.using(|files| {
            files.write(|transaction| {
                let mut table = transaction.open_table(MISFILED)?;
                table.put((id.bucket.0, id.hash), filing != Filing::Right)?;
                Ok(())
            })
        })
    }

    /// The archives that must not be read, the oldest first.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn withheld(&self) -> Result<Vec<(ArchiveId, Filing)>, ArchiveError> {
        self.reading(|_, transaction| {
            let (results, mut withheld) = (transaction.open_table(MISFILED)?, Vec::new());
            for row in transaction.open_table(HEADS)?.iter()? {
                let (key, head) = row?;
                let filing = Filing::of_row(results.get(key.value())?.map(|row| row.value()));
                if Head::is_of_first_format(head.value()) && filing != Filing::Right {
                    let head = Head::decode(head.value()).map_err(|_| damaged())?;
                    withheld.push((head.entry.id, filing));
                }
            }
            Ok(withheld)
        })
    }
}
