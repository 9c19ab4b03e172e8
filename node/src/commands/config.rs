//! `spandrel config`.

use std::time::Duration;

use anyhow::{anyhow, bail};
use spandrel_api::time::now;
use spandrel_model::amount::format_period;
use spandrel_model::settings::{Retention, longest_retention};

use crate::cli::{ConfigCommand, NodeArgs};
use crate::client_tls::CertificateFiles;
use crate::config::{ConfigError, NodeSettings, NodeStartOptions};
use crate::link_expiry::LinkExpiry;
use crate::output::{print, warn};
use crate::{container, link_streams, small_disk};

/// Prints the effective settings in the format of `--config`, or reports an invalid one.
///
/// # Errors
/// As [`options`], for a retention that `retention set` would refuse, and for a policy or TLS files that a node would refuse.
pub fn run(command: ConfigCommand) -> anyhow::Result<()> {
    let ConfigCommand::Check(args) = command;
    Ok(print(&checked(*args)?)?)
}

fn checked(args: NodeArgs) -> anyhow::Result<String> {
    let options = options(args)?;
    super::node::start::founding_policy(&options)?;
    CertificateFiles::open(&options)?;
    link_streams::configured_tls(&options)?;
    if let Some(Err(error)) = LinkExpiry::read(&options).map(|ends| ends.check(now())) {
        warn(&[error.to_string()]);
    }
    super::node::join::secret(&options)?;
    let mut settings = options.as_settings();
    if let Err(error) = Retention(options.retention_seconds).check_for(options.shards) {
        if options.given_seeds.contains(&"retention") {
            bail!("--retention: {}", error.message);
        }
        warn(&[format!(
            "the default is too long, set --retention: {}",
            error.message
        )]);
        // In a file it would count as given, and be refused.
        settings.retention = None;
    }
    render(&settings)
}

/// The setting `cores`, which is needed before the others. [`options`] reports a file that cannot be read.
pub(crate) fn cores(args: &NodeArgs) -> Option<std::num::NonZero<u16>> {
    let from_file = || NodeSettings::read(args.config.as_ref()?).ok()?.cores;
    args.settings.cores.or_else(from_file)
}

/// Merges the settings of a node: flags and environment first, then the file, then the defaults, which depend
/// on the container and the disk.
///
/// # Errors
/// The file cannot be read, or a value is invalid.
pub fn options(args: NodeArgs) -> Result<NodeStartOptions, ConfigError> {
    let file = match &args.config {
        Some(path) => NodeSettings::read(path)?,
        None => NodeSettings::default(),
    };
    let given = args.settings.or(file);
    let memory_limit = container::memory_limit_bytes();
    let mut options = container::with_memory(given.clone(), memory_limit).resolve()?;
    container::warn_of_excess(options.memory_bytes, memory_limit);
    small_disk::lower_defaults(&mut options, &given);
    Ok(options)
}

/// Checks the retention with which a cluster is founded. One that is too long for the shards only gets a warning, because
/// the command lines of running clusters may have it.
pub(super) fn check_founding_retention(options: &NodeStartOptions) -> anyhow::Result<()> {
    let longest = longest_retention(options.shards);
    if options.retention_seconds <= longest {
        let checked = Retention(options.retention_seconds).check_for(options.shards);
        return checked.map_err(|error| anyhow!("--retention: {}", error.message));
    }
    tracing::warn!(
        retention = format_period(Duration::from_secs(options.retention_seconds)),
        longest = format_period(Duration::from_secs(longest)),
        shards = options.shards,
        "the retention is longer than this many shards allow, so the record of which node holds which hour may fill up: lower --retention or --shards, or turn on the cold tier with `spandrel cold on`"
    );
    Ok(())
}

fn render(settings: &NodeSettings) -> anyhow::Result<String> {
    // JSON values are valid YAML. Each key gets its own line.
    let document = serde_json::to_value(settings)?;
    let mut out = String::new();
    for (key, value) in document.as_object().into_iter().flatten() {
        if !value.is_null() {
            out.push_str(&format!("{key}: {value}\n"));
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;
    use crate::commands::Command;

    fn parse(arguments: &[&str]) -> NodeArgs {
        let all = ["spandrel", "config", "check"].iter().chain(arguments);
        match Cli::try_parse_from(all).unwrap().command {
            Command::Config(ConfigCommand::Check(args)) => *args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_override_the_file_and_the_file_the_defaults() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.yaml");
        std::fs::write(&path, "shards: 128\nretention: 2d\nzone: a\n").unwrap();
        let args = parse(&["--config", path.to_str().unwrap(), "--zone", "b", "--demo"]);
        let shown = checked(args).unwrap();
        for line in [
            "shards: 128",
            "retention: \"2d\"",
            "zone: \"b\"",
            "demo: true",
            "replication: 3",
        ] {
            assert!(shown.contains(line), "{line} in {shown}");
        }
    }

    #[test]
    fn printed_settings_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.yaml");
        let path = path.to_str().unwrap();
        for arguments in [
            &["--memory", "1GiB", "--retention", "90m"][..],
            &["--keep-all"],
            &["--shards", "4096"],
        ] {
            let mut first = options(parse(arguments)).unwrap();
            std::fs::write(path, checked(parse(arguments)).unwrap()).unwrap();
            checked(parse(&["--config", path])).unwrap();
            let again = options(parse(&["--config", path])).unwrap();
            // All settings in a file count as given.
            first.given_seeds.clone_from(&again.given_seeds);
            assert_eq!(again, first);
        }
    }

    /// `config check` accepted retentions that the cluster then refused.
    #[test]
    fn retentions_are_checked_as_the_cluster_checks_them() {
        for (arguments, told) in [
            (&["--retention=30s"][..], "at least 1h"),
            (&["--retention=59m"], "at least 1h"),
            (&["--retention=342d"], "at most 341d with 64 shards"),
            (&["--retention=342d"], "spandrel cold on"),
            (&["--retention=7d", "--shards=4096"], "at most 5d"),
        ] {
            let error = checked(parse(arguments)).unwrap_err().to_string();
            assert!(error.contains(told), "{error}");
        }
        for argument in ["--retention=1h", "--retention=341d", "--shards=4096"] {
            checked(parse(&[argument])).unwrap();
        }
        let founded = |argument| check_founding_retention(&options(parse(&[argument])).unwrap());
        assert!(founded("--retention=365d").is_ok() && founded("--retention=59m").is_err());
    }

    #[test]
    fn a_missing_file_is_named() {
        for (arguments, told) in [
            (
                &["--config=/nowhere.yaml"][..],
                "`/nowhere.yaml` cannot be read",
            ),
            (&["--tls-cert=/no.pem", "--tls-key=/no.key"], "/no.pem"),
            (&["--policy=/no.yaml"], "/no.yaml cannot be read"),
            (&["--link-tls-dir=/nowhere"], "/nowhere/ca.pem"),
        ] {
            let message = format!("{:#}", checked(parse(arguments)).unwrap_err());
            assert!(message.contains(told), "{message}");
        }
    }
}
