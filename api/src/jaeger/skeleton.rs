//! Reads the ids, times and services of a trace, for its summary and for the ids that v1 shows.
//!
//! Zipkin's libraries give a client span and the server span that it calls the same id. Jaeger's clients need distinct
//! ids, and get them as from Jaeger: the server span takes an unused one, and becomes the child of the client span.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::error::PortError;
use spandrel_model::otlp::{RawSpan, service_of, visit_spans};
use spandrel_model::ports::TraceReader;
use spandrel_model::span_tree::{Subject, TreeNode, TreeSpan, span_tree};

use crate::analysis::cuts::Cuts;
use crate::analysis::distinct::DistinctReader;
use crate::analysis::outline::UnreadableSpans;
use crate::analysis::slots::AnalysisSlots;
use crate::limits::{JAEGER_HELD_TRACE_BYTES, MAX_OUTLINE_SPANS};

/// The spans of a trace without their content.
#[derive(Default)]
pub(super) struct Skeleton {
    /// The first [`MAX_OUTLINE_SPANS`].
    spans: Vec<TreeSpan>,
    pub(super) is_too_large: bool,
    pub(super) services: BTreeMap<String, ServiceSpans>,
    pub(super) cuts: Cuts,
    bytes: usize,
    pieces: Vec<Bytes>,
}

/// The counts of a service.
pub(super) struct ServiceSpans {
    number: usize,
    pub(super) spans: u64,
    pub(super) errors: u64,
}

/// The id of a span, that of its parent, its start and its kind. They identify it when the trace is read again.
type SpanKey = (u64, u64, u64, SpanKind);

fn key(span: &TreeSpan) -> SpanKey {
    (span.id, span.parent_id, span.start, span.kind)
}

fn placed(span: &RawSpan<'_>, service: usize) -> TreeSpan {
    let number = |id: &[u8]| id.try_into().map_or(0, u64::from_be_bytes);
    TreeSpan {
        id: number(span.span_id),
        parent_id: number(span.parent_id),
        start: span.start,
        service,
        kind: span.kind,
    }
}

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
        // Consecutive spans often share a resource.
        let mut of_last: (&[u8], &str) = (&[], service_of(&[]));
        let visited = visit_spans(&piece, &mut |context, span| {
            if !std::ptr::eq(of_last.0, context.resource) {
                of_last = (context.resource, service_of(context.resource));
            }
            self.add_span(of_last.1, &RawSpan::read(span));
        });
        visited.map_err(UnreadableSpans::because)?;
        self.bytes += piece.len();
        self.pieces.push(piece);
        if self.bytes > JAEGER_HELD_TRACE_BYTES {
            self.pieces.clear();
        }
        Ok(())
    }

    fn add_span(&mut self, service: &str, span: &RawSpan<'_>) {
        let number = self.services.len();
        let counts = self.services.entry(service.to_owned());
        let counts = counts.or_insert(ServiceSpans {
            number,
            spans: 0,
            errors: 0,
        });
        counts.spans += 1;
        counts.errors += u64::from(span.status == StatusCode::Error);
        if self.spans.len() < MAX_OUTLINE_SPANS {
            self.spans.push(placed(span, counts.number));
        } else {
            self.is_too_large = true;
        }
    }

    /// The pieces of the trace, unless it was too large to be held.
    pub(super) fn into_pieces(self) -> Option<Vec<Bytes>> {
        (self.bytes <= JAEGER_HELD_TRACE_BYTES).then_some(self.pieces)
    }

    /// The number of spans whose parent was not received.
    pub(super) fn orphans(&self) -> usize {
        let tree = span_tree(&self.spans);
        let parents = tree.iter().filter_map(|node| tree.get(node.parent?));
        parents.filter(|parent| self.span(parent).is_none()).count()
    }

    fn span(&self, node: &TreeNode) -> Option<&TreeSpan> {
        match node.subject {
            Subject::Span(at) => self.spans.get(at),
            Subject::Missing(_) => None,
        }
    }

    /// Gives each span an id of its own. Of those with the same id, the first in the tree keeps it.
    pub(super) fn distinct_ids(&self) -> ShownIds {
        let tree = span_tree(&self.spans);
        let used: BTreeSet<u64> = self
            .spans
            .iter()
            .flat_map(|span| [span.id, span.parent_id])
            .collect();
        let mut unused = (1..=u64::MAX).filter(|id| !used.contains(id));
        let (mut taken, mut of_nodes) = (BTreeSet::new(), Vec::with_capacity(tree.len()));
        let mut shown = ShownIds::default();
        for node in &tree {
            let Some(span) = self.span(node) else {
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
                shown.changed.entry(key(span)).or_default().push(ids);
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
        let span = placed(span, 0);
        let changed = self.changed.get_mut(&key(&span)).and_then(Vec::pop);
        changed.unwrap_or((span.id, span.parent_id))
    }
}
