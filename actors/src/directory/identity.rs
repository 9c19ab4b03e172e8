//! The identity of a data directory, in the file `identity.json`.
//!
//! Every start draws a random start id and writes it here (field `lives`) before it reaches the cluster. The cluster
//! accepts a node only if its directory knows the last start id that was confirmed. So a directory restored from an
//! older image is refused: it lacks records that the node acknowledged, and votes that it gave. Because nodes run for
//! months, a running node in a cluster draws a new id every minute, for one command and two small files. An image from
//! the last minute before a crash cannot be told from the node itself.
//!
//! The file also names the version of the directory, which keeps out programs that would misread the other files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use spandrel_raft::limits::MAX_EARLIER_START_IDS;
use spandrel_raft::state::NodeStartId;
use spandrel_storage::disk::Disk;
use xxhash_rust::xxh3::xxh3_64;

const FILE: &str = "identity.json";
/// The version of the directory. It rises when a release stores anything that the release before it would misread.
const VERSION: u16 = 7;
/// The first release that opens a directory of this version.
pub(crate) const OLDEST_RELEASE: &str = "0.4";
/// The name of the field with the version. It is a sentence, because a program that does not know a field prints its name.
const REQUIRED: &str = "this file is intact, do not replace it: the directory needs a newer Spandrel, which speaks link version";

///
/// Invariant: `start_ids` is not empty, and contains every id that the cluster may have as the last one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Random, drawn when the directory was created.
    pub(crate) disk_id: u64,
    /// Counts the starts.
    pub(crate) boot: u64,
    /// The last start id that the cluster confirmed, if any, and all later ones; the current one is last.
    start_ids: Vec<u64>,
    /// The version of the directory; `None` in a file that names none.
    required: Option<u16>,
}

/// Random numbers for opening a directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RandomIds {
    /// Used if the directory is new.
    pub(crate) disk_id: u64,
    /// The id of this start.
    pub(crate) start_id: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    disk_id: u64,
    boot: u64,
    /// Missing in files of the first version.
    #[serde(default, rename = "lives")]
    start_ids: Vec<u64>,
    checksum: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("{what} {}: {source}", path.display())]
    Disk {
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The checksum does not match, or the file cannot be parsed.
    #[error(
        "{} is damaged: {reason}; put a copy from a backup in its place, the settings in raft/ know the directory by it",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    #[error(
        "a newer Spandrel has written settings or data here that this program would misread: the directory has version {0}, and it reads up to {VERSION}. Start the newer program, or restore a backup from before the upgrade"
    )]
    Newer(u16),
}

impl Identity {
    /// Opens the identity of a directory, or creates one. Marks it with this version, counts the start and adds its start id. Durable when this
    /// returns: the cluster never learns a start id that the directory does not contain.
    pub(crate) fn open(
        disk: &dyn Disk,
        data_dir: &Path,
        drawn: RandomIds,
    ) -> Result<Self, IdentityError> {
        let mut identity = Self::read(disk, data_dir)?.unwrap_or(Self {
            disk_id: drawn.disk_id,
            boot: 0,
            start_ids: Vec::new(),
            required: None,
        });
        identity.required = Some(VERSION);
        identity.boot = identity.boot.saturating_add(1);
        identity.add_start_id(drawn.start_id);
        identity.write(disk, data_dir)?;
        Ok(identity)
    }

    /// Reads the identity of a directory without changing it; `None` for a new one.
    pub(crate) fn read(disk: &dyn Disk, data_dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = data_dir.join(FILE);
        let bytes = match disk.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                let what = "read";
                return Err(IdentityError::Disk { what, path, source });
            }
        };
        let damaged = |reason| IdentityError::Damaged {
            path: path.clone(),
            reason,
        };
        let fields = serde_json::from_slice::<Map<String, Value>>(&bytes);
        let mut fields = fields.map_err(|error| damaged(error.to_string()))?;
        // The version is read first, because a later program may have changed the other fields.
        let required = fields.remove(REQUIRED);
        match required.and_then(|version| u16::try_from(version.as_u64()?).ok()) {
            Some(version) if version > VERSION => Err(IdentityError::Newer(version)),
            required => Self::decode(fields, required).map(Some).map_err(damaged),
        }
    }

    /// Whether a cluster with this last start id accepts the directory.
    pub(crate) fn knows(&self, start_id: u64) -> bool {
        self.start_ids.contains(&start_id)
    }

    /// At the limit the last start id is reused: dropping one that the cluster knows would lock the node out.
    fn add_start_id(&mut self, start_id: u64) {
        if self.start_ids.len() <= MAX_EARLIER_START_IDS {
            self.start_ids.push(start_id);
        }
    }

    /// Drops the ids before one that the cluster has confirmed: it will never require them.
    fn drop_before(&mut self, start_id: u64) {
        if let Some(at) = self.start_ids.iter().position(|known| *known == start_id) {
            self.start_ids.drain(..at);
        }
    }

    /// The current start id and the earlier ones, as the cluster expects them.
    fn start_id(&self) -> NodeStartId {
        match self.start_ids.split_last() {
            Some((start_id, earlier)) => NodeStartId {
                start_id: *start_id,
                earlier: earlier.to_vec(),
            },
            None => NodeStartId::default(),
        }
    }

    fn write(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), IdentityError> {
        let path = data_dir.join(FILE);
        let written = self
            .encode()
            .map_err(io::Error::other)
            .and_then(|bytes| disk.write_atomically(&path, &bytes));
        let what = "write";
        written.map_err(|source| IdentityError::Disk { what, path, source })
    }

    /// Covers all numbers in order. Files of the first version have no start ids, and cover the first two numbers.
    fn checksum(&self) -> u64 {
        let numbers = [self.disk_id, self.boot].into_iter();
        let bytes = numbers
            .chain(self.start_ids.iter().copied())
            .chain(self.required.map(u64::from))
            .flat_map(u64::to_le_bytes);
        xxh3_64(&bytes.collect::<Vec<u8>>())
    }

    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let mut fields = serde_json::to_value(Stored {
            disk_id: self.disk_id,
            boot: self.boot,
            start_ids: self.start_ids.clone(),
            checksum: self.checksum(),
        })?;
        if let Some(version) = self.required {
            fields[REQUIRED] = version.into();
        }
        serde_json::to_vec(&fields)
    }

    fn decode(fields: Map<String, Value>, required: Option<u16>) -> Result<Self, String> {
        let stored: Stored =
            serde_json::from_value(fields.into()).map_err(|error| error.to_string())?;
        let identity = Self {
            disk_id: stored.disk_id,
            boot: stored.boot,
            start_ids: stored.start_ids,
            required,
        };
        if stored.checksum != identity.checksum() {
            return Err("its checksum does not match".to_owned());
        }
        Ok(identity)
    }
}

/// The identity of a running node, and its file.
///
/// Invariant: a start id that was reported to the cluster is in the file.
pub(crate) struct StartIds {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    identity: Mutex<Identity>,
}

impl StartIds {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: PathBuf, identity: Identity) -> Self {
        Self {
            disk,
            data_dir,
            identity: Mutex::new(identity),
        }
    }

    /// See [`Identity::disk_id`].
    pub(crate) fn disk_id(&self) -> u64 {
        self.identity.lock().disk_id
    }

    /// See [`Identity::boot`].
    pub(crate) fn boot(&self) -> u64 {
        self.identity.lock().boot
    }

    /// The current start id and the earlier ones, as the cluster expects them.
    pub(crate) fn start_id(&self) -> NodeStartId {
        self.identity.lock().start_id()
    }

    /// Draws a new start id, unless the cluster has not confirmed the last one. Durable when this returns: the cluster
    /// never learns a start id that the directory does not contain. Blocks.
    pub(crate) fn renew(&self, start_id: u64) -> Result<NodeStartId, IdentityError> {
        let current = self.start_id();
        if !current.earlier.is_empty() {
            return Ok(current);
        }
        self.change(|identity| identity.add_start_id(start_id))
    }

    /// Drops the ids before one that the cluster has confirmed. Durable when this returns. Blocks.
    pub(crate) fn confirm(&self, start_id: u64) -> Result<(), IdentityError> {
        self.change(|identity| identity.drop_before(start_id))
            .map(drop)
    }

    /// Changes the identity in memory only after the file was written.
    fn change(&self, change: impl FnOnce(&mut Identity)) -> Result<NodeStartId, IdentityError> {
        let mut identity = self.identity.lock();
        let mut changed = identity.clone();
        change(&mut changed);
        changed.write(self.disk.as_ref(), &self.data_dir)?;
        *identity = changed;
        Ok(identity.start_id())
    }
}

impl std::fmt::Debug for StartIds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.identity.lock().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use spandrel_storage::disk::SimulatedDisk;

    fn open(disk: &SimulatedDisk, disk_id: u64, start_id: u64) -> Result<Identity, IdentityError> {
        Identity::open(disk, Path::new("/data"), RandomIds { disk_id, start_id })
    }

    fn start_ids(disk: &SimulatedDisk, identity: Identity) -> StartIds {
        StartIds::new(Arc::new(disk.clone()), "/data".into(), identity)
    }

    #[test]
    fn the_disk_id_stays_and_starts_are_counted() {
        let disk = SimulatedDisk::new(1);
        let boot = |disk_id| open(&disk, disk_id, 1).unwrap().boot;
        assert_eq!((boot(7), boot(8)), (1, 2));

        disk.power_loss();
        let third = open(&disk, 9, 1).unwrap();
        assert_eq!((third.disk_id, third.boot), (7, 3));
    }

    #[test]
    fn start_ids_are_kept_until_a_later_one_is_confirmed() {
        let disk = SimulatedDisk::new(1);
        let earlier = |start_id| open(&disk, 7, start_id).unwrap().start_id().earlier;
        assert!(earlier(11).is_empty());
        assert_eq!(earlier(12), [11]);
        disk.power_loss();
        let third = start_ids(&disk, open(&disk, 7, 13).unwrap());
        assert_eq!(third.start_id().earlier, [11, 12]);
        third.confirm(13).unwrap();
        disk.power_loss();
        assert_eq!(earlier(14), [13]);
    }

    #[test]
    fn a_renewed_start_id_is_reported_with_earlier_ones() {
        let disk = SimulatedDisk::new(1);
        let earlier = |start_id| open(&disk, 7, start_id).unwrap().start_id().earlier;
        let first = start_ids(&disk, open(&disk, 7, 11).unwrap());
        first.confirm(11).unwrap();
        let renewed = first.renew(12).unwrap();
        assert_eq!(
            (renewed.start_id, renewed.earlier.as_slice()),
            (12, &[11][..])
        );
        // the cluster's response was lost: the same id is reported again
        assert_eq!(first.renew(13).unwrap(), renewed);
        disk.power_loss();
        assert_eq!(earlier(14), [11, 12]);
        let third = start_ids(&disk, open(&disk, 7, 15).unwrap());
        third.confirm(15).unwrap();
        third.renew(16).unwrap();
        third.confirm(16).unwrap();
        disk.power_loss();
        assert_eq!(earlier(17), [16]);
    }

    #[test]
    fn a_start_id_that_cannot_be_written_is_not_used() {
        let disk = SimulatedDisk::new(1);
        let first = start_ids(&disk, open(&disk, 7, 11).unwrap());
        disk.set_capacity(disk.used_bytes());
        first.renew(12).unwrap_err();
        assert_eq!(
            (first.start_id().start_id, first.start_id().earlier.len()),
            (11, 0)
        );
        disk.set_capacity(u64::MAX);
        assert_eq!(first.renew(13).unwrap().earlier, [11]);
    }

    #[test]
    fn the_confirmed_start_id_is_never_dropped() {
        let disk = SimulatedDisk::new(1);
        start_ids(&disk, open(&disk, 7, 11).unwrap())
            .confirm(11)
            .unwrap();
        for start_id in 0..100 {
            let told = open(&disk, 7, start_id).unwrap().start_id();
            assert!(told.earlier.len() <= MAX_EARLIER_START_IDS);
            assert_eq!(told.earlier.first(), Some(&11));
        }
    }

    #[test]
    fn a_file_of_the_first_version_is_read() {
        let disk = SimulatedDisk::new(1);
        let checksum = xxh3_64(&[7u64.to_le_bytes(), 4u64.to_le_bytes()].concat());
        let first = format!("{{\"disk_id\":7,\"boot\":4,\"checksum\":{checksum}}}");
        disk.write_atomically(&Path::new("/data").join(FILE), first.as_bytes())
            .unwrap();
        let identity = open(&disk, 9, 11).unwrap();
        assert_eq!((identity.disk_id, identity.boot), (7, 5));
        assert!(identity.start_id().earlier.is_empty());
    }

    /// A program that was started on a later directory ignored the rules that it did not know, and stored secrets.
    #[test]
    fn the_version_keeps_other_programs_out() {
        let (disk, dir) = (SimulatedDisk::new(1), Path::new("/data"));
        let mut identity = open(&disk, 7, 11).unwrap();
        disk.power_loss();
        let fields: Value = serde_json::from_slice(&disk.read(&dir.join(FILE)).unwrap()).unwrap();
        assert_eq!(fields[REQUIRED], VERSION);

        identity.required = Some(VERSION + 1);
        identity.write(&disk, dir).unwrap();
        assert!(matches!(open(&disk, 7, 12), Err(IdentityError::Newer(_))));
    }

    #[test]
    fn damage_is_an_error_and_never_a_new_identity() {
        let disk = SimulatedDisk::new(1);
        open(&disk, 7, 11).unwrap();
        let path = Path::new("/data").join(FILE);
        for offset in 0..disk.len_of(&path).unwrap() {
            assert!(disk.flip(&path, offset, 1));
            let error = open(&disk, 8, 12).unwrap_err();
            assert!(error.to_string().contains("/data/identity.json is damaged"));
            assert!(disk.flip(&path, offset, 1));
        }
        assert_eq!(open(&disk, 8, 12).unwrap().disk_id, 7);
    }
}
