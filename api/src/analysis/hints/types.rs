//! Hints about comparisons that miss values of another type. In TraceQL the text `"503"` is not the number 503, and
//! instrumentations send status codes in both forms.

use spandrel_model::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::query::{Field, Pattern, Statement, Value};

use super::Hint;
use super::tree::{attribute, filters, replaced};
use crate::analysis::probe::Probe;
use crate::limits::MAX_HINT_PROBES;

const NUMBER_PATTERN: &str = r"-?[0-9]+(\.[0-9]+)?";
const BOOLEAN_PATTERN: &str = "true|false";

/// A test that values of another type fail.
struct Mistyped<'t> {
    test: &'t Test,
    /// Says what is stored, and what the test compares it with.
    sentence: String,
    /// Holds for a span with any value of the other type.
    has_other_type: Predicate,
    /// Holds for a span that fails the test only because of the type. The value index answers it for an equality.
    is_missed: Predicate,
    /// The test for both types.
    instead: Predicate,
}

/// A sentence for each test of these conditions whose attribute is stored with another type, with what works in a policy.
/// A policy meets future spans, so any stored value of that type counts.
pub(super) async fn for_conditions(probe: Probe<'_>, conditions: &[Predicate]) -> Vec<String> {
    let mistyped = conditions
        .iter()
        .flat_map(Predicate::tests)
        .filter_map(Mistyped::of);
    let mut mistyped: Vec<Mistyped<'_>> = mistyped.take(MAX_HINT_PROBES).collect();
    let mut sentences = Vec::new();
    while let Some(one) = mistyped.pop() {
        // A key without the other type takes all the time that it gets.
        let share = 100 / u32::try_from(mistyped.len() + 1).unwrap_or(1);
        if probe.share(share).finds(one.has_other_type.into()).await == Some(true) {
            // The filter of a policy cannot use `any.`.
            let advice = match &one.instead {
                Predicate::Test(Test::Number(_)) => {
                    "the policy type `numeric_attribute` matches both".to_owned()
                }
                Predicate::Test(Test::Pattern(..)) => {
                    "the policy type `string_attribute` matches both".to_owned()
                }
                instead => format!("this matches both: {instead}"),
            };
            sentences.insert(0, format!("{}; {advice}", one.sentence));
        }
    }
    sentences.dedup();
    sentences
}

/// A hint for the first test of a query that misses stored spans because of their type.
pub(super) async fn for_query(probe: Probe<'_>, query: &Statement) -> Vec<Hint> {
    let filters = filters(query);
    let mistyped = filters.iter().flat_map(|filter| {
        let mistyped = filter.tests().into_iter().filter_map(Mistyped::of);
        mistyped.map(move |one| (filter, one))
    });
    let mistyped: Vec<(&Predicate, Mistyped<'_>)> = mistyped.take(MAX_HINT_PROBES).collect();
    for (filter, one) in &mistyped {
        // The native tests and those of the class keep the probe as narrow as the search.
        let is_safe =
            |part: &&Predicate| part.tests().iter().all(|test| Mistyped::of(test).is_none());
        let others = filter.conjuncts().into_iter().filter(is_safe);
        let missed = Predicate::all_of(others.chain([&one.is_missed]));
        if probe.finds(missed.into()).await == Some(true) {
            let same_key = |other: &&Mistyped<'_>| attribute(other.test) == attribute(one.test);
            let all = mistyped.iter().map(|(_, other)| other).filter(same_key);
            let better = all.fold(query.clone(), |query, other| {
                replaced(&query, other.test, &other.instead)
            });
            let sentence = format!("{}; this query matches both", one.sentence);
            return vec![Hint::ending_with(&sentence, better)];
        }
    }
    Vec::new()
}

impl<'t> Mistyped<'t> {
    /// `None` if the test compares no attribute with a constant that has a form in another type.
    fn of(test: &'t Test) -> Option<Self> {
        let Test::Field(field @ Field::Attribute(_, key), check) = test else {
            return None;
        };
        let checked = |check| Predicate::from(Test::Field(field.clone(), check));
        let compared = |comparison, value| checked(Check::Compare(comparison, value));
        let (given, other) = match check {
            Check::Compare(_, value) => (value.clone(), other_form(value)?),
            // `.code =~ "5.."`
            Check::Matches(pattern) if is_for_numbers(pattern) => ("".into(), Value::Int(0)),
            _ => return None,
        };
        let has_other_type = match (&given, &other) {
            (Value::Bool(_), _) => checked(Check::Matches(Pattern::new(BOOLEAN_PATTERN).ok()?)),
            (_, Value::Text(_)) => checked(Check::Matches(Pattern::new(NUMBER_PATTERN).ok()?)),
            _ => Predicate::Any(vec![
                compared(Comparison::Equal, other.clone()),
                compared(Comparison::NotEqual, other.clone()),
            ]),
        };
        let in_other_type = match check {
            Check::Compare(comparison @ (Comparison::Equal | Comparison::NotEqual), _) => {
                compared(*comparison, other.clone())
            }
            Check::Compare(comparison, _) => Test::Number(NumberCondition {
                key: key.clone(),
                comparison: *comparison,
                number: Number::new(given.number().or(other.number())?)?,
            })
            .into(),
            Check::Matches(pattern) => Test::Pattern(Some(key.clone()), pattern.clone()).into(),
            Check::Present | Check::Mismatches(_) => return None,
        };
        let (is_missed, instead) = match &in_other_type {
            Predicate::Test(Test::Field(..)) => {
                let both = vec![test.clone().into(), in_other_type.clone()];
                (in_other_type, Predicate::Any(both))
            }
            _ => (
                Predicate::all_of([&in_other_type, &has_other_type]),
                in_other_type,
            ),
        };
        let (stored, asked) = (type_name(&other), type_name(&given));
        Some(Self {
            test,
            sentence: format!("`{field}` is stored as {stored} but compared with {asked}"),
            has_other_type,
            is_missed,
            instead,
        })
    }
}

/// The text of a number or a boolean, or the number or boolean that a text spells.
fn other_form(value: &Value) -> Option<Value> {
    match value {
        Value::Int(number) => Some(Value::Text(number.to_string())),
        Value::Float(number) => Some(Value::Text(number.to_string())),
        Value::Bool(holds) => Some(Value::Text(holds.to_string())),
        Value::Text(text) => {
            let float = text.parse().ok().filter(|number: &f64| number.is_finite());
            let int = text.parse().ok().map(Value::Int);
            int.or(float.map(Value::Float))
                .or(text.parse().ok().map(Value::Bool))
        }
        _ => None,
    }
}

/// Whether a pattern has digits, and no letters but that of `\d`.
fn is_for_numbers(pattern: &Pattern) -> bool {
    let source = pattern.source().replace(r"\d", "0");
    source.contains(|letter: char| letter.is_ascii_digit()) && !source.contains(char::is_alphabetic)
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Text(_) => "text",
        Value::Bool(_) => "a boolean",
        _ => "a number",
    }
}
