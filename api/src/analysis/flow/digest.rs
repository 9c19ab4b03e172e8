//! Reduces a trace, a piece at a time, to the few numbers of each span and link that a flow needs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::meaning::Role;
use spandrel_model::otlp::{link_target, linked_span, links_of};
use spandrel_model::ports::{TraceAnswer, TraceExtent, TraceReader};
use spandrel_model::search::{Receipt, TraceState};

use crate::analysis::distinct::DistinctReader;
use crate::analysis::slots::offloaded;
use crate::analysis::spans::{Decoded, Span, Table, decode, id_number};
use crate::limits::{FLOW_MEMORY_BYTES, MAX_FLOW_TRACE_LINKS};

/// The bytes that the digests of one flow may still take.
#[derive(Debug, Clone)]
pub(super) struct Allowance(Arc<AtomicUsize>);

impl Default for Allowance {
    fn default() -> Self {
        Self(Arc::new(AtomicUsize::new(FLOW_MEMORY_BYTES)))
    }
}

impl Allowance {
    fn take(&self, bytes: usize) -> Option<()> {
        let rest = |left: usize| left.checked_sub(bytes);
        let taken = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest);
        taken.ok().map(drop)
    }
}

/// One span. A flow needs no columns of its own.
pub(super) type Mark = Span<()>;

/// A link to another trace.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub(super) owner: Mark,
    pub(super) trace_id: TraceId,
    pub(super) span_id: u64,
}

/// One trace.
#[derive(Debug)]
pub(super) struct Digest {
    pub(super) state: TraceState,
    pub(super) extent: TraceExtent,
    pub(super) root_service: String,
    pub(super) root_operation: String,
    pub(super) root_is_guessed: bool,
    pub(super) error_count: u32,
    /// Sorted by id, with a sender before other spans of its id.
    pub(super) table: Table<()>,
    /// Sorted by the start of their owners.
    pub(super) links: Vec<Link>,
    /// Spans or links were left out. The fields before `table` still count them.
    pub(super) is_cut: bool,
    /// The limits that have rejected spans of it, with their links.
    pub(super) cut_by: Vec<String>,
}

impl Digest {
    /// The span with this id.
    pub(super) fn span(&self, id: u64) -> Option<&Mark> {
        let at = self.table.spans.partition_point(|span| span.id < id);
        self.table
            .spans
            .get(at)
            .filter(|span| span.id == id && id != 0)
    }
}

/// A digest while its trace is read.
pub(super) struct Digester {
    trace_id: TraceId,
    /// Links to these traces are kept when there are too many others, because they show why the trace is in the flow.
    wanted: Arc<BTreeSet<TraceId>>,
    allowance: Allowance,
    digest: Digest,
    /// Whether the span that stands for the root has a parent, its start and its id.
    root: Option<(bool, u64, u64)>,
    extent: Option<TraceExtent>,
    receipt: Receipt,
}

impl Digester {
    /// Reads a trace off the network threads. Returns it with the receipt of its fetch.
    pub(super) async fn read(
        trace_id: TraceId,
        answer: TraceAnswer,
        wanted: Arc<BTreeSet<TraceId>>,
        allowance: Allowance,
    ) -> Result<(Digest, Receipt), PortError> {
        let never = UnixNanos(0);
        let mut digester = Self {
            trace_id,
            wanted,
            allowance,
            digest: Digest {
                state: answer.state,
                extent: TraceExtent {
                    start: never,
                    end: never,
                },
                root_service: String::new(),
                root_operation: String::new(),
                root_is_guessed: false,
                error_count: 0,
                table: Table::default(),
                links: Vec::new(),
                is_cut: false,
                cut_by: Vec::new(),
            },
            root: None,
            extent: None,
            receipt: Receipt {
                missing: answer.missing,
                ..Receipt::empty(never, never)
            },
        };
        let mut reader = DistinctReader::new(answer.reader);
        while let Some(piece) = reader.next().await? {
            digester = offloaded(move || digester.add(&piece).map(|()| digester)).await?;
        }
        digester.digest.cut_by = reader.into_cuts().names();
        let extent = answer.extent;
        offloaded(move || Ok(digester.finish(extent))).await
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), PortError> {
        self.receipt.inspected_bytes += piece.len() as u64;
        Ok(decode(piece, |span| {
            self.count(span);
            self.digest.is_cut |= self.keep(span).is_none();
        })?)
    }

    fn count(&mut self, decoded: &Decoded<'_>) {
        let (span, service, is_untimed) =
            (&decoded.raw, decoded.service, decoded.meaning.is_untimed);
        self.receipt.inspected_spans += 1;
        let digest = &mut self.digest;
        let is_error = span.status == StatusCode::Error;
        digest.error_count = digest.error_count.saturating_add(is_error.into());
        let own = TraceExtent {
            start: UnixNanos(span.start),
            end: UnixNanos(span.end.max(span.start)),
        };
        if !is_untimed {
            self.extent = Some(self.extent.map_or(own, |extent| extent.joined(own)));
        }
        let has_parent = is_untimed || id_number(span.parent_id) != 0;
        let start = if is_untimed { u64::MAX } else { span.start };
        let rank = (has_parent, start, id_number(span.span_id));
        if self
            .root
            .is_none_or(|root| (rank, service) < (root, &*digest.root_service))
        {
            self.root = Some(rank);
            service.clone_into(&mut digest.root_service);
            digest.root_operation = String::from_utf8_lossy(span.name).into_owned();
            digest.root_is_guessed = has_parent;
        }
    }

    /// Keeps a span with its links. Returns `None` if a limit has left something out.
    fn keep(&mut self, span: &Decoded<'_>) -> Option<()> {
        self.allowance.take(self.digest.table.bytes_for(span))?;
        let owner = *self.digest.table.push(span, || ())?;
        let mut is_whole = true;
        for link in links_of(span.message) {
            is_whole &= self.keep_link(owner, link).is_some();
        }
        is_whole.then_some(())
    }

    fn keep_link(&mut self, owner: Mark, link: &[u8]) -> Option<()> {
        let Some(trace_id) = link_target(link).filter(|id| *id != self.trace_id) else {
            return Some(());
        };
        let count = self.digest.links.len();
        let has_room = count < MAX_FLOW_TRACE_LINKS
            || count < 2 * MAX_FLOW_TRACE_LINKS && self.wanted.contains(&trace_id);
        has_room.then(|| self.allowance.take(size_of::<Link>()))??;
        self.digest.links.push(Link {
            owner,
            trace_id,
            span_id: id_number(linked_span(link)),
        });
        Some(())
    }

    /// `extent` is the one that searches use.
    fn finish(self, extent: Option<TraceExtent>) -> (Digest, Receipt) {
        let mut digest = self.digest;
        digest.extent = extent.or(self.extent).unwrap_or(digest.extent);
        digest.table.place_untimed();
        let place = |span: &Mark| (span.id, span.role != Role::Send, span.start);
        digest.table.spans.sort_unstable_by_key(place);
        digest.table.spans.shrink_to_fit();
        let links = &mut digest.links;
        links.sort_by_key(|link| (link.owner.start, link.owner.id));
        links.shrink_to_fit();
        (digest, self.receipt)
    }
}
