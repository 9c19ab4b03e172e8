//! A hint about durations that lack their unit. TraceQL reads `{ duration > 500 }` as nanoseconds, so all spans match.

use spandrel_model::predicate::{Check, Predicate, Test};
use spandrel_model::query::{Field, Statement, Value};

use super::tree::filters;
use crate::limits::MAX_UNITLESS_NANOS;

pub(crate) fn for_query(query: &Statement) -> Option<String> {
    for_conditions(&filters(query))
}

pub(crate) fn for_conditions(conditions: &[Predicate]) -> Option<String> {
    let sentence = "a duration without a unit means nanoseconds; for milliseconds, write it as in `duration > 500ms`";
    let mut tests = conditions.iter().flat_map(Predicate::tests);
    tests.any(lacks_unit).then(|| sentence.to_owned())
}

fn lacks_unit(test: &Test) -> bool {
    match test {
        // This test does not record its unit. Its bounds are inclusive, so `> 0`, which needs no unit, has the bound 1.
        Test::Duration { min, max } => [min, max]
            .into_iter()
            .any(|bound| (2..=MAX_UNITLESS_NANOS + 1).contains(bound)),
        Test::Field(
            Field::TraceDuration | Field::EventTimeSinceStart,
            Check::Compare(_, value @ (Value::Int(_) | Value::Float(_))),
        ) => value
            .number()
            .is_some_and(|nanos| nanos > 0.0 && nanos <= MAX_UNITLESS_NANOS as f64),
        _ => false,
    }
}
