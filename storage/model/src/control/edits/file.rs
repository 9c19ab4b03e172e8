//! The file with rules, as operators write it: `- {key: user.email, do: keyed_hash}`.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;

use super::{
    EARLIER_NAME, Edit, KeyAction, Mask, Rule, RulesFile, SPAN_NAME, STATUS_MESSAGE, is_protected,
};
use crate::ids::TenantId;
use crate::limits::{
    MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_RULES, MAX_ATTRIBUTE_VALUE_BYTES, MAX_MASK_RULES,
    MAX_POLICY_BYTES,
};
use crate::yaml::{error_message, parser_options, quote};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: Option<String>,
    #[serde(rename = "do")]
    action: Option<Action>,
    add: Option<BTreeMap<String, Scalar>>,
    add_from: Option<Source>,
    name: Option<NameAction>,
    #[serde(default)]
    tenants: Vec<String>,
    #[serde(default)]
    services: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Allow,
    Keep,
    Drop,
    Hash,
    KeyedHash,
    Truncate(u32),
    Rename(String),
    Mask(String),
    NoIndex,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum NameAction {
    Template,
    Keep,
    Mask(String),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Source {
    resource: String,
    #[serde(rename = "as")]
    target: String,
}

/// A value as people write it: they may leave out the quotes of `true` and `7`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Scalar {
    Bool(bool),
    Number(i64),
    Text(String),
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => value.fmt(f),
            Self::Number(value) => value.fmt(f),
            Self::Text(value) => value.fmt(f),
        }
    }
}

/// A rules file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRules(pub(super) String);

impl RulesFile {
    /// Parses a rules file.
    ///
    /// # Errors
    /// [`InvalidRules`], naming the line or the rule.
    pub fn parse(yaml: &str) -> Result<Self, InvalidRules> {
        if yaml.len() > MAX_POLICY_BYTES {
            let size = yaml.len();
            let message = format!("the file has {size} bytes, the limit is {MAX_POLICY_BYTES}");
            return Err(InvalidRules(message));
        }
        let lines: Option<Vec<Line>> = serde_saphyr::from_str_with_options(yaml, parser_options())
            .map_err(|error| not_a_rules_file(&error))?;
        let lines = lines.unwrap_or_default();
        if lines.len() > MAX_ATTRIBUTE_RULES {
            let count = lines.len();
            let message = format!("the file has {count} rules, the limit is {MAX_ATTRIBUTE_RULES}");
            return Err(InvalidRules(message));
        }
        let is_mask = |line: &&Line| {
            matches!(line.action, Some(Action::Mask(_)))
                || matches!(line.name, Some(NameAction::Mask(_)))
        };
        let masks = lines.iter().filter(is_mask).count();
        if masks > MAX_MASK_RULES {
            return Err(InvalidRules(format!(
                "the file has {masks} masks, the limit is {MAX_MASK_RULES}: join patterns with `|`"
            )));
        }
        let mut rules = Vec::new();
        for (number, line) in (1..).zip(lines) {
            let rule = line.into_rule();
            rules.push(rule.map_err(|message| InvalidRules(format!("rule {number}: {message}")))?);
        }
        Ok(Self { rules })
    }

    /// The rules as a file that [`Self::parse`] reads.
    #[must_use]
    pub fn render(&self) -> String {
        let lines = self.rules.iter().map(|rule| format!("- {rule}\n"));
        let file: String = lines.collect();
        if file.is_empty() {
            "[]\n".to_owned()
        } else {
            file
        }
    }
}

/// The parser's message, with advice for the usual mistakes.
fn not_a_rules_file(error: &serde_saphyr::Error) -> InvalidRules {
    let message = error_message(error);
    let advice = if message.contains("escape") {
        "write a pattern in single quotes, as in `do: {mask: '\\d+'}`"
    } else {
        "a rules file is a list of lines such as `- {key: user.email, do: keyed_hash}`, `- {key: db.statement, do: {truncate: 512}}` or `- {key: url.full, do: {mask: 'token=[^&]+'}}`"
    };
    InvalidRules(format!("{message}; {advice}"))
}

impl Line {
    fn into_rule(self) -> Result<Rule, String> {
        let edit = match (self.key, self.action, self.add, self.add_from, self.name) {
            (Some(key), Some(action), None, None, None) => {
                check_pattern(&key)?;
                if key != EARLIER_NAME || matches!(action, Action::Rename(_)) {
                    check_not_protected(&key)?;
                }
                action.into_edit(key)?
            }
            (Some(_), None, None, None, None) => return Err("it lacks `do`".to_owned()),
            (None, None, Some(add), None, None) => {
                for (key, value) in &add {
                    check_new_key(key)?;
                    if value.to_string().len() > MAX_ATTRIBUTE_VALUE_BYTES {
                        return Err(format!("the value of `{key}` is too long"));
                    }
                }
                let add = add.into_iter();
                Edit::Add(add.map(|(key, value)| (key, value.to_string())).collect())
            }
            (None, None, None, Some(source), None) => {
                check_new_key(&source.target)?;
                Edit::Copy {
                    from: source.resource,
                    to: source.target,
                }
            }
            (None, None, None, None, Some(name)) => match name {
                NameAction::Template => Edit::NameTemplate,
                NameAction::Keep => Action::Keep.into_edit(SPAN_NAME.to_owned())?,
                NameAction::Mask(pattern) => {
                    Action::Mask(pattern).into_edit(SPAN_NAME.to_owned())?
                }
            },
            _ => {
                let rule = "it must have either `key` and `do`, or `add`, or `add_from`, or `name`";
                return Err(rule.to_owned());
            }
        };
        if matches!(edit, Edit::NoIndex(_)) && !self.services.is_empty() {
            return Err("`no_index` cannot have `services`, because the services of a tenant share its index: remove `services`, or use `tenants`".to_owned());
        }
        let tenants = self.tenants.iter().map(|name| name.parse::<TenantId>());
        let tenants = tenants.collect::<Result<_, _>>();
        for service in &self.services {
            check_pattern(service)?;
        }
        Ok(Rule {
            edit,
            tenants: tenants.map_err(|error| error.to_string())?,
            services: self.services,
        })
    }
}

impl Action {
    fn into_edit(self, key: String) -> Result<Edit, String> {
        let action = match self {
            Self::NoIndex => return Ok(Edit::NoIndex(key)),
            Self::Allow => KeyAction::Allow,
            Self::Keep => KeyAction::Keep,
            Self::Drop => KeyAction::Drop,
            Self::Hash => KeyAction::Hash,
            Self::KeyedHash => KeyAction::KeyedHash,
            Self::Truncate(bytes) => {
                if !(1..=MAX_ATTRIBUTE_VALUE_BYTES).contains(&(bytes as usize)) {
                    let most = MAX_ATTRIBUTE_VALUE_BYTES;
                    return Err(format!("`truncate` must be 1 to {most} bytes"));
                }
                KeyAction::Truncate(bytes)
            }
            Self::Rename(key) => {
                check_new_key(&key)?;
                KeyAction::Rename(key)
            }
            Self::Mask(pattern) => KeyAction::Mask(Mask::new(&pattern)?),
        };
        Ok(Edit::Key { key, action })
    }
}

/// Checks a name or a prefix that ends in `*`.
fn check_pattern(pattern: &str) -> Result<(), String> {
    let name = pattern.strip_suffix('*').unwrap_or(pattern);
    if (1..=MAX_ATTRIBUTE_KEY_BYTES).contains(&pattern.len()) && !name.contains('*') {
        return Ok(());
    }
    let shown: String = pattern.chars().take(64).collect();
    Err(format!(
        "a name must be 1 to {MAX_ATTRIBUTE_KEY_BYTES} bytes with `*` only at its end, got `{shown}`"
    ))
}

fn check_not_protected(key: &str) -> Result<(), String> {
    if is_protected(key.as_bytes()) {
        return Err(format!(
            "`service.name` and `spandrel.*` always stay as they are; only the value of `{EARLIER_NAME}` can be changed"
        ));
    }
    Ok(())
}

fn check_new_key(key: &str) -> Result<(), String> {
    check_pattern(key)?;
    check_not_protected(key)?;
    if key.ends_with('*') {
        Err(format!("`{key}` must be a whole key"))
    } else {
        Ok(())
    }
}

impl Rule {
    /// The rule that drops the attributes of a tenant with this key and nothing else. `None` if no file can have one: the
    /// key is protected, too long, a pattern, or that of the status message, or it has characters that cannot be seen.
    #[must_use]
    pub fn dropping(key: &str, tenant: &TenantId) -> Option<Self> {
        let is_seen = |c: char| c.is_ascii_graphic() || c.escape_debug().len() == 1;
        let is_exact = !key.ends_with('*') && key != STATUS_MESSAGE && key.chars().all(is_seen);
        let rule = Self {
            edit: Edit::Key {
                key: key.to_owned(),
                action: KeyAction::Drop,
            },
            tenants: vec![tenant.clone()],
            services: Vec::new(),
        };
        let file = RulesFile::parse(&format!("- {rule}")).ok()?;
        (is_exact && file.rules.first() == Some(&rule)).then_some(rule)
    }
}

impl fmt::Display for Rule {
    /// As a line of the file.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.edit {
            Edit::Key { key, action } => {
                if key == SPAN_NAME {
                    f.write_str("{name: ")?;
                } else {
                    write!(f, "{{key: {}, do: ", quote(key))?;
                }
                match action {
                    KeyAction::Allow => f.write_str("allow")?,
                    KeyAction::Keep => f.write_str("keep")?,
                    KeyAction::Drop => f.write_str("drop")?,
                    KeyAction::Hash => f.write_str("hash")?,
                    KeyAction::KeyedHash => f.write_str("keyed_hash")?,
                    KeyAction::Truncate(bytes) => write!(f, "{{truncate: {bytes}}}")?,
                    KeyAction::Rename(key) => write!(f, "{{rename: {}}}", quote(key))?,
                    KeyAction::Mask(mask) => write!(f, "{{mask: {}}}", quote(mask.pattern()))?,
                }
            }
            Edit::Add(attributes) => {
                let pairs = attributes.iter();
                let pairs = pairs.map(|(key, value)| format!("{}: {}", quote(key), quote(value)));
                write!(f, "{{add: {{{}}}", pairs.collect::<Vec<_>>().join(", "))?;
            }
            Edit::Copy { from, to } => {
                let (from, to) = (quote(from), quote(to));
                write!(f, "{{add_from: {{resource: {from}, as: {to}}}")?;
            }
            Edit::NoIndex(key) => write!(f, "{{key: {}, do: no_index", quote(key))?,
            Edit::NameTemplate => f.write_str("{name: template")?,
        }
        let list = |names: Vec<String>| names.join(", ");
        if !self.tenants.is_empty() {
            let tenants = self.tenants.iter().map(|name| quote(name.as_str()));
            write!(f, ", tenants: [{}]", list(tenants.collect()))?;
        }
        if !self.services.is_empty() {
            let services = self.services.iter().map(|name| quote(name));
            write!(f, ", services: [{}]", list(services.collect()))?;
        }
        f.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FILE: &str = "# Personal data
- {key: user.email, do: hash}
- key: http.request.header.*
  do: drop
- {key: db.query.text, do: {truncate: 512}}
- {key: '*', do: allow}
";

    const NEW: &str = "
- {key: user.email, do: keyed_hash, tenants: [shop], services: [cart-*]}
- {key: http.url, do: {rename: url.full}}
- {add: {team: payments, tier: 1}, services: [checkout]}
- {add_from: {resource: k8s.namespace.name, as: namespace}}
- {name: template, services: [gateway]}
- {name: {mask: '\\d+'}}
- {name: keep}
- {key: url.query, do: keep}
- {key: 'db.*', do: no_index}
- {key: url.full, do: {mask: 'token=[^&\\s]+|\"'}}
";

    #[test]
    fn rules_are_read_in_their_order() {
        let file = RulesFile::parse(FILE).unwrap();
        let action = |key: &str| file.change_of(key).map(|(_, action)| action.clone());
        assert_eq!(action("user.email"), Some(KeyAction::Hash));
        assert_eq!(action("http.request.header.cookie"), Some(KeyAction::Drop));
        assert_eq!(action("db.query.text"), Some(KeyAction::Truncate(512)));
        assert_eq!(action("other"), None);
        assert!(RulesFile::parse("").unwrap().rules.is_empty());
        assert_eq!(RulesFile::parse("[]").unwrap().render(), "[]\n");
    }

    #[test]
    fn a_rule_that_drops_a_key_is_read_back_or_not_offered() {
        let tenant: TenantId = "007".parse().unwrap();
        for key in [
            "db.query.text",
            "a: b, c}",
            "it's \"#\\",
            "no",
            "1e3",
            " 注文",
            EARLIER_NAME,
        ] {
            let rule = Rule::dropping(key, &tenant).unwrap();
            let file = RulesFile::parse(&format!("- {rule}\n")).unwrap();
            assert_eq!(
                file.rules[0].key_and_action(),
                Some((key, &KeyAction::Drop))
            );
            assert_eq!(file.rules[0].tenants, std::slice::from_ref(&tenant));
        }
        let long = "k".repeat(MAX_ATTRIBUTE_KEY_BYTES + 1);
        let unfit = [
            "",
            "a*",
            "a*b",
            "service.name",
            "spandrel.changed",
            STATUS_MESSAGE,
        ];
        for key in unfit.into_iter().chain(["a\nb", "a\u{202e}b", &long]) {
            assert_eq!(Rule::dropping(key, &tenant), None, "{key:?}");
        }
    }

    #[test]
    fn a_printed_file_is_the_same_file() {
        for file in [FILE, NEW] {
            let read = RulesFile::parse(file).unwrap();
            assert_eq!(RulesFile::parse(&read.render()).unwrap(), read);
        }
    }

    #[test]
    fn wrong_files_are_refused_with_advice() {
        for (file, expected) in [
            ("- {key: a, do: encrypt}", "encrypt"),
            ("- {key: a}", "lacks `do`"),
            ("- {key: a, do: drop, when: b}", "when"),
            ("user.email: drop", "a rules file is a list"),
            ("- {key: service.name, do: drop}", "rule 1: `service.name`"),
            ("- {add: {spandrel.x: y}}", "always stay"),
            ("- {key: a, do: {rename: b*}}", "whole key"),
            ("- {add: {a: b}, name: template}", "either"),
            ("- {name: template, tenants: [a b]}", "tenant must be"),
            (
                "- {key: a, do: drop}\n- {key: b, do: {truncate: 0}}",
                "rule 2: `truncate`",
            ),
            ("- {key: a, do: {mask: '(a'}}", "unclosed group"),
            ("- {key: a, do: {mask: 'a*'}}", "matches the empty text"),
            ("- {key: spandrel.name, do: {rename: a}}", "always stay"),
            ("- {key: spandrel.*, do: drop}", "always stay"),
            (r#"- {key: a, do: {mask: "\d"}}"#, "single quotes"),
            ("- {key: a, do: no_index, services: [b]}", "use `tenants`"),
            ("- {key: service.name, do: no_index}", "always stay"),
            ("- {key: a*b, do: drop}", "`a*b`"),
            ("- {key: '', do: drop}", "1 to 1024"),
        ] {
            let message = RulesFile::parse(file).unwrap_err().to_string();
            assert!(message.contains(expected), "{file}: {message}");
        }
    }

    proptest! {
        #[test]
        fn any_printed_text_is_read_again(key in "\\PC{1,9}", value in "\\PC{0,9}") {
            prop_assume!(!key.contains('*') && !key.starts_with("spandrel."));
            let rule = |edit| Rule { edit, tenants: Vec::new(), services: vec![key.clone()] };
            let rules = vec![
                rule(Edit::Key { key: key.clone(), action: KeyAction::Drop }),
                rule(Edit::Add([(key.clone(), value)].into())),
            ];
            let file = RulesFile { rules };
            prop_assert_eq!(RulesFile::parse(&file.render()).unwrap(), file);
        }
    }
}
