//! Applies the checks to one trace after the other, and keeps only their findings and the loose ends of calls.

use std::collections::BTreeSet;

use spandrel_model::amount::counted;
use spandrel_model::batch::SpanKind;
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::span_tree::{Subject, TreeNode, TreeSpan, span_tree};

use super::calls::Calls;
use super::check::Check;
use super::findings::{Example, Fault, Findings};
use super::spans::{Facts, TraceSpans};
use crate::dto::Finding;
use crate::limits::{MAX_EXAMINED_SPANS, MAX_FINDINGS_OF_A_CHECK, SKEW_TOLERANCE_NANOS};

/// The state of an examination.
#[derive(Debug, Default)]
pub(super) struct Examination {
    findings: Findings,
    calls: Calls,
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
    pub(super) fn add(&mut self, trace: &TraceSpans) {
        if trace.is_too_large {
            self.too_large += 1;
            return;
        }
        self.examined += 1;
        let tree = Tree::of(&trace.facts);
        for placed in &tree.spans {
            self.check_present(trace, placed);
        }
        // Only the first rejected span has a placeholder, and that has neither attributes nor links.
        if trace.is_cut {
            self.cut += 1;
            return;
        }
        // Only the failed spans of a refused request are stored, and nothing marks them.
        let may_lack_spans = trace.facts.iter().all(|span| span.has_failed);
        let mut is_doubtful = false;
        for placed in &tree.spans {
            let span = placed.span;
            match tree.absence(placed) {
                Some(check) if may_lack_spans && depends_on_others(check, span) => {
                    is_doubtful = true;
                }
                Some(check) => {
                    let queue = (check == Check::UnlinkedConsumer).then_some(span.queue);
                    let peer = queue.map_or("", |queue| trace.names.text(queue));
                    self.findings.add(&fault(check, trace, span, peer));
                }
                None => {}
            }
            match (span.kind, placed.parent) {
                _ if !span.has_time() => {}
                // A root with a link has got the context, and begins a trace on purpose.
                (SpanKind::Server, Parent::None) if !span.has_link => {
                    self.calls.add_server(trace, span);
                }
                (SpanKind::Client, _) if !may_lack_spans && !tree.parents.contains(&span.id) => {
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
        if trace.names.text(span.service).starts_with(UNKNOWN_SERVICE) {
            self.findings
                .add(&fault(Check::UnknownService, trace, span, ""));
        }
        if let Parent::Span(client) = placed.parent
            && let Some(nanos) = skew_nanos(client, span)
        {
            let caller = trace.names.text(client.service);
            self.findings.add(&Fault {
                skew_nanos: Some(nanos),
                ..fault(Check::ClockSkew, trace, span, caller)
            });
        }
    }

    pub(super) fn finish(mut self) -> Outcome {
        let are_calls_cut = self.calls.is_cut;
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
    /// Ids of the spans with a consumer as a child.
    parents_of_consumers: BTreeSet<u64>,
    /// It has no root, and all its top spans name the same parent.
    lacks_only_root: bool,
}

impl<'a> Tree<'a> {
    fn of(facts: &'a [Facts]) -> Self {
        let nodes = span_tree(&Vec::from_iter(facts.iter().map(tree_span)));
        let span_of = |node: &TreeNode| match node.subject {
            Subject::Span(at) => facts.get(at),
            Subject::Missing(_) => None,
        };
        let tops = Vec::from_iter(nodes.iter().filter(|node| node.parent.is_none()));
        let mut tree = Self {
            spans: Vec::with_capacity(facts.len()),
            parents: BTreeSet::new(),
            parents_of_consumers: BTreeSet::new(),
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
            contexts[at] = span.has_link
                || node.parent.is_some_and(|parent| contexts[parent])
                || brings_context(parent, span);
            tree.place(Placed {
                span,
                parent,
                has_context: contexts[at],
            });
        }
        tree
    }

    fn place(&mut self, placed: Placed<'a>) {
        if let Parent::Span(parent) = placed.parent {
            self.parents.insert(parent.id);
            if placed.span.kind == SpanKind::Consumer {
                self.parents_of_consumers.insert(parent.id);
            }
        }
        self.spans.push(placed);
    }

    /// The check that a span fails because its parent or its producer is absent.
    fn absence(&self, placed: &Placed<'_>) -> Option<Check> {
        let span = placed.span;
        let processes = span.kind == SpanKind::Consumer
            && !span.is_poll
            && !self.parents_of_consumers.contains(&span.id);
        match placed.parent {
            Parent::Missing if self.lacks_only_root => Some(Check::MissingRoot),
            Parent::Missing => Some(Check::OrphanSpan),
            _ => (processes && !placed.has_context).then_some(Check::UnlinkedConsumer),
        }
    }
}

fn tree_span(span: &Facts) -> TreeSpan {
    TreeSpan {
        id: span.id,
        parent_id: span.parent_id,
        start: span.start,
        service: span.service,
        kind: span.kind,
    }
}

/// Whether the parent shows that a context came from elsewhere, or may have.
fn brings_context(parent: Parent<'_>, span: &Facts) -> bool {
    match parent {
        Parent::None => false,
        Parent::Missing | Parent::Cycle => true,
        Parent::Span(parent) => parent.kind == SpanKind::Producer || parent.service != span.service,
    }
}

/// Whether lost spans alone can make a span fail a check of [`Tree::absence`].
fn depends_on_others(check: Check, span: &Facts) -> bool {
    check != Check::UnlinkedConsumer || span.is_receive
}

/// The distance from the middle of a call to that of its server span, if that starts outside of the call. A caller that
/// failed may have given up before the server began.
fn skew_nanos(client: &Facts, server: &Facts) -> Option<i64> {
    let is_call = (client.kind, server.kind) == (SpanKind::Client, SpanKind::Server)
        && client.service != server.service
        && client.has_time()
        && server.has_time();
    let is_early = client.start.saturating_sub(server.start) > SKEW_TOLERANCE_NANOS;
    let is_late = server.start.saturating_sub(client.end) > SKEW_TOLERANCE_NANOS;
    let middle = |span: &Facts| i64::try_from(span.start.midpoint(span.end)).unwrap_or(i64::MAX);
    (is_call && (is_early || is_late && !client.has_failed))
        .then(|| middle(server) - middle(client))
}

fn fault<'a>(check: Check, trace: &'a TraceSpans, span: &Facts, peer: &'a str) -> Fault<'a> {
    Fault {
        check,
        service: trace.names.text(span.service),
        peer,
        example: Example {
            trace_id: trace.trace_id,
            span_id: span.id,
            other_trace_id: None,
        },
        skew_nanos: None,
    }
}
