//! The flags that found a cluster, at later starts. The cluster's own settings hold then. A flag that promises more than
//! the cluster does stops the start if it is new. Any other difference is a warning, so that the flags of a service
//! file or a chart never keep a node down after an operator has changed a setting.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use spandrel_model::amount::format_period;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::settings::{ClusterSetting, PolicyFile};
use spandrel_model::tenancy::AccessSetting;
use spandrel_raft::ClusterState;
use spandrel_storage::disk::{Disk, RealDisk};

use crate::config::NodeStartOptions;

/// The flags of the last start that served, by their names.
const FILE: &str = "flags.json";

/// A given flag beside the setting of the cluster.
struct Flag {
    name: &'static str,
    given: String,
    stored: String,
    /// Whether the flag would refuse more requests, or keep more data.
    is_safer: bool,
    /// The command that gives the cluster the value of the flag.
    command: Option<String>,
}

/// Compares the given flags with the settings, and notes them for the next start.
///
/// # Errors
/// A flag is safer than the setting and differs from that of the last start; or the directory cannot be written.
pub(super) fn check(
    options: &NodeStartOptions,
    policy_yaml: &str,
    cluster: &ClusterState,
) -> anyhow::Result<()> {
    let path = options.data_dir.join(FILE);
    let last = read(&path);
    let given = options.given_seeds.iter();
    let flags = Vec::from_iter(given.filter_map(|name| flag(name, options, policy_yaml, cluster)));
    let mut refusals = Vec::new();
    for flag in flags.iter().filter(|flag| flag.given != flag.stored) {
        let Flag { name, stored, .. } = flag;
        let is_new = last
            .as_ref()
            .is_some_and(|last| last.get(*name) != Some(&flag.given));
        match &flag.command {
            Some(command) if flag.is_safer && is_new => refusals.push(format!(
                "--{name} only founds a cluster, and this cluster has `{stored}`: start the node without the flag, and run `spandrel {command}`"
            )),
            Some(command) => tracing::warn!(setting = name, "ignored: the cluster has its own value, change it by `spandrel {command}`"),
            None => tracing::warn!(setting = name, "ignored: the cluster has its own value, it is fixed when a cluster is founded"),
        }
    }
    if !refusals.is_empty() {
        bail!("{}", refusals.join("; "));
    }
    let now = BTreeMap::from_iter(
        flags
            .into_iter()
            .map(|flag| (flag.name.to_owned(), flag.given)),
    );
    if last.as_ref() == Some(&now) {
        return Ok(());
    }
    let written = RealDisk.write_atomically(&path, &serde_json::to_vec(&now)?);
    written.with_context(|| format!("{} cannot be written", path.display()))
}

/// Whether this is the first start of a directory, or the first after an upgrade.
pub(super) fn is_first_start(options: &NodeStartOptions) -> bool {
    !options.data_dir.join(FILE).exists()
}

fn read(path: &Path) -> Option<BTreeMap<String, String>> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn flag(
    name: &'static str,
    options: &NodeStartOptions,
    policy_yaml: &str,
    cluster: &ClusterState,
) -> Option<Flag> {
    let settable = |given: String, stored: String, is_safer| Flag {
        name,
        command: Some(format!("{name} set {given}")),
        given,
        stored,
        is_safer,
    };
    Some(match name {
        "shards" => Flag {
            command: None,
            ..settable(
                options.shards.to_string(),
                cluster.shards.to_string(),
                false,
            )
        },
        "replication" => {
            let (given, stored) = (options.replication, cluster.replication);
            settable(given.to_string(), stored.to_string(), given > stored)
        }
        "retention" => {
            let (given, stored) = (options.retention_seconds, cluster.retention_seconds);
            let period = |seconds| format_period(std::time::Duration::from_secs(seconds));
            settable(period(given), period(stored), given > stored)
        }
        "access" => {
            let (given, stored) = (options.access, AccessSetting::in_force(cluster)?);
            settable(
                given.to_string(),
                stored.to_string(),
                given.is_stricter_than(stored),
            )
        }
        "keep-all" if !options.keep_all => return None,
        _ => {
            let is_same = policy_yaml == cluster.policy.yaml;
            let given = "the given policy";
            Flag {
                name,
                given: given.to_owned(),
                stored: if is_same { given } else { "another policy" }.to_owned(),
                // Two policies other than `--keep-all` cannot be compared.
                is_safer: policy_yaml == PolicyFile::without_version(KEEP_ALL_POLICY),
                command: Some("policy apply FILE".to_owned()),
            }
        }
    })
}
