//! Leaves out the spans that the cluster has already. A node merges only equal bytes, and a span that has been JSON is
//! seldom encoded as its SDK encoded it, so it would be stored and counted twice.

use std::collections::BTreeSet;

use anyhow::Context;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use spandrel_api::client::Client;
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::{RawSpan, TracesDataWriter, visit_spans};

use crate::commands::transfer::limits::PROMOTIONS_AT_ONCE;
use crate::commands::transfer::retry::Retries;
use crate::commands::transfer::trace_id;

/// The trace, id, start and end of a span. Some tracers give both sides of a call the same id.
type SpanKey = (TraceId, [u8; 8], u64, u64);

fn key(span: &[u8]) -> Option<SpanKey> {
    let span = RawSpan::read(span);
    let id = span.span_id.try_into().ok()?;
    Some((trace_id(span.trace_id)?, id, span.start, span.end))
}

/// The spans that the cluster had before the import reached their traces.
#[derive(Default)]
pub(super) struct KnownSpans(BTreeSet<SpanKey>);

impl KnownSpans {
    /// Fetches some traces. Those that a limit has cut are passed over, because their placeholders look like spans.
    pub(super) async fn look_up(
        &mut self,
        client: &Client,
        retries: &Retries,
        traces: BTreeSet<TraceId>,
    ) -> anyhow::Result<()> {
        let fetches = stream::iter(traces).map(async |id| {
            let text = id.to_string();
            (id, retries.call(async || client.trace(&text).await).await)
        });
        let mut fetches = fetches.buffer_unordered(PROMOTIONS_AT_ONCE);
        while let Some((id, fetched)) = fetches.next().await {
            match fetched {
                Ok(trace) if trace.head.cut_by.is_empty() => {
                    visit_spans(&trace.traces_data, &mut |_, span| self.0.extend(key(span)))?;
                }
                Err(error) if error.is_retryable() || error.refusal().is_none() => {
                    return Err(error).with_context(|| {
                        format!("it is unknown whether the cluster has the trace {id}")
                    });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A request without the known spans, and the trace of each of these.
    pub(super) fn remove_from(
        &self,
        request: Bytes,
    ) -> anyhow::Result<(Bytes, Vec<Option<TraceId>>)> {
        if self.0.is_empty() {
            return Ok((request, Vec::new()));
        }
        let (mut new, mut known) = (TracesDataWriter::new(), Vec::new());
        visit_spans(&request, &mut |context, span| match key(span)
            .filter(|key| self.0.contains(key))
        {
            Some((trace, ..)) => known.push(Some(trace)),
            None => new.push(context, span),
        })?;
        Ok((
            if known.is_empty() {
                request
            } else {
                new.finish()
            },
            known,
        ))
    }
}
