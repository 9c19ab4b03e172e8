//! Collects values of a JSON request that do not fit OTLP's types.

/// The number of omitted values, and the reason for the first one.
#[derive(Debug, Default)]
pub(crate) struct LeftOut {
    values: u64,
    /// Values in the place of a span, or of a message with spans.
    pub(super) for_spans: u64,
    first: String,
}

impl LeftOut {
    pub(crate) fn note(&mut self, why: impl FnOnce() -> String) {
        if self.values == 0 {
            self.first = why();
        }
        self.values += 1;
    }

    /// The number of omitted values, the number of those that stood for spans, and the reason for the first one.
    pub(crate) fn into_parts(self) -> (u64, u64, String) {
        (self.values, self.for_spans, self.first)
    }

    /// The message for the client; empty if no value was omitted.
    pub(crate) fn message(&self) -> String {
        match self.values {
            0 => String::new(),
            1 => format!("1 value was left out: {}", self.first),
            count => format!(
                "{count} values were left out, the first one because {}",
                self.first
            ),
        }
    }
}
