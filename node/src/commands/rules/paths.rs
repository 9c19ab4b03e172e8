//! Finds the attributes that a rule nearly matches.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::common::v1::AnyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use spandrel_model::edits::{Edit, RulesFile};
use spandrel_model::ids::TenantId;

/// Most paths that are named for one rule.
const NAMED_PATHS: usize = 3;
/// Length from which a key is recognised with a mistake. Too many shorter ones differ in one letter.
const SHORT_KEY_BYTES: usize = 5;

/// The keys of attributes, and the dotted paths of the entries of their maps.
#[derive(Default)]
pub(super) struct Paths(BTreeSet<String>);

impl Paths {
    /// Adds an attribute. The decoder has bounded its depth.
    pub(super) fn add(&mut self, path: &str, value: Option<&AnyValue>) {
        self.0.insert(path.to_owned());
        match value.and_then(|any| any.value.as_ref()) {
            Some(Value::KvlistValue(map)) => {
                for entry in &map.values {
                    self.add(&format!("{path}.{}", entry.key), entry.value.as_ref());
                }
            }
            Some(Value::ArrayValue(array)) => {
                for element in &array.values {
                    self.add(path, Some(element));
                }
            }
            _ => {}
        }
    }

    /// A sentence for each rule of a tenant that nearly matches paths for which no other rule decides.
    pub(super) fn nearly_matched(&self, file: &RulesFile, tenant: &TenantId) -> Vec<String> {
        let rules = (1..)
            .zip(&file.rules)
            .filter_map(|(number, rule)| match &rule.edit {
                Edit::Key { key, .. } | Edit::NoIndex(key) if rule.is_for(tenant) => {
                    Some((number, key, &rule.edit))
                }
                _ => None,
            });
        // A rule for all keys was not written with this path in mind, and `no_index` protects no value.
        let is_decided = |path: &str| {
            rules.clone().any(|(_, key, edit)| {
                key != "*" && !matches!(edit, Edit::NoIndex(_)) && matches(key, path)
            })
        };
        let sentences = rules.clone().filter_map(|(number, key, _)| {
            let near = self.0.iter().filter(|path| nearly_matches(key, path) && !is_decided(path));
            let near = Vec::from_iter(near.take(NAMED_PATHS).map(|path| format!("`{path}`"))).join(" or ");
            (!near.is_empty()).then(|| format!("rule {number} is for `{key}` and does not match {near}, which recent spans have"))
        });
        sentences.collect()
    }
}

fn matches(key: &str, path: &str) -> bool {
    key.strip_suffix('*')
        .map_or(key == path, |prefix| path.starts_with(prefix))
}

/// Whether the key of a rule would match but for the start of the path, the letter case, or one letter.
fn nearly_matches(key: &str, path: &str) -> bool {
    let (lower_key, lower_path) = (key.to_lowercase(), path.to_lowercase());
    let mut ends = std::iter::successors(Some(lower_path.as_str()), |end| {
        Some(end.split_once('.')?.1)
    });
    let is_near = ends.any(|end| matches(&lower_key, end))
        || (key.len() >= SHORT_KEY_BYTES && strsim::osa_distance(&lower_key, &lower_path) == 1);
    is_near && !matches(key, path)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{ArrayValue, KeyValue, KeyValueList};

    use super::*;

    /// The check showed the matches of a rule, and not that its key stayed readable inside another map.
    #[test]
    fn paths_that_a_rule_nearly_matches_are_named() {
        let any = |value| AnyValue { value: Some(value) };
        let entry = KeyValue {
            key: "user.email".to_owned(),
            ..KeyValue::default()
        };
        let values = vec![any(Value::KvlistValue(KeyValueList {
            values: vec![entry],
        }))];
        let mut paths = Paths::default();
        paths.add("body", Some(&any(Value::ArrayValue(ArrayValue { values }))));
        for key in ["user.email", "user.name", "id"] {
            paths.add(key, None);
        }
        for (rules, near) in [
            ("{key: user.email, do: drop}", Some("body.user.email")),
            ("{key: 'user.*', do: drop}", Some("body.user.email")),
            ("{key: User.nmae, do: drop}", Some("user.name")),
            ("{key: ip, do: drop}", None),
            ("{key: user.email, do: drop, tenants: [other]}", None),
            (
                "{key: user.email, do: drop}, {key: 'body.*', do: hash}",
                None,
            ),
        ] {
            let file = RulesFile::parse(&format!("[{rules}]")).unwrap();
            let told = paths.nearly_matched(&file, &TenantId::default()).concat();
            assert_eq!(told.split('`').nth(3), near, "{rules}: {told}");
        }
    }
}
