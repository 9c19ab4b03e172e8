//! An in-memory disk that keeps only synced data: when the power fails, it loses, tears and reorders everything else.
//!
//! Data and length of a file become durable only with `sync_data`, names only with `sync_dir`. At a power loss each
//! unsynced write is kept, dropped, or torn into sectors that are kept independently, and writes may be reordered;
//! each unsynced change of a name is kept or lost independently. A failed sync loses the data that it should have
//! written, although reads still return it, as on Linux. Not modelled: a sync that succeeds without writing,
//! spontaneous damage of synced data (see [`SimulatedDisk::flip`]), the loss of directories, sparse files.
//!
//! The same seed and the same calls produce the same result.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::simulated_file::{Inode, Numbers};
use super::{Disk, DiskFile, MappedFile, Space};

/// Allocated size is a multiple of this.
const PAGE_BYTES: u64 = 4_096;
/// Default size of the disk: 1 TiB.
const DEFAULT_CAPACITY_BYTES: u64 = 1 << 40;

/// The simulated disk. Clones share the same state.
#[derive(Debug, Clone)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

type File = Arc<Mutex<Inode>>;

#[derive(Debug)]
struct State {
    numbers: Numbers,
    /// Names that programs see.
    names: BTreeMap<PathBuf, File>,
    /// Names that survive a power loss.
    durable_names: BTreeMap<PathBuf, File>,
    /// Changes of names that are not durable yet, in order.
    unsynced: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    capacity_bytes: u64,
    /// Number of power losses: a file that was opened before the last one cannot be used.
    boots: u64,
    /// Operations until the power fails.
    power_left: Option<u64>,
    /// Syncs until one fails.
    syncs_left: Option<u64>,
    operations: u64,
    written_bytes: u64,
}

/// The files of a [`SimulatedDisk`] at one moment; empty by default.
#[derive(Debug, Clone, Default)]
pub struct DiskImage {
    files: BTreeMap<PathBuf, Vec<u8>>,
    dirs: BTreeSet<PathBuf>,
}

impl DiskImage {
    /// The content of a file.
    #[must_use]
    pub fn file(&self, path: &Path) -> Option<&[u8]> {
        self.files.get(path).map(Vec::as_slice)
    }
}

#[derive(Debug)]
enum NameChange {
    Link(PathBuf, File),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf, File),
}

fn io_error() -> io::Error {
    io::Error::other("simulated input/output error")
}

impl SimulatedDisk {
    /// An empty disk of 1 TiB whose faults are derived from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            state: Arc::new(Mutex::new(State {
                numbers: Numbers(seed),
                names: BTreeMap::new(),
                durable_names: BTreeMap::new(),
                unsynced: Vec::new(),
                dirs: BTreeSet::new(),
                capacity_bytes: DEFAULT_CAPACITY_BYTES,
                boots: 0,
                power_left: None,
                syncs_left: None,
                operations: 0,
                written_bytes: 0,
            })),
        }
    }

    /// Schedules a power failure at the `operations`-th write, sync or change of a name from now. After it every call
    /// fails until [`Self::power_loss`].
    pub fn fail_power_after(&self, operations: u64) {
        self.state.lock().power_left = Some(operations);
    }

    /// Makes the `syncs`-th sync of a file or directory from now fail with an input/output error; 1 is the next one.
    pub fn fail_sync(&self, syncs: u64) {
        self.state.lock().syncs_left = Some(syncs);
    }

    /// Sets the size of the disk in bytes; writes beyond it fail because the disk is full.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity_bytes = bytes;
    }

    /// Simulates a power loss and a restart: only synced data is guaranteed to survive. Open files become unusable.
    /// Returns the number of torn writes, of which only some sectors survive.
    pub fn power_loss(&self) -> u64 {
        let mut state = self.state.lock();
        let State {
            numbers,
            names,
            durable_names,
            unsynced,
            ..
        } = &mut *state;
        for change in unsynced.drain(..) {
            if numbers.coin() {
                change.apply(durable_names);
            }
        }
        let mut torn = 0;
        // Assumes that no file has two names: it would be torn twice.
        for file in durable_names.values() {
            let mut inode = file.lock();
            torn += inode.lose_unsynced(numbers);
            inode.restart();
        }
        names.clone_from(durable_names);
        state.boots += 1;
        state.power_left = None;
        state.syncs_left = None;
        torn
    }

    /// A consistent copy of all files that programs see.
    #[must_use]
    pub fn image(&self) -> DiskImage {
        let state = self.state.lock();
        let files = state.names.iter();
        let files = files.map(|(path, file)| (path.clone(), file.lock().bytes().to_vec()));
        DiskImage {
            files: files.collect(),
            dirs: state.dirs.clone(),
        }
    }

    /// Replaces all files by those of an image, durably. Open files become unusable.
    pub fn restore(&self, image: &DiskImage) {
        let mut state = self.state.lock();
        let files = image.files.iter();
        let files = files.map(|(path, bytes)| {
            let inode = Inode::durable(bytes.clone());
            (path.clone(), Arc::new(Mutex::new(inode)))
        });
        state.names = files.collect();
        state.durable_names = state.names.clone();
        state.dirs = image.dirs.clone();
        state.unsynced.clear();
        state.boots += 1;
    }

    /// The files that programs see.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.state.lock().names.keys().cloned().collect()
    }

    /// Total size of all files in bytes.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().used_bytes()
    }

    /// Flips the bits of `mask` in one byte of a file, bypassing all caches. False when the file has no such byte.
    #[must_use]
    pub fn flip(&self, path: &Path, offset: u64, mask: u8) -> bool {
        let state = self.state.lock();
        let file = state.names.get(path);
        file.is_some_and(|file| file.lock().flip(offset, mask))
    }

    /// Makes the 4 KiB page that contains a byte unreadable until it is written. False when the file has no such
    /// byte.
    #[must_use]
    pub fn spoil(&self, path: &Path, offset: u64) -> bool {
        let state = self.state.lock();
        let file = state.names.get(path);
        file.is_some_and(|file| file.lock().spoil(offset))
    }

    /// Copies the bytes at `from` to `to` within a file, bypassing all caches, like a write that went to the wrong
    /// place. False when that changes nothing.
    #[must_use]
    pub fn misdirect(&self, path: &Path, from: u64, to: u64, len: usize) -> bool {
        let state = self.state.lock();
        let file = state.names.get(path);
        file.is_some_and(|file| file.lock().misdirect(from, to, len))
    }

    /// Length of a file in bytes; `None` when it does not exist.
    #[must_use]
    pub fn len_of(&self, path: &Path) -> Option<u64> {
        let state = self.state.lock();
        state.names.get(path).map(|file| file.lock().len())
    }

    /// Number of writes, syncs and changes of names so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// The bytes that were written since the last call, for a model of the disk's speed.
    #[must_use]
    pub fn take_written_bytes(&self) -> u64 {
        std::mem::take(&mut self.state.lock().written_bytes)
    }

    /// A hash over all files that programs see, to compare two runs.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = xxhash_rust::xxh3::Xxh3::new();
        for (path, file) in &self.state.lock().names {
            hasher.update(path.as_os_str().as_encoded_bytes());
            hasher.update(file.lock().bytes());
        }
        hasher.digest()
    }
}

impl State {
    /// Fails when the power is off.
    fn check_power(&self) -> io::Result<()> {
        match self.power_left {
            Some(0) => Err(io_error()),
            _ => Ok(()),
        }
    }

    /// Counts one operation that changes the disk.
    fn spend(&mut self) -> io::Result<()> {
        self.check_power()?;
        self.operations += 1;
        if let Some(left) = &mut self.power_left {
            *left -= 1;
            if *left == 0 {
                return Err(io_error());
            }
        }
        Ok(())
    }

    /// Returns false for the sync that is scheduled to fail.
    fn sync_succeeds(&mut self) -> bool {
        match &mut self.syncs_left {
            Some(left) => {
                *left = left.saturating_sub(1);
                let succeeds = *left > 0;
                if !succeeds {
                    self.syncs_left = None;
                }
                succeeds
            }
            None => true,
        }
    }

    fn file(&self, path: &Path) -> io::Result<File> {
        self.check_power()?;
        let file = self.names.get(path);
        file.map(Arc::clone).ok_or(ErrorKind::NotFound.into())
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        self.unsynced.push(change);
    }

    fn used_bytes(&self) -> u64 {
        let files = self.names.values();
        files
            .map(|file| file.lock().len().next_multiple_of(PAGE_BYTES))
            .sum()
    }

    fn check_room(&self, more: u64) -> io::Result<()> {
        if more > 0 && self.used_bytes().saturating_add(more) > self.capacity_bytes {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        self.spend()?;
        if !self.sync_succeeds() {
            return Err(io_error());
        }
        let (synced, left) = std::mem::take(&mut self.unsynced)
            .into_iter()
            .partition(|change| change.is_in(dir));
        self.unsynced = left;
        let synced: Vec<NameChange> = synced;
        synced
            .iter()
            .for_each(|change| change.apply(&mut self.durable_names));
        Ok(())
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, File>) {
        match self {
            Self::Link(path, file) => {
                names.insert(path.clone(), Arc::clone(file));
            }
            Self::Unlink(path) => {
                names.remove(path);
            }
            Self::Rename(from, to, file) => {
                names.remove(from);
                names.insert(to.clone(), Arc::clone(file));
            }
        }
    }

    fn is_in(&self, dir: &Path) -> bool {
        match self {
            Self::Link(path, _) | Self::Unlink(path) => path.parent() == Some(dir),
            Self::Rename(from, to, _) => from.parent() == Some(dir) || to.parent() == Some(dir),
        }
    }
}

/// An open file.
#[derive(Debug)]
struct Handle {
    state: Arc<Mutex<State>>,
    file: File,
    boot: u64,
}

impl Handle {
    fn check_open(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state.lock();
        state.check_power()?;
        if state.boots != self.boot {
            return Err(io_error());
        }
        Ok(state)
    }
}

impl DiskFile for Handle {
    fn len(&self) -> io::Result<u64> {
        let _state = self.check_open()?;
        Ok(self.file.lock().len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let _state = self.check_open()?;
        self.file.lock().read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.check_open()?;
        state.spend()?;
        // Separate statements: counting the used space locks every file.
        let before = self.file.lock().len();
        state.check_room(len.saturating_sub(before))?;
        self.file.lock().set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.check_open()?;
        state.spend()?;
        if state.sync_succeeds() {
            self.file.lock().sync();
            return Ok(());
        }
        self.file.lock().lose_unsynced(&mut state.numbers);
        Err(io_error())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut state = self.check_open()?;
        state.spend()?;
        let end = offset.saturating_add(data.len() as u64);
        let before = self.file.lock().len();
        state.check_room(end.saturating_sub(before))?;
        state.written_bytes += data.len() as u64;
        self.file.lock().write(offset, data)
    }
}

impl Disk for SimulatedDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.spend()?;
        let file = match state.names.get(path) {
            Some(file) => {
                let file = Arc::clone(file);
                file.lock().set_len(0)?;
                file
            }
            None => {
                let file = File::default();
                state.change(NameChange::Link(path.to_owned(), Arc::clone(&file)));
                file
            }
        };
        Ok(Box::new(Handle {
            state: Arc::clone(&self.state),
            file,
            boot: state.boots,
        }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let state = self.state.lock();
        if state.dirs.contains(path) {
            return Err(ErrorKind::IsADirectory.into());
        }
        Ok(Box::new(Handle {
            state: Arc::clone(&self.state),
            file: state.file(path)?,
            boot: state.boots,
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.state.lock().file(path)?;
        Ok(file.lock().bytes().to_vec())
    }

    fn map(&self, path: &Path) -> io::Result<MappedFile> {
        Ok(Arc::new(self.read(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let file = state.file(from)?;
        state.spend()?;
        state.change(NameChange::Rename(from.to_owned(), to.to_owned(), file));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_power()?;
        if state.names.contains_key(path) {
            state.spend()?;
            state.change(NameChange::Unlink(path.to_owned()));
        }
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.spend()?;
        let inside: Vec<_> = state
            .names
            .keys()
            .filter(|p| p.starts_with(path))
            .cloned()
            .collect();
        for file in inside {
            state.change(NameChange::Unlink(file));
        }
        state.dirs.retain(|dir| !dir.starts_with(path));
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.check_power()?;
        state.dirs.extend(path.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let state = self.state.lock();
        state.check_power()?;
        let inside = |path: &&PathBuf| path.parent() == Some(dir);
        let mut paths: Vec<PathBuf> = state.names.keys().filter(inside).cloned().collect();
        paths.extend(state.dirs.iter().filter(inside).cloned());
        paths.sort();
        Ok(paths)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.state.lock().sync_dir(dir)
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        let state = self.state.lock();
        state.check_power()?;
        let file = state.names.get(path);
        Ok(file.map_or(0, |file| file.lock().len().next_multiple_of(PAGE_BYTES)))
    }

    fn space(&self, _path: &Path) -> io::Result<Space> {
        let state = self.state.lock();
        state.check_power()?;
        Ok(Space {
            free: state.capacity_bytes.saturating_sub(state.used_bytes()),
            total: state.capacity_bytes,
        })
    }
}
