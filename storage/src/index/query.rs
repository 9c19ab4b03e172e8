//! Translates the conditions of a search to terms, and determines which of them the index answers exactly.

use spandrel_model::added_keys::is_standard;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::TenantId;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::TagCondition;
use spandrel_model::search::is_decided_by_list;
use spandrel_model::search_plan::SearchPlan;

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
    tags: Vec<TagCondition>,
    /// Each test has terms, and there are no alternatives or negations.
    is_complete: bool,
    /// A test compares types too, which its term does not.
    has_typed_tag: bool,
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
                Test::Tag(tag) => found.tags.push(tag.clone()),
                other => match other.implied_tag() {
                    Some(tag) => {
                        found.tags.push(tag);
                        found.has_typed_tag = true;
                    }
                    None => found.is_complete = false,
                },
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

/// Whether the index finds the candidates of a search well, given the indexed keys. If it lacks terms for the
/// conditions on spans, nearly every trace would have to be verified.
pub fn covers(plan: &SearchPlan, is_indexed: &dyn Fn(&str) -> bool) -> bool {
    let Some(span) = plan.span() else {
        return true;
    };
    let terms = SpanTerms::of(span);
    let has_terms = |tag: &TagCondition| is_indexed(&tag.key) && is_decided_by_list(tag);
    // The kind and the lack of a parent rule out too few traces to be worth a scan, if whole traces are read anyway.
    let is_minor = |part: &&Predicate| {
        let is_common = matches!(part, Predicate::Test(Test::Kind(_) | Test::IsRoot));
        is_common && !plan.is_whole && (terms.has_class() || !terms.tags.is_empty())
    };
    let major = Predicate::all_of(span.conjuncts().into_iter().filter(|part| !is_minor(part)));
    SpanTerms::of(&major).is_complete && terms.tags.iter().all(has_terms)
}

impl Plan {
    /// `indexed_keys` are the attribute keys that are indexed for the segment's summaries, sorted.
    pub(super) fn new(tenant: &TenantId, plan: &SearchPlan, indexed_keys: &[String]) -> Self {
        let terms = TenantTerms::of(tenant);
        let spans: Vec<SpanTerms<'_>> = plan.spans.iter().map(SpanTerms::of).collect();
        // Conditions on classes are always exact, because a class describes a single span.
        let services = plan.services.iter();
        let services = services.map(|name| Condition::Prefix(terms.service(name), None));
        let classes = spans.iter().filter_map(|span| span.condition(&terms));
        let mut conditions: Vec<Condition> = services.chain(classes).collect();
        let has_terms = |tag: &TagCondition| {
            indexed_keys.binary_search(&tag.key).is_ok() && is_decided_by_list(tag)
        };
        for tag in plan.tags.iter().filter(|tag| has_terms(tag)) {
            let value = terms.attribute(&tag.key, &tag.value);
            conditions.push(if is_standard(&tag.key) {
                Condition::Term(value)
            } else {
                Condition::Either([value, terms.unlisted(&tag.key)])
            });
        }
        let is_exact = |span: &SpanTerms<'_>| match span.tags.as_slice() {
            _ if !span.is_complete || span.has_typed_tag => false,
            [] => true,
            // Exact only if the span with the tag has to meet no other condition.
            [only] => {
                is_standard(&only.key)
                    && has_terms(only)
                    && !span.has_class()
                    && !may_be_cut(&only.value)
            }
            _ => false,
        };
        let exact = plan.is_whole && spans.iter().all(is_exact);
        Self {
            conditions,
            exact,
            exact_when_truncated: exact && plan.tags.is_empty(),
            tenant_term: terms.document(),
            truncated: terms.truncated(),
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::query::{Spansets, Statement};
    use spandrel_model::search::SearchFilter;
    use spandrel_model::traceql::parse;

    use super::*;

    fn plan(services: &[&str], parts: &[Predicate]) -> SearchPlan {
        let services: Vec<String> = services.iter().map(|name| (*name).to_owned()).collect();
        let query = Spansets::from(Predicate::all_of(parts));
        SearchPlan::new(&SearchFilter::of(query.with_services(&services)))
    }

    fn tag(key: &str) -> Predicate {
        Test::tag(key, "v").into()
    }

    #[test]
    fn only_a_single_standard_tag_is_exact() {
        let exact = |services: &[&str], parts: &[Predicate]| {
            let keys = ["env", "http.route"].map(str::to_owned);
            Plan::new(&TenantId::default(), &plan(services, parts), &keys).exact
        };
        let route = || tag("http.route");
        assert!(exact(&[], &[]));
        assert!(exact(&[], &[route()]));
        assert!(!exact(&[], &[tag("env")]));
        assert!(!exact(&[], &[tag("other")]));
        assert!(!exact(&[], &[route(), route()]));
        // a single service must be that of the matching span; two must only occur in the trace
        assert!(!exact(&["a"], &[route()]));
        assert!(exact(&["a", "b"], &[route()]));
        assert!(!exact(
            &[],
            &[Test::Status(StatusCode::Error).into(), route()]
        ));
    }

    #[test]
    fn the_index_covers_classes_and_indexed_attributes() {
        let of = |services: &[&str], parts: &[Predicate]| {
            covers(&plan(services, parts), &|key| key == "env")
        };
        let server = || Predicate::Test(Test::Kind(SpanKind::Server));
        let name = || Predicate::Test(Test::Operation("c".to_owned()));
        assert!(of(&["a"], &[name(), server()]));
        assert!(!of(&["a"], &[server()]), "only classes have the kind");
        assert!(!of(&["a", "b"], &[name(), server()]));
        assert!(of(&[], &[tag("env")]));
        assert!(!of(&[], &[tag("other")]));
        assert!(!of(&[], &[Test::Duration { min: 1, max: 2 }.into()]));
        assert!(!of(&["a"], &[Predicate::Not(Box::new(server()))]));
    }

    #[test]
    fn traceql_is_looked_up_by_the_terms_of_all_needed_filters() {
        for (text, is_covered, conditions, exact) in [
            (
                r#"{resource.service.name="a" && status=error}"#,
                true,
                1,
                true,
            ),
            (
                r#"{resource.service.name="a"} && {resource.service.name="b"}"#,
                true,
                2,
                true,
            ),
            ("{traceDuration>1s} | select(.a)", true, 0, true),
            (r#"{span.http.route="/x"}"#, true, 1, false),
            ("{span.http.response.status_code=500}", true, 1, false),
            (r#"{event.http.route="/x"}"#, false, 0, false),
            (
                r#"{name="a" && kind=server} >> {status=error}"#,
                true,
                2,
                false,
            ),
            (
                r#"{name="a" && kind=server} !>> {status=error}"#,
                true,
                1,
                false,
            ),
            (
                r#"{name="a" && nestedSetParent<0} &>> {kind=server}"#,
                true,
                1,
                false,
            ),
            (r#"{name="a"} >> {span.order="o-1"}"#, false, 1, false),
            (r#"{rootName="a"}"#, true, 1, false),
            (r#"{name="a"} | count() = 0"#, true, 0, false),
        ] {
            let Ok(Statement::Search(query)) = parse(text) else {
                panic!("{text}");
            };
            let search = SearchPlan::new(&SearchFilter::of(query));
            let keys = ["http.response.status_code", "http.route"].map(str::to_owned);
            let plan = Plan::new(&TenantId::default(), &search, &keys);
            let found = (
                covers(&search, &is_standard),
                plan.conditions.len(),
                plan.exact,
            );
            assert_eq!(found, (is_covered, conditions, exact), "{text}");
        }
    }

    #[test]
    fn a_tag_that_is_not_indexed_adds_no_condition() {
        let plan = Plan::new(&TenantId::default(), &plan(&[], &[tag("other")]), &[]);
        assert_eq!(plan.conditions, vec![]);
    }
}
