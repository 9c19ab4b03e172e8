//! Finds the limits that have cut a trace, by the placeholders among its spans.

use std::collections::BTreeSet;

use spandrel_model::otlp::{may_have_placeholders, visit_placeholders};

/// The limits that have cut a trace, as far as its spans have been read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cuts(BTreeSet<&'static str>);

impl Cuts {
    /// Reads an encoded `TracesData`.
    pub(crate) fn add(&mut self, traces_data: &[u8]) {
        if may_have_placeholders(traces_data) {
            visit_placeholders(traces_data, &mut |limit| {
                self.0.insert(limit.name());
            });
        }
    }

    /// The names of the limits, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.iter().map(|name| (*name).to_owned()).collect()
    }
}
