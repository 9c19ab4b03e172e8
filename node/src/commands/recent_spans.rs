//! Reads the newest spans of a tenant, to try or count something on them.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use spandrel_api::client::{Client, SearchParameters};

/// Most traces of one page of a search.
const PAGE: u32 = 100;

/// Calls `take` with the newest traces, dropped ones too, until it has had `most` spans. Returns their number.
///
/// # Errors
/// A message of the client, or of `take`.
pub(super) async fn read(
    client: &Client,
    most: usize,
    mut take: impl FnMut(&TracesData) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    let mut search = SearchParameters {
        limit: Some(PAGE),
        include_dropped: true,
        ..SearchParameters::default()
    };
    let mut spans = 0;
    loop {
        let found = client.search(&search).await?;
        for trace in &found.traces {
            if spans >= most {
                return Ok(spans);
            }
            // Deleted meanwhile, or with text that is not UTF-8.
            if let Ok(reply) = client.trace(&trace.trace_id).await
                && let Ok(data) = reply.spans()
            {
                let resources = data.resource_spans.iter();
                let scopes = resources.flat_map(|resource| &resource.scope_spans);
                spans += scopes.map(|scope| scope.spans.len()).sum::<usize>();
                take(&data)?;
            }
        }
        search.cursor = found.next_cursor;
        if search.cursor.is_none() {
            return Ok(spans);
        }
    }
}

/// The attributes of all resources, scopes, spans, events and links.
pub(super) fn attributes(data: &TracesData) -> Vec<&KeyValue> {
    let mut all = Vec::new();
    for resource in &data.resource_spans {
        all.extend(resource.resource.iter().flat_map(|one| &one.attributes));
        for scope in &resource.scope_spans {
            all.extend(scope.scope.iter().flat_map(|one| &one.attributes));
            for span in &scope.spans {
                all.extend(&span.attributes);
                all.extend(span.events.iter().flat_map(|one| &one.attributes));
                all.extend(span.links.iter().flat_map(|one| &one.attributes));
            }
        }
    }
    all
}
