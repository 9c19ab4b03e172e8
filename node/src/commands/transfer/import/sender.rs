//! Sends the requests of an import, and promotes their traces.
//!
//! A trace is promoted after each group of requests that had spans of it. If a policy has dropped it meanwhile, the
//! promotion takes it from the journal; spans that come after a promotion join a kept trace.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use spandrel_api::client::{Client, ClientError};
use spandrel_api::dto::Decision;
use spandrel_api::time::now;
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::{RawSpan, TracesDataWriter, visit_spans};
use tokio::time::Instant;

use super::known::KnownSpans;
use super::report::Report;
use super::whereabouts::Whereabouts;
use crate::commands::transfer::limits::{
    FIRST_PAUSE, PROMOTION_DELAY, PROMOTIONS_AT_ONCE, UNKNOWN_TRACE_TRIES, UNPROMOTED_TRACES,
};
use crate::commands::transfer::retry::Retries;
use crate::commands::transfer::{Totals, trace_id};

pub(super) struct Sender {
    queries: Client,
    exports: Client,
    retries: Retries,
    /// Traces that wait for their promotion, each with whether the node has certainly accepted a span of it.
    waiting: BTreeMap<TraceId, bool>,
    due: Option<Instant>,
    promoted: BTreeSet<TraceId>,
    known: KnownSpans,
    accepted_spans: u64,
    /// The size in bytes of the smallest request that was too large for the node or a proxy.
    too_large: usize,
    pub(super) whereabouts: Whereabouts,
}

impl Sender {
    pub(super) fn new(queries: Client, exports: Client, retries: Retries) -> Self {
        Self {
            queries,
            exports,
            retries,
            waiting: BTreeMap::new(),
            due: None,
            promoted: BTreeSet::new(),
            known: KnownSpans::default(),
            accepted_spans: 0,
            too_large: usize::MAX,
            whereabouts: Whereabouts::default(),
        }
    }

    pub(super) fn totals(&self) -> Totals {
        Totals {
            traces: self.promoted.len() as u64,
            spans: self.accepted_spans,
        }
    }

    /// The time by which [`Self::promote`] should be called, if traces wait for it.
    pub(super) fn promotion_due(&self) -> Option<Instant> {
        self.due
    }

    /// Sends a request, in smaller ones if the node demands that.
    pub(super) async fn send(&mut self, request: Bytes, report: &mut Report) -> anyhow::Result<()> {
        let sent_at = now();
        visit_spans(&request, &mut |_, span| {
            let span = RawSpan::read(span);
            if trace_id(span.trace_id).is_some() {
                self.whereabouts.add(&span, sent_at);
            }
        })?;
        let traces = trace_ids(&request)?.into_iter().flatten().collect();
        self.known
            .look_up(&self.queries, &self.retries, traces)
            .await?;
        let (request, known) = self.known.remove_from(&request)?;
        for warning in self.known.warnings.drain(..) {
            report.warn(warning);
        }
        if !known.is_empty() {
            // They are promoted all the same, because their trace may be open or dropped.
            self.note_sent(&known, 0);
            report.known_spans += known.len() as u64;
        }
        let mut unsent = Vec::from_iter(Some(request).filter(|request| !request.is_empty()));
        while let Some(request) = unsent.pop() {
            let ids = trace_ids(&request)?;
            if request.len() >= self.too_large && ids.len() > 1 {
                unsent.extend(halves(&request, ids.len() / 2)?.into_iter().rev());
                continue;
            }
            let export = async || self.exports.export(request.clone()).await;
            match self.retries.call(export).await {
                Ok(reply) => {
                    self.note_sent(&ids, reply.rejected_spans);
                    if reply.rejected_spans > 0 || !reply.message.is_empty() {
                        report.rejected(
                            reply.rejected_spans,
                            format!("the node reports: {}", reply.message),
                        );
                    }
                }
                Err(error) if error.is_too_large() && ids.len() > 1 => {
                    self.too_large = request.len();
                    unsent.push(request);
                }
                Err(error) if error.is_too_large() => {
                    report.rejected(1, format!("a span is left out: {error}"));
                }
                Err(error) => return Err(error.into()),
            }
            let is_due = self.due.is_some_and(|due| due <= Instant::now());
            if is_due || self.waiting.len() >= UNPROMOTED_TRACES {
                self.promote(report).await?;
            }
        }
        Ok(())
    }

    fn note_sent(&mut self, ids: &[Option<TraceId>], rejected: u64) {
        let accepted = (ids.len() as u64).saturating_sub(rejected);
        self.accepted_spans += accepted;
        for id in ids.iter().flatten().filter(|_| accepted > 0) {
            *self.waiting.entry(*id).or_default() |= rejected == 0;
        }
        self.due
            .get_or_insert_with(|| Instant::now() + PROMOTION_DELAY);
    }

    /// Promotes the traces that wait.
    pub(super) async fn promote(&mut self, report: &mut Report) -> anyhow::Result<()> {
        self.due = None;
        let (queries, retries) = (&self.queries, &self.retries);
        let promotions =
            stream::iter(std::mem::take(&mut self.waiting)).map(async |(id, is_accepted)| {
                (id, is_accepted, promotion(queries, retries, id).await)
            });
        let mut promotions = promotions.buffer_unordered(PROMOTIONS_AT_ONCE);
        while let Some((id, is_accepted, result)) = promotions.next().await {
            match result {
                Ok(decision) => {
                    self.whereabouts.example.get_or_insert(id);
                    match (self.promoted.insert(id), decision.probability) {
                        (true, ..=0.0) => report.linked_traces += 1,
                        (true, ..1.0) => report.sampled_traces += 1,
                        _ => {}
                    }
                }
                Err(error) if !is_unknown(&error) => {
                    let error = anyhow::Error::from(error);
                    return Err(error.context(format!("the trace {id} cannot be promoted")));
                }
                Err(_) if is_accepted => report.unpromoted(format!(
                    "the trace {id} was sent, but {} does not know it; is --endpoint in the same cluster?",
                    queries.addr()
                )),
                // The node has rejected all its spans, and said so.
                Err(_) => {}
            }
        }
        Ok(())
    }
}

fn is_unknown(error: &ClientError) -> bool {
    let code = error.refusal().map(|detail| detail.code.as_str());
    matches!(code, Some("not_found" | "unknown"))
}

async fn promotion(
    client: &Client,
    retries: &Retries,
    id: TraceId,
) -> Result<Decision, ClientError> {
    let (id, mut tries) = (id.to_string(), 0);
    loop {
        tries += 1;
        match retries.call(async || client.promote(&id).await).await {
            Err(error) if is_unknown(&error) && tries < UNKNOWN_TRACE_TRIES => {
                tokio::time::sleep(FIRST_PAUSE * tries).await;
            }
            result => return result,
        }
    }
}

/// The trace of each span; `None` for an invalid id, for which the node rejects the span.
fn trace_ids(request: &[u8]) -> anyhow::Result<Vec<Option<TraceId>>> {
    let mut ids = Vec::new();
    visit_spans(request, &mut |_, span| {
        ids.push(trace_id(RawSpan::read(span).trace_id));
    })?;
    Ok(ids)
}

/// A request with so many spans, and one with the others.
fn halves(request: &[u8], spans: usize) -> anyhow::Result<[Bytes; 2]> {
    let mut halves = [TracesDataWriter::new(), TracesDataWriter::new()];
    visit_spans(request, &mut |context, span| {
        let half = usize::from(halves[0].span_count() >= spans);
        halves[half].push(context, span);
    })?;
    Ok(halves.map(TracesDataWriter::finish))
}
