//! `spandrel index`.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::{Args, Subcommand};
use spandrel_api::dto::IndexedKeysResponse;

use super::scope::Scope;
use super::{answer, connect};
use crate::cli::ClientArgs;
use crate::output::warn;

/// `spandrel index`.
#[derive(Debug, Subcommand)]
pub enum IndexCommand {
    /// Print the attribute keys of the search index
    Show(ClientArgs),
    /// Add keys with few values, such as a region; ids are found quickly without that
    Add(KeyArgs),
    /// Remove keys; searches still find them
    Remove(KeyArgs),
    /// Replace all keys
    Set(KeyArgs),
}

/// The arguments of a change.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// Attribute keys, such as cloud.region
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    /// How to reach a node
    #[command(flatten)]
    client: ClientArgs,
}

type Keys = BTreeSet<String>;

impl IndexCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        let client = match self {
            Self::Show(client) => client,
            Self::Add(args) | Self::Remove(args) | Self::Set(args) => &mut args.client,
        };
        Scope::Cluster("All tenants have the same keys: leave the flag out", client)
    }
}

/// Runs one of the index commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: IndexCommand) -> anyhow::Result<()> {
    match command {
        IndexCommand::Show(args) => show(&args, &connect(&args).await?.indexed_keys().await?),
        IndexCommand::Add(args) => change(args, |before, named| Ok(before | &named)).await,
        IndexCommand::Remove(args) => change(args, without).await,
        IndexCommand::Set(args) => change(args, |_, named| Ok(named)).await,
    }
}

/// Refuses a key that is not indexed: it may be misspelled, and the one that was meant would stay.
fn without(before: &Keys, named: Keys) -> anyhow::Result<Keys> {
    if let Some(key) = named.difference(before).next() {
        bail!(
            "`{}` is not a key of the search index: `spandrel index show` lists them",
            key.escape_debug()
        );
    }
    Ok(before - &named)
}

/// Stores the keys that `edit` makes of those in force and those that are named, unless these change meanwhile.
async fn change(
    args: KeyArgs,
    edit: impl FnOnce(&Keys, Keys) -> anyhow::Result<Keys>,
) -> anyhow::Result<()> {
    let client = connect(&args.client).await?;
    let in_force = client.indexed_keys().await?;
    let before: Keys = in_force.keys.iter().cloned().collect();
    let after = edit(&before, args.keys.into_iter().collect())?;
    if after == before {
        eprintln!("note: the search index has these keys already");
        return show(&args.client, &in_force);
    }
    let has_new = !after.is_subset(&before);
    let keys = after.into_iter().collect();
    let stored = client
        .set_indexed_keys(keys, Some(in_force.version))
        .await?;
    warn(&stored.warnings);
    if has_new {
        eprintln!(
            "note: new keys are indexed for traces from now on; searches find older traces as before"
        );
    }
    show(&args.client, &stored)
}

fn show(args: &ClientArgs, setting: &IndexedKeysResponse) -> anyhow::Result<()> {
    let mut lines = vec![format!("# version {}", setting.version)];
    lines.extend(setting.keys.iter().cloned());
    lines.push(
        "# The search index is for keys with few values. Other attributes, such as ids, are in the value index,\n# unless a rule or a limit leaves them out.\n"
            .to_owned(),
    );
    answer(args, setting, &lines.join("\n"))
}
