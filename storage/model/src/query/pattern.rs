//! Regular expressions of queries.

use std::sync::Arc;

use memchr::memmem::Finder;
use regex::Regex;
use regex_syntax::hir::literal::{Extractor, Literal};

use crate::limits::{
    MAX_PATTERN_LITERALS, MAX_QUERY_BYTES, MAX_REGEX_BYTES, PATTERN_BYTES_PER_BYTE,
};
use crate::re2;

/// A regular expression in the syntax of RE2. It must match a whole text, and `.` matches a newline too.
#[derive(Debug, Clone)]
pub struct Pattern {
    source: Box<str>,
    regex: Regex,
    /// The text of a pattern such as `.*text.*`, which is found several times as fast without the automaton.
    part: Option<Box<Finder<'static>>>,
    literals: Option<Arc<[String]>>,
}

/// Why a text is no [`Pattern`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPattern(String);

impl Pattern {
    /// Compiles a regular expression. A long one, such as a list of names, may take memory in proportion to its text.
    ///
    /// # Errors
    /// When it is malformed, or too large in compiled form.
    pub fn new(source: &str) -> Result<Self, InvalidPattern> {
        let in_proportion = source.len().min(MAX_QUERY_BYTES) * PATTERN_BYTES_PER_BYTE;
        Self::within(source, in_proportion.max(MAX_REGEX_BYTES))
    }

    /// Compiles one whose compiled form has at most so many bytes.
    pub(crate) fn within(source: &str, most_bytes: usize) -> Result<Self, InvalidPattern> {
        let invalid = |error| InvalidPattern(re2::message(&error));
        let compile = |source: &str| re2::compile_within(source, most_bytes).map_err(invalid);
        let translated = re2::translate(source);
        // Alone first, because `a)|(b` is well-formed between the anchors.
        compile(&translated)?;
        let part = source
            .strip_prefix(".*")
            .and_then(|it| it.strip_suffix(".*"));
        let part = part.filter(|it| regex::escape(it) == *it);
        Ok(Self {
            source: source.into(),
            part: part.map(|it| Box::new(Finder::new(it).into_owned())),
            regex: compile(&format!("^(?s:{translated})$"))?,
            literals: literals(&translated).map(Arc::from),
        })
    }

    /// The expression as it was written.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether it matches the whole text.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        match &self.part {
            Some(part) => part.find(text.as_bytes()).is_some(),
            None => self.regex.is_match(text),
        }
    }

    /// A few texts among which are all that match, if the pattern is as plain as `a|b`.
    #[must_use]
    pub fn literals(&self) -> Option<Vec<String>> {
        self.literals.as_deref().map(Vec::from)
    }
}

fn literals(translated: &str) -> Option<Vec<String>> {
    let tree = regex_syntax::parse(translated).ok()?;
    let mut extractor = Extractor::new();
    extractor.limit_total(MAX_PATTERN_LITERALS);
    let found = extractor.extract(&tree);
    let literals = found
        .literals()
        .filter(|all| !all.is_empty() && found.is_exact())?;
    let text = |literal: &Literal| String::from_utf8(literal.as_bytes().to_vec()).ok();
    literals.iter().map(text).collect()
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Pattern {}
