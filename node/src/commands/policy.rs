//! `spandrel policy`.

use std::fmt::Write;
use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;
use serde_json::json;
use spandrel_model::policy::{Import, PolicySet, import_collector};
use spandrel_model::settings::{ClusterSetting, PolicyFile};
use spandrel_model::text_file::check_yaml_for;

use super::dry_run::{self, DryRunArgs};
use super::scope::Scope;
use super::{answer, connect, print_json, setting};
use crate::cli::ClientArgs;
use crate::output::{print, remark};
use crate::text_file;
use crate::user_path::user_path;

/// Why a policy can decide differently than where attributes must have its own type.
const BY_VALUE: &str = "attributes are compared by value, so the text \"503\" counts as the number 503, and \"true\" as true";

/// `spandrel policy`.
#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Print the policy in force
    Show(ClientArgs),
    /// Put a policy file in force
    Apply {
        /// The file
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// How to reach the node.
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show what a policy file would have kept and lost of the recent traces, without changing anything
    Try(DryRunArgs),
    /// Turn a Collector's tail_sampling settings into a policy file on standard output
    Import {
        /// The Collector's YAML
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// Answer in JSON, for programs
        #[arg(long)]
        json: bool,
    },
    /// Check a policy file without a node
    Check {
        /// The file
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// Answer in JSON, for programs
        #[arg(long)]
        json: bool,
    },
}

impl PolicyCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Import { .. } | Self::Check { .. } | Self::Try(_) => Scope::AsGiven,
            Self::Show(client) | Self::Apply { client, .. } => Scope::Cluster(
                "One file has the policies of all tenants (`spandrel policy show` prints it). Those for one have the condition `{type: tenant, values: [NAME]}`",
                client,
            ),
        }
    }
}

/// Runs one of the policy commands.
///
/// # Errors
/// A message with the place in the file.
pub async fn run(command: PolicyCommand) -> anyhow::Result<()> {
    match command {
        PolicyCommand::Show(client) => setting::show::<PolicyFile>(&client).await,
        PolicyCommand::Apply { file, client: args } => {
            let yaml = setting::read::<PolicyFile>(&file)?.1.print();
            let policy = connect(&args).await?.apply_policy(yaml).await?;
            crate::output::warn(&policy.warnings);
            let text = format!("in force as version {}\n", policy.version);
            answer(&args, &policy, &text)
        }
        PolicyCommand::Try(args) => dry_run::run(args).await,
        PolicyCommand::Import { file, json } => {
            let shown = || format!("collector file `{}`", file.display());
            let yaml = text_file::read(&file).with_context(shown)?;
            let import = import_collector(&yaml);
            let counts = |character| match &import {
                Ok(import) => contains_char(import, character),
                Err(_) => true,
            };
            check_yaml_for(&yaml, counts).with_context(shown)?;
            let import = import.with_context(shown)?;
            let mut notes = import.notes;
            notes.extend(differences(&PolicySet::parse(&import.yaml, 0)?));
            if json {
                return print_json(&json!({
                    "yaml": import.yaml, "notTakenOver": import.not_taken_over, "notes": notes,
                }));
            }
            print(&import.yaml)?;
            remark("not taken over", &import.not_taken_over);
            remark("note", &notes);
            Ok(())
        }
        PolicyCommand::Check { file, json } => {
            let set = setting::read::<PolicyFile>(&file)?.1.policies;
            let (policies, notes) = (set.describe(), further_drops(&set));
            if json {
                return print_json(&json!({"valid": true, "policies": policies, "notes": notes}));
            }
            print(&render(&policies))?;
            remark("note", &notes);
            Ok(())
        }
    }
}

/// A sentence for each imported policy that can decide differently here because attributes are compared by value.
fn differences(set: &PolicySet) -> Vec<String> {
    let dropping = set.dropping_more_by_value();
    let sentence = |name| {
        let verb = if dropping.contains(&name) {
            "drop"
        } else {
            "keep"
        };
        format!("`{name}` can {verb} more traces than in the Collector: {BY_VALUE}")
    };
    set.matching_other_types()
        .into_iter()
        .map(sentence)
        .collect()
}

/// A sentence for each policy that can drop traces which the Collector keeps.
fn further_drops(set: &PolicySet) -> Vec<String> {
    let sentence =
        |name| format!("`{name}` can drop more traces than in the Collector: {BY_VALUE}");
    Vec::from_iter(set.dropping_more_by_value().into_iter().map(sentence))
}

fn render(policies: &[String]) -> String {
    let mut out = "valid\n".to_owned();
    for policy in policies {
        let _ = writeln!(out, "  {}", crate::waterfall::escape(policy));
    }
    out
}

/// Whether the imported policies or the notes on them contain the character. The rest of a Collector's file may contain
/// any.
fn contains_char(import: &Import, character: char) -> bool {
    let notes = import.not_taken_over.iter().chain(&import.notes);
    notes
        .chain([&import.yaml])
        .any(|text| text.contains(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_policy_is_valid_and_described() {
        let file = PolicyFile::parse(spandrel_model::policy::DEFAULT_POLICY).unwrap();
        let shown = render(&file.policies.describe());
        assert!(shown.starts_with("valid\n  "), "{shown}");
        assert!(shown.contains("error"), "{shown}");
    }

    #[test]
    fn invalid_policies_are_reported_with_their_place() {
        let message = PolicyFile::parse("policies:\n  - name: x\n    type: nonsense\n")
            .err()
            .unwrap()
            .to_string();
        assert!(
            message.contains("nonsense") || message.contains("line"),
            "{message}"
        );
    }
}
