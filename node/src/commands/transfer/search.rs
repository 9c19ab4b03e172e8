//! Lists all traces of a search, page by page. A page is complete, or it is an error.

use std::ops::Range;

use anyhow::Context;
use spandrel_api::client::{Client, SearchOptions, SearchParameters, is_complete_up_to_cursor};
use spandrel_api::dto::{MissingPart, SearchResponse};
use spandrel_api::time::format_second;
use spandrel_model::ids::{TenantId, UnixNanos};

use super::limits::{FIRST_PAUSE, LEAST_TRIES, PAGE_TRACES};
use super::retry::Retries;
use crate::cli::{ClientArgs, ConditionArgs};
use crate::commands::query::{condition_options, condition_parameters, with_place};
use crate::waterfall::escape;

/// A page lacks something for these reasons.
#[derive(Debug, thiserror::Error)]
#[error("the search is incomplete: {0}")]
pub(super) struct Incomplete(String);

pub(super) struct Search<'a> {
    pub(super) client: &'a Client,
    pub(super) retries: Retries,
    pub(super) parameters: SearchParameters,
    options: SearchOptions,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        (client, args): (&'a Client, &ClientArgs),
        conditions: &ConditionArgs,
        range: Range<UnixNanos>,
    ) -> Self {
        let mut options = condition_options(conditions);
        (options.spans_per_set, options.without_hints) = (Some(0), true);
        Self {
            client,
            retries: Retries::new(args.timeout),
            parameters: SearchParameters {
                from: Some(range.start),
                to: Some(range.end),
                limit: Some(PAGE_TRACES),
                ..condition_parameters(conditions)
            },
            options,
        }
    }

    /// The page at the cursor. An incomplete one is asked for again, because a node may have been away for a moment.
    pub(super) async fn page(&self) -> anyhow::Result<SearchResponse> {
        let mut missing = Vec::new();
        for tried in 0..LEAST_TRIES {
            tokio::time::sleep(FIRST_PAUSE * tried).await;
            let search = async || {
                self.client
                    .search_with(&self.parameters, &self.options)
                    .await
            };
            let page = self.retries.call(search).await;
            let page = page.map_err(|error| with_place(error, "", &self.options))?;
            let advances = page.next_cursor.is_none() || page.next_cursor != self.parameters.cursor;
            if advances && is_complete_up_to_cursor(&page) {
                return Ok(page);
            }
            missing = page.receipt.missing;
        }
        Err(Incomplete(reasons(&missing)).into())
    }
}

/// The tenant of a client's searches.
pub(super) async fn tenant_of(client: &Client, args: &ClientArgs) -> anyhow::Result<TenantId> {
    let tenant = match &args.tenant {
        Some(named) => Some(named.clone()),
        None => client.session().await?.tenant,
    };
    Ok(tenant.context("name the tenant with --tenant")?.parse()?)
}

pub(super) fn reasons(missing: &[MissingPart]) -> String {
    if missing.is_empty() {
        return "the time was over; allow more with --timeout".to_owned();
    }
    let reasons = missing.iter().map(|part| {
        let (from, to) = (format_second(part.from.0), format_second(part.to.0));
        escape(&format!(
            "node {}, {from} to {to}: {}",
            part.node, part.reason
        ))
    });
    reasons.collect::<Vec<_>>().join("; ")
}
