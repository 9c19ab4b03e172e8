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
                 status.code and the duration with constants are, and `IsMatch` with a pattern that no number matches; \
                 write a `traceql` policy for it"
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
    /// The difference of the times in nanoseconds, which compares with a number only.
    Nanos,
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
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        self.0 =
            unsigned.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_.".contains(c));
        text.split_at(text.len() - self.0.len()).0
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        let mut ahead = Self(self.0);
        let is_next = ahead.word() == keyword;
        if is_next {
            *self = ahead;
        }
        is_next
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
        if self.symbol("(").is_some() {
            let inner = self.any(depth + 1)?;
            return self.symbol(")").map(|()| inner);
        }
        if self.keyword("IsMatch") {
            return self.is_match();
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

    /// `IsMatch` looks anywhere in the text of any value, and its dot matches no newline.
    fn is_match(&mut self) -> Option<String> {
        self.symbol("(")?;
        let Operand::Field(field @ (Field::Name | Field::Attribute(..))) = self.operand()? else {
            return None;
        };
        let pattern = self.text_between(",", ")")?;
        let regex = re2::compile(&re2::translate(&pattern)).ok()?;
        let is_text = field == Field::Name || field == Field::service();
        if !is_text && may_match_other_types(&regex) {
            return None;
        }
        let flags = if pattern.contains('.') { "-s" } else { "" };
        let test = format!(
            "{field} =~ {}",
            quoted(&format!(".*(?{flags}:{pattern}).*"))
        );
        match self.symbol("==").map(|()| self.word()) {
            None | Some("true") => Some(test),
            Some("false") => Some(format!("!({test})")),
            Some(_) => None,
        }
    }

    fn operand(&mut self) -> Option<Operand> {
        if self.0.trim_start().starts_with('"') {
            return Some(Operand::Text(quoted(&self.text()?).to_string()));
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
            "status.code" => Some(Operand::Field(Field::Status)),
            "end_time" => self.minus("start_time").map(|()| Operand::Elapsed),
            "end_time_unix_nano" => self.minus("start_time_unix_nano").map(|()| Operand::Nanos),
            "Duration" => self.text_between("(", ")").map(Operand::Duration),
            word => Some(Operand::Word(word.to_owned())),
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
    let is_number = |word: &str| {
        word.trim_start_matches('-')
            .starts_with(|c: char| c.is_ascii_digit())
            && word.parse::<f64>().is_ok()
    };
    let (field, constant) = match (left, right) {
        (Operand::Elapsed, Operand::Duration(period))
            if period.chars().all(|c| c.is_alphanumeric() || c == '.') =>
        {
            (&Field::Duration, period.clone())
        }
        (Operand::Nanos, Operand::Word(word)) if is_number(word) => {
            (&Field::Duration, format!("{word}ns"))
        }
        (Operand::Field(field @ (Field::Name | Field::Attribute(..))), Operand::Text(text)) => {
            (field, text.clone())
        }
        (Operand::Field(field), Operand::Word(word)) => match field {
            Field::Kind if is_equality => (field, named(word, "SPAN_KIND_", &KINDS)?),
            Field::Status if is_equality => (field, named(word, "STATUS_CODE_", &STATUSES)?),
            Field::Attribute(..) if is_number(word) => (field, word.clone()),
            Field::Attribute(..)
                if is_equality && ["true", "false", "nil"].contains(&word.as_str()) =>
            {
                (field, word.clone())
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(match comparison {
        "==" => format!("{field} = {constant}"),
        // In the Collector it holds for a span without the attribute too.
        "!=" if constant != "nil" => format!("!({field} = {constant})"),
        _ => format!("{field} {comparison} {constant}"),
    })
}

/// The word of TraceQL for a constant of OTTL, or for its number.
fn named(word: &str, prefix: &str, names: &[&str]) -> Option<String> {
    let by_number = word
        .parse()
        .ok()
        .and_then(|number: usize| names.get(number));
    let is_it = |name: &&&str| word.strip_prefix(prefix) == Some(&name.to_ascii_uppercase());
    let name = by_number.or_else(|| names.iter().find(is_it))?;
    Some((*name).to_owned())
}

#[cfg(test)]
mod tests {
    use crate::policy::{PolicySet, import_collector};
    use crate::traceql::parse;

    /// The description of the imported policy, or why there is none.
    fn imported(block: &str) -> Result<String, String> {
        let yaml = format!(
            "tail_sampling: {{policies: [{{name: a, type: ottl_condition, ottl_condition: {{{block}}}}}]}}"
        );
        let import = import_collector(&yaml).map_err(|error| error.message)?;
        assert_eq!(import.not_taken_over, [""; 0]);
        Ok(PolicySet::parse(&import.yaml, 1)
            .unwrap()
            .describe()
            .concat())
    }

    #[test]
    fn simple_conditions_keep_their_meaning() {
        for (conditions, filter) in [
            (
                r#"attributes["a b"] == "x\"y"', '500 <= span.attributes["code"]"#,
                r#"span."a b" = "x\"y" || span.code >= 500"#,
            ),
            (
                r#"resource.attributes["env"] != "test""#,
                r#"!(resource.env = "test")"#,
            ),
            (
                r#"attributes["a"] != nil and attributes["b"] == nil"#,
                "span.a != nil && span.b = nil",
            ),
            (
                r#"name == "a" or kind == SPAN_KIND_SERVER and not (status.code == 1 or attributes["n"] < -0.5)"#,
                r#"name = "a" || (kind = server && !(status = ok || span.n < -0.5))"#,
            ),
            (
                r#"span.status.code != STATUS_CODE_OK and attributes["b"] == true"#,
                "status != ok && span.b = true",
            ),
            (
                r#"end_time - start_time > Duration("1.5s")"#,
                "duration > 1500ms",
            ),
            (
                "end_time_unix_nano - start_time_unix_nano >= 1000",
                "duration >= 1us",
            ),
            (
                r#"IsMatch(attributes["url"], "^/a|b/") == false"#,
                r#"!(span.url =~ ".*(?:^/a|b/).*")"#,
            ),
            (r#"IsMatch(name, "5.\\d")"#, r#"name =~ ".*(?-s:5.\\d).*""#),
        ] {
            let query = parse(&format!("{{ {filter} }}")).unwrap();
            let found = imported(&format!("error_mode: ignore, span: ['{conditions}']"));
            assert_eq!(found, Ok(format!("a: keep when a span matches {query}")));
        }
    }

    #[test]
    fn a_policy_with_any_other_condition_is_left_out() {
        let nested = format!("{}true{}", "(".repeat(5_000), ")".repeat(5_000));
        for condition in [
            r#"attributes["a"]["b"] == 1"#,
            r#"attributes["a"] == attributes["b"]"#,
            r#"attributes["a"] == 1 + 1"#,
            r#"attributes["a"] == name"#,
            r#"attributes["a"] == inf"#,
            r#"attributes["a"] == "open"#,
            r#"IsMatch(attributes["code"], "5..")"#,
            r#"IsMatch(name, "a)|(b")"#,
            r#"status.message == "x""#,
            "kind > SPAN_KIND_SERVER",
            "end_time - start_time > 5",
            "IsRootSpan()",
            "",
            &nested,
        ] {
            let reason = imported(&format!("span: ['true', '{condition}']")).unwrap_err();
            assert!(reason.contains("not translated"), "{condition}: {reason}");
        }
        let events = imported(r#"span: ['true'], spanevent: ['name == "x"']"#);
        assert!(events.unwrap_err().contains("cannot read events"));
    }
}
