//! The hint about a standard key on events, links and scopes. Version 0.2 did not list these values in its summaries, so
//! `key=value` misses them in the hours that it has stored.

use spandrel_model::added_keys::is_standard;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Scope, Statement, Value};

use super::Hint;
use super::tree::{filters, rewritten, tests};
use crate::analysis::probe::Probe;

/// A hint for a search without results, if it has some once these scopes are named.
pub(super) async fn hint(probe: Probe<'_>, query: &Statement) -> Option<Hint> {
    let filters = filters(query);
    let missed = Vec::from_iter(filters.iter().flat_map(tests).filter_map(in_nested_scopes));
    if missed.is_empty() || !probe.finds(Predicate::Any(missed).into()).await? {
        return None;
    }
    let wider = rewritten(query, &|test| {
        Some(Predicate::Any(vec![
            test.clone().into(),
            in_nested_scopes(test)?,
        ]))
    });
    let Statement::Search(search) = &wider else {
        return None;
    };
    let sentence = "version 0.2 has stored some matching traces, with the value on an event, a link or a scope; this query finds them";
    let is_found = probe.finds(search.clone()).await?;
    is_found.then(|| Hint::ending_with(sentence, wider))
}

fn in_nested_scopes(test: &Test) -> Option<Predicate> {
    let Test::Tag(tag) = test else {
        return None;
    };
    let number = tag.value.parse().ok().map(Value::Int);
    let values = Vec::from_iter(number.into_iter().chain([tag.value.as_str().into()]));
    let tests = [Scope::Event, Scope::Link, Scope::Instrumentation]
        .into_iter()
        .flat_map(|scope| {
            values.iter().map(move |value| {
                let check = Check::Compare(Comparison::Equal, value.clone());
                Test::Field(Field::Attribute(scope, tag.key.clone()), check).into()
            })
        });
    is_standard(&tag.key).then(|| Predicate::Any(tests.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_standard_key_is_looked_for_again() {
        let nested = |key| in_nested_scopes(&Test::tag(key, "/pay")).map(|it| it.to_string());
        let expected = ["event", "link", "instrumentation"]
            .map(|scope| format!("{scope}.http.route = \"/pay\""));
        assert_eq!(nested("http.route"), Some(expected.join(" || ")));
        assert_eq!(nested("url.path"), None);
    }
}
