//! The sums of a page as a source of the evaluator.

use std::sync::LazyLock;

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::evaluate::{Column, Evidence, Intrinsic, Probe, RowsError, SpanRows, all_rows};
use spandrel_model::ids::SpanId;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Field;

use super::{Class, PageSums};
use crate::page::search::columns::renumbered;

/// No kind or status has a greater code.
const LAST_KIND: usize = SpanKind::Consumer as usize;

/// The fields of a class.
pub(super) static FIELDS: LazyLock<[Field; 4]> =
    LazyLock::new(|| [Field::service(), Field::Name, Field::Kind, Field::Status]);

/// Rows that each stand for spans of one class. They have no ids.
pub struct SumRows<'a> {
    pub(super) sums: &'a PageSums<'a>,
    pub(super) classes: Vec<u32>,
    pub(super) starts: Vec<u64>,
    pub(super) start_range: Option<(u64, u64)>,
    pub(super) durations: Vec<u64>,
    /// The number of spans in each row.
    pub spans: Vec<u32>,
}

impl<'a> SumRows<'a> {
    pub(super) fn new(sums: &'a PageSums<'a>) -> Self {
        Self {
            sums,
            classes: Vec::new(),
            starts: Vec::new(),
            start_range: None,
            durations: Vec::new(),
            spans: Vec::new(),
        }
    }

    /// Whether all spans of a class have the same value in a field.
    #[must_use]
    pub fn has(field: &Field) -> bool {
        FIELDS.contains(field)
    }

    /// Whether the class of a span tells if it meets a condition.
    #[must_use]
    pub fn decides(condition: &Predicate) -> bool {
        // A page with other spans has no sums.
        let usual = Predicate::usual();
        condition.tests().into_iter().all(|test| match test {
            Test::Service(_)
            | Test::Operation(_)
            | Test::Status(_)
            | Test::Kind(_)
            | Test::IsRoot => true,
            Test::Field(field, _) => Self::has(field) || usual.tests().contains(&test),
            _ => false,
        })
    }

    /// For each row the probability with which its traces were kept, in 2^-32.
    pub fn probabilities(&self) -> impl Iterator<Item = u64> {
        self.of_rows().map(|class| class.probability)
    }

    fn of_rows(&self) -> impl Iterator<Item = &Class> {
        self.classes
            .iter()
            .map(|class| &self.sums.classes[*class as usize])
    }

    /// The value that a [code](code_of) stands for.
    fn value(&self, field: &Field, code: usize) -> Intrinsic<'_> {
        let number = i32::try_from(code).unwrap_or_default();
        match field {
            Field::Kind => Intrinsic::Kind(SpanKind::from_wire(number)),
            Field::Status => Intrinsic::Status(StatusCode::from_wire(number)),
            _ => {
                let place = self.sums.texts.get(code);
                Intrinsic::Text(&self.sums.head[place.cloned().unwrap_or_default()])
            }
        }
    }

    /// The distinct values of a field in some rows, and the position of each row's among them.
    fn distinct(&self, field: &Field, wanted: &[u32]) -> (Vec<Intrinsic<'_>>, Vec<u32>) {
        let codes = Vec::from_iter(self.of_rows().map(|class| code_of(field, class)));
        let (used, indexes) = renumbered(&codes, self.sums.texts.len().max(LAST_KIND), wanted);
        (
            used.into_iter()
                .map(|code| self.value(field, code))
                .collect(),
            indexes,
        )
    }
}

/// A small number that stands for the value of a field.
fn code_of(field: &Field, class: &Class) -> u32 {
    match field {
        Field::Kind => class.kind as u32,
        Field::Status => class.status as u32,
        Field::Name => class.name,
        _ => class.service,
    }
}

fn lacking<T>() -> Result<T, RowsError> {
    Err(RowsError::new(
        "the sums of a page lack what the query reads",
    ))
}

fn picked(all: &[u64], wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
    match wanted.last() {
        Some(last) if *last as usize >= all.len() => lacking(),
        _ => Ok(wanted.iter().map(|row| all[*row as usize]).collect()),
    }
}

impl SpanRows for SumRows<'_> {
    fn len(&self) -> usize {
        self.classes.len()
    }

    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError> {
        self.stored_column_of(field, &all_rows(self.len()))
    }

    fn stored_column_of(&mut self, field: &Field, wanted: &[u32]) -> Result<Column, RowsError> {
        if !Self::has(field) {
            return lacking();
        }
        let (values, indexes) = self.distinct(field, wanted);
        Ok(Column {
            values: values.into_iter().map(Intrinsic::value).collect(),
            indexes,
        })
    }

    fn start_range(&self) -> Option<(u64, u64)> {
        self.start_range
    }

    fn starts_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
        picked(&self.starts, wanted)
    }

    fn durations_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
        picked(&self.durations, wanted)
    }

    fn roots(&mut self) -> Result<Vec<bool>, RowsError> {
        Ok(self.of_rows().map(|class| class.is_root).collect())
    }

    fn may_pass(&mut self, probe: &Probe, _: Evidence) -> Result<bool, RowsError> {
        Ok(FIELDS.iter().any(|field| probe.reads(field)))
    }

    fn passing(&mut self, probe: &Probe, _: &[bool]) -> Result<Vec<bool>, RowsError> {
        let Some(field) = FIELDS.iter().find(|field| probe.reads(field)) else {
            return Ok(vec![false; self.len()]);
        };
        let (values, indexes) = self.distinct(field, &all_rows(self.len()));
        let passes = Vec::from_iter(values.into_iter().map(|value| probe.passes(value)));
        Ok(indexes.iter().map(|at| passes[*at as usize]).collect())
    }

    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError> {
        lacking()
    }

    fn span_ids(&mut self) -> Result<&[SpanId], RowsError> {
        lacking()
    }

    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError> {
        lacking()
    }

    fn trace_states(&mut self) -> Result<Column, RowsError> {
        lacking()
    }

    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError> {
        lacking()
    }
}
