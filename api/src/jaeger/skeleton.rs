//! Reads the ids, times and services of a trace, for its summary and for the ids that v1 shows.
//!
//! Zipkin's libraries give a client span and the server span that it calls the same id. Jaeger's clients need distinct
//! ids, and get them as from Jaeger: the server span takes an unused one, and becomes the child of the client span.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::error::PortError;
use spandrel_model::otlp::RawSpan;
use spandrel_model::ports::TraceReader;

use crate::analysis::cuts::Cuts;
use crate::analysis::distinct::DistinctReader;
use crate::analysis::slots::AnalysisSlots;
use crate::analysis::spans::{Table, decode, id_number};
use crate::limits::JAEGER_HELD_TRACE_BYTES;

/// The spans of a trace without their content.
#[derive(Default)]
pub(super) struct Skeleton {
    table: Table<()>,
    pub(super) services: BTreeMap<String, ServiceSpans>,
    pub(super) cuts: Cuts,
    bytes: usize,
    pieces: Vec<Bytes>,
}

/// The counts of a service.
#[derive(Default)]
pub(super) struct ServiceSpans {
    pub(super) spans: u64,
    pub(super) errors: u64,
}

/// The id of a span, that of its parent, its start and its kind. They identify it when the trace is read again.
type SpanKey = (u64, u64, u64, SpanKind);

impl Skeleton {
    /// Reads a trace and computes something from it, off the network threads.
    pub(super) async fn read<T: Send + 'static>(
        slots: &AnalysisSlots,
        reader: Box<dyn TraceReader>,
        compute: impl FnOnce(Self) -> T + Send + 'static,
    ) -> Result<T, PortError> {
        let analysis = slots.begin(Self::default()).await?;
        let mut reader = DistinctReader::new(reader);
        let analysis = analysis.read(&mut reader, Self::add).await?;
        let cuts = reader.into_cuts();
        analysis.finish(|read| compute(Self { cuts, ..read })).await
    }

    fn add(&mut self, piece: Bytes) -> Result<(), PortError> {
        decode(&piece, |span| {
            let counts = self.services.entry(span.service.to_owned()).or_default();
            counts.spans += 1;
            counts.errors += u64::from(span.raw.status == StatusCode::Error);
            self.table.push(span, || ());
        })?;
        self.bytes += piece.len();
        self.pieces.push(piece);
        if self.bytes > JAEGER_HELD_TRACE_BYTES {
            self.pieces.clear();
        }
        Ok(())
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.table.left_out > 0
    }

    /// The pieces of the trace, unless it was too large to be held.
    pub(super) fn into_pieces(self) -> Option<Vec<Bytes>> {
        (self.bytes <= JAEGER_HELD_TRACE_BYTES).then_some(self.pieces)
    }

    /// The number of spans whose parent was not received.
    pub(super) fn orphans(&self) -> usize {
        let tree = self.table.tree();
        let parents = tree.iter().filter_map(|node| tree.get(node.parent?));
        parents
            .filter(|parent| self.table.span(parent).is_none())
            .count()
    }

    /// Gives each span an id of its own. Of those with the same id, the first in the tree keeps it.
    pub(super) fn distinct_ids(&self) -> ShownIds {
        let tree = self.table.tree();
        let used: BTreeSet<u64> = self
            .table
            .spans
            .iter()
            .flat_map(|span| [span.id, span.parent_id])
            .collect();
        let mut unused = (1..=u64::MAX).filter(|id| !used.contains(id));
        let (mut taken, mut of_nodes) = (BTreeSet::new(), Vec::with_capacity(tree.len()));
        let mut shown = ShownIds::default();
        for node in &tree {
            let Some(span) = self.table.span(node) else {
                of_nodes.push(None);
                continue;
            };
            let id = if taken.insert(span.id) {
                span.id
            } else {
                unused.next().unwrap_or(span.id)
            };
            of_nodes.push(Some(id));
            let parent_id = node.parent.and_then(|parent| *of_nodes.get(parent)?);
            let ids = (id, parent_id.unwrap_or(span.parent_id));
            shown.root.get_or_insert(id);
            if ids != (span.id, span.parent_id) {
                let key = (span.id, span.parent_id, span.start, span.kind);
                shown.changed.entry(key).or_default().push(ids);
            }
        }
        shown
    }
}

/// The ids with which the spans of a trace are shown.
#[derive(Default)]
pub(super) struct ShownIds {
    changed: BTreeMap<SpanKey, Vec<(u64, u64)>>,
    /// The id of the first span of the tree.
    pub(super) root: Option<u64>,
}

impl ShownIds {
    /// The id of a span and that of its parent, which is 0 for none. It is called once for each span.
    pub(super) fn take(&mut self, span: &RawSpan<'_>) -> (u64, u64) {
        let (id, parent_id) = (id_number(span.span_id), id_number(span.parent_id));
        let changed = self
            .changed
            .get_mut(&(id, parent_id, span.start, span.kind))
            .and_then(Vec::pop);
        changed.unwrap_or((id, parent_id))
    }
}
