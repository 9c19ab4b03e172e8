//! `spandrel links`.

use std::path::PathBuf;

use clap::Subcommand;
use spandrel_model::amount::counted;
use spandrel_model::settings::{ClusterSetting, SpanLinks};

use super::scope::Scope;
use super::{answer, connect, setting};
use crate::cli::ClientArgs;
use crate::output::warn;
use crate::user_path::user_path;

/// `spandrel links`.
#[derive(Debug, Subcommand)]
pub enum LinksCommand {
    /// Put a file in force with the templates of the links that the trace page shows for a span
    Apply {
        /// The file
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the file in force
    Show(ClientArgs),
    /// Remove all links
    Off(ClientArgs),
}

impl LinksCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        let (Self::Apply { client, .. } | Self::Show(client) | Self::Off(client)) = self;
        Scope::Cluster(
            "All tenants share one file, in which a link can have `tenants: [NAME]`",
            client,
        )
    }
}

/// Runs one of the commands for links.
///
/// # Errors
/// A message with advice.
pub async fn run(command: LinksCommand) -> anyhow::Result<()> {
    match command {
        LinksCommand::Apply { file, client } => {
            let (_, links) = setting::read::<SpanLinks>(&file)?;
            apply(&links, &client).await
        }
        LinksCommand::Show(client) => setting::show::<SpanLinks>(&client).await,
        LinksCommand::Off(client) => apply(&SpanLinks::parse(SpanLinks::OFF)?, &client).await,
    }
}

async fn apply(file: &SpanLinks, args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    let applied = client.apply_setting::<SpanLinks>(file.print()).await?;
    warn(&applied.warnings);
    let links = counted(file.links().len(), "link", "links");
    let text = format!("{links} in force as version {}\n", applied.version);
    answer(args, &applied, &text)
}
