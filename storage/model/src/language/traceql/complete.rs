//! Proposes what may be typed at a cursor. The words of the language are known here; keys and values are named for
//! the caller to look up.

use std::ops::Range;

use super::lexer::{self, Kind, Token};
use super::parser::{Origin, Parser};
use super::place::{Frame, Place};
use super::print_filter::attribute;
use super::term::Type;
use super::words::{
    self, ARITHMETIC, COMPARISONS, CONSTANTS, FUNCTIONS, INTRINSICS, JOINS, SCOPES, STAGES,
};
use super::{literal, parse_unfinished};
use crate::predicate::Predicate;
use crate::query::{Field, Scope};

/// What may be typed at a cursor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Completion {
    /// The bytes that a proposal replaces: a whole field with its scope, or a whole text with its quotes.
    pub range: Range<usize>,
    /// The words of the language that fit here and begin with what was typed.
    pub words: Vec<Word>,
    /// The stored names that fit here.
    pub wanted: Wanted,
    /// What was typed of that key or value before the cursor, without scope and quotes.
    pub prefix: String,
    /// The other complete conditions of the filter. Names of spans that meet them are the useful ones.
    pub conditions: Predicate,
    /// Whether the key follows `any.`.
    is_loose: bool,
}

/// A word of the language.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Word {
    /// What is inserted.
    pub text: String,
    /// Its role.
    pub kind: WordKind,
}

/// The role of a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WordKind {
    /// `span.` and the like; a key follows.
    Scope,
    /// `duration` and the like.
    Intrinsic,
    /// `=`, `&&`, `>>`, a brace and the like.
    Operator,
    /// `error`, `server`, `nil` and the like.
    Value,
    /// `select(`, `count()`, `topk(` and the like.
    Stage,
    /// `rate()`, `contains(` and the like.
    Function,
    /// `with(` and what stands in it.
    Hint,
}

/// The stored names that fit at a cursor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Wanted {
    /// None.
    #[default]
    Nothing,
    /// The keys of the scope that was typed, or of all scopes. [`Completion::key_text`] writes them.
    Keys(Option<Scope>),
    /// The values of a field. [`quoted`](super::quoted) writes those that are text.
    Values(Field),
}

impl WordKind {
    /// Its name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scope => "scope",
            Self::Intrinsic => "intrinsic",
            Self::Operator => "operator",
            Self::Value => "value",
            Self::Stage => "stage",
            Self::Function => "function",
            Self::Hint => "hint",
        }
    }
}

/// What may be typed at the byte `at` of any text.
#[must_use]
pub fn complete(text: &str, at: usize) -> Completion {
    let at = text.floor_char_boundary(at);
    let mut completion = Completion {
        range: at..at,
        ..Completion::default()
    };
    let Ok(mut parser) = Parser::new(text, Origin::User) else {
        return completion;
    };
    let Some(place) = Place::of(text, at) else {
        return completion;
    };
    completion.propose(&place);
    if let Some(token) = &place.current {
        completion.narrow(text, token, at);
    }
    if completion.wanted != Wanted::Nothing {
        completion.conditions = match place.filter_start() {
            Some(start) => {
                parser.seek(start);
                parser.complete_conditions(Some(at))
            }
            None => parse_unfinished(text),
        };
    }
    completion
}

impl Completion {
    /// What replaces the range for a key that was found in a scope. A scope that was typed stays.
    #[must_use]
    pub fn key_text(&self, found_in: Scope, key: &str) -> String {
        let scope = match self.wanted {
            Wanted::Keys(Some(typed)) => typed,
            _ => found_in,
        };
        attribute((!self.is_loose).then_some(scope), key)
    }

    fn add<T: Into<String>>(&mut self, kind: WordKind, texts: impl IntoIterator<Item = T>) {
        let words = texts.into_iter().map(|text| Word {
            text: text.into(),
            kind,
        });
        self.words.extend(words);
    }

    /// Adds everything that fits after the tokens before the cursor.
    fn propose(&mut self, place: &Place<'_>) {
        let last = place.word(1);
        match place.frame() {
            Frame::Query => self.between_filters(place),
            Frame::Filter(_) | Frame::Group => self.in_expression(place),
            Frame::Call("by" | "select") if matches!(last, "(" | ",") => self.fields(|_| true),
            Frame::Call(name) if last == "(" && is_on_numbers(name) => {
                self.fields(|of| of == Type::Number)
            }
            Frame::Call("compare") if last == "(" => self.add(WordKind::Operator, ["{"]),
            Frame::Call("number") if last == "(" => {
                self.add(WordKind::Scope, ["any."]);
                (self.wanted, self.is_loose) = (Wanted::Keys(None), true);
            }
            Frame::Call("with") if matches!(last, "(" | ",") => {
                self.add(
                    WordKind::Hint,
                    ["extrapolate=false", "exemplars=false", "sample=false"],
                );
            }
            Frame::Call(_) => {}
        }
    }

    fn between_filters(&mut self, place: &Place<'_>) {
        let is_series = place.is_series();
        match (place.closed, place.word(1)) {
            (Some(closed), _) => self.after_bracket(closed, is_series),
            (None, "|") if is_series => self.add(WordKind::Stage, ["topk(", "bottomk("]),
            (None, "|") => {
                self.add(WordKind::Function, FUNCTIONS.iter().map(|name| call(name)));
                self.add(WordKind::Stage, STAGES.iter().map(|name| call(name)));
                self.add(WordKind::Operator, ["{"]);
            }
            _ if place.is_after_operand() => self.add(WordKind::Operator, ["|"]),
            (None, "" | "(") => self.add(WordKind::Operator, ["{"]),
            (None, last)
                if !is_series && !place.is_after_call && words::meaning(JOINS, last).is_some() =>
            {
                self.add(WordKind::Operator, ["{"]);
            }
            _ => {}
        }
    }

    fn after_bracket(&mut self, closed: Frame<'_>, is_series: bool) {
        match closed {
            Frame::Call("with") => return,
            Frame::Call("compare") => return self.add(WordKind::Hint, ["with("]),
            Frame::Call(name)
                if name == "count" || words::meaning(words::STATISTICS, name).is_some() =>
            {
                return self.add(WordKind::Operator, spellings(COMPARISONS));
            }
            Frame::Call(name) if FUNCTIONS.contains(&name) => self.add(WordKind::Stage, ["by ("]),
            _ => {}
        }
        self.add(WordKind::Operator, ["|"]);
        if is_series {
            let arithmetic = spellings(ARITHMETIC)
                .filter(|symbol| closed == Frame::Query && !"%^".contains(symbol));
            self.add(WordKind::Operator, arithmetic.chain(spellings(COMPARISONS)));
            self.add(WordKind::Hint, ["with("]);
        } else if !matches!(closed, Frame::Call(_)) {
            self.add(WordKind::Operator, spellings(JOINS));
        }
    }

    fn in_expression(&mut self, place: &Place<'_>) {
        let field_at = |back| {
            place
                .token(back)
                .and_then(|token| field_of(token, place.source(token)))
        };
        let is_key = |token: &Token| lexer::scope_of(place.source(token)).is_some();
        if place.is_after_operand() {
            match field_at(1).filter(|_| !place.is_comparison(2)) {
                Some(field) => self.add(WordKind::Operator, operators(Type::of_field(&field))),
                None if place.word(1) == ".*" => {
                    self.add(WordKind::Operator, ["=", "!=", "=~", "!~"])
                }
                None => self.add(
                    WordKind::Operator,
                    [
                        "&&",
                        "||",
                        if place.frame() == Frame::Group {
                            ")"
                        } else {
                            "}"
                        },
                    ],
                ),
            }
        } else if !place.is_comparison(1) || place.current.as_ref().is_some_and(is_key) {
            self.fields(|_| true);
            if place.filter_start().is_some() && !place.is_comparison(1) {
                self.add(WordKind::Scope, ["any."]);
                self.add(WordKind::Intrinsic, [".*"]);
                self.add(WordKind::Function, ["contains("]);
            }
        } else if let Some(field) = field_at(2) {
            self.values(field, matches!(place.word(1), "=" | "!="));
        }
    }

    /// Adds the scopes, and the intrinsics of some types.
    fn fields(&mut self, fits: impl Fn(Type) -> bool) {
        let scopes = SCOPES
            .iter()
            .filter(|(_, scope)| scope.is_some_and(|scope| scope != Scope::Unscoped));
        self.add(WordKind::Scope, scopes.map(|(prefix, _)| *prefix));
        let intrinsics = INTRINSICS
            .iter()
            .filter(|(_, field)| fits(Type::of_field(field)));
        self.add(WordKind::Intrinsic, intrinsics.map(|(name, _)| *name));
        self.wanted = Wanted::Keys(None);
    }

    fn values(&mut self, field: Field, is_equality: bool) {
        let of = Type::of_field(&field);
        let fits = |constant: Type| match of {
            Type::Attribute => {
                field != Field::service() && matches!(constant, Type::Bool | Type::Nil)
            }
            Type::Status | Type::Kind => constant == of,
            _ => false,
        };
        let constants = CONSTANTS
            .iter()
            .filter(|(_, value)| is_equality && fits(Type::of_value(value)));
        self.add(WordKind::Value, constants.map(|(name, _)| *name));
        if of.can_be(Type::Text) {
            self.wanted = Wanted::Values(field);
        }
    }

    /// Keeps what fits the token that is being typed.
    fn narrow(&mut self, text: &str, token: &Token, at: usize) {
        let typed = text.get(token.span.start..at).unwrap_or_default();
        self.range = token.span.start..if has_own_end(text, token) {
            token.span.end
        } else {
            at
        };
        let lowercase = typed.to_lowercase();
        self.words.retain(|word| {
            let is_done = word.kind == WordKind::Scope && word.text == typed;
            !is_done && word.text.to_lowercase().starts_with(&lowercase)
        });
        self.prefix = unquoted(typed);
        if let Wanted::Keys(_) = self.wanted {
            if let Some((prefix, scope)) = lexer::scope_of(typed) {
                self.wanted = Wanted::Keys(Some(scope.unwrap_or(Scope::Unscoped)));
                self.is_loose = scope.is_none();
                self.prefix = unquoted(typed.split_at(prefix.len()).1);
            } else if token.kind != Kind::Word {
                self.wanted = Wanted::Nothing;
            }
        }
    }
}

/// False for a text whose closing quote is not typed yet: it runs to the end, or to the opening quote of the next text.
fn has_own_end(text: &str, token: &Token) -> bool {
    let source = text.get(token.span.clone()).unwrap_or_default();
    let next = text
        .get(token.span.end..)
        .and_then(|rest| rest.chars().next());
    let is_cut = matches!(token.kind, Kind::Invalid(_))
        || next.is_some_and(lexer::continues_key)
        || next == Some('"');
    !(is_cut && source.contains(['"', '`']))
}

/// The content of a word or of the beginning of a quoted text.
fn unquoted(typed: &str) -> String {
    if let Some(raw) = typed.strip_prefix(['`', '\'']) {
        return raw.to_owned();
    }
    let Some(inner) = typed.strip_prefix('"') else {
        return typed.to_owned();
    };
    let inner = literal::quoted_length(typed)
        .and_then(|length| typed.get(1..length - 1))
        .unwrap_or(inner);
    literal::unescaped(inner)
        .unwrap_or_else(|_| inner.split('\\').next().unwrap_or_default().to_owned())
}

fn field_of(token: &Token, source: &str) -> Option<Field> {
    match &token.kind {
        Kind::Attribute(scope, key) => Some(Field::Attribute(
            scope.unwrap_or(Scope::Unscoped),
            key.clone(),
        )),
        _ => words::meaning(INTRINSICS, source),
    }
}

/// The comparisons that a type allows.
fn operators(of: Type) -> impl Iterator<Item = &'static str> {
    let is_ordered = of.can_be(Type::Number);
    let matching = ["=~", "!~"]
        .into_iter()
        .filter(move |_| of.can_be(Type::Text));
    spellings(COMPARISONS)
        .filter(move |symbol| is_ordered || matches!(*symbol, "=" | "!="))
        .chain(matching)
}

fn spellings<T>(table: &'static [(&'static str, T)]) -> impl Iterator<Item = &'static str> {
    table.iter().map(|(spelling, _)| *spelling)
}

/// Whether the first argument of a function is a number.
fn is_on_numbers(name: &str) -> bool {
    let statistic = name.trim_end_matches("_over_time");
    matches!(statistic, "quantile" | "histogram")
        || words::meaning(words::STATISTICS, statistic).is_some()
}

/// A function up to its first argument, or whole if it has none.
fn call(name: &str) -> String {
    match name {
        "rate" | "count_over_time" | "count" | "coalesce" => format!("{name}()"),
        _ => format!("{name}("),
    }
}
