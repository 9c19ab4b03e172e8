//! Walks and rewrites the conditions of a query. The parser bounds the depth of each recursion here.

use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Filters;
use spandrel_model::query::{Field, Scope, Statement};

use crate::input::conditions::visit_spans;

/// The conditions of all filters.
pub(super) fn filters(query: &Statement) -> Vec<Predicate> {
    let mut filters = Vec::new();
    visit_filters(&mut query.clone(), &mut |one| {
        filters.push(std::mem::take(one))
    });
    filters
}

/// The query with each test replaced for which `instead` has a condition.
pub(super) fn rewritten(
    query: &Statement,
    instead: &dyn Fn(&Test) -> Option<Predicate>,
) -> Statement {
    let mut query = query.clone();
    visit_filters(&mut query, &mut |filter| rewrite(filter, instead));
    query
}

/// The query with one test replaced.
pub(super) fn replaced(query: &Statement, test: &Test, instead: &Predicate) -> Statement {
    rewritten(query, &|other| (other == test).then(|| instead.clone()))
}

fn rewrite(predicate: &mut Predicate, instead: &dyn Fn(&Test) -> Option<Predicate>) {
    match predicate {
        Predicate::All(parts) | Predicate::Any(parts) => {
            for part in parts {
                rewrite(part, instead);
            }
        }
        Predicate::Not(part) => rewrite(part, instead),
        Predicate::Test(test) => {
            if let Some(other) = instead(test) {
                *predicate = other;
            }
        }
    }
}

fn visit_filters(query: &mut Statement, visit: &mut dyn FnMut(&mut Predicate)) {
    match query {
        Statement::Search(search) => search.visit_filters(visit),
        Statement::Metrics(query) => {
            visit_spans(&mut query.metrics, &mut |spans| spans.visit_filters(visit))
        }
    }
}

/// The first test that explains why no span meets one of the filters, given the tests that no span passes. Of
/// alternatives that all fail it is the last one, because the literal reading of a `tag` comes first.
pub(super) fn blamed<'p>(
    filters: &'p [Predicate],
    fails: &dyn Fn(&Test) -> bool,
) -> Option<&'p Test> {
    filters.iter().find_map(|filter| match filter {
        Predicate::All(parts) => blamed(parts, fails),
        Predicate::Any(parts) => {
            let each = parts.chunks(1).map(|part| blamed(part, fails));
            each.collect::<Option<Vec<_>>>()?.pop()
        }
        Predicate::Not(_) => None,
        Predicate::Test(test) => fails(test).then_some(test),
    })
}

/// The scope and the key of the attribute that a test needs. Native tests look in every scope.
pub(super) fn attribute(test: &Test) -> Option<(Scope, &str)> {
    match test {
        Test::Tag(tag) => Some((Scope::Unscoped, &tag.key)),
        Test::Number(condition) => Some((Scope::Unscoped, &condition.key)),
        Test::Exists(key) | Test::Pattern(Some(key), _) => Some((Scope::Unscoped, key)),
        Test::Field(Field::Attribute(scope, key), _) => Some((*scope, key)),
        _ => None,
    }
}

/// The same test of another attribute. Only tests of TraceQL have a scope.
pub(super) fn of_attribute(test: &Test, scope: Scope, key: &str) -> Test {
    let mut test = test.clone();
    match &mut test {
        Test::Tag(tag) => key.clone_into(&mut tag.key),
        Test::Number(condition) => key.clone_into(&mut condition.key),
        Test::Exists(known) | Test::Pattern(Some(known), _) => key.clone_into(known),
        Test::Field(field, _) => *field = Field::Attribute(scope, key.to_owned()),
        _ => {}
    }
    test
}
