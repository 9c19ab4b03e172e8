//! Regular expressions of queries.

use std::sync::{Arc, OnceLock};

use memchr::memmem::Finder;
use parking_lot::Mutex;
use regex::Regex;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::{Anchored, Input};
use regex_syntax::hir::literal::{Extractor, Literal};

use crate::limits::{
    MAX_PATTERN_LITERALS, MAX_QUERY_BYTES, MAX_REGEX_BYTES, PATTERN_BYTES_PER_BYTE,
    UNCHECKED_PATTERN_BYTES,
};
use crate::{re2, stop};

/// A regular expression in the syntax of RE2. It must match a whole text, and `.` matches a newline too.
#[derive(Debug, Clone)]
pub struct Pattern {
    source: Box<str>,
    regex: Regex,
    /// The text of a pattern such as `.*text.*`, which is found several times as fast without the automaton.
    part: Option<Box<Finder<'static>>>,
    literals: Option<Arc<[String]>>,
    stepwise: Arc<Stepwise>,
}

/// The same expression for long texts. [`Regex`] cannot be stopped within a text, and may take seconds for one.
#[derive(Debug)]
struct Stepwise {
    cache_bytes: usize,
    /// Built for the first long text.
    automaton: OnceLock<Option<DFA>>,
    /// The caches that no thread uses now.
    caches: Mutex<Vec<Cache>>,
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
            stepwise: Arc::new(Stepwise {
                cache_bytes: most_bytes,
                automaton: OnceLock::new(),
                caches: Mutex::default(),
            }),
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
        stop::check();
        match &self.part {
            Some(part) => part.find(text.as_bytes()).is_some(),
            None if text.len() > UNCHECKED_PATTERN_BYTES && stop::is_possible() => {
                let matches = self.stepwise.matches(self.regex.as_str(), text);
                matches.unwrap_or_else(|| self.regex.is_match(text))
            }
            None => self.regex.is_match(text),
        }
    }

    /// A few texts among which are all that match, if the pattern is as plain as `a|b`.
    #[must_use]
    pub fn literals(&self) -> Option<Vec<String>> {
        self.literals.as_deref().map(Vec::from)
    }
}

impl Stepwise {
    /// Whether the anchored expression `source` matches; `None` if the automaton cannot tell.
    fn matches(&self, source: &str, text: &str) -> Option<bool> {
        let config = DFA::config()
            .cache_capacity(self.cache_bytes)
            .skip_cache_capacity_check(true);
        let build = || DFA::builder().configure(config).build(source).ok();
        let automaton = self.automaton.get_or_init(build).as_ref()?;
        let cache = self.caches.lock().pop();
        let mut cache = cache.unwrap_or_else(|| automaton.create_cache());
        let input = Input::new(text).anchored(Anchored::Yes);
        let mut state = automaton.start_state_forward(&mut cache, &input).ok()?;
        for bytes in text.as_bytes().chunks(UNCHECKED_PATTERN_BYTES) {
            stop::check();
            for byte in bytes {
                state = automaton.next_state(&mut cache, state, *byte).ok()?;
                if state.is_dead() {
                    self.caches.lock().push(cache);
                    return Some(false);
                }
            }
        }
        let end = automaton.next_eoi_state(&mut cache, state).ok()?;
        self.caches.lock().push(cache);
        Some(end.is_match())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stop::StopSignal;

    #[test]
    fn a_query_that_can_be_stopped_matches_long_texts_alike() {
        let long = "é\n".repeat(UNCHECKED_PATTERN_BYTES);
        for (source, end, expected) in [
            (".*a|.*ab", "ab", true),
            (".*a", "ab", false),
            ("x.*", "", false),
            (r"(?i)[É\s]+\bend\b", "END", true),
            (r".*\d{3}", "12", false),
            (r"(?m).*^a$.b", "a\nb", true),
        ] {
            let (pattern, text) = (Pattern::new(source).unwrap(), format!("{long}{end}"));
            assert_eq!(pattern.matches(&text), expected, "{source}");
            let stoppable = StopSignal::default().run(|| pattern.matches(&text));
            assert_eq!(stoppable, Some(expected), "{source}");
            assert_eq!(pattern.stepwise.caches.lock().len(), 1, "{source}");
        }
    }

    /// A regular expression went on for seconds after its query had ended, even within one value.
    #[test]
    fn a_stopped_query_gets_no_answer_from_a_pattern() {
        let (pattern, signal) = (Pattern::new(".*a.{20}").unwrap(), StopSignal::default());
        signal.stop();
        assert_eq!(signal.clone().run(|| pattern.matches("b")), None);
        let within_text = || pattern.stepwise.matches(pattern.regex.as_str(), "b");
        assert_eq!(signal.run(within_text), None);
        assert!(!pattern.matches("b"), "other work of the thread goes on");
    }
}
