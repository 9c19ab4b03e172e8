//! `spandrel cluster`.

use anyhow::Context;

use super::{answer, connect};
use crate::authority::{Authority, CertificateFiles};
use crate::cli::{AuthorityCommand, ClusterCommand};

/// Runs one of the cluster commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: ClusterCommand) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Ca(command) => run_authority(command),
        ClusterCommand::ReplaceSecret(client) => {
            connect(&client).await?.replace_link_secret().await?;
            let text = "the links have a new secret; join tokens are revoked, and browsers log in again\nif the nodes have a --join-secret-file, replace that too: it still admits a node\n";
            answer(&client, &serde_json::json!({}), text)
        }
    }
}

fn run_authority(command: AuthorityCommand) -> anyhow::Result<()> {
    match command {
        AuthorityCommand::Init { dir } => {
            Authority::create(&dir, today())?;
            crate::output::print(&format!(
                "made the authority in {0}\nkeep {0}/ca.key off the nodes; next: spandrel cluster ca issue --dir {0} --host NAME --out DIR\n",
                dir.display()
            ))?;
        }
        AuthorityCommand::Issue { dir, host, out } => {
            let authority = Authority::open(&dir)?;
            let files = authority
                .issue(&host, today())
                .with_context(|| format!("issuing a certificate for {}", host.join(", ")))?;
            CertificateFiles::write(&files, &out)?;
            crate::output::print(&format!(
                "issued a certificate for {}\nmove {1} to the node and start it with --link-tls-dir {1}, or for clients with --tls-cert {1}/node.pem --tls-key {1}/node.key\n",
                host.join(", "),
                out.display()
            ))?;
        }
    }
    Ok(())
}

#[allow(clippy::disallowed_methods)] // the validity of a certificate begins when it is issued
fn today() -> jiff::civil::Date {
    jiff::Timestamp::now()
        .to_zoned_datetime(jiff::tz::TimeZone::UTC)
        .date()
}
