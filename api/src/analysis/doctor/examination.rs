//! Applies the checks to one trace after the other, and keeps only their findings and the loose ends of calls.

use std::collections::BTreeSet;

use spandrel_model::amount::counted;
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::meaning::Role;

use super::calls::Calls;
use super::check::Check;
use super::findings::{Example, Fault, Findings};
use super::spans::{Examined, Facts, TraceSpans};
use super::strays::Strays;
use crate::analysis::spans::Table;
use crate::dto::Finding;
use crate::limits::{MAX_EXAMINED_SPANS, MAX_FINDINGS_OF_A_CHECK, SKEW_TOLERANCE_NANOS};

/// The state of an examination.
#[derive(Debug, Default)]
pub(super) struct Examination {
    findings: Findings,
    calls: Calls,
    strays: Strays,
    examined: u32,
    too_large: u32,
    cut: u32,
    /// Traces of failed spans alone, in which a span seems to be missing.
    doubtful: u32,
}

/// The result of an examination.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) examined_traces: u32,
    pub(super) findings: Vec<Finding>,
    /// Sentences about traces to which only some checks apply.
    pub(super) hints: Vec<String>,
    /// Reasons why findings may be missing.
    pub(super) gaps: Vec<String>,
}

/// The parent of a span.
#[derive(Clone, Copy)]
enum Parent<'a> {
    /// The span is a root.
    None,
    Missing,
    /// The span is its own ancestor.
    Cycle,
    Span(&'a Facts),
}

/// A span in the tree of its trace.
struct Placed<'a> {
    span: &'a Facts,
    parent: Parent<'a>,
    /// It or an ancestor has a link, or an ancestor is a producer, of another service or unknown.
    has_context: bool,
}

impl Examination {
    /// Examines a trace, all of whose stored spans were read.
    pub(super) fn add(&mut self, mut trace: TraceSpans) {
        if trace.is_too_large() {
            self.too_large += 1;
            return;
        }
        self.examined += 1;
        trace.table.place_untimed();
        let (trace, tree) = (&trace, Tree::of(&trace.table));
        for placed in &tree.spans {
            self.check_present(trace, placed);
        }
        // Only the first rejected span has a placeholder, and that has neither attributes nor links.
        if trace.is_cut {
            self.cut += 1;
            return;
        }
        // Only the failed spans of a refused request are stored, and nothing marks them.
        let may_lack_spans = trace.table.spans.iter().all(|span| span.is_error);
        let mut is_doubtful = false;
        for placed in &tree.spans {
            let span = placed.span;
            match tree.absence(placed) {
                Some(check) if may_lack_spans && depends_on_others(check, span) => {
                    is_doubtful = true;
                }
                Some(check) => {
                    let queue = (check == Check::UnlinkedConsumer).then_some(span.queue);
                    let peer = queue.map_or("", |queue| trace.table.queues.text(queue));
                    self.findings.add(&fault(check, trace, span, peer));
                }
                None => {}
            }
            if span.has_time()
                && (span.role == Role::Serve || span.own.handles || span.role.is_outgoing())
            {
                self.strays.add(trace, span);
            }
            match (span.role, placed.parent) {
                _ if !span.has_time() => {}
                // A root with a link has got the context, and begins a trace on purpose.
                (Role::Serve, Parent::None) if !span.own.has_link => {
                    self.calls.add_server(trace, span);
                }
                (Role::Call, _) if !may_lack_spans && !tree.parents.contains(&span.id) => {
                    self.calls.add_client(trace, span);
                }
                _ => {}
            }
        }
        self.doubtful += u32::from(is_doubtful);
    }

    /// Applies the checks that hold even if other spans of the trace were lost.
    fn check_present(&mut self, trace: &TraceSpans, placed: &Placed<'_>) {
        let span = placed.span;
        if trace.service(span).starts_with(UNKNOWN_SERVICE) {
            self.findings
                .add(&fault(Check::UnknownService, trace, span, ""));
        }
        if let Parent::Span(client) = placed.parent
            && let Some(nanos) = skew_nanos(client, span)
        {
            let caller = trace.service(client);
            self.findings.add(&Fault {
                skew_nanos: Some(nanos),
                ..fault(Check::ClockSkew, trace, span, caller)
            });
        }
    }

    pub(super) fn finish(mut self) -> Outcome {
        let are_calls_cut = self.calls.is_cut;
        self.strays.report(&mut self.findings);
        self.calls.pair(&mut self.findings);
        let traces = |count: u32| (count > 0).then(|| counted(count, "trace", "traces"));
        let hints = [
            traces(self.cut).map(|traces| {
                format!("{traces} that a limit has cut: checked only for unknown_service and clock_skew")
            }),
            traces(self.doubtful).map(|traces| {
                format!("{traces} with nothing but failed spans: missing spans are not reported, because a refused request leaves only its failed ones")
            }),
        ];
        let gaps = [
            traces(self.too_large).map(|traces| {
                format!("{traces} not examined, with over {MAX_EXAMINED_SPANS} spans or too many names of services and queues")
            }),
            are_calls_cut.then(|| {
                "too many calls to check all for broken_call: lower `limit`, or name a `service`".to_owned()
            }),
            self.findings.is_cut.then(|| {
                format!("only {MAX_FINDINGS_OF_A_CHECK} findings of each check are listed: name a `service`")
            }),
        ];
        Outcome {
            examined_traces: self.examined,
            findings: self.findings.into_sorted(),
            hints: hints.into_iter().flatten().collect(),
            gaps: gaps.into_iter().flatten().collect(),
        }
    }
}

/// The spans of a trace with their relations.
struct Tree<'a> {
    spans: Vec<Placed<'a>>,
    /// Ids of the spans with children. A span that was sent twice shares the children of its copy.
    parents: BTreeSet<u64>,
    /// Ids of the spans with a consumer inside them, which stands for their message.
    around_consumers: BTreeSet<u64>,
    /// It has no root, and all its top spans name the same parent.
    lacks_only_root: bool,
}

impl<'a> Tree<'a> {
    fn of(table: &'a Table<Examined>) -> Self {
        let nodes = table.tree();
        let span_of = |node| table.span(node);
        let tops = Vec::from_iter(nodes.iter().filter(|node| node.parent.is_none()));
        let mut tree = Self {
            spans: Vec::with_capacity(nodes.len()),
            parents: BTreeSet::new(),
            around_consumers: BTreeSet::new(),
            lacks_only_root: matches!(tops[..], [top] if span_of(top).is_none()),
        };
        // A parent precedes its children.
        let mut contexts = vec![true; nodes.len()];
        for (at, node) in nodes.iter().enumerate() {
            let Some(span) = span_of(node) else { continue };
            let parent = match node.parent {
                Some(parent) => span_of(&nodes[parent]).map_or(Parent::Missing, Parent::Span),
                None if node.is_cycle => Parent::Cycle,
                None => Parent::None,
            };
            contexts[at] = span.own.has_link
                || node.parent.is_some_and(|parent| contexts[parent])
                || brings_context(parent, span);
            tree.spans.push(Placed {
                span,
                parent,
                has_context: contexts[at],
            });
        }
        for Placed { span, parent, .. } in tree.spans.iter().rev() {
            let Parent::Span(parent) = parent else {
                continue;
            };
            tree.parents.insert(parent.id);
            let is_inside = parent.shares_service(span)
                && !parent.role.is_outgoing()
                && !span.own.has_remote_parent;
            let leads_to_consumer =
                span.role != Role::Serve && tree.around_consumers.contains(&span.id);
            if is_inside && (span.own.handles || leads_to_consumer) {
                tree.around_consumers.insert(parent.id);
            }
        }
        tree
    }

    /// The check that a span fails because its parent or its producer is absent.
    fn absence(&self, placed: &Placed<'_>) -> Option<Check> {
        let span = placed.span;
        let processes = span.own.needs_sender && !self.around_consumers.contains(&span.id);
        match placed.parent {
            Parent::Missing if self.lacks_only_root => Some(Check::MissingRoot),
            Parent::Missing => Some(Check::OrphanSpan),
            _ => (processes && !placed.has_context).then_some(Check::UnlinkedConsumer),
        }
    }
}

/// Whether the parent shows that a context came from elsewhere, or may have.
fn brings_context(parent: Parent<'_>, span: &Facts) -> bool {
    match parent {
        Parent::None => false,
        Parent::Missing | Parent::Cycle => true,
        Parent::Span(parent) => parent.role == Role::Send || !parent.shares_service(span),
    }
}

/// Whether lost spans alone can make a span fail a check of [`Tree::absence`].
fn depends_on_others(check: Check, span: &Facts) -> bool {
    check != Check::UnlinkedConsumer || span.role == Role::Receive
}

/// The distance from the middle of a call to that of its server span, if that starts outside of the call. A caller that
/// failed may have given up before the server began, and a one-way call does not wait for it.
fn skew_nanos(client: &Facts, server: &Facts) -> Option<i64> {
    let is_call = matches!(
        (client.role, server.role),
        (Role::Call | Role::Query, Role::Serve)
    ) && !client.shares_service(server)
        && client.has_time()
        && server.has_time();
    let is_early = client.start.saturating_sub(server.start) > SKEW_TOLERANCE_NANOS;
    let is_late = server.start.saturating_sub(client.end) > SKEW_TOLERANCE_NANOS;
    let middle = |span: &Facts| i64::try_from(span.start.midpoint(span.end)).unwrap_or(i64::MAX);
    (is_call && (is_early || is_late && !client.is_error && client.waits_for(server)))
        .then(|| middle(server) - middle(client))
}

fn fault<'a>(check: Check, trace: &'a TraceSpans, span: &Facts, peer: &'a str) -> Fault<'a> {
    Fault {
        check,
        service: trace.service(span),
        peer,
        example: Example {
            trace_id: trace.trace_id,
            span_id: span.id,
            other_trace_id: None,
        },
        skew_nanos: None,
    }
}
