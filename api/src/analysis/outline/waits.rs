//! Divides a trace into requests, and says how long each has waited for each span. A request begins at a root, at a
//! consumer, and at work that goes on after its caller has ended.

use spandrel_model::meaning::Role;

use super::clocks::Aligned;
use super::critical_path::paths_from;
use super::own_time::own_nanos;
use super::recovery::Turn;
use super::spans::{Facts, Spans};
use super::tree::{Node, Tree};
use crate::limits::TIME_TOLERANCE_NANOS;

/// A child may outlast its parent by one of so many parts of its duration.
const OVERHANG_PARTS: i64 = 10;
/// The most ancestors that are tried for a span that outlasts its parent.
const MOST_CLIMBED: usize = 64;

/// A span among [`Waits`]. Its times are nanoseconds after the start of the trace, by aligned clocks.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) span: &'a Facts,
    /// The number of spans that were added before it.
    pub(crate) index: usize,
    pub(crate) service: &'a str,
    pub(crate) name: &'a str,
    pub(crate) parent: Option<usize>,
    /// The ancestor that waits for it; `None` if it begins a request.
    pub(crate) waiter: Option<usize>,
    /// The step that has begun its request.
    pub(crate) request: usize,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) own_nanos: i64,
    /// The share of its own time that its request has waited for.
    pub(crate) waited: f64,
    /// The outline names it as the error that ended the request.
    pub(crate) is_fatal: bool,
    /// Its place among several attempts at the same call.
    pub(crate) attempt: Option<Turn>,
}

/// The spans of a trace. Parents precede their children.
pub(crate) struct Waits<'a> {
    pub(crate) steps: Vec<Step<'a>>,
    /// A limit has rejected some of its spans.
    pub(crate) is_cut: bool,
    spans: &'a [Facts],
    /// A node for each step, below its waiter.
    tree: Tree,
    aligned: Aligned,
}

impl Step<'_> {
    pub(crate) fn nanos(&self) -> i64 {
        self.end.saturating_sub(self.start)
    }

    /// Between services that may be an error of their clocks.
    fn outlasts(&self, above: &Self) -> bool {
        let tolerance = TIME_TOLERANCE_NANOS.max(self.nanos() / OVERHANG_PARTS);
        self.span.shares_service(above.span) && self.end.saturating_sub(above.end) > tolerance
    }
}

impl Spans {
    pub(crate) fn waits(&self) -> Waits<'_> {
        let (spans, sent) = (&self.table.spans[..], Tree::new(&self.table));
        let clocks = Aligned::new(&sent, spans);
        let (failure, attempts) = self.failures(&sent, &clocks);
        let fatal = failure.filter(|(_, cause)| !cause.is_recovered());
        let mut waits = Waits {
            steps: Vec::with_capacity(spans.len()),
            is_cut: !self.cuts.names().is_empty(),
            spans,
            tree: Tree {
                nodes: Vec::new(),
                callees: Vec::new(),
                start: sent.start,
            },
            aligned: Aligned { shifts: Vec::new() },
        };
        let mut numbers = vec![None; sent.nodes.len()];
        for (at, node) in sent.nodes.iter().enumerate() {
            let Some(span) = sent.span(spans, at) else {
                continue;
            };
            let (start, end) = clocks.times(&sent, at);
            let mut step = Step {
                span,
                index: span.own.index,
                service: self.table.services.text(span.service),
                name: self.names.text(span.own.name),
                parent: node.parent.and_then(|parent| numbers[parent]),
                waiter: None,
                request: waits.steps.len(),
                start,
                end,
                own_nanos: 0,
                waited: 1.0,
                attempt: attempts.turns.get(&at).copied(),
                is_fatal: fatal.as_ref().is_some_and(|(_, cause)| cause.node == at),
            };
            if let Some(parent) = step.parent.filter(|_| sent.is_awaited(spans, at)) {
                waits.attach(&mut step, parent);
            }
            numbers[at] = Some(waits.steps.len());
            waits.tree.nodes.push(Node {
                parent: step.waiter,
                ..*node
            });
            waits.aligned.shifts.push(clocks.shifts[at]);
            waits.steps.push(step);
        }
        waits.share_time();
        waits
    }
}

impl Waits<'_> {
    /// The time that the critical paths of these steps attribute to each step. For each path it adds up to the duration.
    pub(crate) fn critical_nanos(&self, tops: impl Iterator<Item = usize>) -> Vec<i64> {
        let mut nanos = vec![0_i64; self.steps.len()];
        for piece in paths_from(tops, &self.tree, self.spans, &self.aligned) {
            nanos[piece.node] =
                nanos[piece.node].saturating_add(piece.to.saturating_sub(piece.from));
        }
        nanos
    }

    /// Finds the waiter of a step. The span of a middleware or a callback may end before its children do.
    fn attach(&self, step: &mut Step<'_>, parent: usize) {
        let further = |at: &usize| {
            let above = &self.steps[*at];
            above
                .waiter
                .filter(|_| step.outlasts(above) && above.span.role != Role::Serve)
        };
        let waiter = std::iter::successors(Some(parent), further)
            .take(MOST_CLIMBED)
            .last()
            .unwrap_or(parent);
        let above = &self.steps[waiter];
        if !step.outlasts(above) || step.span.is_error || above.span.is_error {
            (step.waiter, step.request, step.waited) = (Some(waiter), above.request, above.waited);
        } else if above.span.role == Role::Serve {
            // The server may have waited until it gave up.
            step.waited = share(above.end.saturating_sub(step.start), step.nanos());
        }
    }

    fn share_time(&mut self) {
        let mut own = own_nanos(&self.tree, &self.aligned);
        // Aligning may have moved calls onto each other that ran in turn.
        let mut apart = Vec::from_iter(self.steps.iter().map(Step::nanos));
        let awaited = || {
            self.steps
                .iter()
                .enumerate()
                .filter_map(|(at, step)| Some((at, step.waiter?)))
        };
        for (at, waiter) in awaited() {
            apart[waiter] = apart[waiter].saturating_sub(self.steps[at].nanos()).max(0);
        }
        for (_, waiter) in awaited()
            .filter(|(at, waiter)| self.aligned.shifts[*at] != self.aligned.shifts[*waiter])
        {
            own[waiter] = apart[waiter];
        }
        let critical =
            self.critical_nanos((0..own.len()).filter(|at| self.steps[*at].waiter.is_none()));
        for (at, step) in self.steps.iter_mut().enumerate() {
            step.own_nanos = own[at];
            step.waited *= share(critical[at], own[at]);
        }
    }
}

fn share(part: i64, whole: i64) -> f64 {
    (part as f64 / whole.max(1) as f64).clamp(0.0, 1.0)
}
