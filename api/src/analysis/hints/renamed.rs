//! Hints about spans that a query misses because they have an older or a newer name of its key.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::meaning::other_keys;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::Statement;

use super::Hint;
use super::tree::{attribute, filters, of_attribute, rewritten};
use crate::analysis::probe::Probe;
use crate::limits::MAX_HINT_PROBES;

/// Names the other keys under which further spans meet a filter. It tries those for which `may_exist` holds.
pub(super) async fn hint(
    probe: Probe<'_>,
    query: &Statement,
    may_exist: impl Fn(&str) -> bool,
) -> Option<Hint> {
    let narrow = filters(query);
    let tests = Vec::from_iter(narrow.iter().flat_map(Predicate::tests));
    let keys = BTreeSet::from_iter(tests.iter().filter_map(|test| Some(attribute(test)?.1)));
    let is_tried = |key: &str| !keys.contains(key) && may_exist(key);
    // A span that has one older key has the others too, so all tests are widened at once.
    let wide = filters(&widened(query, &is_tried));
    let mut questions = Vec::new();
    for (narrow, wide) in narrow.iter().zip(&wide) {
        let others = narrow
            .tests()
            .into_iter()
            .flat_map(|test| other_tests(test, &is_tried));
        for (keys, test) in others.take(MAX_HINT_PROBES - questions.len()) {
            let is_missed = Predicate::Not(Box::new(narrow.clone()));
            questions.push((keys, Predicate::all_of([&test, wide, &is_missed])));
        }
    }
    let mut found = BTreeMap::new();
    for ([key, other], missed) in questions {
        if !found.contains_key(other) && probe.finds(missed.into()).await == Some(true) {
            found.insert(other, format!("`{other}` in place of `{key}`"));
        }
    }
    let better = widened(query, &|key| found.contains_key(key));
    let names = Vec::from_iter(found.into_values()).join(" and ");
    let sentence = format!("some spans have {names}; this query matches both");
    (!names.is_empty()).then(|| Hint::ending_with(&sentence, better))
}

/// The query with each test extended to those other names of its key that are wanted.
fn widened(query: &Statement, is_wanted: &dyn Fn(&str) -> bool) -> Statement {
    rewritten(query, &|test| {
        let mut all = vec![test.clone().into()];
        all.extend(
            other_tests(test, is_wanted)
                .into_iter()
                .map(|(_, test)| test),
        );
        (all.len() > 1).then_some(Predicate::Any(all))
    })
}

/// The same test for each wanted name of its key, with the key and that name.
fn other_tests<'t>(
    test: &'t Test,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<([&'t str; 2], Predicate)> {
    let Some((scope, key)) = attribute(test) else {
        return Vec::new();
    };
    let others = other_keys(key).filter(|other| is_wanted(other));
    others
        .map(|other| ([key, other], of_attribute(test, scope, other).into()))
        .collect()
}
