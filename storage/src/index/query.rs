//! Translates the conditions of a search to terms, and determines which of them the index answers exactly.

use spandrel_model::added_keys::{is_decided_by_list, is_standard};
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::TenantId;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{SearchFilter, TagCondition};

use super::schema::may_be_cut;
use super::terms::TenantTerms;

/// A set of terms, of which a document must have at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Condition {
    /// Exactly this term.
    Term(Vec<u8>),
    /// One of these two terms.
    Either([Vec<u8>; 2]),
    /// Any term with this prefix and, if a status is given, with that status at its end.
    Prefix(Vec<u8>, Option<StatusCode>),
}

/// How to search a segment for a filter, except for time and duration, which are compared in columns.
#[derive(Debug)]
pub(super) struct Plan {
    /// A matching document meets all of these.
    pub(super) conditions: Vec<Condition>,
    /// True when a document that meets the conditions certainly matches; false when it must still be verified.
    pub(super) exact: bool,
    /// True when that also holds for truncated documents: attribute values may be cut, but classes never are.
    pub(super) exact_when_truncated: bool,
    /// The term of every document of the tenant.
    pub(super) tenant_term: Vec<u8>,
    /// The term of truncated documents, which may match even if they do not meet the conditions.
    pub(super) truncated: Vec<u8>,
}

/// The tests that every matching span passes, as far as the index has terms for them.
#[derive(Default)]
struct SpanTerms<'a> {
    service: Option<&'a str>,
    operation: Option<&'a str>,
    status: Option<StatusCode>,
    /// Only together with service and operation.
    kind: Option<SpanKind>,
    tags: Vec<&'a TagCondition>,
    /// The terms express the whole condition.
    is_complete: bool,
}

impl<'a> SpanTerms<'a> {
    fn of(predicate: &'a Predicate) -> Self {
        let mut found = Self {
            is_complete: predicate.is_conjunction(),
            ..Self::default()
        };
        for test in predicate.required() {
            match test {
                Test::Service(service) if found.service.is_none() => found.service = Some(service),
                Test::Operation(name) if found.operation.is_none() => found.operation = Some(name),
                Test::Status(status) if found.status.is_none() => found.status = Some(*status),
                Test::Kind(kind) if found.kind.is_none() => found.kind = Some(*kind),
                Test::Tag(tag) => found.tags.push(tag),
                _ => found.is_complete = false,
            }
        }
        if found.service.is_none() || found.operation.is_none() {
            found.is_complete &= found.kind.is_none();
            found.kind = None;
        }
        found
    }

    fn has_class(&self) -> bool {
        self.service.is_some() || self.operation.is_some() || self.status.is_some()
    }

    fn condition(&self, terms: &TenantTerms) -> Option<Condition> {
        Some(match (self.service, self.operation, self.status) {
            (Some(service), Some(operation), status) => {
                let mut prefix = terms.class_prefix(service, operation);
                prefix.extend(self.kind.map(|kind| kind as u8));
                Condition::Prefix(prefix, status)
            }
            (Some(service), None, Some(status)) => {
                Condition::Term(terms.service_status(service, status))
            }
            (Some(service), None, None) => Condition::Prefix(terms.service(service), None),
            (None, Some(operation), Some(status)) => {
                Condition::Term(terms.operation_status(operation, status))
            }
            (None, Some(operation), None) => Condition::Prefix(terms.operation(operation), None),
            (None, None, Some(status)) => Condition::Term(terms.status(status)),
            (None, None, None) => return None,
        })
    }
}

/// Whether the index has terms for all conditions of a filter on spans, given the indexed keys. A search for other
/// conditions would have to verify nearly every trace.
pub fn covers(filter: &SearchFilter, is_indexed: &dyn Fn(&str) -> bool) -> bool {
    let predicate = filter.predicate();
    let terms = SpanTerms::of(&predicate);
    let has_terms = |tag: &&TagCondition| is_indexed(&tag.key) && is_decided_by_list(tag);
    terms.is_complete && terms.tags.iter().all(has_terms)
}

impl Plan {
    /// `indexed_keys` are the attribute keys that are indexed for the segment's summaries, sorted.
    pub(super) fn new(tenant: &TenantId, filter: &SearchFilter, indexed_keys: &[String]) -> Self {
        let terms = TenantTerms::of(tenant);
        let predicate = filter.predicate();
        let span = SpanTerms::of(&predicate);
        // Conditions on classes are always exact, because a class describes a single span.
        let mut conditions = Vec::new();
        if filter.span_service().is_none() {
            let services = filter.services.iter();
            conditions.extend(services.map(|name| Condition::Prefix(terms.service(name), None)));
        }
        conditions.extend(span.condition(&terms));
        // Beside a condition on another key, a standard key also matches events, links and scopes, which its terms lack.
        let all_standard = span.tags.iter().all(|tag| is_standard(&tag.key));
        let has_terms = |tag: &TagCondition| indexed_keys.binary_search(&tag.key).is_ok();
        for tag in span.tags.iter().filter(|tag| has_terms(tag)) {
            let value = terms.attribute(&tag.key, &tag.value);
            if all_standard {
                conditions.push(Condition::Term(value));
            } else if !is_standard(&tag.key) && is_decided_by_list(tag) {
                conditions.push(Condition::Either([value, terms.unlisted(&tag.key)]));
            }
        }
        let exact = match span.tags.as_slice() {
            [] => true,
            // Exact only if the span with the tag has to meet no other condition.
            [only] => {
                all_standard && has_terms(only) && !span.has_class() && !may_be_cut(&only.value)
            }
            _ => false,
        };
        let exact = exact && span.is_complete;
        Self {
            conditions,
            exact,
            exact_when_truncated: exact && span.tags.is_empty(),
            tenant_term: terms.document(),
            truncated: terms.truncated(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(key: &str) -> TagCondition {
        TagCondition {
            key: key.to_owned(),
            value: "v".to_owned(),
        }
    }

    fn exact(filter: &SearchFilter) -> bool {
        Plan::new(
            &TenantId::default(),
            filter,
            &["env", "http.route"].map(str::to_owned),
        )
        .exact
    }

    #[test]
    fn only_a_single_standard_tag_is_exact() {
        let tags = |tags: Vec<TagCondition>| SearchFilter {
            tags,
            ..SearchFilter::default()
        };
        assert!(exact(&tags(vec![])));
        assert!(exact(&tags(vec![tag("http.route")])));
        assert!(!exact(&tags(vec![tag("env")])));
        assert!(!exact(&tags(vec![tag("other")])));
        assert!(!exact(&tags(vec![tag("http.route"), tag("http.route")])));
        // a single service must be that of the matching span; two must only occur in the trace
        let with_services = |names: &[&str]| SearchFilter {
            services: names.iter().map(|name| (*name).to_owned()).collect(),
            ..tags(vec![tag("http.route")])
        };
        assert!(!exact(&with_services(&["a"])));
        assert!(exact(&with_services(&["a", "b"])));
        assert!(!exact(&SearchFilter {
            status: Some(StatusCode::Error),
            ..tags(vec![tag("http.route")])
        }));
    }

    #[test]
    fn the_index_covers_classes_and_indexed_attributes() {
        let of = |services: &[&str], operation: Option<&str>, also: Predicate| {
            let filter = SearchFilter {
                services: services.iter().map(|name| (*name).to_owned()).collect(),
                operation: operation.map(str::to_owned),
                also,
                ..SearchFilter::default()
            };
            covers(&filter, &|key| key == "env")
        };
        let server = || Predicate::Test(Test::Kind(SpanKind::Server));
        assert!(of(&["a"], Some("b"), server()));
        assert!(!of(&["a"], None, server()), "only classes have the kind");
        assert!(!of(&["a", "b"], Some("c"), server()));
        assert!(of(&[], None, Test::Tag(tag("env")).into()));
        assert!(!of(&[], None, Test::Tag(tag("other")).into()));
        assert!(!of(&[], None, Test::Duration { min: 1, max: 2 }.into()));
        assert!(!of(&["a"], None, Predicate::Not(Box::new(server()))));
    }

    #[test]
    fn a_tag_that_is_not_indexed_adds_no_condition() {
        let filter = SearchFilter {
            tags: vec![tag("other")],
            ..SearchFilter::default()
        };
        let plan = Plan::new(&TenantId::default(), &filter, &[]);
        assert_eq!(plan.conditions, vec![]);
    }
}
