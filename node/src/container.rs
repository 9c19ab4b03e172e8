//! The memory limit of the container or service in which the process runs, from its control group.

use std::path::{Component, Path};

use spandrel_model::amount::format_size;
use spandrel_runtime::limits::{DEFAULT_MEMORY_BYTES, MIB};

use crate::config::NodeSettings;

/// The limit in bytes; `None` without one.
pub(crate) fn memory_limit_bytes() -> Option<u64> {
    limit_below(Path::new("/"))
}

/// Sets the memory to half of the limit, unless it is given or the default is more. The other half is for the page cache.
pub(crate) fn with_memory(mut settings: NodeSettings, limit_bytes: Option<u64>) -> NodeSettings {
    let half = limit_bytes.unwrap_or(0) / 2 / MIB * MIB;
    if settings.memory.is_none() && half > DEFAULT_MEMORY_BYTES {
        let memory = format_size(half);
        tracing::info!(memory, "--memory is half of the container's limit");
        settings.memory = Some(memory);
    }
    settings
}

/// Warns if the node may use more memory than its container has.
pub(crate) fn warn_of_excess(memory_bytes: u64, limit_bytes: Option<u64>) {
    if let Some(limit_bytes) = limit_bytes.filter(|limit| *limit < memory_bytes) {
        tracing::warn!(
            memory = format_size(memory_bytes),
            limit = format_size(limit_bytes),
            "--memory exceeds the container's limit, so the kernel kills the node under load: raise the limit or lower --memory"
        );
    }
}

/// Reads the limit from the file system with this root. A limit above the machine's memory is none: that is how version 1
/// of control groups says "unlimited".
fn limit_below(root: &Path) -> Option<u64> {
    let groups = std::fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limits = groups.lines().filter_map(|line| group_limit(root, line));
    let machine_bytes = machine_bytes(root)?;
    limits.min().filter(|limit| *limit <= machine_bytes)
}

/// The least limit of a group and its parents. `line` is `ID:CONTROLLERS:PATH`, without controllers in version 2. A
/// container may see its own group as the root, although the path is that of the host: the search then ends there.
fn group_limit(root: &Path, line: &str) -> Option<u64> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    let (mount, file) = if controllers.is_empty() {
        ("sys/fs/cgroup", "memory.max")
    } else if controllers.split(',').any(|name| name == "memory") {
        ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
    } else {
        return None;
    };
    let group = Path::new(group.trim_start_matches('/'));
    if group.components().any(|part| part == Component::ParentDir) {
        // The process is outside of the groups that it can see.
        return None;
    }
    let limits = group.ancestors().filter_map(|group| {
        let text = std::fs::read_to_string(root.join(mount).join(group).join(file)).ok()?;
        text.trim().parse().ok()
    });
    limits.min()
}

fn machine_bytes(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kibibytes: u64 = total?.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// The limit on a machine with 16 GiB, with these groups and these files in `/sys/fs/cgroup`.
    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        };
        write("proc/self/cgroup", groups);
        write("proc/meminfo", "MemTotal:       16777216 kB");
        for (path, text) in files {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        limit_below(root.path())
    }

    #[test]
    fn limits_of_version_2_are_read() {
        let two = "2147483648";
        assert_eq!(limit("0::/", &[("memory.max", two)]), Some(2 * GIB));
        assert_eq!(limit("0::/", &[("memory.max", "max")]), None);
        assert_eq!(limit("0::/../other", &[("memory.max", two)]), None);
        let nested = [
            ("memory.max", "4294967296"),
            ("pod/memory.max", two),
            ("pod/node/memory.max", "max"),
        ];
        assert_eq!(limit("0::/pod/node", &nested), Some(2 * GIB));
    }

    #[test]
    fn limits_of_version_1_are_read() {
        let groups = "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/";
        let at_root = |text| limit(groups, &[("memory/memory.limit_in_bytes", text)]);
        assert_eq!(at_root("1073741824"), Some(GIB));
        assert_eq!(at_root("9223372036854771712"), None);
        let on_host = [("memory/docker/a/memory.limit_in_bytes", "3221225472")];
        assert_eq!(limit(groups, &on_host), Some(3 * GIB));
        assert_eq!(limit(groups, &[]), None);
    }

    #[test]
    fn memory_is_half_of_the_limit_unless_it_is_given_or_the_default_is_more() {
        let memory = |given: Option<&str>, limit| {
            let settings = NodeSettings {
                memory: given.map(str::to_owned),
                ..NodeSettings::default()
            };
            with_memory(settings, limit).resolve().unwrap().memory_bytes
        };
        assert_eq!(memory(None, Some(4 * GIB)), 2 * GIB);
        assert_eq!(memory(None, Some(512 * MIB)), 480 * MIB);
        assert_eq!(memory(None, None), 480 * MIB);
        assert_eq!(memory(Some("400MiB"), Some(4 * GIB)), 400 * MIB);
    }
}
