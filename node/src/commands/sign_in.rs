//! `spandrel sign-in`.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::{PROXY_SECRET_HEADER, SignIn};

use super::scope::Scope;
use super::{answer, connect, print_json, setting};
use crate::cli::ClientArgs;
use crate::output::{print, warn};
use crate::user_path::user_path;

/// `spandrel sign-in`.
#[derive(Debug, Subcommand)]
pub enum SignInCommand {
    /// Print a new secret for the proxy, and its hash for the file; changes nothing
    Secret {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Put a file in force that names the proxy's headers, and gives its groups tenants and roles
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
    /// Remove the file, so that the proxy's headers are ignored
    Off(ClientArgs),
}

impl SignInCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Secret { .. } => Scope::AsGiven,
            Self::Apply { client, .. } | Self::Show(client) | Self::Off(client) => Scope::Cluster(
                "All tenants share one file, in which a group gets `{role: read, tenants: [NAME]}`",
                client,
            ),
        }
    }
}

/// Runs one of the commands for sign-in.
///
/// # Errors
/// A message with advice.
pub async fn run(command: SignInCommand) -> anyhow::Result<()> {
    match command {
        SignInCommand::Secret { json } => secret(json),
        SignInCommand::Apply { file, client } => {
            let (_, sign_in) = setting::read::<SignIn>(&file)?;
            apply(&sign_in, &client).await
        }
        SignInCommand::Show(client) => setting::show::<SignIn>(&client).await,
        SignInCommand::Off(client) => apply(&SignIn::parse(SignIn::OFF)?, &client).await,
    }
}

/// The prefix keeps the secret from passing for its hash in the file.
fn secret(as_json: bool) -> anyhow::Result<()> {
    let secret = format!("proxy-{}", const_hex::encode(rand::random::<[u8; 32]>()));
    let hash = SignIn::hash(&secret);
    if as_json {
        return print_json(&json!({"secret": secret, "sha256": hash}));
    }
    Ok(print(&format!(
        "for the proxy:  {PROXY_SECRET_HEADER}: {secret}\nfor the file:   secret_sha256: [{hash}]\n"
    ))?)
}

async fn apply(sign_in: &SignIn, args: &ClientArgs) -> anyhow::Result<()> {
    let client = connect(args).await?;
    let applied = client.apply_setting::<SignIn>(sign_in.print()).await?;
    warn(&applied.warnings);
    let (rules, version) = (sign_in.describe(), applied.version);
    let text = format!("{rules}\nin force as version {version}\n");
    answer(args, &applied, &text)
}
