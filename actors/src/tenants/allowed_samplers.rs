//! Stores the list of services whose samplers are answered without a token.

use spandrel_link::VERSION_0_2;
use spandrel_model::error::PortError;
use spandrel_model::tenancy::{AllowedSamplers, Author, SamplersChange};
use spandrel_raft::state::Tenancy;

use super::{Changes, Edit, set_document};

/// Kind and name of the document. It is one for all tenants, so that two cannot list a name at the same time.
const DOCUMENT: (&str, &str) = ("access", "samplers");

/// The list in force. One that cannot be read allows nothing.
pub(super) fn read(tenancy: &Tenancy) -> AllowedSamplers {
    let document = tenancy.document(DOCUMENT.0, DOCUMENT.1);
    let list = document.and_then(|document| serde_json::from_str(&document.text).ok());
    list.unwrap_or_default()
}

/// Checks and replicates a change.
pub(super) async fn change(
    changes: &Changes,
    author: &Author,
    change: &SamplersChange,
) -> Result<(), PortError> {
    let state = changes.member.settings.state();
    let before = read(&state.tenancy);
    let after = before.clone().changed(change)?;
    if after == before {
        return Ok(());
    }
    // A node of 0.1 would ignore the list and refuse these samplers.
    changes.require(author, VERSION_0_2).await?;
    let text = serde_json::to_string(&after);
    let text = text.map_err(|error| PortError::internal(error.to_string()))?;
    let known = state.tenancy.document(DOCUMENT.0, DOCUMENT.1);
    let edit = Edit {
        setting: "samplers without a token".to_owned(),
        before: &describe(&before),
        after: &describe(&after),
        action: set_document(DOCUMENT.0, DOCUMENT.1, known, Some(text)),
    };
    changes.propose(author, edit).await.map(drop)
}

fn describe(list: &AllowedSamplers) -> String {
    let lines = list.services();
    let lines = lines.map(|(service, tenant)| format!("{tenant} {service}\n"));
    lines.collect()
}
