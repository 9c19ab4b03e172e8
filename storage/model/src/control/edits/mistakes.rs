//! Finds what a valid rules file does, or leaves undone, against its author's likely intent. Each finding is a sentence
//! that says what to do.

use super::{
    EARLIER_NAME, Edit, KeyAction, Rule, RulesFile, SPAN_NAME, STATUS_MESSAGE, is_protected,
    matches,
};
use crate::ids::TenantId;
use crate::policy::PolicySet;

/// The attribute whose text SDKs copy into the status message.
const EXCEPTION_MESSAGE: &str = "exception.message";
/// The attribute that repeats the message of an exception.
const STACK_TRACE: &str = "exception.stacktrace";

impl RulesFile {
    /// The mistakes that the file shows by itself.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (number, rule) in self.numbered() {
            warnings.extend(self.shadowed(number, rule));
            warnings.extend(self.idle_no_index(number, rule));
            warnings.extend(renames_status_message(number, rule));
            warnings.extend(keeps_everything(number, rule));
            warnings.extend(self.copy_of_dropped(number, rule));
            warnings.extend(self.passes_allowlist(number, rule));
        }
        warnings.extend(self.clear_stack_trace());
        warnings.extend(self.clear_status_message());
        warnings.extend(self.clear_earlier_name());
        warnings
    }

    /// All warnings for a cluster with these tenants and this policy file.
    #[must_use]
    pub fn warnings_in_cluster(&self, tenants: &[TenantId], policy_yaml: &str) -> Vec<String> {
        let mut warnings = [self.warnings(), self.tenant_warnings(tenants)].concat();
        // A newer node may have policies that this program does not know.
        if let Ok(policies) = PolicySet::parse(policy_yaml, 0) {
            warnings.extend(self.policy_warnings(&policies));
        }
        warnings
    }

    /// A warning for each rule that names a tenant which is not among the `known` ones.
    fn tenant_warnings(&self, known: &[TenantId]) -> Vec<String> {
        let named = self.numbered();
        let named =
            named.flat_map(|(number, rule)| rule.tenants.iter().map(move |one| (number, one)));
        let unknown = named.filter(|(_, tenant)| !known.contains(tenant));
        let warnings = unknown.map(|(number, tenant)| {
            format!("rule {number} is for tenant `{tenant}`, which does not exist: correct the name, or create the tenant")
        });
        warnings.collect()
    }

    /// A warning for each attribute that a sampling policy reads after a rule has changed it.
    pub(crate) fn policy_warnings(&self, policies: &PolicySet) -> Vec<String> {
        let warnings = policies.named_keys().into_iter().filter_map(|key| {
            let (number, action) = self.change_of(&key)?;
            let advice = match action {
                KeyAction::Rename(new_key) => format!("let it read `{new_key}`"),
                _ => "it decides on what the rules leave".to_owned(),
            };
            let verb = action.verb();
            Some(format!(
                "the sampling policy reads `{key}`, which attribute rule {number} {verb}: {advice}"
            ))
        });
        warnings.collect()
    }

    /// The number and action of the first rule that changes a key for any tenant and service.
    #[must_use]
    pub fn change_of(&self, key: &str) -> Option<(usize, &KeyAction)> {
        let rules = self.applying(key).into_iter();
        let mut actions =
            rules.filter_map(|(number, rule)| Some((number, rule.key_and_action()?.1)));
        actions.find(|(_, action)| !action.allows())
    }

    fn numbered(&self) -> impl Iterator<Item = (usize, &Rule)> {
        (1..).zip(&self.rules)
    }

    /// The rules that are the first to match a key for some tenant and service.
    fn applying(&self, key: &str) -> Vec<(usize, &Rule)> {
        let mut found: Vec<(usize, &Rule)> = Vec::new();
        for (number, rule) in self.numbered() {
            let is_hidden = found.iter().any(|(_, earlier)| earlier.is_as_wide_as(rule));
            if rule.matches_key(key) && !is_hidden && !is_protected(key.as_bytes()) {
                found.push((number, rule));
            }
        }
        found
    }

    /// The first rule that matches a key wherever `rule` applies: its number, pattern and action.
    fn beside(&self, rule: &Rule, key: &str) -> Option<(usize, &str, &KeyAction)> {
        let mut rules = self.applying(key).into_iter();
        let (number, found) = rules.find(|(_, other)| other.is_as_wide_as(rule))?;
        let (pattern, action) = found.key_and_action()?;
        Some((number, pattern, action))
    }

    /// Whether a rule with exactly this key hides the text or allows it, wherever `rule` applies.
    fn settles(&self, key: &str, rule: &Rule) -> bool {
        let rules = self.rules.iter().filter(|other| other.is_as_wide_as(rule));
        let mut rules = rules.filter_map(Rule::key_and_action);
        rules.any(|(own, action)| own == key && (action.hides() || action.allows()))
    }

    /// The numbered rules that hide the message of an exception.
    fn hiding_exceptions(&self) -> impl Iterator<Item = (usize, &Rule)> {
        let rules = self.applying(EXCEPTION_MESSAGE).into_iter();
        rules.filter(|(_, rule)| {
            rule.key_and_action()
                .is_some_and(|(_, action)| action.hides())
        })
    }

    fn shadowed(&self, number: usize, rule: &Rule) -> Option<String> {
        let (key, action) = rule.key_and_action()?;
        if self.keeps_indexed(number, rule) {
            return None;
        }
        let (earlier, _) = self.numbered().take(number - 1).find(|(_, earlier)| {
            let Some((pattern, first)) = earlier.key_and_action() else {
                return false;
            };
            let is_added = matches!(action, KeyAction::Mask(_))
                && matches!(
                    first,
                    KeyAction::Mask(_) | KeyAction::Truncate(_) | KeyAction::Rename(_)
                );
            covers(pattern, key) && !is_added && earlier.is_as_wide_as(rule)
        })?;
        Some(format!(
            "rule {number} for `{key}` never applies, because rule {earlier} matches first: move it before that one"
        ))
    }

    /// Whether it is an `allow` rule that comes before a `no_index` rule for one of its keys. It then has an effect even
    /// if an earlier rule changes the value.
    fn keeps_indexed(&self, number: usize, rule: &Rule) -> bool {
        let Some(key) = rule.allowed_pattern() else {
            return false;
        };
        let later = self.rules.iter().skip(number);
        let mut later = later.filter_map(Rule::no_index_pattern);
        later.any(|pattern| covers(pattern, key) || covers(key, pattern))
    }

    /// The warning for a `no_index` rule without effect, and for an `allow` rule that comes too late for the index.
    fn idle_no_index(&self, number: usize, rule: &Rule) -> Option<String> {
        let key = rule.no_index_pattern().or(rule.allowed_pattern())?;
        let is_no_index = rule.no_index_pattern().is_some();
        let first = self.numbered().take(number - 1).find(|(_, earlier)| {
            let allowed = earlier.allowed_pattern().filter(|_| is_no_index);
            let pattern = earlier.no_index_pattern().or(allowed);
            pattern.is_some_and(|pattern| covers(pattern, key)) && earlier.has_tenants_of(rule)
        });
        match first {
            Some((earlier, _)) if is_no_index => Some(format!(
                "rule {number} for `{key}` never applies, because rule {earlier} matches first: move it before that one"
            )),
            Some((earlier, _)) if !self.shields(number, key) => Some(format!(
                "rule {number} does not keep `{key}` indexed, because rule {earlier} matches first: move it before that one"
            )),
            None if is_no_index => self.never_stored(number, rule, key),
            _ => None,
        }
    }

    /// Whether a rule behind this number would change a value with the key.
    fn shields(&self, number: usize, key: &str) -> bool {
        let later = self.rules.iter().skip(number);
        let mut later = later.filter_map(Rule::key_and_action);
        later.any(|(pattern, action)| {
            !action.allows() && (covers(pattern, key) || covers(key, pattern))
        })
    }

    /// The warning for a `no_index` rule whose key other rules drop or rename.
    fn never_stored(&self, number: usize, rule: &Rule, key: &str) -> Option<String> {
        let is_made = self.rules.iter().any(|other| match &other.edit {
            Edit::Add(added) => added.contains_key(key),
            Edit::Copy { to, .. }
            | Edit::Key {
                action: KeyAction::Rename(to),
                ..
            } => to == key,
            _ => false,
        });
        let (other, _, action) = self.beside(rule, key)?;
        let is_first = self.applying(key).first()?.0 == other;
        let advice = match action {
            _ if is_made || !is_first || key.ends_with('*') => return None,
            KeyAction::Drop => {
                "to store it, put this rule and an `allow` rule before that one".to_owned()
            }
            KeyAction::Rename(new_key) => format!("name `{new_key}` instead"),
            _ => return None,
        };
        let verb = action.verb();
        Some(format!(
            "rule {number} has nothing to leave out, because rule {other} {verb} `{key}`: {advice}"
        ))
    }

    fn copy_of_dropped(&self, number: usize, rule: &Rule) -> Option<String> {
        let Edit::Copy { from, to } = &rule.edit else {
            return None;
        };
        let (other, pattern, action) = self.beside(rule, from)?;
        (*action == KeyAction::Drop && pattern != "*").then(|| {
            format!("rule {number} copies nothing, because rule {other} drops `{from}`: to keep it as `{to}`, rename it")
        })
    }

    fn passes_allowlist(&self, number: usize, rule: &Rule) -> Option<String> {
        let (Edit::Copy { to: key, .. }
        | Edit::Key {
            action: KeyAction::Rename(key),
            ..
        }) = &rule.edit
        else {
            return None;
        };
        let (other, pattern, action) = self.beside(rule, key)?;
        (*action == KeyAction::Drop && pattern == "*").then(|| {
            format!(
                "rule {other} does not drop what rule {number} renames or copies to `{key}`: give `{key}` a rule of its own, `allow` if it may stay"
            )
        })
    }

    fn clear_stack_trace(&self) -> Option<String> {
        let (number, _) = self.hiding_exceptions().find(|(_, rule)| {
            let is_hidden = self
                .beside(rule, STACK_TRACE)
                .is_some_and(|(_, _, action)| action.hides());
            let is_masked_too = rule.matches_key(STACK_TRACE);
            !is_hidden && !is_masked_too && !self.settles(STACK_TRACE, rule)
        })?;
        Some(format!(
            "rule {number} covers `{EXCEPTION_MESSAGE}`, but `{STACK_TRACE}` often has the same text and stays in the clear: use the key `exception.*`, or `allow` it"
        ))
    }

    fn clear_status_message(&self) -> Option<String> {
        let mut rules = self.hiding_exceptions();
        let (number, _) = rules.find(|(_, rule)| !self.settles(STATUS_MESSAGE, rule))?;
        Some(format!(
            "rule {number} covers `{EXCEPTION_MESSAGE}`, but the status message often has the same text and stays in the clear: add a rule for `{STATUS_MESSAGE}`, `allow` if it may stay"
        ))
    }

    fn clear_earlier_name(&self) -> Option<String> {
        let mut rules = self.numbered();
        let (number, _) = rules.find(|(_, rule)| {
            rule.edit == Edit::NameTemplate && !self.settles(EARLIER_NAME, rule)
        })?;
        Some(format!(
            "rule {number} leaves the old span name in the clear: add a rule for `{EARLIER_NAME}`, `allow` if it may stay"
        ))
    }
}

fn keeps_everything(number: usize, rule: &Rule) -> Option<String> {
    matches!(rule.key_and_action(), Some(("*", KeyAction::Keep))).then(|| {
        format!("rule {number} exempts every key from the built-in rules, so credentials are stored: name the keys, or use `allow`")
    })
}

/// Whether a rule with the pattern matches all that one with `key` does.
fn covers(pattern: &str, key: &str) -> bool {
    let is_special = [STATUS_MESSAGE, EARLIER_NAME, SPAN_NAME].contains(&key);
    pattern == key || !is_special && pattern.ends_with('*') && matches(pattern, key)
}

/// Stored files may have such a rule for attributes with that key, so it cannot be refused.
fn renames_status_message(number: usize, rule: &Rule) -> Option<String> {
    let is_renamed = matches!(
        rule.key_and_action()?,
        (STATUS_MESSAGE, KeyAction::Rename(_))
    );
    is_renamed.then(|| {
        format!(
            "rule {number} cannot move the status message into an attribute: drop, hash or mask it"
        )
    })
}

impl Rule {
    /// Whether it is for all tenants and services that another rule is for.
    fn is_as_wide_as(&self, other: &Self) -> bool {
        let mut services = other.services.iter();
        let has_services =
            !other.services.is_empty() && services.all(|one| self.is_for_service(one));
        self.has_tenants_of(other) && (self.services.is_empty() || has_services)
    }

    fn has_tenants_of(&self, other: &Self) -> bool {
        let has_named =
            !other.tenants.is_empty() && other.tenants.iter().all(|one| self.is_for(one));
        self.tenants.is_empty() || has_named
    }
}

impl KeyAction {
    /// Whether its purpose is to keep text from being read.
    fn hides(&self) -> bool {
        matches!(
            self,
            Self::Drop | Self::Hash | Self::KeyedHash | Self::Mask(_)
        )
    }

    /// The verb for what it does to an attribute.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Allow => "allows",
            Self::Keep => "keeps",
            Self::Drop => "drops",
            Self::Hash | Self::KeyedHash => "hashes",
            Self::Truncate(_) => "truncates",
            Self::Rename(_) => "renames",
            Self::Mask(_) => "masks",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(rules: &[&str]) -> RulesFile {
        let lines: Vec<String> = rules.iter().map(|rule| format!("- {{{rule}}}\n")).collect();
        RulesFile::parse(&lines.concat()).unwrap()
    }

    fn assert_warns(warnings: &[String], expected: &[&str]) {
        assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
        for (warning, expected) in warnings.iter().zip(expected) {
            assert!(warning.contains(expected), "{warning}");
        }
    }

    #[test]
    fn a_file_that_misses_its_aim_gets_a_warning() {
        const STATUS: &str = "key: otel.status_description, do: allow";
        let cases: &[(&[&str], &[&str])] = &[
            (&["key: user.email, do: keyed_hash"], &[]),
            (&["key: '*', do: drop"], &["`otel.status_description`"]),
            (&["key: 'exception.*', do: {mask: a}"], &["status message"]),
            (&["key: '*', do: drop", STATUS], &[]),
            (
                &[
                    "key: '*', do: drop",
                    "key: otel.status_description, do: drop, tenants: [shop]",
                ],
                &["status message"],
            ),
            (
                &["key: exception.message, do: drop", STATUS],
                &["`exception.stacktrace`"],
            ),
            (
                &[
                    "key: 'exception.*', do: drop",
                    "key: otel.status_description, do: {rename: a}",
                ],
                &["cannot move", "stays in the clear"],
            ),
            (
                &["key: a, do: drop", "key: a, do: {mask: x}"],
                &["never applies"],
            ),
            (&["name: template"], &["`spandrel.name`"]),
            (&["name: template", "key: spandrel.name, do: drop"], &[]),
            (
                &["key: 'a*', do: {mask: x}", "key: ab, do: drop"],
                &["rule 2 for `ab` never"],
            ),
            (
                &["key: a, do: allow, tenants: [shop]", "key: a, do: drop"],
                &[],
            ),
            (&["key: a, do: {mask: x}", "key: a, do: {mask: y}"], &[]),
            (
                &["key: a, do: drop", "add_from: {resource: a, as: b}"],
                &["copies nothing"],
            ),
            (
                &["key: a, do: {rename: b}", STATUS, "key: '*', do: drop"],
                &["renames or copies to `b`"],
            ),
        ];
        for (rules, expected) in cases {
            assert_warns(&file(rules).warnings(), expected);
        }
    }

    #[test]
    fn a_rule_for_the_index_without_effect_gets_a_warning() {
        const NO_INDEX: &str = "key: a, do: no_index";
        const ALLOW: &str = "key: a, do: allow";
        const REST: &str = "key: '*', do: no_index";
        let cases: &[(&[&str], &[&str])] = &[
            (&[NO_INDEX, "key: a, do: {truncate: 9}"], &[]),
            (&["key: a, do: {truncate: 9}", NO_INDEX], &[]),
            (&["key: a, do: hash", ALLOW, REST], &[]),
            (&[NO_INDEX, ALLOW, "key: 'a*', do: drop"], &[]),
            (&[REST, "key: b, do: drop"], &[]),
            (
                &[ALLOW, "key: a, do: hash", REST],
                &["rule 2 for `a` never"],
            ),
            (&[ALLOW, NO_INDEX], &["rule 2 for `a` never"]),
            (&[REST, NO_INDEX], &["rule 2 for `a` never"]),
            (&[REST, ALLOW], &["does not keep `a` indexed"]),
            (&[NO_INDEX, "key: 'a*', do: drop"], &["rule 2 drops `a`"]),
            (&["key: a, do: {rename: b}", NO_INDEX], &["name `b`"]),
        ];
        for (rules, expected) in cases {
            assert_warns(&file(rules).warnings(), expected);
        }
    }

    #[test]
    fn a_rule_for_an_unknown_tenant_gets_a_warning() {
        let rules = file(&["key: a, do: drop, tenants: [shop, shpo]"]);
        let warnings = rules.tenant_warnings(&["shop".parse().unwrap()]);
        assert_warns(&warnings, &["rule 1 is for tenant `shpo`"]);
    }

    #[test]
    fn a_policy_that_reads_a_changed_attribute_gets_a_warning() {
        let policy = "policies:
- {name: a, type: boolean_attribute, key: a, value: true}
- {name: b, type: boolean_attribute, key: b, value: true}
- {name: c, type: boolean_attribute, key: c, value: true}";
        let rules = file(&[
            "key: a, do: allow, tenants: [shop]",
            "key: b, do: {rename: d}",
            "key: c, do: allow",
            "key: '*', do: drop",
        ]);
        let warnings = rules.policy_warnings(&PolicySet::parse(policy, 1).unwrap());
        let expected = ["`a`, which attribute rule 4 drops", "let it read `d`"];
        assert_warns(&warnings, &expected);
    }
}
