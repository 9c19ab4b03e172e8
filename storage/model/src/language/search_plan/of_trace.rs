//! Finds the conditions of a filter that are about its trace: the id and the root span.

use std::collections::BTreeSet;

use crate::ids::TraceId;
use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::query::{Field, Value};

/// The only traces that can have a span that meets a condition; `None` if any can.
pub(super) fn trace_ids(condition: &Predicate) -> Option<BTreeSet<TraceId>> {
    match condition {
        Predicate::Test(Test::Field(
            Field::TraceId,
            Check::Compare(Comparison::Equal, Value::Text(text)),
        )) => {
            let id = u128::from_str_radix(text, 16).ok();
            Some(id.iter().map(|id| TraceId(id.to_be_bytes())).collect())
        }
        Predicate::All(parts) => parts.iter().filter_map(trace_ids).min_by_key(BTreeSet::len),
        Predicate::Any(parts) => parts.iter().try_fold(BTreeSet::new(), |mut ids, part| {
            ids.extend(trace_ids(part)?);
            Some(ids)
        }),
        _ => None,
    }
}

/// A condition on `rootName` and `rootServiceName` alone, as one on the root span itself.
pub(super) fn on_root(condition: &Predicate) -> Option<Predicate> {
    let all = |parts: &[Predicate]| parts.iter().map(on_root).collect::<Option<_>>();
    let (field, check) = match condition {
        Predicate::All(parts) => return all(parts).map(Predicate::All),
        Predicate::Any(parts) => return all(parts).map(Predicate::Any),
        Predicate::Not(part) => return Some(Predicate::Not(Box::new(on_root(part)?))),
        Predicate::Test(Test::Field(field, check)) => (field, check),
        Predicate::Test(_) => return None,
    };
    let equals = match check {
        Check::Compare(Comparison::Equal, Value::Text(text)) => Some(text.clone()),
        _ => None,
    };
    Some(Predicate::Test(match (field, equals) {
        (Field::RootName, Some(name)) => Test::Operation(name),
        (Field::RootService, Some(name)) => Test::Service(name),
        (Field::RootName, None) => Test::Field(Field::Name, check.clone()),
        (Field::RootService, None) => Test::Field(Field::service(), check.clone()),
        _ => return None,
    }))
}
