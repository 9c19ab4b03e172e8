//! Fetches the planned traces in their order. Only those with all known spans are measured, because a missing span looks like a change.

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use spandrel_model::amount::counted;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::{Admin, Query, TraceLookup, TraceReader};
use spandrel_model::search::{MissingPart, add_missing};
use tokio::time::timeout_at;

use super::Notes;
use super::plan::Plan;
use super::record::Record;
use crate::analysis::budget::Budget;
use crate::analysis::distinct::DistinctReader;
use crate::analysis::slots::Analysis;
use crate::limits::{
    EXPLAINED_TRACES, MAX_EXPLAINED_SPANS, MAX_EXPLAINED_TRACE_SPANS, MAX_SURVEYED_TRACE_BYTES,
    TRACES_READ_AT_ONCE,
};

/// The reasons why planned traces were not measured.
#[derive(Default)]
pub(super) struct Unread {
    is_late: bool,
    is_full: bool,
    too_large: usize,
    missing: Vec<MissingPart>,
    error: Option<PortError>,
}

enum Fetched {
    /// With the nodes that may have further spans.
    Spans(Vec<Bytes>, Vec<MissingPart>),
    TooLarge,
    Deleted,
}

pub(super) async fn read(
    query: &dyn Query,
    tenant: &TenantId,
    plan: &Plan,
    mut record: Analysis<Record>,
    budget: Budget,
) -> Result<(Analysis<Record>, Unread), PortError> {
    let ids = Vec::from_iter(plan.traces.iter().map(|one| one.found.trace_id));
    let mut fetches = stream::iter(ids)
        .map(|id| fetch(query, tenant, id))
        .buffered(TRACES_READ_AT_ONCE);
    let mut unread = Unread::default();
    for (number, planned) in plan.traces.iter().enumerate() {
        unread.is_full = record.state().is_full();
        // The traces of senders are among those that an explanation may read.
        if unread.is_full || number + record.state().handovers.len() >= 2 * EXPLAINED_TRACES {
            break;
        }
        let fetched = timeout_at(budget.deadline(), fetches.next())
            .await
            .ok()
            .flatten();
        match fetched.filter(|_| !budget.is_over()) {
            Some(Ok(Fetched::Spans(pieces, missing))) => {
                let (planned, is_complete) = (planned.clone(), missing.is_empty());
                let read = record.state().traces.len();
                let add = move |record: &mut Record| {
                    if is_complete || span_count(&pieces) >= planned.found.span_count {
                        record.add(planned, &pieces);
                    }
                };
                record = record.step(add).await?;
                // The survey's receipt covers a trace with all spans that it has counted. Of the others, one names the nodes.
                if record.state().traces.len() == read && unread.missing.is_empty() {
                    unread.missing = missing;
                }
            }
            Some(Ok(Fetched::TooLarge)) => unread.too_large += 1,
            Some(Ok(Fetched::Deleted)) => {}
            Some(Err(error)) => unread.error = Some(error),
            None => {
                unread.is_late = true;
                break;
            }
        }
    }
    drop(fetches);
    let record = read_senders(query, tenant, record, budget, &mut unread).await?;
    Ok((record, unread))
}

/// A sender that was dropped long ago, or is too large, leaves only one wait unknown.
async fn read_senders(
    query: &dyn Query,
    tenant: &TenantId,
    mut record: Analysis<Record>,
    budget: Budget,
    unread: &mut Unread,
) -> Result<Analysis<Record>, PortError> {
    let mut fetches = stream::iter(record.state().handovers.clone())
        .map(|handover| async move { (handover, fetch(query, tenant, handover.sender).await) })
        .buffered(TRACES_READ_AT_ONCE);
    while !unread.is_late && record.state().spans + MAX_EXPLAINED_TRACE_SPANS <= MAX_EXPLAINED_SPANS
    {
        match timeout_at(budget.deadline(), fetches.next()).await {
            Ok(Some((handover, Ok(Fetched::Spans(pieces, _))))) => {
                let add = move |record: &mut Record| {
                    record.add_sender(handover, &pieces);
                };
                record = record.step(add).await?;
            }
            Ok(Some((_, Err(error)))) => unread.error = Some(error),
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(_) => unread.is_late = true,
        }
    }
    Ok(record)
}

async fn fetch(query: &dyn Query, tenant: &TenantId, id: TraceId) -> Result<Fetched, PortError> {
    let TraceLookup::Found(answer) = query.trace(tenant, id).await? else {
        return Ok(Fetched::Deleted);
    };
    let (mut reader, mut pieces, mut bytes) = (DistinctReader::new(answer.reader), Vec::new(), 0);
    while answer.span_count as usize <= MAX_EXPLAINED_TRACE_SPANS
        && bytes <= MAX_SURVEYED_TRACE_BYTES
    {
        let Some(piece) = reader.next().await? else {
            return Ok(Fetched::Spans(pieces, answer.missing));
        };
        bytes += piece.len();
        pieces.push(piece);
    }
    Ok(Fetched::TooLarge)
}

fn span_count(pieces: &[Bytes]) -> u32 {
    let mut count = 0;
    for piece in pieces {
        // Invalid spans are not counted.
        let _ = visit_spans(piece, &mut |_, _| count += 1);
    }
    count
}

impl Unread {
    /// `admin` names this node in the receipt.
    pub(super) async fn note(self, admin: &dyn Admin, notes: &mut Notes) {
        notes.is_cut |= self.is_full || self.too_large > 0;
        if self.is_full {
            notes
                .hints
                .push("the traces are large, so fewer of them were read".to_owned());
        }
        if self.too_large > 0 {
            let (traces, mib) = (
                counted(self.too_large, "trace", "traces"),
                MAX_SURVEYED_TRACE_BYTES >> 20,
            );
            notes.doubt(format!(
                "{traces} with over {MAX_EXPLAINED_TRACE_SPANS} spans or {mib} MiB could not be compared; conditions can leave them out"
            ));
        }
        add_missing(&mut notes.receipt.missing, self.missing);
        let late = self.is_late.then(|| {
            "not all traces were read in time: narrow the question, or raise the time limit"
                .to_owned()
        });
        let failed = self
            .error
            .map(|error| format!("some traces were not read: {}", error.message));
        if late.is_some() || failed.is_some() {
            notes
                .receipt
                .add_reasons(admin.status().await.node, late.into_iter().chain(failed));
        }
    }
}
