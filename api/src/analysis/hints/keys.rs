//! Hints about keys that no span has, or has in another scope.

use std::collections::BTreeSet;

use spandrel_model::added_keys::KEY_SEPARATORS;
use spandrel_model::predicate::{Check, Predicate, Test};
use spandrel_model::query::{Field, Function, Scope, Statement};
use spandrel_model::search::{NamesAnswer, NamesKind};

use super::Hint;
use super::similar::{absence, shown, similar};
use super::tree::{attribute, blamed, filters, of_attribute, rewritten};
use crate::analysis::probe::Probe;
use crate::limits::{MAX_HINT_PROBES, MAX_NAMES_LIMIT};

/// A hint about the first attribute of a query that no span has.
pub(super) async fn hint(probe: Probe<'_>, query: &Statement) -> Option<Hint> {
    let (filters, measured) = (filters(query), measured_attributes(query));
    let tested = filters
        .iter()
        .flat_map(Predicate::tests)
        .filter_map(attribute);
    let wanted: BTreeSet<(Scope, &str)> = tested.chain(measured.iter().copied()).collect();
    if are_present(probe, &wanted).await {
        return None;
    }
    let scope = Scope::Unscoped;
    let known = probe
        .names(NamesKind::ScopedTags { scope }, "", MAX_NAMES_LIMIT)
        .await?;
    let unlisted = wanted.into_iter().filter(|one| !is_listed(&known, *one));
    let unlisted: Vec<(Scope, &str)> = unlisted.take(MAX_HINT_PROBES).collect();
    let mut missing = BTreeSet::new();
    for (scope, key) in unlisted {
        // The list lacks the keys of dropped traces and of some recent spans.
        let is_elsewhere = is_listed(&known, (Scope::Unscoped, key));
        if is_elsewhere || !probe.finds(Test::Exists(key.to_owned()).into()).await? {
            missing.insert((scope, key));
        }
    }
    let fails = |test: &Test| attribute(test).is_some_and(|one| missing.contains(&one));
    if let Some(wanted) = blamed(&filters, &fails).and_then(attribute) {
        let (sentence, instead) = explanation(wanted, &known)?;
        let better = instead.map(|(scope, key)| {
            rewritten(query, &|test| {
                (attribute(test) == Some(wanted)).then(|| of_attribute(test, scope, key).into())
            })
        });
        return Some(Hint::new(sentence, better));
    }
    let wanted = measured.into_iter().find(|one| missing.contains(one))?;
    Some(Hint::new(explanation(wanted, &known)?.0, None))
}

/// True if all attributes are known to exist. This spares most empty results the list of keys, which takes many times as
/// long as a search for an id.
async fn are_present(probe: Probe<'_>, wanted: &BTreeSet<(Scope, &str)>) -> bool {
    if !wanted
        .iter()
        .all(|(_, key)| probe.query.knows_key(probe.tenant, key))
    {
        return false;
    }
    let scoped: Vec<_> = wanted
        .iter()
        .filter(|one| one.0 != Scope::Unscoped)
        .collect();
    for &(scope, key) in scoped.into_iter().take(MAX_HINT_PROBES) {
        let present = Test::Field(Field::Attribute(scope, key.to_owned()), Check::Present);
        if probe.half().finds(present.into()).await != Some(true) {
            return false;
        }
    }
    true
}

/// The attributes that a query for series measures or groups by.
fn measured_attributes(query: &Statement) -> Vec<(Scope, &str)> {
    let Statement::Metrics(query) = query else {
        return Vec::new();
    };
    let fields = query.aggregations().into_iter().flat_map(|aggregation| {
        let measured = match &aggregation.function {
            Function::OverTime(_, field)
            | Function::Histogram(field)
            | Function::Quantiles(field, _) => Some(field),
            Function::Rate | Function::Count | Function::Compare(_) | Function::Cost => None,
        };
        measured.into_iter().chain(&aggregation.by)
    });
    let attributes = fields.filter_map(|field| match field {
        Field::Attribute(scope, key) => Some((*scope, key.as_str())),
        _ => None,
    });
    attributes.collect()
}

/// Whether the scope has the key, or a longer one that a `tag` with a separator in its value can mean.
pub(super) fn is_listed(known: &NamesAnswer, (scope, key): (Scope, &str)) -> bool {
    known.names.iter().any(|name| {
        let rest = name.name.strip_prefix(key);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(KEY_SEPARATORS))
            && name.tag_scope().is_none_or(|own| scope.includes(own))
    })
}

/// The intrinsic that `span.name` or `event.name` resembles.
fn intrinsic_named(scope: Scope, key: &str) -> Option<Field> {
    let prefix = match scope {
        Scope::Unscoped | Scope::Span => "span:",
        Scope::Event => "event:",
        Scope::Link => "link:",
        Scope::Instrumentation => "instrumentation:",
        Scope::Resource => return None,
    };
    let found = Field::intrinsics().find(|(name, _)| name.strip_prefix(prefix) == Some(key));
    found.map(|(_, field)| field)
}

/// The sentence for a missing attribute, and the attribute that was probably meant.
pub(super) fn explanation<'k>(
    (scope, key): (Scope, &'k str),
    known: &'k NamesAnswer,
) -> Option<(String, Option<(Scope, &'k str)>)> {
    // The asked scope if it has the key, and else the first that does.
    let scope_of = |key: &str| {
        if is_listed(known, (scope, key)) {
            return Some(scope);
        }
        known
            .names
            .iter()
            .find(|name| name.name == key)?
            .tag_scope()
    };
    if let Some(other) = scope_of(key) {
        let [asked, right] = [scope, other].map(|scope| Field::Attribute(scope, shown(key)));
        return Some((
            format!("no `{asked}`; did you mean {right}?"),
            Some((other, key)),
        ));
    }
    if let Some(field) = intrinsic_named(scope, key) {
        let asked = Field::Attribute(scope, key.to_owned());
        return Some((
            format!("no attribute `{asked}`; did you mean the field {field}?"),
            None,
        ));
    }
    let nearest = similar(key, known).first().copied();
    let instead = nearest.and_then(|near| Some((scope_of(near)?, near)));
    Some((absence("attribute", key, known)?, instead))
}
