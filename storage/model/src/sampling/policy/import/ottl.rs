//! Translates the span conditions of an `ottl_condition` policy to one filter of TraceQL. What would mean something
//! else there is not translated.

use super::values::Block;
use crate::limits::MAX_QUERY_DEPTH;
use crate::policy::other_types::may_match_other_types;
use crate::query::{Field, Scope};
use crate::re2;
use crate::traceql::{parse_policy, quoted};

/// Each comparison, before those that it begins with, and the same with its sides swapped.
const COMPARISONS: [(&str, &str); 6] = [
    ("==", "=="),
    ("!=", "!="),
    ("<=", ">="),
    (">=", "<="),
    ("<", ">"),
    (">", "<"),
];
const KINDS: [&str; 6] = [
    "unspecified",
    "internal",
    "server",
    "client",
    "producer",
    "consumer",
];
/// The functions that turn a duration into a whole number, each with the nanoseconds of its unit.
const WHOLE_UNITS: [(&str, u64); 3] = [
    ("Nanoseconds", 1),
    ("Microseconds", 1_000),
    ("Milliseconds", 1_000_000),
];
/// The filter for a span without a parent.
const IS_ROOT: &str = "span:parentID = \"0\"";
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// The query for a policy, which applies if any of its conditions holds for a span; or why there is none.
pub(super) fn translate(block: Block<'_>) -> Result<String, String> {
    if !block.texts("spanevent")?.is_empty() {
        return Err(
            "`ottl_condition.spanevent` is not translated: a policy here cannot read events"
                .to_owned(),
        );
    }
    let mut filters = Vec::new();
    for condition in block.texts("span")? {
        let mut rest = Rest(&condition);
        let filter = rest.any(0).filter(|_| rest.0.trim().is_empty());
        filters.push(filter.ok_or_else(|| {
            format!(
                "the condition `{condition}` is not translated: only comparisons of attributes, name, kind, \
                 status.code and the duration with constants are, `IsMatch` with a pattern that no number matches, \
                 `HasPrefix` and `HasSuffix` of a name, and `IsRootSpan`; write a `traceql` policy for it"
            )
        })?);
    }
    if filters.is_empty() {
        return Err("it has no `ottl_condition.span`".to_owned());
    }
    match parse_policy(&format!("{{ {} }}", filters.join(" || "))) {
        Ok((query, _)) => Ok(query.to_string()),
        Err(error) => Err(format!(
            "its conditions are not translated: {}",
            error.message
        )),
    }
}

/// One side of a comparison.
enum Operand {
    Field(Field),
    /// `end_time - start_time`, which compares with a `Duration(...)` only.
    Elapsed,
    /// The duration as a number of units with so many nanoseconds, rounded down.
    Whole(u64),
    /// The duration in seconds with a fraction.
    Seconds,
    /// The kind as text: `Server`, or in the deprecated form `SPAN_KIND_SERVER`.
    KindText {
        is_deprecated: bool,
    },
    /// A text, as TraceQL.
    Text(String),
    /// A number, or a name such as `true` or `SPAN_KIND_SERVER`.
    Word(String),
    Duration(String),
}

/// What is left of a condition. Each method reads a part and returns its TraceQL, or `None` if it has none.
struct Rest<'t>(&'t str);

impl<'t> Rest<'t> {
    fn symbol(&mut self, symbol: &str) -> Option<()> {
        self.0 = self.0.trim_start().strip_prefix(symbol)?;
        Some(())
    }

    /// A name with its dots, or a number; empty before anything else.
    fn word(&mut self) -> &'t str {
        let text = self.0.trim_start();
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        self.0 =
            unsigned.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_.".contains(c));
        text.split_at(text.len() - self.0.len()).0
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.attempt(|rest| (rest.word() == keyword).then_some(()))
            .is_some()
    }

    /// Reads a part without consuming it.
    fn ahead<T>(&self, part: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        part(&mut Self(self.0))
    }

    /// Reads a part, or else nothing.
    fn attempt<T>(&mut self, part: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut ahead = Self(self.0);
        let found = part(&mut ahead)?;
        *self = ahead;
        Some(found)
    }

    /// The content of a quoted text.
    fn text(&mut self) -> Option<String> {
        self.symbol("\"")?;
        let (mut characters, mut text) = (self.0.chars(), String::new());
        loop {
            text.push(match characters.next()? {
                '"' => break,
                '\\' => match characters.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    escaped @ ('"' | '\\') => escaped,
                    _ => return None,
                },
                other => other,
            });
        }
        self.0 = characters.as_str();
        Some(text)
    }

    fn text_between(&mut self, open: &str, close: &str) -> Option<String> {
        self.symbol(open)?;
        let text = self.text()?;
        self.symbol(close).map(|()| text)
    }

    fn any(&mut self, depth: usize) -> Option<String> {
        self.joined("or", " || ", |rest| {
            rest.joined("and", " && ", |rest| rest.single(depth))
        })
    }

    /// Parts with a keyword between them. The brackets are needed because `&&` and `||` bind equally.
    fn joined(
        &mut self,
        keyword: &str,
        operator: &str,
        part: impl Fn(&mut Self) -> Option<String>,
    ) -> Option<String> {
        let mut parts = vec![part(self)?];
        while self.keyword(keyword) {
            parts.push(part(self)?);
        }
        match parts.len() {
            1 => parts.pop(),
            _ => Some(format!("({})", parts.join(operator))),
        }
    }

    fn single(&mut self, depth: usize) -> Option<String> {
        if depth > MAX_QUERY_DEPTH {
            return None;
        }
        if self.keyword("not") {
            return Some(format!("!({})", self.single(depth + 1)?));
        }
        if self.ahead(Self::elapsed).is_none() && self.symbol("(").is_some() {
            let inner = self.any(depth + 1)?;
            return self.symbol(")").map(|()| inner);
        }
        if let Some(test) = self.attempt(Self::function) {
            return self.compared_with_boolean(test);
        }
        let left = self.operand()?;
        let mut comparisons = COMPARISONS.into_iter();
        let Some((comparison, swapped)) = comparisons.find(|it| self.symbol(it.0).is_some()) else {
            return match left {
                Operand::Word(word) if word == "true" || word == "false" => Some(word),
                _ => None,
            };
        };
        let right = self.operand()?;
        compared(&left, comparison, &right).or_else(|| compared(&right, swapped, &left))
    }

    /// A call of a function that returns a boolean.
    fn function(&mut self) -> Option<String> {
        let name = self.word();
        self.symbol("(")?;
        if name == "IsRootSpan" {
            return self.symbol(")").map(|()| IS_ROOT.to_owned());
        }
        let Operand::Field(field @ (Field::Name | Field::Attribute(..))) = self.operand()? else {
            return None;
        };
        let text = self.text_between(",", ")")?;
        let is_text = field == Field::Name || field == Field::service();
        let pattern = match name {
            // It looks anywhere in the text of any value, and its dot matches no newline.
            "IsMatch" => {
                let regex = re2::compile(&re2::translate(&text)).ok()?;
                let flags = if text.contains('.') { "-s" } else { "" };
                (is_text || !may_match_other_types(&regex))
                    .then(|| format!(".*(?{flags}:{text}).*"))?
            }
            // These two fail for an attribute that is missing or no text, and the whole condition fails with them.
            "HasPrefix" if is_text => format!("{}.*", regex::escape(&text)),
            "HasSuffix" if is_text => format!(".*{}", regex::escape(&text)),
            _ => return None,
        };
        Some(format!("{field} =~ {}", quoted(&pattern)))
    }

    /// Reads `== false` and the like after a test, if there is any.
    fn compared_with_boolean(&mut self, test: String) -> Option<String> {
        let Some(comparison) = ["==", "!="]
            .into_iter()
            .find(|it| self.symbol(it).is_some())
        else {
            return Some(test);
        };
        let is_kept = self.word().parse::<bool>().ok()? == (comparison == "==");
        Some(if is_kept { test } else { format!("!({test})") })
    }

    fn operand(&mut self) -> Option<Operand> {
        if self.0.trim_start().starts_with('"') {
            return self.text().map(Operand::Text);
        }
        if let Some(elapsed) = self.attempt(Self::elapsed) {
            return Some(elapsed);
        }
        let attribute = |rest: &mut Self, scope| {
            let key = rest.text_between("[", "]")?;
            Some(Operand::Field(Field::Attribute(scope, key)))
        };
        match self.path() {
            "attributes" => attribute(self, Scope::Span),
            "resource.attributes" => attribute(self, Scope::Resource),
            "name" => Some(Operand::Field(Field::Name)),
            "kind" => Some(Operand::Field(Field::Kind)),
            "kind.string" => Some(Operand::KindText {
                is_deprecated: false,
            }),
            "kind.deprecated_string" => Some(Operand::KindText {
                is_deprecated: true,
            }),
            "status.code" => Some(Operand::Field(Field::Status)),
            "Duration" => self.text_between("(", ")").map(Operand::Duration),
            word => Some(Operand::Word(word.to_owned())),
        }
    }

    /// The duration of the span: the difference of its times, alone, in brackets, divided, or in a function of a unit.
    fn elapsed(&mut self) -> Option<Operand> {
        if let Some(bare) = self.attempt(Self::difference) {
            return Some(bare);
        }
        let function = self.word();
        self.symbol("(")?;
        let inner = self.difference()?;
        self.symbol(")")?;
        match (function, inner) {
            ("", Operand::Whole(_)) if self.symbol("/").is_some() => self
                .word()
                .parse()
                .ok()
                .filter(|unit| *unit > 0)
                .map(Operand::Whole),
            ("", inner) => Some(inner),
            ("Seconds", Operand::Elapsed) => Some(Operand::Seconds),
            (_, Operand::Elapsed) => {
                let unit = WHOLE_UNITS.into_iter().find(|unit| unit.0 == function);
                unit.map(|unit| Operand::Whole(unit.1))
            }
            _ => None,
        }
    }

    fn difference(&mut self) -> Option<Operand> {
        match self.path() {
            "end_time" => self.minus("start_time").map(|()| Operand::Elapsed),
            "end_time_unix_nano" => self
                .minus("start_time_unix_nano")
                .map(|()| Operand::Whole(1)),
            _ => None,
        }
    }

    /// A word without the context `span.`, which is optional.
    fn path(&mut self) -> &'t str {
        let word = self.word();
        word.strip_prefix("span.").unwrap_or(word)
    }

    fn minus(&mut self, path: &str) -> Option<()> {
        self.symbol("-")?;
        (self.path() == path).then_some(())
    }
}

/// The comparison of a field on the left with a constant on the right.
fn compared(left: &Operand, comparison: &str, right: &Operand) -> Option<String> {
    let is_equality = matches!(comparison, "==" | "!=");
    let (field, constant) = match (left, right) {
        (Operand::Elapsed, Operand::Duration(period))
            if period.chars().all(|c| c.is_alphanumeric() || c == '.') =>
        {
            (&Field::Duration, period.clone())
        }
        (Operand::Whole(1), Operand::Word(word)) => (&Field::Duration, number(word)? + "ns"),
        (Operand::Whole(unit), Operand::Word(word)) => {
            return whole_units(*unit, comparison, word.parse().ok()?);
        }
        (Operand::Seconds, Operand::Word(word)) => (&Field::Duration, number(word)? + "s"),
        (Operand::KindText { is_deprecated }, Operand::Text(text)) if is_equality => {
            let kind = KINDS
                .into_iter()
                .find(|kind| kind_text(kind, *is_deprecated) == *text);
            (&Field::Kind, kind?.to_owned())
        }
        (Operand::Field(field @ (Field::Name | Field::Attribute(..))), Operand::Text(text)) => {
            (field, quoted(text).to_string())
        }
        (Operand::Field(field), Operand::Word(word)) => match field {
            Field::Kind => return enumerated((field, "SPAN_KIND_", &KINDS), comparison, word),
            Field::Status => {
                return enumerated((field, "STATUS_CODE_", &STATUSES), comparison, word);
            }
            Field::Attribute(..)
                if is_equality && ["true", "false", "nil"].contains(&word.as_str()) =>
            {
                (field, word.clone())
            }
            Field::Attribute(..) => (field, number(word)?),
            _ => return None,
        },
        _ => return None,
    };
    Some(written(field, comparison, &constant))
}

fn written(field: &Field, comparison: &str, constant: &str) -> String {
    match comparison {
        "==" => format!("{field} = {constant}"),
        // In the Collector it holds for a span without the attribute too.
        "!=" if constant != "nil" => format!("!({field} = {constant})"),
        _ => format!("{field} {comparison} {constant}"),
    }
}

/// A number of OTTL as TraceQL writes it.
fn number(word: &str) -> Option<String> {
    let digits = word.trim_start_matches(['-', '+', '.']);
    let is_number = digits.starts_with(|c: char| c.is_ascii_digit()) && word.parse::<f64>().is_ok();
    is_number.then(|| word.trim_start_matches('+').to_owned())
}

/// The comparison of a duration that is rounded down to a unit: 500.9 ms are not more than 500 whole milliseconds.
fn whole_units(unit: u64, comparison: &str, count: u64) -> Option<String> {
    let from = count.checked_mul(unit)?;
    let to = from.checked_add(unit)?;
    Some(match comparison {
        ">=" | "<" => format!("duration {comparison} {from}ns"),
        ">" => format!("duration >= {to}ns"),
        "<=" => format!("duration < {to}ns"),
        "==" => format!("(duration >= {from}ns && duration < {to}ns)"),
        _ => format!("(duration < {from}ns || duration >= {to}ns)"),
    })
}

/// The text that the Collector has for a kind.
fn kind_text(kind: &str, is_deprecated: bool) -> String {
    if is_deprecated {
        return format!("SPAN_KIND_{}", kind.to_ascii_uppercase());
    }
    let (first, rest) = kind.split_at(1);
    first.to_ascii_uppercase() + rest
}

/// The comparison of a kind or a status with a constant of OTTL or its number. They have no order in TraceQL, so the
/// values that pass are listed.
fn enumerated(
    (field, prefix, names): (&Field, &str, &[&str]),
    comparison: &str,
    word: &str,
) -> Option<String> {
    let is_it = |name: &&str| word.strip_prefix(prefix) == Some(&name.to_ascii_uppercase());
    let number = word.parse().ok().or_else(|| names.iter().position(is_it))?;
    let name = names.get(number)?;
    let passing = match comparison {
        "<" => names.get(..number),
        "<=" => names.get(..=number),
        ">" => names.get(number + 1..),
        ">=" => names.get(number..),
        _ => return Some(written(field, comparison, name)),
    };
    let tests = Vec::from_iter(passing?.iter().map(|name| written(field, "==", name)));
    Some(match tests.as_slice() {
        [] => "false".to_owned(),
        tests => format!("({})", tests.join(" || ")),
    })
}
