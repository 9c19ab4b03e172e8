//! Finds the span in which the error that ended the request began. From the leaves up, each span passes one error on to
//! its parent: its own, or the one from below that explains it best.

use spandrel_model::ids::SpanId;
use spandrel_model::limits::MAX_SURVEYED_VALUE_BYTES;
use spandrel_model::meaning::{Failure, Role};

use super::clocks::{Aligned, ends_by};
use super::recovery::{Attempts, described};
use super::spans::{Facts, Spans};
use super::tree::Tree;
use crate::analysis::spans::beginning;
use crate::dto::FailedSpan;
use crate::limits::CALL_TOLERANCE_NANOS;

/// An error on its way up the tree.
#[derive(Clone, Copy)]
pub(crate) struct Cause<'a> {
    pub(crate) failure: &'a Failure,
    pub(super) node: usize,
    span: &'a Facts,
    times: (i64, i64),
    reach: Reach,
    /// The highest failed span that has passed it on.
    carrier: &'a Facts,
    /// The latest start of a successful call below the carrier, which has failed all the same.
    carried_call: i64,
    /// No error or exception lies below it.
    pub(crate) is_lowest: bool,
}

/// The better an error explains the failure of a span above it, the greater is its reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Recovered,
    /// A queue, or a server that did not fail, lies between them.
    Contained,
    /// It only repeats the code of the response, as the span that sends it does.
    Echo,
    Open,
}

impl Facts {
    /// Whether internal work has failed with nothing but the code of a response.
    pub(crate) fn is_echo(&self) -> bool {
        let failure = self.own.failure.as_deref();
        self.role == Role::Work && failure.is_some_and(|it| it.code.is_some() && !it.has_words())
    }
}

impl Spans {
    /// The span by which the outline names the failure.
    pub(crate) fn first_failure(&self) -> Option<(FailedSpan, Cause<'_>)> {
        let tree = Tree::new(&self.table);
        self.failures(&tree, &Aligned::new(&tree, &self.table.spans))
            .0
    }

    /// Whether the root has failed, if there is one.
    pub(crate) fn has_failed_root(&self) -> Option<bool> {
        let roots = self.table.spans.iter().filter(|span| span.parent_id == 0);
        roots.map(|span| span.is_error).max()
    }

    /// That span, and the attempts if there is any error.
    pub(super) fn failures(
        &self,
        tree: &Tree,
        aligned: &Aligned,
    ) -> (Option<(FailedSpan, Cause<'_>)>, Attempts) {
        let spans = &self.table.spans;
        if !spans.iter().any(|span| span.is_error) {
            return (None, Attempts::default());
        }
        let attempts = Attempts::of(tree, spans, aligned);
        let cause = cause(tree, spans, aligned, &attempts.recovered);
        (cause.map(|cause| (cause.named(self), cause)), attempts)
    }
}

/// The failure of each node. A mere exception is one if the failed span above it, in the same request, gives no reason.
fn failures_of<'a>(tree: &Tree, spans: &'a [Facts]) -> Vec<Option<&'a Failure>> {
    let mut wordless: Vec<Option<&Facts>> = vec![None; tree.nodes.len()];
    let failures = tree.nodes.iter().enumerate().map(|(at, node)| {
        let span = tree.span(spans, at)?;
        if let Some(failure) = span.own.failure.as_deref() {
            wordless[at] = (!failure.has_words() && !span.role.is_outgoing()).then_some(span);
            return Some(failure);
        }
        let is_around = |above: &&Facts| {
            above.shares_service(span) && matches!(span.role, Role::Work | Role::Serve)
        };
        wordless[at] = wordless[node.parent?].filter(is_around);
        wordless[at].and(span.own.exception.as_deref())
    });
    failures.collect()
}

fn cause<'a>(
    tree: &Tree,
    spans: &'a [Facts],
    aligned: &Aligned,
    attempts: &[Option<u32>],
) -> Option<Cause<'a>> {
    let failures = failures_of(tree, spans);
    let failure = |at: usize| failures[at];
    // Each node gets the nearest failure above it, and the roots share a further place.
    let top = tree.nodes.len();
    let mut above: Vec<Option<&Failure>> = Vec::with_capacity(top);
    for node in &tree.nodes {
        above.push(
            node.parent
                .and_then(|parent| failure(parent).or(above[parent])),
        );
    }
    let mut causes: Vec<Option<Cause>> = vec![None; top + 1];
    let mut has_any_below = vec![false; top + 1];
    let mut last_good_call = vec![i64::MIN; top + 1];
    for (at, node) in tree.nodes.iter().enumerate().rev() {
        let (parent, times) = (node.parent.unwrap_or(top), aligned.times(tree, at));
        let mut cause = causes[at];
        let mut is_contained = !tree.is_awaited(spans, at);
        match (tree.span(spans, at), failure(at)) {
            (Some(span), Some(failure)) => {
                let reach = match attempts[at] {
                    Some(_) => Reach::Recovered,
                    None if span.is_echo() => Reach::Echo,
                    None => Reach::Open,
                };
                let own = Cause {
                    failure,
                    node: at,
                    span,
                    times,
                    reach,
                    carrier: span,
                    carried_call: last_good_call[at],
                    is_lowest: !has_any_below[at],
                };
                cause = cause
                    .filter(|below| below.explains(&own, last_good_call[at]))
                    .map(|below| Cause {
                        carrier: span,
                        carried_call: last_good_call[at],
                        ..below
                    })
                    .or(Some(own));
            }
            (Some(span), None) if span.role.is_outgoing() => last_good_call[at] = times.0,
            (Some(span), None) => {
                is_contained |= span.role == Role::Serve && span.own.answers_well != Some(false)
            }
            (None, _) => {}
        }
        last_good_call[parent] = last_good_call[parent].max(last_good_call[at]);
        has_any_below[parent] |= has_any_below[at]
            || tree
                .span(spans, at)
                .is_some_and(|span| span.is_error || span.own.exception.is_some());
        let Some(mut cause) = cause else { continue };
        if is_contained {
            cause.reach = cause.reach.min(Reach::Contained);
        }
        causes[parent] =
            Some(causes[parent].map_or(cause, |other| cause.or_better(other, above[at])));
    }
    causes[top]
}

impl Cause<'_> {
    pub(crate) fn is_recovered(&self) -> bool {
        self.reach == Reach::Recovered
    }

    /// Whether its span has the status `error`.
    pub(crate) fn is_marked(&self) -> bool {
        self.span.is_error
    }

    /// Whether a failed ancestor has only passed this error on. `last_good_call` is the latest start of a successful call
    /// below that ancestor.
    fn explains(&self, above: &Self, last_good_call: i64) -> bool {
        let has_gone_on = last_good_call > self.carried_call && ends_by(self.times, last_good_call);
        let is_silent = !self.failure.has_words() && self.failure.code.is_none();
        let carried = self.carrier.own.failure.as_deref();
        // Some libraries let a server fail that answers 404.
        let is_refusal = self.failure.is_refusal() || carried.is_some_and(Failure::is_refusal);
        let has_own_exception = !above.failure.exception_type.text.is_empty()
            && above.span.shares_service(self.carrier)
            && (is_silent || is_refusal || has_gone_on);
        let has_given_up = above.span.role == Role::Call
            && above.failure.has_words()
            && self.times.1.saturating_sub(above.times.1) > CALL_TOLERANCE_NANOS.cast_signed();
        let carried = carried.map(|failure| Self { failure, ..*self });
        let is_quoted = carried
            .iter()
            .chain([self])
            .any(|it| it.is_quoted_by(above.failure));
        let was_handled = !self.carrier.is_error && !self.span.is_error && has_gone_on;
        let is_mere_echo = self.is_recovered() && self.span.is_echo();
        !has_given_up
            && !was_handled
            && !is_mere_echo
            && (is_quoted && !self.is_recovered()
                || self.reach >= above.reach && !has_own_exception)
    }

    fn is_quoted_by(&self, above: &Failure) -> bool {
        let Failure {
            message,
            exception_type,
            code,
            ..
        } = self.failure;
        let code = code
            .as_ref()
            .filter(|_| self.reach != Reach::Echo)
            .map_or("", |code| &code.sent.text);
        let quoted = beginning(&above.message.text, MAX_SURVEYED_VALUE_BYTES);
        let texts = [beginning(&message.text, MAX_SURVEYED_VALUE_BYTES / 2), code];
        // Shorter texts occur by chance.
        texts
            .iter()
            .any(|text| text.len() > 2 && quoted.contains(text))
            || message.text.is_empty()
                && self.failure.has_words()
                && exception_type.text == above.exception_type.text
    }

    /// Chooses between the errors of two siblings. Of simultaneous ones the first has often caused the other. If one began
    /// after the other, the request has outlived the first.
    fn or_better(self, other: Self, above: Option<&Failure>) -> Self {
        let (first, last) = if self.times.1 <= other.times.1 {
            (self, other)
        } else {
            (other, self)
        };
        let rank = |cause: &Self| {
            (
                cause.reach,
                above.is_some_and(|above| cause.is_quoted_by(above)),
            )
        };
        let has_gone_on =
            above.is_some() && last.reach == Reach::Open && ends_by(first.times, last.times.0);
        if (rank(&last), has_gone_on) > (rank(&first), false) {
            last
        } else {
            first
        }
    }

    fn named(&self, spans: &Spans) -> FailedSpan {
        FailedSpan {
            span_id: SpanId(self.span.id.to_be_bytes()).to_string(),
            kind: self.span.kind as u8,
            service: spans.table.services.text(self.span.service).to_owned(),
            operation: spans.names.text(self.span.own.name).to_owned(),
            message: self.failure.message.text.clone(),
            exception_type: self.failure.exception_type.text.clone(),
            description: described(self.failure, self.is_recovered()),
        }
    }
}
