//! Hints about values and patterns that must match a whole text. They ask nothing, because the search for a part
//! reads all spans, and a search for an id that no trace has must stay fast.

use spandrel_model::predicate::{Check, Predicate, Test};
use spandrel_model::query::{Pattern, Statement};

use super::Hint;
use super::similar::shown;
use super::tree::{filters, replaced};

const ANYTHING: &str = ".*";

/// A hint about the first test of a query without results that may have been meant to match a part.
pub(super) fn hint(query: &Statement) -> Option<Hint> {
    let filters = filters(query);
    filters.iter().flat_map(Predicate::tests).find_map(|test| {
        let (rule, instead) = match test {
            Test::Value(text) => ("a value", Test::Contains(text.clone())),
            Test::Pattern(key, pattern) => {
                ("a pattern", Test::Pattern(key.clone(), loose(pattern)?))
            }
            Test::Field(field, Check::Matches(pattern)) => (
                "a pattern",
                Test::Field(field.clone(), Check::Matches(loose(pattern)?)),
            ),
            // `key=~(` is valid, because it can be meant literally.
            Test::Tag(tag) => {
                let fault = Pattern::new(tag.value.strip_prefix('~')?).err()?;
                let text = shown(&tag.value);
                let sentence = format!(
                    "`{text}` was searched as it is, because as a pattern it fails: {fault}"
                );
                return Some(Hint::new(sentence, None));
            }
            _ => return None,
        };
        let sentence = format!("{rule} must match a whole text; this query looks for a part");
        Some(Hint::ending_with(
            &sentence,
            replaced(query, test, &instead.into()),
        ))
    })
}

/// The pattern for texts that contain a match; `None` if this one says by itself where it is open.
fn loose(pattern: &Pattern) -> Option<Pattern> {
    let source = pattern.source();
    if source.starts_with(ANYTHING) || source.ends_with(ANYTHING) {
        return None;
    }
    Pattern::new(&format!("{ANYTHING}({source}){ANYTHING}")).ok()
}
