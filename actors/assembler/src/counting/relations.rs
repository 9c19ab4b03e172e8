//! The rules of requests and edges. Both follow from the set of a trace's spans alone.
//!
//! A span is *inside* its parent if both are of one service, and neither a call nor the edge of a process lies between them. Of
//! servers inside each other the outermost is the request, because it has the answer that the caller got. Of consumers the
//! innermost are the messages, because an outer one may stand for a batch.

use spandrel_model::batch::SpanKind;
use spandrel_model::meaning::{Role, TEMPORARY};
use spandrel_model::services::{EdgeKind, PropagationCheck, TenantCounter, UNNAMED, parts_of};

use super::facts::mark;
use super::names::NO_NAME;
use super::outcome::{Edge, Outcome, Request};
use super::tree::{Parent, Spans, Tree};

/// The facts that the other spans tell about one.
#[derive(Debug, Clone, Copy, Default)]
struct Node {
    /// The parent of the outermost span that it is inside, or else its own.
    origin: Parent,
    /// It is this client span, or work below it, such as an attempt.
    client: Option<u32>,
    /// The nearest span that names a queue, of itself and those that it is inside.
    queue: Option<u32>,
    /// The outermost server that names a route, of itself and those inside it.
    route: Option<u32>,
    /// It is neither a placeholder nor a part or the preparation of another span.
    is_whole: bool,
    /// Its parent is of another service.
    is_called: bool,
    is_inside: bool,
    has_failed: bool,
    serves: bool,
    /// It has got a message, or is a job.
    handles: bool,
    is_inside_server: bool,
    is_inside_consumer: bool,
    has_server_inside: bool,
    has_consumer_inside: bool,
    /// Another span counts for the call or the message that it sends.
    is_taken: bool,
    /// An ancestor is a sender, of another service, or unknown.
    has_sender: bool,
    /// It or an ancestor has a link.
    has_link: bool,
}

/// The spans of a trace in relation to each other.
pub(crate) struct Relations<'a> {
    spans: Spans<'a>,
    tree: &'a Tree,
    nodes: Vec<Node>,
}

impl<'a> Relations<'a> {
    pub(crate) fn new(spans: Spans<'a>, tree: &'a Tree) -> Self {
        let nodes = vec![Node::default(); tree.order.len()];
        let mut relations = Self { spans, tree, nodes };
        for &span in &tree.order {
            relations.nodes[span as usize] = relations.inherit(span);
        }
        for &span in tree.order.iter().rev() {
            relations.tell_parent(span);
        }
        relations
    }

    #[inline]
    fn inherit(&self, span: u32) -> Node {
        let (own, parent) = (self.spans.at(span), self.tree.parents[span as usize]);
        let is_untimed_work = own.has(mark::UNTIMED) && own.role == Role::Work;
        let mut node = Node {
            origin: parent,
            is_whole: !(own.has(mark::PLACEHOLDER)
                || is_untimed_work
                || own.role == Role::Prepare
                || matches!(parent, Parent::Whole(_))),
            has_failed: own.is_error(),
            has_sender: parent == Parent::Unknown,
            has_link: own.has(mark::LINKS),
            ..Node::default()
        };
        if let Parent::Span(parent) = parent {
            let (above, facts) = (&self.nodes[parent as usize], self.spans.at(parent));
            node.is_called = !self.spans.share_service(span, parent);
            // The tree may have put a server below its sibling, to which the flag does not refer.
            let is_remote = own.has(mark::REMOTE_PARENT) && own.parent == self.spans.id(parent);
            node.is_inside = !node.is_called && !facts.role.is_outgoing() && !is_remote;
            node.has_sender = above.has_sender || node.is_called || facts.role == Role::Send;
            node.has_link |= above.has_link;
            if own.role == Role::Work && !node.is_called {
                node.client = above.client;
            }
            if node.is_inside {
                (node.origin, node.queue) = (above.origin, above.queue);
                node.is_inside_server = above.is_inside_server || above.serves;
                node.is_inside_consumer =
                    above.is_inside_consumer || (above.handles && facts.kind == SpanKind::Consumer);
            }
        }
        if own.kind == SpanKind::Client {
            node.client = Some(span);
        }
        if own.role.consumes() && self.target(span)[0] != UNNAMED.as_bytes() {
            node.queue = Some(span);
        }
        // Only a message can have brought a parent from elsewhere.
        let has_message = own.role.consumes() && (!own.has(mark::POLL) || node.is_called);
        node.handles = node.is_whole && (has_message || own.role == Role::Job);
        node.serves = node.is_whole && own.role == Role::Serve;
        node.route = (node.serves && own.has(mark::ROUTE)).then_some(span);
        node
    }

    #[inline]
    fn tell_parent(&mut self, span: u32) {
        let (spans, node) = (self.spans, self.nodes[span as usize]);
        let parent = match self.tree.parents[span as usize] {
            Parent::Span(parent) => parent,
            Parent::Whole(whole) => {
                return self.nodes[whole as usize].has_failed |= node.has_failed;
            }
            Parent::None | Parent::Unknown => return,
        };
        let own = spans.at(span);
        let takes_parent = match (spans.at(parent).role, own.role) {
            _ if !node.is_whole || node.is_called => false,
            (Role::Call, role) => own.kind == SpanKind::Client && role != Role::Query,
            (Role::Send, Role::Send) => {
                !own.may_repeat_messages() && self.share_queue(span, parent)
            }
            _ => false,
        };
        let above = &mut self.nodes[parent as usize];
        above.is_taken |= takes_parent;
        if node.is_inside {
            above.route = above.route.or(node.route);
            above.has_server_inside |= node.serves || node.has_server_inside;
            above.has_consumer_inside |= (node.handles && own.kind == SpanKind::Consumer)
                || (node.has_consumer_inside && !node.serves);
        } else if let Some(client) = above.client
            && node.is_whole
            && (node.is_called || node.serves)
        {
            self.nodes[client as usize].is_taken |= spans.at(client).role == Role::Call;
        }
    }

    fn target(&self, span: u32) -> [&'a [u8]; 3] {
        self.spans.names.texts(self.spans.at(span).target)
    }

    /// Whether two spans name the same queue, although they may know its broker by different addresses.
    fn share_queue(&self, one: u32, other: u32) -> bool {
        let (one, other) = (self.target(one), self.target(other));
        let ([system], [of_other]) = (parts_of(one[1]), parts_of(other[1]));
        one[0] == other[0] && (system.is_empty() || of_other.is_empty() || system == of_other)
    }

    /// The things that a span counts as.
    #[inline]
    pub(crate) fn outcome(&self, span: u32) -> Outcome {
        let (own, node) = (self.spans.at(span), &self.nodes[span as usize]);
        if !node.is_whole {
            return Outcome::default();
        }
        let is_request = if node.serves {
            !node.is_inside_server && !node.is_inside_consumer
        } else if node.handles && own.kind == SpanKind::Consumer {
            !node.is_inside_server && !node.has_consumer_inside
        } else {
            let begins = node.is_called || own.begins_work();
            begins && !node.has_server_inside && !node.has_consumer_inside
        };
        let edge = |kind| Edge {
            kind,
            span,
            other: span,
            queue: span,
            has_failed: node.has_failed,
        };
        let incoming = match node.origin {
            // A task that a request runs by itself has passed no broker.
            _ if node.is_inside_server && node.queue.is_none() && !own.has(mark::NEEDS_SENDER) => {
                None
            }
            _ if node.handles && own.role != Role::Job => (!node.has_consumer_inside)
                .then(|| self.delivery(edge(EdgeKind::FromQueue), is_request)),
            _ if !is_request => None,
            Parent::Span(caller) if node.serves || !self.spans.share_service(span, caller) => {
                Some(self.call(span, caller))
            }
            Parent::None if node.serves => Some(edge(EdgeKind::FromUser)),
            _ => node.serves.then(|| edge(EdgeKind::FromUnknown)),
        };
        let outgoing = match own.role {
            _ if node.is_taken => None,
            Role::Send => Some(edge(EdgeKind::ToQueue)),
            Role::Call if own.target != NO_NAME => Some(edge(EdgeKind::ToExternal)),
            _ => None,
        };
        Outcome {
            request: (is_request && own.counts()).then_some(Request {
                named_by: node.route.filter(|_| node.serves).unwrap_or(span),
                has_failed: node.has_failed,
            }),
            edges: [incoming, outgoing],
        }
    }

    /// The call of a span by its origin. It also fails if the client span does.
    #[inline]
    fn call(&self, span: u32, origin: u32) -> Edge {
        let (client, has_failed) = (self.nodes[origin as usize].client, |span: u32| {
            self.nodes[span as usize].has_failed
        });
        Edge {
            kind: EdgeKind::FromService,
            span,
            other: client.unwrap_or(origin),
            queue: span,
            has_failed: has_failed(span) || client.is_some_and(has_failed),
        }
    }

    /// Completes the edge of a message, so that a way leads to it from the sender that the trace shows.
    fn delivery(&self, edge: Edge, is_request: bool) -> Edge {
        let node = &self.nodes[edge.span as usize];
        let edge = Edge {
            queue: node.queue.unwrap_or(edge.span),
            ..edge
        };
        let (Parent::Span(sender), true) = (node.origin, is_request || !node.is_inside) else {
            return edge;
        };
        match (self.spans.at(sender).role, node.queue) {
            (Role::Send, _) if !self.nodes[sender as usize].is_whole => edge,
            (Role::Send, Some(queue))
                if !self.share_queue(queue, sender)
                    && self.target(sender)[0] != TEMPORARY.as_bytes() =>
            {
                Edge {
                    other: sender,
                    ..edge
                }
            }
            (Role::Send, _) => Edge {
                queue: sender,
                ..edge
            },
            _ if self.spans.share_service(edge.span, sender) => edge,
            (_, Some(_)) => Edge {
                other: sender,
                ..edge
            },
            (_, None) => self.call(edge.span, sender),
        }
    }

    /// Applies the doctor's checks for a missing parent and a missing sender. A trace that has not ended would look broken.
    pub(super) fn check_propagation(&self, counter: &mut TenantCounter<'_>) {
        for ((own, node), parent) in self
            .spans
            .facts
            .iter()
            .zip(&self.nodes)
            .zip(&self.tree.parents)
        {
            if !own.at.is_current || !node.is_whole {
                continue;
            }
            if *parent == Parent::Unknown || (node.serves && own.parent != 0) {
                counter.check(PropagationCheck::OrphanSpan, *parent == Parent::Unknown);
            }
            if own.has(mark::NEEDS_SENDER) && !node.has_consumer_inside && !node.has_sender {
                counter.check(PropagationCheck::UnlinkedConsumer, !node.has_link);
            }
        }
    }
}
