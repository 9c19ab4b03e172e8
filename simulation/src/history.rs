//! The history that counts are checked against: every attempt to export spans, and every failure of a node that may
//! have lost counts. It is kept apart from the traces' records, which each fetch copies.

use std::collections::BTreeMap;

use spandrel_model::ids::{NodeId, TenantId, UnixNanos};

use crate::model::Fingerprint;

/// The edge of the map for which a span counts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Call {
    FromUser,
    FromOthers,
    FromQueue,
    ToQueue,
}

impl Call {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::FromUser => "from user",
            Self::FromOthers => "from others",
            Self::FromQueue => "from a queue",
            Self::ToQueue => "to a queue",
        }
    }
}

/// The properties of a span by which it is counted.
#[derive(Debug, Clone)]
pub(crate) struct SpanFacts {
    pub(crate) tenant: TenantId,
    /// The number of its trace.
    pub(crate) trace: usize,
    pub(crate) service: &'static str,
    pub(crate) operation: String,
    /// The length of its note, which few spans have in common.
    pub(crate) note_bytes: Option<usize>,
    pub(crate) span_id: Vec<u8>,
    /// The id and the service of the span that has called it.
    pub(crate) caller: Option<(Vec<u8>, &'static str)>,
    pub(crate) call: Option<Call>,
    /// It lies inside its parent, so it is a call only if that is missing.
    pub(crate) is_nested: bool,
    pub(crate) is_error: bool,
    pub(crate) start: UnixNanos,
    pub(crate) nanos: u64,
}

/// One attempt to export a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) sent_at: UnixNanos,
    /// `None` if it was refused or never answered. Its spans may be stored all the same, even later.
    pub(crate) acked_at: Option<UnixNanos>,
}

/// A process ended without a clean stop, its disk failed, or its directory was lost.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Failure {
    /// `None` if the simulation does not know the id: the node is alone, or has never started.
    pub(crate) node: Option<NodeId>,
    pub(crate) at: UnixNanos,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Each span with the numbers of its attempts, in order.
    spans: BTreeMap<Fingerprint, (SpanFacts, Vec<usize>)>,
    attempts: Vec<Attempt>,
    pub(crate) failures: Vec<Failure>,
}

impl History {
    /// Adds a span that a client will send.
    pub(crate) fn plan(&mut self, span: Fingerprint, facts: SpanFacts) {
        self.spans.insert(span, (facts, Vec::new()));
    }

    /// Records an attempt, and returns its number.
    pub(crate) fn send(
        &mut self,
        spans: impl Iterator<Item = Fingerprint>,
        at: UnixNanos,
    ) -> usize {
        let number = self.attempts.len();
        self.attempts.push(Attempt {
            sent_at: at,
            acked_at: None,
        });
        for span in spans {
            if let Some((_, attempts)) = self.spans.get_mut(&span) {
                attempts.push(number);
            }
        }
        number
    }

    pub(crate) fn acknowledge(&mut self, attempt: usize, at: UnixNanos) {
        self.attempts[attempt].acked_at = Some(at);
    }

    pub(crate) fn facts(&self, span: Fingerprint) -> Option<&SpanFacts> {
        self.spans.get(&span).map(|(facts, _)| facts)
    }

    pub(crate) fn attempts(&self) -> &[Attempt] {
        &self.attempts
    }

    /// The spans of a tenant that were sent, each with its attempts, in the order of their first attempts.
    pub(crate) fn sent(&self, tenant: &TenantId) -> Vec<(&SpanFacts, Vec<Attempt>)> {
        let spans = self.spans.values();
        let sent = spans.filter(|(span, numbers)| span.tenant == *tenant && !numbers.is_empty());
        let mut sent: Vec<_> = sent.collect();
        sent.sort_by_key(|(_, numbers)| numbers[0]);
        let attempts = |numbers: &[usize]| numbers.iter().map(|at| self.attempts[*at]).collect();
        let sent = sent.into_iter();
        sent.map(|(span, numbers)| (span, attempts(numbers)))
            .collect()
    }
}
