//! Takes over the catalogue of format 1, which 0.2 writes. It has all ids in its database, as new archives have, so it
//! answers at once and needs no store. Merges then move the ids into files.

use std::io;
use std::path::Path;

use redb::{ReadableTable, TableHandle, WriteTransaction};

use super::DATABASE;
use super::schema::{HEADS, damaged};
use super::write::place;
use crate::archive::head::Head;
use crate::block::BlockError;
use crate::disk::Disk;

const OLD_DATABASE: &str = "catalogue.redb";
/// Its second copy of the ids, and the tables that describe that.
const OLD_DIRECTORY: &str = "ids";
const OLD_TABLES: [&str; 2] = ["shares", "serial"];

/// Gives the database its present name. If both exist, 0.2 ran last, so its database is the newer one.
pub(super) fn rename_files(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let old = dir.join(OLD_DATABASE);
    if disk.list(dir)?.contains(&old) {
        disk.remove_dir_all(&dir.join(OLD_DIRECTORY))?;
        disk.rename(&old, &dir.join(DATABASE))?;
        disk.sync_dir(dir)?;
    }
    Ok(())
}

/// Gives the archives their places, unless the database has the present format.
pub(super) fn convert_tables(transaction: &WriteTransaction) -> Result<(), BlockError> {
    let tables = transaction.list_tables()?;
    let old = Vec::from_iter(tables.filter(|table| OLD_TABLES.contains(&table.name())));
    if old.is_empty() {
        return Ok(());
    }
    for table in old {
        transaction.delete_table(table)?;
    }
    for row in transaction.open_table(HEADS)?.iter()? {
        place(
            transaction,
            &Head::decode(row?.1.value()).map_err(|_| damaged())?,
        )?;
    }
    Ok(())
}
