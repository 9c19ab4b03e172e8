//! Lowers the defaults of the disk reserve and the journal on a disk that cannot hold them.

use std::path::Path;

use spandrel_actors::default_reserve_bytes;
use spandrel_model::amount::format_size;
use spandrel_runtime::limits::MIB;
use spandrel_storage::disk::{Disk, RealDisk};

use crate::config::{NodeSettings, NodeStartOptions};

/// Least size limit of the journal in bytes.
pub(crate) const MIN_JOURNAL_BYTES: u64 = 64 * MIB;
/// The reserve of a small disk is one part in this many: on 1 GiB, more than two slices of its journal.
const RESERVE_SHARE: u64 = 8;

/// Lowers those of the two settings that are not `given`, if the disk of the data directory is too small for them.
pub(crate) fn lower_defaults(options: &mut NodeStartOptions, given: &NodeSettings) {
    if let Some(disk_bytes) = disk_bytes(&options.data_dir) {
        fit(options, given, disk_bytes);
    }
}

/// The size of the file system that has the directory, or will have it. Some file systems state none.
fn disk_bytes(data_dir: &Path) -> Option<u64> {
    let data_dir = std::path::absolute(data_dir).ok()?;
    let mut parents = data_dir.ancestors();
    let space = parents.find_map(|dir| RealDisk.space(dir).ok())?;
    Some(space.total).filter(|total| *total > 0)
}

fn fit(options: &mut NodeStartOptions, given: &NodeSettings, disk_bytes: u64) {
    let whole_mib = |bytes: u64| bytes / MIB * MIB;
    let usual_reserve = default_reserve_bytes(disk_bytes);
    let mut reserve = options.disk_reserve_bytes.unwrap_or(usual_reserve);
    // A node with a full journal must still take shards, which it does from twice its reserve.
    let needed_bytes = reserve.saturating_mul(2);
    if needed_bytes.saturating_add(options.journal_max_bytes) <= disk_bytes {
        return;
    }
    let disk = format_size(whole_mib(disk_bytes));
    let small_reserve = whole_mib(disk_bytes / RESERVE_SHARE);
    if given.disk_reserve.is_none() && small_reserve < reserve {
        reserve = small_reserve;
        options.disk_reserve_bytes = Some(reserve);
        let reserve = format_size(reserve);
        tracing::info!(
            disk,
            reserve,
            "small disk: the default of --disk-reserve is lowered"
        );
    }
    // The other half is for blocks and indexes.
    let small_journal = whole_mib(disk_bytes.saturating_sub(reserve) / 2).max(MIN_JOURNAL_BYTES);
    if given.journal_max_bytes.is_none() && small_journal < options.journal_max_bytes {
        options.journal_max_bytes = small_journal;
        let journal = format_size(small_journal);
        tracing::info!(
            disk,
            journal,
            "small disk: the default of --journal-max-bytes is lowered"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reserve and the journal in MiB on a disk of so many MiB, with these settings.
    fn fitted(disk_mib: u64, reserve: Option<&str>, journal: Option<&str>) -> (Option<u64>, u64) {
        let given = NodeSettings {
            disk_reserve: reserve.map(str::to_owned),
            journal_max_bytes: journal.map(str::to_owned),
            ..NodeSettings::default()
        };
        let mut options = given.clone().resolve().unwrap();
        fit(&mut options, &given, disk_mib * MIB);
        let reserve = options.disk_reserve_bytes.map(|bytes| bytes / MIB);
        (reserve, options.journal_max_bytes / MIB)
    }

    /// On an empty volume of 1 GiB the reserve of 2 GiB made a ready node refuse every span.
    #[test]
    fn defaults_are_lowered_only_where_the_disk_cannot_hold_them() {
        assert_eq!(fitted(128, None, None), (Some(16), 64));
        assert_eq!(fitted(1_024, None, None), (Some(128), 448));
        assert_eq!(fitted(10_240, None, None), (Some(1_280), 4_480));
        assert_eq!(fitted(14_336, None, None), (None, 10_240));
        assert_eq!(fitted(8_192, None, Some("1GiB")), (None, 1_024));
    }

    #[test]
    fn given_values_stay() {
        assert_eq!(fitted(1_024, Some("512MiB"), None), (Some(512), 256));
        assert_eq!(fitted(1_024, None, Some("10GiB")), (Some(128), 10_240));
        let both = fitted(1_024, Some("2GiB"), Some("10GiB"));
        assert_eq!(both, (Some(2_048), 10_240));
        assert_eq!(fitted(102_400, None, Some("200GiB")), (None, 204_800));
    }

    #[test]
    fn a_directory_that_does_not_exist_is_on_the_disk_of_its_parent() {
        let dir = tempfile::tempdir().unwrap();
        assert!(disk_bytes(&dir.path().join("a/b")).is_some());
    }
}
