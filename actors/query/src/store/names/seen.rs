//! Recognises repeated names without copying them. Spans and summaries have the same few names thousands of times.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::SpanKind;

use crate::limits::MAX_SEEN_NAME_BYTES;

/// The span kind of a name, and its scope or type.
type Details = (Option<SpanKind>, Option<&'static str>);

/// The first distinct names of a request.
#[derive(Default)]
pub(crate) struct SeenNames {
    details: HashMap<Box<str>, Vec<Details>, FixedState>,
    bytes: usize,
}

impl SeenNames {
    /// True only if an earlier call had the same arguments.
    pub(crate) fn repeats(&mut self, name: &str, details: Details) -> bool {
        match self.details.get_mut(name) {
            Some(known) if known.contains(&details) => return true,
            Some(known) => known.push(details),
            None if self.bytes < MAX_SEEN_NAME_BYTES => {
                self.bytes += name.len() + size_of::<(Box<str>, Vec<Details>, Details)>();
                self.details.insert(name.into(), vec![details]);
            }
            None => {}
        }
        false
    }
}
