//! The table, and the columns that all its users need.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::meaning::{Role, Server, nest_servers};
use spandrel_model::span_tree::{Subject, TreeNode, TreeSpan, span_tree_with_ends};

use super::{Decoded, Name, Names, Scope, beginning, id_number};
use crate::limits::MAX_OUTLINE_SPANS;

/// Bytes that a numbered text takes besides its letters.
const NAME_OVERHEAD_BYTES: usize = 64;

/// The further columns of one user, and the bounds of its table.
pub(crate) trait Columns {
    const MAX_SPANS: usize = MAX_OUTLINE_SPANS;
    /// It bounds services and queues together.
    const MAX_NAMES: usize = usize::MAX;
    const MAX_SERVICE_BYTES: usize = usize::MAX;

    /// Takes over the facts of a further part of the span.
    fn join(&mut self, _part: &Self) {}
}

impl Columns for () {}

/// One row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span<Own> {
    /// An absent id is zero.
    pub(crate) id: u64,
    pub(crate) parent_id: u64,
    /// It is in nanoseconds since 1970, as it was sent.
    pub(crate) start: u64,
    /// It is never before the start.
    pub(crate) end: u64,
    pub(crate) service: Name,
    pub(crate) scope: Scope,
    /// Its text is empty unless the span sends or receives messages.
    pub(crate) queue: Name,
    library: u16,
    pub(crate) kind: SpanKind,
    pub(crate) role: Role,
    pub(crate) is_error: bool,
    pub(crate) is_placeholder: bool,
    pub(crate) is_untimed: bool,
    pub(crate) own: Own,
}

/// The spans of a trace.
#[derive(Debug)]
pub(crate) struct Table<Own> {
    pub(crate) spans: Vec<Span<Own>>,
    pub(crate) services: Names,
    pub(crate) queues: Names,
    /// The number of spans for which the bounds left no room.
    pub(crate) left_out: usize,
}

impl<Own> Default for Table<Own> {
    fn default() -> Self {
        Self {
            spans: Vec::new(),
            services: Names::default(),
            queues: Names::default(),
            left_out: 0,
        }
    }
}

impl<Own> Span<Own> {
    pub(crate) fn shares_service(&self, other: &Self) -> bool {
        self.service == other.service && self.scope.fits(other.scope)
    }

    /// Whether it may wait for the end of its child. A sender does not, nor does a one-way call, which has no duration.
    pub(crate) fn waits_for(&self, child: &Self) -> bool {
        let is_one_way = self.role == Role::Call && self.start == self.end;
        let is_fetched = child.kind == SpanKind::Client && child.shares_service(self);
        self.role != Role::Send && !is_one_way && (!child.role.consumes() || is_fetched)
    }
}

impl<Own: Columns> Table<Own> {
    /// Adds a row and returns it, if there is room.
    pub(crate) fn push(
        &mut self,
        span: &Decoded<'_>,
        own: impl FnOnce() -> Own,
    ) -> Option<&Span<Own>> {
        let names = self.services.texts().len() + self.queues.texts().len();
        if self.spans.len() >= Own::MAX_SPANS || names >= Own::MAX_NAMES {
            self.left_out += 1;
            return None;
        }
        let Decoded { raw, meaning, .. } = span;
        self.spans.push(Span {
            id: id_number(raw.span_id),
            parent_id: id_number(raw.parent_id),
            start: raw.start,
            end: raw.end.max(raw.start),
            service: self
                .services
                .number(beginning(span.service, Own::MAX_SERVICE_BYTES)),
            scope: span.scope,
            queue: self.queues.number(&span.queue()),
            library: Server::library_of(span.library),
            kind: raw.kind,
            role: meaning.role,
            is_error: raw.status == StatusCode::Error,
            is_placeholder: raw.is_placeholder,
            is_untimed: meaning.is_untimed,
            own: own(),
        });
        self.spans.last()
    }

    /// The bytes by which a span would enlarge the table.
    pub(crate) fn bytes_for(&self, span: &Decoded<'_>) -> usize {
        let bytes = |names: &Names, text: &str| {
            names
                .known(text)
                .map_or(NAME_OVERHEAD_BYTES + text.len(), |_| 0)
        };
        size_of::<Span<Own>>()
            + bytes(&self.services, span.service)
            + bytes(&self.queues, &span.queue())
    }

    /// The tree of the rows.
    pub(crate) fn tree(&self) -> Vec<TreeNode> {
        let placed = self.spans.iter().map(|span| TreeSpan {
            id: span.id,
            parent_id: span.parent_id,
            start: span.start,
            service: span.service as usize,
            kind: span.kind,
        });
        let mut placed = Vec::from_iter(placed);
        let called = (0..).zip(&self.spans).filter(|(_, it)| {
            it.role == Role::Serve && it.parent_id != 0 && !it.is_placeholder && !it.is_untimed
        });
        let servers = called.map(|(place, it)| Server {
            place,
            id: it.id,
            family: (it.parent_id, it.service),
            library: it.library,
            start: Server::short_time(it.start),
            nanos: it.end.saturating_sub(it.start),
        });
        nest_servers(servers, |inner, outer| {
            if inner.id != outer.id {
                placed[inner.place as usize].parent_id = outer.id;
            }
        });
        span_tree_with_ends(&placed, |at| self.spans[at].end)
    }

    /// The row of a node, unless that is a missing parent.
    pub(crate) fn span(&self, node: &TreeNode) -> Option<&Span<Own>> {
        match node.subject {
            Subject::Span(at) => self.spans.get(at),
            Subject::Missing(_) => None,
        }
    }

    /// For each node of the tree that is a call, the service that has answered it.
    pub(crate) fn callees(&self, tree: &[TreeNode]) -> Vec<Option<Name>> {
        let mut callees = vec![None; tree.len()];
        for node in tree {
            if let (Some(span), Some(parent)) = (self.span(node), node.parent)
                && let Some(caller) = self.span(&tree[parent])
                && caller.role == Role::Call
                && !caller.shares_service(span)
            {
                callees[parent] = Some(span.service);
            }
        }
        callees
    }
}
