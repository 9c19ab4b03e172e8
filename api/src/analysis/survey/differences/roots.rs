//! The root operations of a sample. Traces are compared only within one of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::otlp::{RawSpan, visit_spans};
use spandrel_model::template::Template;
use spandrel_model::traceql::quoted;

use super::super::sample::{Sampled, rounded};
use super::narrowing::Narrowing;
use super::plan::Side;
use crate::dto::SelectedOperation;
use crate::limits::MAX_DIFFERENCES;

/// The root operations, numbered. Names that differ only in ids are one operation.
#[derive(Default)]
pub(super) struct Roots {
    numbers: BTreeMap<(String, Template), usize>,
    pub(super) all: Vec<Root>,
}

pub(super) struct Root {
    pub(super) service: String,
    pub(super) name: Template,
    /// The weighted number of traces on each side.
    pub(super) traces: [f64; 2],
}

impl Root {
    /// The TraceQL conditions for its traces; `None` for the operations beyond the bound of a survey.
    pub(super) fn conditions(&self) -> Option<String> {
        let (service, name) = (quoted(&self.service), self.name.condition("rootName"));
        (!self.service.is_empty()).then(|| format!("rootServiceName = {service} && {name}"))
    }
}

impl Roots {
    /// Counts a trace, and returns the number of its root operation.
    pub(super) fn add(&mut self, trace: &Sampled, side: Side) -> usize {
        let [service, name] = &trace.root;
        let key = (service.to_string(), Template::of(name));
        let number = *self
            .numbers
            .entry(key)
            .or_insert_with_key(|(service, name)| {
                self.all.push(Root {
                    service: service.clone(),
                    name: name.clone(),
                    traces: [0.0; 2],
                });
                self.all.len() - 1
            });
        self.all[number].traces[side as usize] += trace.found.sent;
        number
    }

    pub(super) fn traces(&self, root: usize, side: Side) -> f64 {
        self.all[root].traces[side as usize]
    }

    pub(super) fn total(&self, side: Side) -> f64 {
        self.all.iter().map(|root| root.traces[side as usize]).sum()
    }

    /// The numbers of the operations with the most selected traces.
    pub(super) fn listed(&self) -> Vec<usize> {
        let selected = |root: &usize| self.traces(*root, Side::Selected);
        let mut roots = Vec::from_iter((0..self.all.len()).filter(|root| selected(root) > 0.0));
        roots.sort_by(|one, other| selected(other).total_cmp(&selected(one)));
        roots.truncate(MAX_DIFFERENCES);
        roots
    }

    /// Their rows.
    pub(super) fn most_selected(
        &self,
        narrowing: &Narrowing,
        is_guessed: impl Fn(usize) -> bool,
    ) -> Vec<SelectedOperation> {
        let row = |number: usize, root: &Root| SelectedOperation {
            root_is_guessed: is_guessed(number),
            service: root.service.clone(),
            operation: root.name.as_str().to_owned(),
            selected: rounded(root.traces[Side::Selected as usize]),
            others: rounded(root.traces[Side::Others as usize]),
            query: root
                .conditions()
                .and_then(|own| narrowing.to(&format!("{{ {own} }}"))),
        };
        self.listed()
            .into_iter()
            .map(|number| row(number, &self.all[number]))
            .collect()
    }
}

/// Whether a span without a parent has arrived.
pub(super) fn has_root(pieces: &[Bytes]) -> bool {
    let mut has_root = false;
    for piece in pieces {
        // Stored spans are valid. If not, the spans before the fault are used.
        let _ = visit_spans(piece, &mut |_, span| {
            has_root |= RawSpan::read(span).parent_id.iter().all(|byte| *byte == 0)
        });
    }
    has_root
}
