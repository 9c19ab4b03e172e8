//! The aggregate call tree of an operation.

use std::collections::BTreeMap;

use spandrel_model::template::Template;

use super::super::ExplainRequest;
use super::super::causes::short;
use super::super::changes::Change;
use super::super::measure::{Measured, ms};
use super::super::places::{PlaceId, Places};
use super::super::record::{Measure, Record};
use super::add;
use crate::analysis::outline::Merged;
use crate::analysis::spans::Name;
use crate::dto::{CallFigures, CallRow};
use crate::limits::MAX_CALL_ROWS;

/// The bytes of a node, also while rows are made of it.
const NODE_BYTES: usize = 256;
/// The places of the figures among [`Sums`].
const CALLS: usize = 0;
const TOTAL: usize = 2;
const CRITICAL: usize = 3;

/// Calls, errors, total time and time on the critical path.
type Sums = [f64; 4];
/// A place, and for the gap before it the calling service.
type Label = (PlaceId, Option<Name>);

/// The trees of all root operations, or of the places of the requested one.
#[derive(Default)]
pub(in super::super) struct CallTree {
    operation: Option<Template>,
    service: Option<String>,
    merged: Merged<Label>,
    /// The trace, the node and their sums. The weights of traces are known only at the end.
    parts: Vec<(usize, usize, Sums)>,
}

impl CallTree {
    pub(in super::super) fn new(request: &ExplainRequest) -> Self {
        Self {
            operation: request.operation.as_deref().map(Template::of),
            service: request.service.clone(),
            ..Self::default()
        }
    }

    pub(in super::super) fn bytes(&self) -> usize {
        size_of_val(&self.parts[..]) + self.merged.labels.len() * NODE_BYTES
    }

    /// Returns for each span whether it is in a tree.
    pub(in super::super) fn add(
        &mut self,
        number: usize,
        trace: &Measured<'_>,
        places: &Places,
    ) -> Vec<bool> {
        let steps = &trace.waits.steps;
        let (mut nodes, mut tops) = (vec![None; steps.len()], Vec::new());
        for (at, step) in steps.iter().enumerate() {
            let (parent, place) = (
                step.parent.and_then(|parent| nodes[parent]),
                trace.contexts[at].place,
            );
            let is_named = |name: &Template| {
                places[place].template == *name
                    && self.service.as_ref().is_none_or(|it| it == step.service)
            };
            if parent.is_some() || self.operation.as_ref().map_or(at == trace.root, is_named) {
                tops.extend(parent.is_none().then_some(at));
                nodes[at] = Some(self.merged.add(parent, (place, None), step.start));
            }
        }
        let (critical, mut sums) = (
            trace.waits.critical_nanos(tops.into_iter()),
            BTreeMap::<usize, Sums>::new(),
        );
        for (at, node) in nodes
            .iter()
            .enumerate()
            .filter_map(|(at, node)| Some((at, (*node)?)))
        {
            let mut own = [
                1.0,
                f64::from(steps[at].span.is_error),
                ms(steps[at].nanos()),
                ms(critical[at]),
            ];
            if let Some(server) = trace.contexts[at].server {
                let label = (
                    trace.contexts[server].place,
                    Some(places[trace.contexts[at].place].service),
                );
                let gap = [
                    1.0,
                    0.0,
                    trace.gap_ms(at),
                    std::mem::take(&mut own[CRITICAL]),
                ];
                add(
                    sums.entry(self.merged.add(Some(node), label, i64::MIN))
                        .or_default(),
                    gap,
                    1.0,
                );
            }
            add(sums.entry(node).or_default(), own, 1.0);
        }
        self.parts
            .extend(sums.into_iter().map(|(node, sums)| (number, node, sums)));
        nodes.iter().map(Option::is_some).collect()
    }

    /// The rows of the requested operation, or else of this root, and whether some were left out.
    pub(in super::super) fn rows(
        &self,
        record: &Record,
        root: Option<PlaceId>,
        causes: &[Change],
    ) -> (Vec<CallRow>, bool) {
        let Merged {
            parents, labels, ..
        } = &self.merged;
        let mut sums = vec![[Sums::default(); 2]; labels.len()];
        for &(trace, node, own) in &self.parts {
            add(
                &mut sums[node][record.traces[trace].planned.side],
                own,
                record.traces[trace].sent,
            );
        }
        let time = |node: usize| sums[node][0][TOTAL] + sums[node][1][TOTAL];
        let tops = (0..labels.len()).filter(|node| {
            parents[*node].is_none() && (self.operation.is_some() || Some(labels[*node].0) == root)
        });
        let Some(top) = tops.max_by(|one, other| time(*one).total_cmp(&time(*other))) else {
            return (Vec::new(), false);
        };
        let from_top = self.merged.rows().skip_while(|(node, _)| *node != top);
        let mut rows =
            Vec::from_iter(from_top.take_while(|(node, depth)| *node == top || *depth > 0));
        let is_cause = |node: usize| causes.iter().any(|cause| self.shows(node, cause));
        let is_cut = rows.len() > MAX_CALL_ROWS;
        if is_cut {
            let worth = (0..labels.len()).map(|node| {
                if is_cause(node) {
                    f64::INFINITY
                } else {
                    time(node)
                }
            });
            self.prune(&mut rows, worth.collect(), &mut sums);
        }
        let rows = rows.into_iter().map(|(node, depth)| {
            let (places, (place, caller)) = (&record.places, labels[node]);
            let [before, after] = [0, 1].map(|side| {
                let [calls, errors, total_ms, critical_ms] =
                    sums[node][side].map(|sum| short(sum / sums[top][side][CALLS]));
                (sums[node][side][CALLS] > 0.0).then_some(CallFigures {
                    calls,
                    errors,
                    total_ms,
                    critical_ms,
                })
            });
            CallRow {
                depth,
                service: places
                    .services
                    .text(caller.unwrap_or(places[place].service))
                    .to_owned(),
                operation: places[place].name.clone(),
                peer: caller
                    .map(|_| places.service(place).to_owned())
                    .or_else(|| places.peer(place)),
                statement: places.statement(place),
                is_gap: caller.is_some(),
                is_cause: is_cause(node),
                before,
                after,
            }
        });
        (rows.collect(), is_cut)
    }

    fn shows(&self, node: usize, cause: &Change) -> bool {
        let (label, parent) = (
            self.merged.labels[node],
            self.merged.parents[node].map(|parent| self.merged.labels[parent].0),
        );
        match (cause.key, cause.silent) {
            (_, Some(silent)) => label == (silent, None),
            ((place, Measure::Gap(caller)), _) => label == (place, Some(caller)),
            ((place, Measure::Calls(child)), _) => label == (child, None) && parent == Some(place),
            ((place, _), _) => label == (place, None),
        }
    }

    /// Keeps the rows that are worth most, with their ancestors. Those take the critical time of the others.
    fn prune(&self, rows: &mut Vec<(usize, usize)>, mut worth: Vec<f64>, sums: &mut [[Sums; 2]]) {
        let upwards = || {
            rows.iter()
                .rev()
                .filter_map(|(node, _)| Some((*node, self.merged.parents[*node]?)))
        };
        for (node, parent) in upwards() {
            worth[parent] = worth[parent].max(worth[node]);
        }
        let mut kept = Vec::from_iter(rows.iter().map(|(node, _)| *node));
        kept.sort_by(|one, other| worth[*other].total_cmp(&worth[*one]));
        kept.truncate(MAX_CALL_ROWS);
        kept.sort_unstable();
        for (node, parent) in upwards().filter(|(node, _)| kept.binary_search(node).is_err()) {
            for side in [0, 1] {
                sums[parent][side][CRITICAL] += sums[node][side][CRITICAL];
            }
        }
        rows.retain(|(node, _)| kept.binary_search(node).is_ok());
    }
}
