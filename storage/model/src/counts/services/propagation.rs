//! The checks of context propagation that run on all spans while they are counted. The doctor has more, for samples.

/// A check of propagation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PropagationCheck {
    /// Checks all spans, and faults one whose service has no name.
    UnknownService,
    /// Checks server spans with a parent id, and faults any span whose parent is missing.
    OrphanSpan,
    /// Checks consumers of messages without a sender above them, and faults one unless it or an ancestor has a link.
    UnlinkedConsumer,
}

impl PropagationCheck {
    /// All checks.
    pub const ALL: [Self; 3] = [
        Self::UnknownService,
        Self::OrphanSpan,
        Self::UnlinkedConsumer,
    ];

    /// The name that the doctor has for it too.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UnknownService => "unknown_service",
            Self::OrphanSpan => "orphan_span",
            Self::UnlinkedConsumer => "unlinked_consumer",
        }
    }
}

/// The checked and the faulty spans of a tenant, by check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Propagation([(u64, u64); PropagationCheck::ALL.len()]);

impl Propagation {
    /// Counts a span that was checked.
    #[inline]
    pub fn note(&mut self, check: PropagationCheck, is_faulty: bool) {
        let (checked, faulty) = &mut self.0[check as usize];
        *checked += 1;
        *faulty += u64::from(is_faulty);
    }

    /// The numbers of checked and of faulty spans.
    #[must_use]
    pub fn of(&self, check: PropagationCheck) -> (u64, u64) {
        self.0[check as usize]
    }
}
