//! Evaluates a predicate on rows, or on a single message.

use super::compare::Scalar;
use super::expression::is_true;
use super::fields::nanos;
use super::messages::{MessageRows, span_id};
use super::prepare::{Node, Preparation};
use super::probe::{Message, Probe};
use super::rows::{Evidence, RowsError, SpanRows, set_rows};
use crate::otlp::RawContext;
use crate::predicate::{Comparison, Predicate};
use crate::query::{Field, Value};
use crate::stop;

/// A [`Predicate`], prepared once for many spans.
#[derive(Debug, Clone)]
pub struct Condition {
    root: Node,
    probes: Vec<Probe>,
}

/// A resource and a scope, with the probes of one condition that they pass.
#[derive(Debug, Clone)]
pub struct ContextMatch<'a> {
    context: RawContext<'a>,
    passes: Vec<bool>,
}

impl Condition {
    /// Prepares a predicate.
    #[must_use]
    pub fn new(predicate: &Predicate) -> Self {
        let mut preparation = Preparation::default();
        Self {
            root: preparation.node(predicate),
            probes: preparation.probes,
        }
    }

    /// For each row, whether its span meets the condition.
    ///
    /// # Errors
    /// When the source cannot supply what the condition reads.
    pub fn rows(&self, rows: &mut dyn SpanRows) -> Result<Vec<bool>, RowsError> {
        let all = vec![true; rows.len()];
        self.rows_among(rows, all)
    }

    /// Like [`Self::rows`], but false for the rows that are not set in `wanted`.
    ///
    /// # Errors
    /// As [`Self::rows`].
    pub fn rows_among(
        &self,
        rows: &mut dyn SpanRows,
        mut wanted: Vec<bool>,
    ) -> Result<Vec<bool>, RowsError> {
        wanted.resize(rows.len(), false);
        let mut run = Run {
            probes: &self.probes,
            absent: vec![false; self.probes.len()],
            rows,
        };
        if run.may_hold(&self.root, Evidence::Keys)?
            && run.may_hold(&self.root, Evidence::Values)?
        {
            run.narrow(&self.root, &mut wanted)?;
        } else {
            wanted.fill(false);
        }
        Ok(wanted)
    }

    /// Evaluates a context, once for all calls of [`Self::match_span`] with its spans.
    #[must_use]
    pub fn match_context<'a>(&self, context: &RawContext<'a>) -> ContextMatch<'a> {
        let probes = self.probes.iter();
        ContextMatch {
            context: *context,
            passes: probes.map(|probe| probe.passes_context(context)).collect(),
        }
    }

    /// Whether one `Span` message meets the condition; for callers that stop at the first match of a trace.
    ///
    /// # Errors
    /// When the condition reads a field that needs the trace.
    pub fn match_span(&self, span: &[u8], context: &ContextMatch<'_>) -> Result<bool, RowsError> {
        stop::check();
        let mut may_pass = |number: usize| {
            Ok(context.passes(number) || self.probe(number, |probe| probe.may_pass_span(span)))
        };
        Ok(may_hold(&self.root, &mut may_pass)?
            && self.holds(&self.root, &Message::new(span), context)?)
    }

    fn probe(&self, number: usize, passes: impl FnOnce(&Probe) -> bool) -> bool {
        self.probes.get(number).is_some_and(passes)
    }

    fn holds(
        &self,
        node: &Node,
        span: &Message<'_>,
        context: &ContextMatch<'_>,
    ) -> Result<bool, RowsError> {
        let holds = |part: &Node| self.holds(part, span, context);
        let duration = || span.head().end.saturating_sub(span.head().start);
        Ok(match node {
            Node::All(parts) => !any_is(false, parts, holds)?,
            Node::Any(parts) => any_is(true, parts, holds)?,
            Node::Not(part) => !holds(part)?,
            Node::Guarded(_, part) => holds(part)?,
            Node::Probe(number) => {
                context.passes(*number) || self.probe(*number, |probe| probe.passes_message(span))
            }
            Node::Duration(min, max) => (*min..=*max).contains(&duration()),
            Node::DurationIs(comparison, value) => duration_is(duration(), *comparison, value),
            Node::SpanId(id) => span_id(span.head().span_id) == *id,
            Node::ParentId(id) => span_id(span.head().parent_id) == *id,
            Node::Column(..) | Node::Computed(_) => {
                let mut row = MessageRows::default();
                row.push(&context.context, span.bytes);
                of_columns(node, &mut row)?.contains(&true)
            }
        })
    }
}

impl ContextMatch<'_> {
    fn passes(&self, probe: usize) -> bool {
        self.passes.get(probe) == Some(&true)
    }
}

/// Whether a part has this answer. The parts after it are not evaluated.
fn any_is(
    answer: bool,
    parts: &[Node],
    mut evaluate: impl FnMut(&Node) -> Result<bool, RowsError>,
) -> Result<bool, RowsError> {
    for part in parts {
        if evaluate(part)? == answer {
            return Ok(true);
        }
    }
    Ok(false)
}

/// False when a node cannot hold, given the probes that may pass.
fn may_hold(
    node: &Node,
    may_pass: &mut impl FnMut(usize) -> Result<bool, RowsError>,
) -> Result<bool, RowsError> {
    match node {
        Node::All(parts) => Ok(!any_is(false, parts, |part| may_hold(part, may_pass))?),
        Node::Any(parts) => any_is(true, parts, |part| may_hold(part, may_pass)),
        Node::Probe(number) | Node::Guarded(number, _) => may_pass(*number),
        _ => Ok(true),
    }
}

fn duration_is(duration: u64, comparison: Comparison, value: &Value) -> bool {
    let duration = Scalar::Int(nanos(duration));
    Scalar::of(value).is_some_and(|value| duration.compares(comparison, value))
}

/// The rows that meet a node which reads whole columns.
fn of_columns(node: &Node, rows: &mut dyn SpanRows) -> Result<Vec<bool>, RowsError> {
    Ok(match node {
        // Each event is checked alone.
        Node::Column(field @ Field::EventTimeSinceStart, check) => {
            rows.column(field)?.passing(|value| match value {
                Value::List(times) => times.iter().any(|time| check.admits(time)),
                time => check.admits(time),
            })
        }
        Node::Column(field, check) => rows.column(field)?.passing(|value| check.admits(value)),
        Node::Computed(expression) => expression.column(rows)?.passing(is_true),
        _ => vec![false; rows.len()],
    })
}

/// One evaluation on the rows of a source.
struct Run<'a> {
    probes: &'a [Probe],
    /// The probes that no row passes.
    absent: Vec<bool>,
    rows: &'a mut dyn SpanRows,
}

impl Run<'_> {
    fn may_hold(&mut self, node: &Node, evidence: Evidence) -> Result<bool, RowsError> {
        may_hold(node, &mut |number| {
            let (Some(probe), Some(absent)) =
                (self.probes.get(number), self.absent.get_mut(number))
            else {
                return Ok(false);
            };
            stop::check();
            *absent = *absent || !self.rows.may_pass(probe, evidence)?;
            Ok(!*absent)
        })
    }

    /// Clears the rows that do not meet a node.
    fn narrow(&mut self, node: &Node, rows: &mut [bool]) -> Result<(), RowsError> {
        stop::check();
        if !rows.contains(&true) {
            return Ok(());
        }
        match node {
            Node::All(parts) => parts.iter().try_for_each(|part| self.narrow(part, rows))?,
            Node::Any(parts) => {
                let mut open = rows.to_vec();
                for part in parts {
                    self.exclude(part, &mut open)?;
                }
                keep(rows, open.iter().map(|is_open| !is_open));
            }
            Node::Not(part) => self.exclude(part, rows)?,
            Node::Probe(number) | Node::Guarded(number, _)
                if self.absent.get(*number) == Some(&true) =>
            {
                rows.fill(false);
            }
            Node::Guarded(_, part) => self.narrow(part, rows)?,
            Node::Probe(number) => {
                if let Some(probe) = self.probes.get(*number) {
                    let passing = self.rows.passing(probe, rows)?;
                    keep(rows, passing.into_iter());
                }
            }
            Node::Duration(min, max) => {
                self.keep_durations(rows, |duration| (*min..=*max).contains(&duration))?;
            }
            Node::DurationIs(comparison, value) => {
                self.keep_durations(rows, |duration| duration_is(duration, *comparison, value))?;
            }
            Node::SpanId(id) => keep(rows, self.rows.span_ids()?.iter().map(|one| one == id)),
            Node::ParentId(id) if id.is_zero() => keep(rows, self.rows.roots()?.into_iter()),
            Node::ParentId(id) => keep(rows, self.rows.parent_ids()?.iter().map(|one| one == id)),
            Node::Column(..) | Node::Computed(_) => {
                keep(rows, of_columns(node, self.rows)?.into_iter());
            }
        }
        Ok(())
    }

    /// Clears the rows that meet a node.
    fn exclude(&mut self, node: &Node, rows: &mut [bool]) -> Result<(), RowsError> {
        if !self.may_hold(node, Evidence::Keys)? {
            return Ok(());
        }
        let mut meeting = rows.to_vec();
        self.narrow(node, &mut meeting)?;
        keep(rows, meeting.iter().map(|meets| !meets));
        Ok(())
    }

    fn keep_durations(
        &mut self,
        rows: &mut [bool],
        passes: impl Fn(u64) -> bool,
    ) -> Result<(), RowsError> {
        let wanted = set_rows(rows);
        for (row, duration) in wanted.iter().zip(self.rows.durations_of(&wanted)?) {
            if let Some(is_kept) = rows.get_mut(*row as usize) {
                *is_kept = passes(duration);
            }
        }
        Ok(())
    }
}

fn keep(rows: &mut [bool], passing: impl Iterator<Item = bool>) {
    for (row, passes) in rows.iter_mut().zip(passing) {
        *row &= passes;
    }
}
