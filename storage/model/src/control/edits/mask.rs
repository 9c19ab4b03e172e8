//! Replaces the parts of a text that match a pattern.

use regex::{Regex, RegexBuilder};

use crate::limits::{MAX_ATTRIBUTE_VALUE_BYTES, MAX_MASK_BYTES, MAX_REGEX_BYTES, MAX_REGEX_DEPTH};

/// Stands for each masked part, whatever its length.
pub(super) const REPLACEMENT: &str = "***";

/// A compiled pattern. Unlike those of policies, its classes know all of Unicode: `\w+` masks a whole name in any
/// language.
#[derive(Debug, Clone)]
pub struct Mask(Regex);

impl PartialEq for Mask {
    fn eq(&self, other: &Self) -> bool {
        self.pattern() == other.pattern()
    }
}

impl Eq for Mask {}

impl Mask {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let regex = RegexBuilder::new(pattern)
            .size_limit(MAX_MASK_BYTES)
            .dfa_size_limit(MAX_REGEX_BYTES)
            .nest_limit(MAX_REGEX_DEPTH)
            .build();
        let regex = regex.map_err(|error| {
            let text = error.to_string();
            let reason = text.lines().last().unwrap_or_default();
            let reason = reason.trim_start_matches("error: ");
            format!("the pattern of `mask` is not a usable regular expression: {reason}")
        })?;
        if regex.is_match("") {
            return Err("the pattern of `mask` matches the empty text: use `+` for `*`".to_owned());
        }
        Ok(Self(regex))
    }

    /// The pattern as it was written.
    #[must_use]
    pub fn pattern(&self) -> &str {
        self.0.as_str()
    }
}

/// The text with every match of every mask replaced; `None` if there is no match.
///
/// All masks look at the text as it was sent, so that one cannot spoil the match of another. The search ends once the
/// result is longer than any value that is stored.
pub(super) fn masked(text: &str, masks: &[&Mask]) -> Option<String> {
    let mut matches: Vec<_> = masks
        .iter()
        .map(|mask| mask.0.find_iter(text).filter(|found| !found.is_empty()))
        .map(Iterator::peekable)
        .collect();
    let (mut out, mut done) = (String::new(), 0);
    loop {
        let starts = matches.iter_mut();
        let starts = starts.filter_map(|rest| Some((rest.peek()?.start(), rest)));
        let next = starts.min_by_key(|(start, _)| *start);
        let Some(found) = next.and_then(|(_, rest)| rest.next()) else {
            break;
        };
        if let Some(between) = text.get(done..found.start()) {
            if out.len() > MAX_ATTRIBUTE_VALUE_BYTES {
                return Some(out);
            }
            out.push_str(between);
            out.push_str(REPLACEMENT);
        }
        done = done.max(found.end());
    }
    let rest = text.get(done..).filter(|_| done > 0)?;
    Some(out + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(patterns: &[&str], text: &str) -> Option<String> {
        let masks: Vec<Mask> = patterns.iter().map(|one| Mask::new(one).unwrap()).collect();
        masked(text, &masks.iter().collect::<Vec<_>>())
    }

    #[test]
    fn every_match_is_replaced() {
        const MAIL: &str = r"[\w.+-]+@[\w-]+\.[\w.]+";
        for (patterns, text, expected) in [
            (&["t=[^&]*"][..], "/a?t=1&p=3&t=2", Some("/a?***&p=3&***")),
            (&[MAIL], "to jürgen@mail.example!", Some("to ***!")),
            (&[MAIL], "nobody", None),
            (&[r"\b"], "only empty matches", None),
            // The first mask must not leave the second one's match half in the clear.
            (&[r"\d+", MAIL], "7 ann17@mail.example", Some("*** ***")),
            (&["abc", "bcd"], "-abcd-", Some("-***-")),
        ] {
            assert_eq!(check(patterns, text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_long_text_is_masked_as_far_as_it_is_stored() {
        let result = check(&[r"\d"], &"a1".repeat(MAX_ATTRIBUTE_VALUE_BYTES)).unwrap();
        assert!(!result.contains('1'));
        let stored = MAX_ATTRIBUTE_VALUE_BYTES;
        assert!((stored + 1..stored + 8).contains(&result.len()));
    }
}
