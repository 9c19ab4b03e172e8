//! Unchecked conditions on one span, and their conversion to a predicate.

use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::predicate::{Comparison, Number, NumberCondition, Test};
use spandrel_model::search::TagCondition;

use crate::input::parameters::Parameters;
use crate::input::query::{check_texts, duration};

/// The kinds that a search can name.
const KINDS: [SpanKind; 5] = [
    SpanKind::Internal,
    SpanKind::Server,
    SpanKind::Client,
    SpanKind::Producer,
    SpanKind::Consumer,
];

/// The unchecked conditions that a search has beside the name and the status of a span.
#[derive(Debug, Default)]
pub(crate) struct SpanInput {
    /// `key=value`, or a comparison such as `key>=500`.
    pub(crate) tags: Vec<String>,
    /// Texts that some attribute must have.
    pub(crate) values: Vec<String>,
    /// Keys that must occur.
    pub(crate) exists: Vec<String>,
    pub(crate) kind: Option<SpanKind>,
    pub(crate) min_duration_ms: Option<f64>,
    pub(crate) max_duration_ms: Option<f64>,
}

/// A `tag` parameter.
enum Tag {
    Text(TagCondition),
    Number(NumberCondition),
}

impl SpanInput {
    /// From the parameters of `GET /v1/traces/search`.
    pub(crate) fn from_parameters(parameters: &mut Parameters) -> Result<Self, PortError> {
        let kind = parameters.one("kind")?.map(|kind| {
            let mut kinds = KINDS.iter().copied();
            kinds.find(|one| one.as_str() == kind).ok_or_else(|| {
                let names = KINDS.map(SpanKind::as_str).join(", ");
                PortError::invalid("kind", format!("`kind` must be one of {names}"))
            })
        });
        Ok(Self {
            tags: parameters.many("tag"),
            values: parameters.many("value"),
            exists: parameters.many("exists"),
            kind: kind.transpose()?,
            min_duration_ms: parameters.number("minSpanDurationMs")?,
            max_duration_ms: parameters.number("maxSpanDurationMs")?,
        })
    }

    /// Checks the input. Returns the tests of one span.
    pub(crate) fn into_conditions(self) -> Result<Vec<Test>, PortError> {
        check_texts("tag", &self.tags)?;
        check_texts("value", &self.values)?;
        check_texts("exists", &self.exists)?;
        let mut tests = Vec::new();
        for tag in &self.tags {
            match parse_tag(tag)? {
                Tag::Text(tag) => tests.push(Test::Tag(tag)),
                Tag::Number(condition) => tests.push(Test::Number(condition)),
            }
        }
        tests.extend(self.values.into_iter().map(Test::Value));
        tests.extend(self.exists.into_iter().map(Test::Exists));
        tests.extend(self.kind.map(Test::Kind));
        let min = duration("minSpanDurationMs", self.min_duration_ms)?;
        let max = duration("maxSpanDurationMs", self.max_duration_ms)?;
        if min.is_some() || max.is_some() {
            let (min, max) = (min.unwrap_or(0), max.unwrap_or(u64::MAX));
            if min > max {
                let message = "`minSpanDurationMs` is greater than `maxSpanDurationMs`";
                return Err(PortError::invalid("minSpanDurationMs", message));
            }
            tests.push(Test::Duration { min, max });
        }
        Ok(tests)
    }
}

/// Splits `key:value` or `key=value` at the first separator. The store also matches attributes with a longer key. A
/// comparison sign before the separators makes it a comparison, if a number follows.
fn parse_tag(tag: &str) -> Result<Tag, PortError> {
    // A key such as `:authority` may begin with a separator.
    let mut ends = tag.match_indices([':', '=', '<', '>']);
    let end = ends.find(|(end, _)| *end > 0);
    if let Some((at, sign @ ("<" | ">"))) = end {
        let (key, rest) = (&tag[..at], &tag[at + 1..]);
        let (comparison, number) = match (sign, rest.strip_prefix('=')) {
            ("<", Some(number)) => (Comparison::AtMost, number),
            ("<", None) => (Comparison::Less, rest),
            (_, Some(number)) => (Comparison::AtLeast, number),
            (_, None) => (Comparison::Greater, rest),
        };
        if let Some(number) = number.trim().parse().ok().and_then(Number::new) {
            return Ok(Tag::Number(NumberCondition {
                key: key.trim_end().to_owned(),
                comparison,
                number,
            }));
        }
    }
    let mut ends = tag.match_indices([':', '=']);
    match ends.find(|(end, _)| *end > 0) {
        Some((end, separator)) => Ok(Tag::Text(TagCondition {
            key: tag[..end].to_owned(),
            value: tag[end + separator.len()..].to_owned(),
        })),
        None => Err(PortError::invalid(
            "tag",
            "`tag` must be key=value or key>=number, for example http.route=/cart",
        )),
    }
}

/// Whether a tag is a comparison with a number.
pub(crate) fn is_comparison(tag: &str) -> bool {
    matches!(parse_tag(tag), Ok(Tag::Number(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_texts_or_comparisons() {
        let text = |tag: &str| match parse_tag(tag) {
            Ok(Tag::Text(tag)) => (tag.key, tag.value),
            _ => panic!("{tag}"),
        };
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(text("k=v"), pair("k", "v"));
        assert_eq!(text(":authority:shop"), pair(":authority", "shop"));
        assert_eq!(text("db.query.text=a>5"), pair("db.query.text", "a>5"));
        assert_eq!(text("a>b:c"), pair("a>b", "c"));
        let comparison = |tag: &str| match parse_tag(tag) {
            Ok(Tag::Number(one)) => (one.key, one.comparison, one.number.get()),
            _ => panic!("{tag}"),
        };
        let key = || "http.response.status_code".to_owned();
        for (tag, expected) in [
            (
                "http.response.status_code>=500",
                (key(), Comparison::AtLeast, 500.0),
            ),
            (
                "http.response.status_code > 499",
                (key(), Comparison::Greater, 499.0),
            ),
            (
                "http.response.status_code<=0.5",
                (key(), Comparison::AtMost, 0.5),
            ),
            (
                "http.response.status_code<-1",
                (key(), Comparison::Less, -1.0),
            ),
        ] {
            assert_eq!(comparison(tag), expected, "{tag}");
        }
        assert!(parse_tag("key").is_err() && parse_tag("key>text").is_err());
    }
}
