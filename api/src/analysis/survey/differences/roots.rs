//! The root operations of a sample. Traces are compared only within one of them.

use std::collections::BTreeMap;

use spandrel_model::traceql::quoted;

use super::super::sample::{Sampled, rounded};
use super::narrowing::Narrowing;
use super::plan::Side;
use super::template::Template;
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

    /// The operations with the most selected traces.
    pub(super) fn most_selected(&self, narrowing: &Narrowing) -> Vec<SelectedOperation> {
        let selected = |root: &Root| root.traces[Side::Selected as usize];
        let mut roots: Vec<&Root> = self
            .all
            .iter()
            .filter(|root| selected(root) > 0.0)
            .collect();
        roots.sort_by(|one, other| selected(other).total_cmp(&selected(one)));
        let row = |root: &Root| SelectedOperation {
            service: root.service.clone(),
            operation: root.name.as_str().to_owned(),
            selected: rounded(selected(root)),
            others: rounded(root.traces[Side::Others as usize]),
            query: root
                .conditions()
                .and_then(|own| narrowing.to(&format!("{{ {own} }}"))),
        };
        roots.into_iter().take(MAX_DIFFERENCES).map(row).collect()
    }
}
