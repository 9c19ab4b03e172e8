//! Finds hashed values by their clear text: searches for a value look for its stored forms too.

use std::collections::BTreeSet;

use super::hash::HashKind;
use super::{Edit, KeyAction, Rule, RulesFile, TenantKey};
use crate::evaluate::longer_keys;
use crate::ids::TenantId;
use crate::otlp::number::{ENTRIES, TEXT};
use crate::otlp::wire::put_bytes_field;
use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::query::{Field, Filters, Value};

impl RulesFile {
    /// The hashes that rules may have stored for a text: under one key, or under any.
    #[must_use]
    pub fn stored_forms(
        &self,
        attribute: Option<&str>,
        text: &str,
        tenant: &TenantId,
        key: &TenantKey,
    ) -> BTreeSet<String> {
        let rules: Vec<&Rule> = self
            .rules
            .iter()
            .filter(|rule| rule.is_for(tenant))
            .collect();
        let names = attribute.map(|attribute| names_of_values(&rules, attribute));
        let rules = rules.iter().filter(|rule| {
            let has_name = |names: &BTreeSet<&str>| names.iter().any(|name| rule.matches_key(name));
            names.as_ref().is_none_or(has_name)
        });
        let kinds: BTreeSet<HashKind> = rules
            .filter_map(|rule| rule.key_and_action()?.1.hash_kind())
            .collect();
        let mut forms: BTreeSet<String> = kinds
            .iter()
            .map(|kind| kind.of(text.as_bytes(), key))
            .collect();
        if kinds.contains(&HashKind::Plain) {
            // Stored spans may have the plain hash of an array of one as that of its encoding.
            let (mut element, mut array) = (Vec::new(), Vec::new());
            put_bytes_field(&mut element, TEXT, text.as_bytes());
            put_bytes_field(&mut array, ENTRIES, &element);
            forms.insert(HashKind::Plain.of(&array, key));
        }
        forms
    }

    /// A query that also finds the hashes of the texts that `query` compares attributes with.
    #[must_use]
    pub fn with_hashes<Query: Filters>(
        &self,
        mut query: Query,
        tenant: &TenantId,
        key: &TenantKey,
    ) -> Query {
        query.visit_filters(&mut |filter| self.expand_all(filter, tenant, key));
        query
    }

    /// The test with its other forms; `None` if there are none.
    fn expand(&self, test: &Test, tenant: &TenantId, key: &TenantKey) -> Option<Predicate> {
        let forms = |attribute: Option<&str>, text: &str, other: &dyn Fn(String) -> Test| {
            let forms = self.stored_forms(attribute, text, tenant, key);
            let tests = [test.clone()]
                .into_iter()
                .chain(forms.into_iter().map(other));
            Some(tests.map(Predicate::Test).collect::<Vec<_>>()).filter(|tests| tests.len() > 1)
        };
        match test {
            Test::Tag(tag) => {
                let mut tests = vec![Predicate::Test(test.clone())];
                for (name, text) in longer_keys(tag).chain([(tag.key.clone(), &*tag.value)]) {
                    // The key stays split as it was typed, which is the form that the indexes expect.
                    let rest = tag.value.strip_suffix(text).unwrap_or_default();
                    for form in self.stored_forms(Some(&name), text, tenant, key) {
                        tests.push(Test::tag(&tag.key, format!("{rest}{form}")).into());
                    }
                }
                (tests.len() > 1).then_some(Predicate::Any(tests))
            }
            Test::Value(text) => forms(None, text, &Test::Value).map(Predicate::Any),
            Test::Field(
                field @ Field::Attribute(_, attribute),
                Check::Compare(comparison, value),
            ) => {
                let text = match (value, comparison) {
                    (Value::Text(text), _) => text.clone(),
                    (Value::Int(int), Comparison::Equal) => int.to_string(),
                    (Value::Float(double), Comparison::Equal) => double.to_string(),
                    (Value::Bool(holds), Comparison::Equal) => holds.to_string(),
                    _ => return None,
                };
                let join = match comparison {
                    Comparison::Equal => Predicate::Any,
                    Comparison::NotEqual => Predicate::All,
                    _ => return None,
                };
                let check = |form| Check::Compare(*comparison, Value::Text(form));
                let other = |form| Test::Field(field.clone(), check(form));
                forms(Some(attribute), &text, &other).map(join)
            }
            _ => None,
        }
    }

    fn expand_all(&self, predicate: &mut Predicate, tenant: &TenantId, key: &TenantKey) {
        match predicate {
            Predicate::All(parts) | Predicate::Any(parts) => {
                for part in parts {
                    self.expand_all(part, tenant, key);
                }
            }
            Predicate::Not(part) => self.expand_all(part, tenant, key),
            Predicate::Test(test) => {
                if let Some(expanded) = self.expand(test, tenant, key) {
                    *predicate = expanded;
                }
            }
        }
    }
}

/// All keys whose rules may have applied to a value that is stored under `stored`.
fn names_of_values<'r>(rules: &[&'r Rule], stored: &'r str) -> BTreeSet<&'r str> {
    let mut names = with_new_keys(rules, stored);
    // A copy may be made of an earlier copy.
    for rule in rules.iter().rev() {
        if let Edit::Copy { from, to } = &rule.edit
            && !with_new_keys(rules, to).is_disjoint(&names)
        {
            names.extend(with_new_keys(rules, from));
        }
    }
    names
}

/// A key, and all that it may be renamed to.
fn with_new_keys<'r>(rules: &[&'r Rule], key: &'r str) -> BTreeSet<&'r str> {
    let (mut names, mut open) = (BTreeSet::from([key]), vec![key]);
    while let Some(key) = open.pop() {
        for rule in rules.iter().filter(|rule| rule.matches_key(key)) {
            if let Some((_, KeyAction::Rename(new_key))) = rule.key_and_action()
                && names.insert(new_key)
            {
                open.push(new_key);
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Spansets;
    use crate::query::Statement;
    use crate::traceql::parse;

    #[test]
    fn hashed_values_are_searched_in_both_forms() {
        let rules = "
- {key: user.email, do: keyed_hash, tenants: [shop]}
- {key: user.id, do: hash}
- {key: secret, do: drop}";
        let file = RulesFile::parse(rules).unwrap();
        let (shop, team) = ("shop".parse().unwrap(), "team".parse().unwrap());
        let key = TenantKey::new(&[7; 32], &shop);
        let query = || {
            let (email, secret) = (Test::tag("user.email", "ann"), Test::tag("secret", "ann"));
            let tests = [email, secret, Test::Value("ann".to_owned())];
            Spansets::from(Predicate::from_iter(tests))
        };
        let forms = |tenant| {
            let Spansets::Filter(all) = file.with_hashes(query(), tenant, &key) else {
                panic!("no filter");
            };
            let forms = all.conjuncts().into_iter().map(|part| match part {
                Predicate::Any(any) => any.len(),
                _ => 1,
            });
            forms.collect::<Vec<_>>()
        };
        assert_eq!(forms(&shop), [2, 1, 4]);
        assert_eq!(forms(&team), [1, 1, 3]);
        let none = RulesFile::default().with_hashes(query(), &shop, &key);
        assert_eq!(none, query());
    }

    #[test]
    fn a_typed_value_finds_the_hash_of_its_text() {
        let file = RulesFile::parse("- {key: id, do: keyed_hash}").unwrap();
        let tenant = TenantId::default();
        let key = TenantKey::new(&[7; 32], &tenant);
        for value in ["42", "1.5", "true"] {
            let Ok(Statement::Search(query)) = parse(&format!("{{ span.id = {value} }}")) else {
                panic!("{value}");
            };
            let hashes = file.stored_forms(Some("id"), value, &tenant, &key);
            let expanded = file.with_hashes(query, &tenant, &key).to_string();
            assert!(expanded.contains(hashes.first().unwrap()), "{expanded}");
        }
    }

    #[test]
    fn every_filter_of_traceql_compares_with_the_hashes_too() {
        let file = RulesFile::parse("- {key: mail, do: keyed_hash}").unwrap();
        let tenant = TenantId::default();
        let key = TenantKey::new(&[7; 32], &tenant);
        let forms = file.stored_forms(Some("mail"), "ann", &tenant, &key);
        let hash = forms.first().unwrap();
        for template in [
            "{A} >> {B} | {A}",
            "{A} | compare({B})",
            "({A} | rate()) / ({B} | rate())",
        ] {
            let with = |a: &str, b: &str| parse(&template.replace('A', a).replace('B', b)).unwrap();
            let (a, b) = (r#"span.mail = "ann""#, r#".mail != "ann""#);
            let found = match with(a, b) {
                Statement::Search(query) => {
                    Statement::Search(file.with_hashes(query, &tenant, &key))
                }
                Statement::Metrics(query) => {
                    Statement::Metrics(file.with_hashes(query, &tenant, &key))
                }
            };
            let either = format!(r#"{a} || span.mail = "{hash}""#);
            assert_eq!(
                found,
                with(&either, &format!(r#"{b} && .mail != "{hash}""#))
            );
        }
    }

    /// Envoy's `guid:x-request-id:7` is split after `guid`, for which no rule exists.
    #[test]
    fn a_key_with_a_colon_is_searched_with_its_hash() {
        let file = RulesFile::parse("- {key: 'guid:id', do: keyed_hash}").unwrap();
        let tenant = TenantId::default();
        let key = TenantKey::new(&[7; 32], &tenant);
        let hash = file
            .stored_forms(Some("guid:id"), "7", &tenant, &key)
            .pop_first()
            .unwrap();
        let [clear, hashed] = ["7", &hash].map(|value| Test::tag("guid", format!("id:{value}")));
        let found = file.expand(&clear, &tenant, &key);
        assert_eq!(
            found,
            Some(Predicate::Any(vec![clear.into(), hashed.into()]))
        );
    }
}
