//! The terms of the index, byte by byte, as `docs/internals/formats.md` describes them.
//!
//! Every term begins with its tenant, and only [`TenantTerms`] creates terms, so no query can refer to a document of
//! another tenant.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::TenantId;
use spandrel_model::summary::TraceSummary;

use super::limits::MAX_TERM_BYTES;

/// Ends the tenant name, which cannot contain it.
const TENANT_END: u8 = 0;
/// The type of a term, stored after the tenant. The numbers are stored on disk: never reuse one.
#[derive(Clone, Copy)]
#[repr(u8)]
enum Family {
    /// Every document.
    Document = 1,
    /// Documents whose summary is incomplete.
    Truncated = 2,
    /// status
    Status = 3,
    /// service, status
    Service = 4,
    /// operation, status
    Operation = 5,
    /// service, operation, kind, status
    Class = 6,
    /// key, value
    Attribute = 7,
    /// key
    Unlisted = 8,
    /// policy, probability
    Decision = 9,
    /// service and name of the root span
    Root = 10,
    /// numbers of spans and of errors
    Size = 11,
}

/// Ends a text inside a term; a NUL in the text itself is followed by [`ESCAPED`].
const TEXT_END: [u8; 2] = [0, 1];
const ESCAPED: u8 = 0xFF;
/// The families of the terms that surveys read.
const FACT_FAMILIES: [Family; 3] = [Family::Decision, Family::Root, Family::Size];

/// Creates the terms of one tenant.
///
/// Texts inside a term are escaped and terminated. So terms sort like their texts, different tuples have different
/// terms, and the first parts of a tuple are a prefix of its term. Only an attribute's value, which is always last,
/// is not escaped.
#[derive(Debug, Clone)]
pub(super) struct TenantTerms {
    prefix: Vec<u8>,
}

impl TenantTerms {
    pub(super) fn of(tenant: &TenantId) -> Self {
        let mut prefix = tenant.as_str().as_bytes().to_vec();
        prefix.push(TENANT_END);
        Self { prefix }
    }

    pub(super) fn document(&self) -> Vec<u8> {
        self.begin(Family::Document, 0)
    }

    pub(super) fn truncated(&self) -> Vec<u8> {
        self.begin(Family::Truncated, 0)
    }

    /// The term of documents whose summary does not list the values of a key of the segment.
    pub(super) fn unlisted(&self, key: &str) -> Vec<u8> {
        let mut term = self.begin(Family::Unlisted, key.len());
        push_text(&mut term, key);
        term
    }

    pub(super) fn status(&self, status: StatusCode) -> Vec<u8> {
        let mut term = self.begin(Family::Status, 1);
        term.push(status as u8);
        term
    }

    /// Prefix of the terms for all services, followed by a service and a status.
    pub(super) fn services(&self) -> Vec<u8> {
        self.begin(Family::Service, 0)
    }

    /// Prefix of a service's terms, followed by a status.
    pub(super) fn service(&self, service: &str) -> Vec<u8> {
        let mut term = self.begin(Family::Service, service.len());
        push_text(&mut term, service);
        term
    }

    pub(super) fn service_status(&self, service: &str, status: StatusCode) -> Vec<u8> {
        let mut term = self.service(service);
        term.push(status as u8);
        term
    }

    /// Prefix of an operation's terms, followed by a status.
    pub(super) fn operation(&self, operation: &str) -> Vec<u8> {
        let mut term = self.begin(Family::Operation, operation.len());
        push_text(&mut term, operation);
        term
    }

    pub(super) fn operation_status(&self, operation: &str, status: StatusCode) -> Vec<u8> {
        let mut term = self.operation(operation);
        term.push(status as u8);
        term
    }

    /// Prefix of the classes of a service, followed by an operation, a kind and a status.
    pub(super) fn classes(&self, service: &str) -> Vec<u8> {
        let mut term = self.begin(Family::Class, service.len());
        push_text(&mut term, service);
        term
    }

    /// Prefix of the classes of a service's operation, followed by a kind and a status.
    pub(super) fn class_prefix(&self, service: &str, operation: &str) -> Vec<u8> {
        let mut term = self.classes(service);
        push_text(&mut term, operation);
        term
    }

    pub(super) fn class(
        &self,
        service: &str,
        operation: &str,
        kind: SpanKind,
        status: StatusCode,
    ) -> Vec<u8> {
        let mut term = self.class_prefix(service, operation);
        term.push(kind as u8);
        term.push(status as u8);
        term
    }

    /// Prefix of all attributes, followed by a key and a value.
    pub(super) fn attributes(&self) -> Vec<u8> {
        self.begin(Family::Attribute, 0)
    }

    /// Prefix of the values of a key, followed by a value.
    pub(super) fn attribute_values(&self, key: &str) -> Vec<u8> {
        let mut term = self.begin(Family::Attribute, key.len());
        push_text(&mut term, key);
        term
    }

    pub(super) fn attribute(&self, key: &str, value: &str) -> Vec<u8> {
        let mut term = self.attribute_values(key);
        term.extend_from_slice(value.as_bytes());
        term
    }

    /// Prefixes of the terms of [`Self::facts`].
    pub(super) fn fact_prefixes(&self) -> [Vec<u8>; 3] {
        FACT_FAMILIES.map(|family| self.begin(family, 0))
    }

    /// Writes the terms from which a survey learns the decision, the root and the size of a trace.
    pub(super) fn facts(&self, summary: &TraceSummary, terms: &mut [Vec<u8>; 3]) {
        for (term, family) in terms.iter_mut().zip(FACT_FAMILIES) {
            term.clear();
            term.extend_from_slice(&self.prefix);
            term.push(family as u8);
        }
        let [decision, root, size] = terms;
        push_text(decision, &summary.decision.policy);
        decision.extend_from_slice(&summary.decision.probability.to_be_bytes());
        let span = summary.root.as_ref();
        push_text(root, span.map_or("", |span| &span.service));
        push_text(root, span.map_or("", |span| &span.operation));
        size.extend_from_slice(&summary.span_count.to_be_bytes());
        size.extend_from_slice(&summary.error_count.to_be_bytes());
    }

    fn begin(&self, family: Family, text_bytes: usize) -> Vec<u8> {
        let mut term = Vec::with_capacity(self.prefix.len() + text_bytes.min(MAX_TERM_BYTES) + 8);
        term.extend_from_slice(&self.prefix);
        term.push(family as u8);
        term
    }
}

/// Appends an escaped text with its terminator.
fn push_text(term: &mut Vec<u8>, text: &str) {
    push_escaped(term, text);
    term.extend_from_slice(&TEXT_END);
}

/// Appends an escaped text without a terminator.
pub(super) fn push_escaped(term: &mut Vec<u8>, text: &str) {
    for &byte in text.as_bytes() {
        term.push(byte);
        if byte == 0 {
            term.push(ESCAPED);
        }
    }
}

/// Splits a terminated text from the front of a term's remainder; returns the text and the rest. `None` for malformed
/// bytes.
pub(super) fn split_text(rest: &[u8]) -> Option<(String, &[u8])> {
    let mut text = Vec::with_capacity(rest.len());
    let mut bytes = rest.iter().enumerate();
    while let Some((_, &byte)) = bytes.next() {
        if byte != 0 {
            text.push(byte);
            continue;
        }
        match bytes.next()? {
            (_, &ESCAPED) => text.push(0),
            (at, &1) => return Some((String::from_utf8(text).ok()?, rest.get(at + 1..)?)),
            _ => return None,
        }
    }
    None
}

/// The smallest term after all terms that begin with `term`, which must end with a terminated text.
pub(super) fn after_text(mut term: Vec<u8>) -> Vec<u8> {
    if let Some(last) = term.last_mut() {
        *last = last.saturating_add(1);
    }
    term
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn texts_round_trip_and_keep_their_order(a in "[\u{0}\u{1}a-c\u{ff}]{0,5}", b in "[\u{0}\u{1}a-c\u{ff}]{0,5}") {
            let (mut left, mut right) = (Vec::new(), Vec::new());
            push_text(&mut left, &a);
            push_text(&mut right, &b);
            prop_assert_eq!(left.cmp(&right), a.cmp(&b));
            left.push(7);
            prop_assert_eq!(split_text(&left), Some((a, &[7_u8][..])));
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = split_text(&bytes);
        }
    }

    #[test]
    fn no_tenant_is_a_prefix_of_another() {
        // given: a tenant whose name begins with that of the other
        let short = TenantTerms::of(&"a".parse().unwrap());
        let long = TenantTerms::of(&"ab".parse().unwrap());
        // then: no term of one begins like a term of the other
        assert!(!long.service("x").starts_with(&short.prefix));
        assert!(!short.service("b").starts_with(&long.prefix));
    }

    #[test]
    fn different_tuples_have_different_terms() {
        let terms = TenantTerms::of(&TenantId::default());
        assert_ne!(
            terms.class_prefix("a\0b", "c"),
            terms.class_prefix("a", "b\0c")
        );
        assert_ne!(terms.attribute("k", "v"), terms.attribute("kv", ""));
    }
}
