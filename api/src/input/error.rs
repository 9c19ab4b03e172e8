//! Errors of input that can name their place in a text.

use std::ops::Range;

use spandrel_model::error::PortError;
use spandrel_model::traceql::QueryError;

/// Input that is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InputError {
    pub(crate) error: Box<PortError>,
    /// The faulty part of the parameter's text, in UTF-16 code units.
    pub(crate) place: Option<Range<usize>>,
}

impl InputError {
    /// A fault in these bytes of the text of a parameter.
    pub(crate) fn at(field: &str, text: &str, bytes: &Range<usize>, message: String) -> Self {
        Self {
            error: Box::new(PortError::invalid(field, message)),
            place: Some(utf16_range(text, bytes)),
        }
    }

    /// A fault in the TraceQL of a parameter.
    pub(crate) fn in_query(field: &str, text: &str, error: &QueryError) -> Self {
        Self::at(field, text, &error.span, error.to_string())
    }
}

impl From<PortError> for InputError {
    fn from(error: PortError) -> Self {
        Self {
            error: Box::new(error),
            place: None,
        }
    }
}

/// A range of bytes in UTF-16 code units, in which JavaScript counts.
pub(crate) fn utf16_range(text: &str, bytes: &Range<usize>) -> Range<usize> {
    let units = |end: usize| {
        let before = text.char_indices().take_while(|(at, _)| *at < end);
        before.map(|(_, letter)| letter.len_utf16()).sum()
    };
    units(bytes.start)..units(bytes.end)
}

/// The byte offset of a position in UTF-16 code units. A position past the end is the end.
pub(crate) fn byte_offset(text: &str, units: usize) -> usize {
    let mut passed = 0;
    let reached = text.char_indices().find(|(_, letter)| {
        passed += letter.len_utf16();
        passed > units
    });
    reached.map_or(text.len(), |(at, _)| at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_count_as_javascript_does() {
        let text = "é😀x";
        assert_eq!(utf16_range(text, &(2..6)), 1..3);
        assert_eq!(utf16_range(text, &(6..99)), 3..4);
        let offsets = [0, 1, 2, 3, 4, 9].map(|units| byte_offset(text, units));
        assert_eq!(offsets, [0, 2, 2, 6, 7, 7]);
    }
}
