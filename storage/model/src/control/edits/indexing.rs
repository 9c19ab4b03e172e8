//! The rules that keep keys out of the value index. They change no request: the indexer applies them to the keys that
//! are stored, so they cannot shield a value from another rule.

use super::{EARLIER_NAME, Edit, InvalidRules, Rule, RulesFile, is_protected, matches};
use crate::ids::TenantId;

/// Says which keys of one tenant the value index leaves out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct IndexRules {
    /// The tenant's `allow` and `no_index` rules, up to the last `no_index`.
    rules: Vec<IndexRule>,
    search_keys: Vec<String>,
}

/// An `allow` or `no_index` rule.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct IndexRule {
    /// Its position in the file, from 0.
    pub position: usize,
    /// True for `no_index`.
    pub leaves_out: bool,
    pattern: String,
}

impl IndexRules {
    /// The rules of a file for a tenant. `search_keys` are the keys of the search index, which no rule leaves out.
    #[must_use]
    pub fn new(file: &RulesFile, tenant: &TenantId, search_keys: &[String]) -> Self {
        let rules = file.rules.iter().enumerate();
        let rules = rules.filter(|(_, rule)| rule.is_for(tenant));
        let rules = rules.filter_map(|(position, rule)| {
            let pattern = rule.no_index_pattern().or(rule.allowed_pattern())?;
            Some(IndexRule {
                position,
                leaves_out: rule.no_index_pattern().is_some(),
                pattern: pattern.to_owned(),
            })
        });
        let mut rules: Vec<IndexRule> = rules.collect();
        let last = rules.iter().rposition(|rule| rule.leaves_out);
        rules.truncate(last.map_or(0, |last| last + 1));
        Self {
            rules,
            search_keys: search_keys.to_vec(),
        }
    }

    /// The keys that neither a rule nor a limit leaves out.
    pub fn always_indexed(&self) -> impl Iterator<Item = &str> {
        let search_keys = self.search_keys.iter().map(String::as_str);
        search_keys.chain(["service.name"])
    }

    /// The rule that decides whether a stored key is indexed; without one it is.
    #[must_use]
    pub fn rule_of(&self, key: &[u8]) -> Option<&IndexRule> {
        let mut rules = self.rules.iter();
        let rule = if key == EARLIER_NAME.as_bytes() {
            rules.find(|rule| rule.pattern == EARLIER_NAME)?
        } else {
            rules.find(|rule| matches(&rule.pattern, key) && !is_protected(key))?
        };
        let mut always = self.always_indexed();
        always.all(|one| one.as_bytes() != key).then_some(rule)
    }

    /// Whether a rule leaves a stored key out.
    #[must_use]
    pub fn leaves_out(&self, key: &[u8]) -> bool {
        self.rule_of(key).is_some_and(|rule| rule.leaves_out)
    }
}

impl RulesFile {
    /// The number of the first `no_index` rule that names exactly this key, for any tenant.
    #[must_use]
    pub fn no_index_rule_of(&self, key: &str) -> Option<usize> {
        let names = |rule: &Rule| rule.no_index_pattern() == Some(key) && !key.ends_with('*');
        Some(self.rules.iter().position(names)? + 1)
    }

    /// Checks that no `no_index` rule names a key of the search index.
    ///
    /// # Errors
    /// A sentence with the rule and what to do.
    pub fn check_search_keys(&self, search_keys: &[String]) -> Result<(), InvalidRules> {
        let mut keys = search_keys.iter();
        match keys.find_map(|key| Some((self.no_index_rule_of(key)?, key))) {
            None => Ok(()),
            Some((number, key)) => Err(InvalidRules(format!(
                "rule {number}: `{key}` is a key of the search index: run `spandrel index remove {key}` first, or remove the rule"
            ))),
        }
    }
}

impl Rule {
    pub(super) fn no_index_pattern(&self) -> Option<&str> {
        match &self.edit {
            Edit::NoIndex(pattern) => Some(pattern),
            _ => None,
        }
    }

    pub(super) fn allowed_pattern(&self) -> Option<&str> {
        let (pattern, action) = self.key_and_action()?;
        action.allows().then_some(pattern)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edits::RuleEngine;

    const FILE: &str = "
- {key: db.query.text, do: {truncate: 512}}
- {key: db.query.text, do: no_index}
- {key: user.email, do: keyed_hash}
- {key: user.id, do: hash}
- {key: user.id, do: allow}
- {key: 'db.*', do: allow, services: [cart]}
- {key: '*', do: no_index, tenants: [shop]}
- {key: late, do: allow}";

    #[test]
    fn the_first_allow_or_no_index_rule_decides() {
        let file = RulesFile::parse(FILE).unwrap();
        let search_keys = ["http.route".to_owned()];
        let rules = |tenant: &str| IndexRules::new(&file, &tenant.parse().unwrap(), &search_keys);
        for (key, expected) in [
            ("db.query.text", [true, true]),
            ("user.email", [true, false]),
            ("late", [true, false]),
            ("user.id", [false, false]),
            ("db.system", [false, false]),
            ("http.route", [false, false]),
            ("service.name", [false, false]),
            ("spandrel.changed", [false, false]),
            ("spandrel.name", [false, false]),
        ] {
            let left_out = ["shop", "team"].map(|name| rules(name).leaves_out(key.as_bytes()));
            assert_eq!(left_out, expected, "{key}");
        }
        let named = RulesFile::parse("- {key: spandrel.name, do: no_index}").unwrap();
        assert!(IndexRules::new(&named, &TenantId::default(), &[]).leaves_out(b"spandrel.name"));
    }

    #[test]
    fn a_key_of_the_search_index_cannot_be_named() {
        let file = RulesFile::parse(FILE).unwrap();
        let check = |key: &str| file.check_search_keys(&[key.to_owned()]);
        assert_eq!(check("http.route"), Ok(()));
        let refused = check("db.query.text").unwrap_err().to_string();
        assert!(refused.starts_with("rule 2:") && refused.contains("index remove db.query.text"));
    }

    #[test]
    fn an_allowlist_of_the_index_changes_no_request() {
        let changes = |yaml: &str| {
            RuleEngine::new(RulesFile::parse(yaml).unwrap()).may_change(&TenantId::default())
        };
        assert!(!changes("[{key: a, do: allow}, {key: '*', do: no_index}]"));
        assert!(changes(FILE));
    }
}
