//! The columns of events and links. They hold whole messages, of which a row may have several.

use spandrel_model::evaluate::Nested;
use spandrel_model::otlp::{RawValue, visit_event_attributes, visit_link_attributes};

use crate::page::error::PageError;
use crate::page::field::{self, Step};
use crate::page::read::reader::PageReader;
use crate::page::values::Values;

/// Calls `visit` with each attribute of an event or a link, as the column of `step` stores it.
pub(crate) fn visit_nested<'a>(
    step: Step,
    message: &'a [u8],
    visit: &mut dyn FnMut(&'a str, RawValue<'a>),
) {
    // Ignoring the error is safe: messages that passed the scanner are well-formed.
    let _ = match step {
        field::LINK => visit_link_attributes(message, visit),
        _ => visit_event_attributes(message, visit),
    };
}

/// The messages that the column of events or links holds.
pub(super) fn nested_of(step: Step) -> Nested {
    match step {
        field::LINK => Nested::Link,
        _ => Nested::Event,
    }
}

impl PageReader<'_> {
    /// The columns of events and links that the page has.
    pub(crate) fn nested_columns(&self) -> impl Iterator<Item = Step> + use<> {
        let columns = [field::EVENT, field::LINK];
        let present = columns.map(|step| self.head.place(step).map(|_| step));
        present.into_iter().flatten()
    }

    /// The messages in one of the [`Self::nested_columns`], and how many of them each row has.
    pub(super) fn nested_messages(
        &mut self,
        step: Step,
    ) -> Result<(Values, Vec<usize>), PageError> {
        let rows = self.rows()?;
        let in_shape = rows.shapes.counts(step);
        let count = |&shape: &u32| in_shape.get(shape as usize).copied().unwrap_or(0);
        let counts: Vec<usize> = rows.row_shapes.iter().map(count).collect();
        Ok((self.values(step, counts.iter().sum())?, counts))
    }
}
