//! Finds the rows of a page that pass a probe, by testing each entry of the dictionaries once.

use std::sync::Arc;

use spandrel_model::evaluate::{AttributeProbe, Evidence, Probe, SpanRows};

use super::compare::{INTRINSICS, sample, stored_intrinsic, stored_value};
use super::nested::nested_of;
use super::presence::{PlacedValues, presence};
use super::rows::PageRows;
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, ValueKind};
use crate::page::layout::Head;
use crate::page::values::any_entry;

/// A column whose entries may pass a probe.
struct Candidate<'p> {
    step: Step,
    probe: &'p Probe,
    attribute: Option<(ValueKind, AttributeProbe<'p>)>,
}

impl Candidate<'_> {
    fn is_nested(&self) -> bool {
        matches!(self.step, field::EVENT | field::LINK)
    }

    fn passes(&self, stored: &[u8]) -> bool {
        match self.attribute {
            Some((ValueKind::Text, probe)) => probe.passes_text(stored),
            Some((kind, probe)) => stored_value(kind, stored).is_some_and(|one| probe.passes(one)),
            None if self.is_nested() => self.probe.passes_nested(nested_of(self.step), stored),
            None => self.probe.passes(stored_intrinsic(self.step, stored)),
        }
    }
}

/// The columns of a page that a probe reads; needs only the directory.
fn candidates<'p>(head: &'p Head, probe: &'p Probe) -> Vec<Candidate<'p>> {
    let columns = head.attributes.iter().zip(FIRST_ATTRIBUTE..);
    let attributes = columns.filter_map(|(column, step)| {
        let attribute = probe.attribute(&column.key)?;
        (attribute.may_pass_like(sample(column.kind)))
            .then_some((step, Some((column.kind, attribute))))
    });
    let nested = [field::EVENT, field::LINK].into_iter();
    let nested = nested.filter(|step| probe.reads_nested(nested_of(*step)));
    let fixed = (intrinsics(probe).chain(nested)).filter(|step| head.place(*step).is_some());
    let candidate = |(step, attribute)| Candidate {
        step,
        probe,
        attribute,
    };
    attributes
        .chain(fixed.map(|step| (step, None)))
        .map(candidate)
        .collect()
}

fn intrinsics(probe: &Probe) -> impl Iterator<Item = Step> {
    let all = INTRINSICS.into_iter();
    all.filter_map(|(field, step)| probe.reads(&field).then_some(step))
}

/// The intrinsics with which a span passes that lacks them.
fn passing_defaults(probe: &Probe) -> impl Iterator<Item = Step> {
    intrinsics(probe).filter(|step| probe.passes(stored_intrinsic(*step, &[])))
}

impl PageRows<'_, '_> {
    /// False when contexts, keys and dictionaries show that no span passes, without reading any row. If the page lacks
    /// a key, this decompresses one column group; if it lacks a value, also that of the key's column.
    pub(super) fn may_have(
        &mut self,
        probe: &Probe,
        evidence: Evidence,
    ) -> Result<bool, PageError> {
        if (probe.reads_span() && self.has_column(field::RAW))
            || passing_defaults(probe).next().is_some()
            || self.passing_contexts(probe)?.contains(&true)
        {
            return Ok(true);
        }
        let head = Arc::clone(&self.reader.head);
        for candidate in candidates(&head, probe) {
            if evidence == Evidence::Keys || self.has_entry(&candidate)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// For each row, whether it passes; that of a raw span is valid only if it is wanted.
    pub(super) fn rows_passing(
        &mut self,
        probe: &Probe,
        wanted: &[bool],
    ) -> Result<Vec<bool>, PageError> {
        let mut rows = vec![false; self.len()];
        for step in passing_defaults(probe) {
            or(
                &mut rows,
                presence(self.reader.rows()?, step)
                    .into_iter()
                    .map(|has| !has),
            );
        }
        let head = Arc::clone(&self.reader.head);
        let candidates = candidates(&head, probe);
        // Most of many columns have no such entry, which is seen without their indexes.
        let has_many = candidates.iter().filter(|one| !one.is_nested()).count() > 1;
        for candidate in &candidates {
            if candidate.is_nested() {
                self.mark_nested(candidate, &mut rows)?;
            } else if !has_many || self.has_entry(candidate)? {
                let values = PlacedValues::read(self.reader, candidate.step)?;
                values.mark(&|stored| candidate.passes(stored), &mut rows);
            }
        }
        if probe.reads_span() {
            self.set_raw_rows(probe, wanted, &mut rows)?;
        }
        let contexts = self.passing_contexts(probe)?;
        if contexts.contains(&true) {
            let numbers = self.reader.row_contexts()?.iter();
            or(
                &mut rows,
                numbers.map(|&number| contexts.get(number as usize) == Some(&true)),
            );
        }
        Ok(rows)
    }

    /// Whether each context passes; empty if none can.
    fn passing_contexts(&mut self, probe: &Probe) -> Result<Vec<bool>, PageError> {
        if !probe.reads_context() {
            return Ok(Vec::new());
        }
        self.with_contexts(|contexts, hashes| contexts.passing(probe, hashes))
    }

    /// Whether any entry of a column passes; reads neither rows nor their number.
    fn has_entry(&mut self, candidate: &Candidate<'_>) -> Result<bool, PageError> {
        let column = self.reader.column(candidate.step)?;
        any_entry(&column, |stored| candidate.passes(stored))
            .ok_or_else(|| corrupt("values column"))
    }

    fn mark_nested(
        &mut self,
        candidate: &Candidate<'_>,
        rows: &mut [bool],
    ) -> Result<(), PageError> {
        let (messages, counts) = self.reader.nested_messages(candidate.step)?;
        if let Some(passes) = messages.satisfying(counts.iter().sum(), &|it| candidate.passes(it)) {
            let mut rest = passes.as_slice();
            for (row, count) in rows.iter_mut().zip(counts) {
                let (of_row, behind) = rest.split_at(count.min(rest.len()));
                *row |= of_row.contains(&true);
                rest = behind;
            }
        }
        Ok(())
    }

    fn set_raw_rows(
        &mut self,
        probe: &Probe,
        wanted: &[bool],
        rows: &mut [bool],
    ) -> Result<(), PageError> {
        if let Some(raw) = self.raw_rows()? {
            for (&row, span) in raw.rows.iter().zip(raw.spans()) {
                if let (Some(passes), Some(true)) = (rows.get_mut(row), wanted.get(row)) {
                    *passes = probe.passes_span(span);
                }
            }
        }
        Ok(())
    }
}

fn or(rows: &mut [bool], passing: impl Iterator<Item = bool>) {
    for (row, passes) in rows.iter_mut().zip(passing) {
        *row |= passes;
    }
}
