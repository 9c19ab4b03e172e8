//! `spandrel tenant delete`.

use std::time::Duration;

use anyhow::bail;
use spandrel_api::dto::DeletionResponse;
use spandrel_api::time::format_second;
use spandrel_model::tenancy::ArchivesLeft;

use crate::cli::ClientArgs;
use crate::commands::{answer, connect};
use crate::waterfall::escape;

/// The pause between two questions for the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Answers in a row with an error of the cold tier after which the command stops waiting: two rounds of the leader.
const MOST_ERRORS: u32 = 20;

/// Deletes a tenant, and waits until the cold store has none of its objects.
pub(super) async fn run(
    tenant: &str,
    accepts_loss: bool,
    client: &ClientArgs,
) -> anyhow::Result<()> {
    let node = connect(client).await?;
    let mut deletion = node.delete_tenant(tenant, accepts_loss).await?;
    if deletion.archives == ArchivesLeft::Deleting {
        eprintln!(
            "tenant `{tenant}` is deleted; waiting until its archives have left the cold store"
        );
    }
    let mut errors = 0;
    while deletion.archives == ArchivesLeft::Deleting {
        errors = deletion.error.as_ref().map_or(0, |_| errors + 1);
        if let Some(error) = deletion.error.filter(|_| errors >= MOST_ERRORS) {
            bail!(
                "the archives of `{tenant}` are not all deleted yet: {}. The cluster keeps trying; repeat this command to wait for it",
                escape(&error)
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        deletion = node.tenant_deletion(tenant).await?;
    }
    answer(client, &deletion, &render(&deletion))
}

fn render(deletion: &DeletionResponse) -> String {
    let tenant = escape(&deletion.tenant);
    let mut text = format!(
        "tenant `{tenant}` is deleted, with its tokens and limits, and none of its traces is served\n"
    );
    if deletion.archives == ArchivesLeft::Deleted {
        text += &format!("the cold store has no object under t={tenant}/\n");
    }
    text += "for a while these remain:\n";
    for remains in &deletion.remains {
        text += &format!("  {}\n", escape(remains));
    }
    let free_at = format_second(deletion.free_at.0);
    text + &format!("the name is free again at {free_at}\n")
}
