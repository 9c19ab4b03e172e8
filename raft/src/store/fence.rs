//! Keeps Spandrel 0.1 from starting on a log whose settings it would ignore.
//!
//! 0.1 and 0.2 check the same files at their start, with one difference: both decode every entry of the log, and 0.1 does
//! not know the deletion of a tenant. So the fence is an entry that deletes the tenant `default`. Every later version
//! refuses that command, which makes it equal to a blank entry. It takes the place of the first blank entry or, once the
//! log was purged, of the last purged one, which openraft never reads.

use std::io;

use openraft::EntryPayload;
use redb::{ReadableTable, WriteTransaction};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::settings::{self, StoredSettings, VERSION_0_1};

use super::database::{LOG, META, key, put_bytes, redb_error};
use crate::codec::{Kind, seal, unseal};
use crate::state::tenancy::{Action, AuditNote, ClusterSecret};
use crate::state::{Change, ClusterState, Command};
use crate::types::{Entry, LogId};

/// Whether the cluster requires a later link version than that of 0.1.
pub(super) fn is_needed(state: &ClusterState) -> bool {
    let required = state.current(settings::Kind::LINK).text.parse::<u16>();
    required.is_ok_and(|version| version > VERSION_0_1)
}

/// Puts the fence into the log for good.
pub(super) fn raise(transaction: &WriteTransaction) -> io::Result<()> {
    put_bytes(transaction, key::FENCED, &[])?;
    renew(transaction)
}

/// Writes the entry again if the log has a fence, because a purge removes it.
pub(super) fn renew(transaction: &WriteTransaction) -> io::Result<()> {
    let meta = transaction.open_table(META).map_err(redb_error)?;
    if meta.get(key::FENCED).map_err(redb_error)?.is_none() {
        return Ok(());
    }
    let mut log = transaction.open_table(LOG).map_err(redb_error)?;
    let place = match meta.get(key::PURGED).map_err(redb_error)? {
        Some(purged) => Some(unseal(Kind::LogId, purged.value()).map_err(io::Error::other)?),
        None => first_blank(&log)?,
    };
    // A node that has just received a snapshot has neither, and purges next.
    let Some(log_id) = place else {
        return Ok(());
    };
    let payload = EntryPayload::Normal(command());
    let bytes = seal(Kind::Entry, &Entry { log_id, payload }).map_err(io::Error::other)?;
    log.insert(log_id.index, bytes.as_slice())
        .map_err(redb_error)?;
    Ok(())
}

/// The first entry that is blank, or is the fence already.
fn first_blank(log: &impl ReadableTable<u64, &'static [u8]>) -> io::Result<Option<LogId>> {
    for row in log.iter().map_err(redb_error)? {
        let (_, bytes) = row.map_err(redb_error)?;
        let entry: Entry = unseal(Kind::Entry, bytes.value()).map_err(io::Error::other)?;
        if [EntryPayload::Blank, EntryPayload::Normal(command())].contains(&entry.payload) {
            return Ok(Some(entry.log_id));
        }
    }
    Ok(None)
}

fn command() -> Command {
    Command::Change(Box::new(Change {
        secret: ClusterSecret::default(),
        note: AuditNote {
            at: UnixNanos(0),
            by: String::new(),
            address: String::new(),
            setting: String::new(),
            before: String::new(),
            after: String::new(),
        },
        action: Action::DeleteTenant {
            tenant: TenantId::default(),
            changes: Vec::new(),
        },
    }))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use openraft::storage::{IOFlushed, RaftLogStorage};
    use spandrel_storage::disk::SimulatedDisk;

    use super::super::{Database, Identity, LogStore};
    use super::*;
    use crate::types::Vote;

    #[tokio::test]
    async fn the_log_has_one_fence_before_and_after_a_purge() {
        let (disk, dir) = (SimulatedDisk::new(1), Path::new("/raft"));
        let identity = Identity {
            cluster_id: 1,
            node: 1,
            founder: true,
        };
        let database = Database::create(&disk, dir, identity).unwrap();
        let mut log = LogStore::new(database.clone());
        let id = |index| LogId::new(Vote::new(1, 1).leader_id, index);
        let blanks = (0..5).map(|index| Entry {
            log_id: id(index),
            payload: EntryPayload::Blank,
        });
        log.append(blanks, IOFlushed::noop()).await.unwrap();
        let fences = || {
            let mut found = Vec::new();
            let visited = database.entries(0..=u64::MAX, usize::MAX, &mut |entry| {
                found.extend((entry.payload != EntryPayload::Blank).then_some(entry.log_id));
                Ok(())
            });
            visited.map(|()| found).unwrap()
        };

        database.write(renew).unwrap();
        assert_eq!(fences(), []);
        database.write(raise).unwrap();
        database.write(raise).unwrap();
        assert_eq!(fences(), [id(0)]);
        for (purged, last) in [(2, 4), (9, 9)] {
            log.purge(id(purged)).await.unwrap();
            assert_eq!(fences(), [id(purged)]);
            assert_eq!(
                log.get_log_state().await.unwrap().last_log_id,
                Some(id(last))
            );
        }
    }
}
