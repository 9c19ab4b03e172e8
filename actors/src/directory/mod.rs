//! Keeps a data directory from being used without its settings, or by a program that would misread them.
//!
//! The members of a cluster are copies of each other's settings. A single node keeps a copy in `settings.copy` instead.
//!
//! Invariant: the copy exists only while the node is the only member, and has every change on which the node has acted.
//! A copy that is outdated all the same is recognised by its start ids.

pub(crate) mod identity;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use spandrel_model::ids::NodeId;
use spandrel_raft::{ClusterState, Settings, copy};
use spandrel_storage::disk::Disk;

use crate::options::{StartError, settings_dir, start_error};
use identity::Identity;

const COPY: &str = "settings.copy";
/// The directory in which blocks and archives are built again without misfiled fragments.
pub(crate) const HEALING_DRAFTS: &str = "healing";

const REMEDY_FOR_MEMBER: &str = "For a member of a cluster, run `spandrel node join ADDRESS` with an empty --data-dir, and then `spandrel node remove` for its old number; keep this directory until that has succeeded";
const REMEDY_WITHOUT_COPY: &str = "For a single node, restore the whole directory from a backup, or run `spandrel node start --from-cold URL --take-over` with an empty --data-dir";

/// Checks that this program may use a directory, and changes nothing in it.
///
/// # Errors
/// The directory needs a later program, or has data but no settings.
pub fn check(disk: &dyn Disk, data_dir: &Path) -> Result<(), StartError> {
    let failed = start_error("open the data directory");
    Identity::read(disk, data_dir).map_err(|error| failed(&error))?;
    if !has_lost_settings(disk, data_dir).map_err(|error| failed(&error))? {
        return Ok(());
    }
    let shown = data_dir.display();
    let remedy = match copy::read(disk, &data_dir.join(COPY)) {
        Ok(_) => format!(
            "For a single node, as this one was, `spandrel node restore-settings --data-dir {shown}` brings them back"
        ),
        Err(_) => REMEDY_WITHOUT_COPY.to_owned(),
    };
    Err(failed(&format!(
        "{shown} has data, but its settings in raft/ are missing, and default settings would delete traces and open the access. If raft/ was moved or is not mounted, put it back. {remedy}. {REMEDY_FOR_MEMBER}"
    )))
}

/// A node creates its journal only after its settings, so an interrupted first start leaves no data.
fn has_lost_settings(disk: &dyn Disk, data_dir: &Path) -> io::Result<bool> {
    if copy::has_log(disk, &settings_dir(data_dir))? {
        return Ok(false);
    }
    let mut files = disk.list(&data_dir.join("journal"))?;
    files.extend(disk.list(&data_dir.join("blocks"))?);
    let mut endings = files.iter().filter_map(|file| file.extension());
    Ok(endings.any(|ending| ending == "redb" || ending == "block"))
}

/// Makes `raft/` of a stopped single node again from its copy, and returns the settings.
///
/// # Errors
/// The directory still has a log, has no copy, or has an outdated one while the loss is not accepted.
pub fn restore_settings(
    disk: &dyn Disk,
    data_dir: &Path,
    accepts_loss: bool,
) -> Result<ClusterState, StartError> {
    let (failed, dir) = (start_error("restore the settings"), settings_dir(data_dir));
    let identity = Identity::read(disk, data_dir).map_err(|error| failed(&error))?;
    if copy::has_log(disk, &dir).map_err(|error| failed(&error))? {
        return Err(failed(
            &"raft/ still has them; if they are damaged, move that folder away first",
        ));
    }
    let saved = copy::read(disk, &data_dir.join(COPY)).map_err(|error| {
        failed(&format!("{COPY}, which only a single node keeps, cannot be read: {error}. {REMEDY_WITHOUT_COPY}. {REMEDY_FOR_MEMBER}"))
    })?;
    let own = identity.zip(saved.nodes.first_key_value());
    let own = own.filter(|(identity, (_, record))| identity.disk_id == record.disk_id);
    let (identity, (&node, _)) = own.ok_or_else(|| {
        failed(&format!(
            "identity.json is missing, or {COPY} is of another directory"
        ))
    })?;
    if !accepts_loss && !saved.start_ids.values().all(|id| identity.knows(*id)) {
        return Err(failed(&format!(
            "{COPY} is older than the last start of this node. Later changes would be lost, so an earlier retention could delete traces and a revoked token be valid again; if the node was still alone, confirm it with --i-accept-loss"
        )));
    }
    let renewed = saved.without(saved.cluster_id, &BTreeSet::new());
    let (mut state, _) = renewed.map_err(|error| failed(&error))?;
    state.start_ids.clear();
    copy::restore(disk, &dir, node, state).map_err(|error| failed(&error))?;
    Ok(saved)
}

/// Writes the copy at each change of the settings, before the node acts on it. The
/// registration of the node is the first such change.
pub(crate) fn follow(settings: &Settings, disk: Arc<dyn Disk>, data_dir: &Path) {
    let copy = SettingsCopy {
        disk,
        data_dir: data_dir.to_owned(),
        node: settings.node(),
        may_exist: AtomicBool::new(true),
    };
    settings.observe(move |state| copy.update(state));
}

struct SettingsCopy {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    node: NodeId,
    may_exist: AtomicBool,
}

impl SettingsCopy {
    /// Writes the copy, or else removes it. A full disk must not stop the changes that make room.
    fn update(&self, state: &ClusterState) -> io::Result<()> {
        let path = self.data_dir.join(COPY);
        if state.nodes.keys().eq([&self.node]) && !state.shard_map.is_empty() {
            self.may_exist.store(true, Ordering::Relaxed);
            match copy::write(self.disk.as_ref(), &path, state) {
                Ok(()) => return Ok(()),
                Err(error) => {
                    tracing::warn!(%error, "the settings have no copy until their next change")
                }
            }
        }
        if self.may_exist.swap(false, Ordering::Relaxed) {
            self.disk.remove(&path)?;
            self.disk.sync_dir(&self.data_dir)?;
        }
        Ok(())
    }
}
