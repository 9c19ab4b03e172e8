//! Names the services that a user has probably meant.

use spandrel_api::client::{Client, NamesParameters};
use spandrel_api::similar_names;

use crate::output::warn;

/// Warns of each service that the last hour lacks, if it has a similar one. This is only advice, so it cannot fail.
pub(super) async fn warn_of_services(client: &Client, wanted: &[String]) {
    if wanted.is_empty() {
        return;
    }
    let Ok(known) = client.services(&NamesParameters::default()).await else {
        return;
    };
    for name in wanted.iter().filter(|name| !known.services.contains(name)) {
        let near = similar_names(name, known.services.iter().map(String::as_str)).join(" or ");
        if !near.is_empty() {
            warn(&[format!(
                "no service `{name}` in the last hour; did you mean {near}?"
            )]);
        }
    }
}
