//! `spandrel tenant keys`: which attributes of a tenant take the most room, which have too many values, and which are
//! indexed.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use anyhow::Context;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde::Serialize;
use spandrel_api::dto::TenantKeysResponse;
use spandrel_model::amount::counted;
use spandrel_model::edits::template;
use spandrel_model::tenancy::KeyState;

use crate::cli::ClientArgs;
use crate::commands::rules::search_keys;
use crate::commands::{connect, print_json, recent_spans};
use crate::output::{print, table};
use crate::waterfall::escape;

/// Keys that are listed.
const SHOWN: usize = 20;
/// Values or span names below this number do no harm.
const MANY: usize = 100;

/// Prints the attribute keys of a tenant's newest spans.
///
/// # Errors
/// A message with advice.
pub(super) async fn run(
    name: Option<String>,
    spans: usize,
    mut client: ClientArgs,
) -> anyhow::Result<()> {
    client.tenant = name.or(client.tenant);
    let mut seen = Seen::default();
    let node = connect(&client).await?;
    let tenant = match client.tenant.clone() {
        None => node.session().await?.tenant,
        named => named,
    };
    let tenant = tenant.context("name a tenant, as in `spandrel tenant keys shop`")?;
    let spans = recent_spans::read(&node, spans, |data| {
        seen.add(data);
        Ok(())
    });
    let spans = spans.await?;
    let index = node.tenant_keys(&tenant).await?;
    let report = Report {
        search_keys: search_keys(&node).await?,
        ..seen.report(spans, index)
    };
    if client.json {
        print_json(&report)
    } else {
        Ok(print(&report.render(&tenant))?)
    }
}

#[derive(Default)]
struct Seen {
    hasher: RandomState,
    keys: BTreeMap<String, KeySeen>,
    /// Span names, those that the rule `template` would leave, and the number of spans, by service.
    services: BTreeMap<String, (HashSet<u64>, HashSet<u64>, usize)>,
}

#[derive(Default)]
struct KeySeen {
    values: HashSet<u64>,
    times: usize,
    bytes: usize,
}

/// What the spans contain.
#[derive(Debug, Serialize)]
struct Report {
    spans: usize,
    keys: Vec<KeyRow>,
    services: Vec<ServiceRow>,
    /// The answer of the nodes, also about keys that the spans lack.
    index: TenantKeysResponse,
    /// The keys of the search index, for which `no_index` is refused.
    #[serde(skip)]
    search_keys: Vec<String>,
}

#[derive(Debug, Serialize)]
struct KeyRow {
    key: String,
    values: usize,
    times: usize,
    bytes: usize,
    /// `None` if no node remembers the key.
    index: Option<KeyState>,
}

#[derive(Debug, Serialize)]
struct ServiceRow {
    service: String,
    names: usize,
    #[serde(skip)]
    templates: usize,
    spans: usize,
}

impl Seen {
    fn add(&mut self, data: &TracesData) {
        for attribute in recent_spans::attributes(data) {
            self.add_attribute(attribute);
        }
        for resource in &data.resource_spans {
            let attributes = resource.resource.iter().flat_map(|one| &one.attributes);
            let mut service = "";
            for attribute in attributes {
                if attribute.key == "service.name" {
                    service = text(attribute);
                }
            }
            let (names, templates, spans) = self.services.entry(service.to_owned()).or_default();
            let all = resource.scope_spans.iter().flat_map(|scope| &scope.spans);
            for span in all {
                names.insert(self.hasher.hash_one(&span.name));
                let route = span.attributes.iter().find(|one| one.key == "http.route");
                let template = template(&span.name, route.map(text));
                templates.insert(
                    self.hasher
                        .hash_one(template.as_ref().unwrap_or(&span.name)),
                );
                *spans += 1;
            }
        }
    }

    fn add_attribute(&mut self, attribute: &KeyValue) {
        let value = attribute.value.as_ref();
        let value = value.map(Message::encode_to_vec).unwrap_or_default();
        if !self.keys.contains_key(&attribute.key) {
            self.keys.insert(attribute.key.clone(), KeySeen::default());
        }
        if let Some(seen) = self.keys.get_mut(&attribute.key) {
            seen.values.insert(self.hasher.hash_one(&value));
            seen.times += 1;
            seen.bytes += value.len();
        }
    }

    fn report(self, spans: usize, index: TenantKeysResponse) -> Report {
        let keys = self.keys.into_iter().map(|(key, seen)| KeyRow {
            index: index.keys.get(&key).copied(),
            key,
            values: seen.values.len(),
            times: seen.times,
            bytes: seen.bytes,
        });
        let mut keys: Vec<KeyRow> = keys.collect();
        keys.sort_by_key(|row| std::cmp::Reverse((row.values, row.bytes)));
        let services = self.services.into_iter();
        let services = services.map(|(service, (names, templates, spans))| ServiceRow {
            service,
            names: names.len(),
            templates: templates.len(),
            spans,
        });
        Report {
            spans,
            keys,
            services: services.collect(),
            index,
            search_keys: Vec::new(),
        }
    }
}

fn text(attribute: &KeyValue) -> &str {
    use opentelemetry_proto::tonic::common::v1::any_value::Value;
    match attribute.value.as_ref().and_then(|any| any.value.as_ref()) {
        Some(Value::StringValue(text)) => text,
        _ => "",
    }
}

/// Whether every second time or more brings a value that was not there before.
fn is_unbounded(values: usize, times: usize) -> bool {
    values >= MANY && values * 2 >= times
}

impl Report {
    fn render(&self, tenant: &str) -> String {
        let keys = self.keys.iter().enumerate();
        let shown =
            keys.filter(|(place, row)| *place < SHOWN || is_unbounded(row.values, row.times));
        let rows = shown.map(|(_, row)| {
            vec![
                row.key.clone(),
                row.values.to_string(),
                row.times.to_string(),
                row.bytes.to_string(),
                match row.index {
                    Some(KeyState::Indexed) => "indexed",
                    Some(KeyState::NoIndex) => "no_index rule",
                    Some(KeyState::BeyondLimit) => "beyond limit",
                    None => "-",
                }
                .to_owned(),
            ]
        });
        let mut text = format!(
            "{}, {}\n{}",
            counted(self.spans, "recent span", "recent spans"),
            counted(self.keys.len(), "key", "keys"),
            table(
                &["key", "values", "times", "bytes", "index"],
                &rows.collect::<Vec<_>>()
            )
        );
        if self.keys.len() > SHOWN {
            text += "`--json` lists all keys.\n";
        }
        text += &render_index(&self.index, tenant);
        text + &self.render_rules(tenant)
    }

    /// Suggests rules for keys and span names with too many values.
    fn render_rules(&self, tenant: &str) -> String {
        let keys = self.keys.iter().filter(|row| {
            is_unbounded(row.values, row.times) && row.index != Some(KeyState::NoIndex)
        });
        let (searched, keys): (Vec<_>, Vec<_>) =
            keys.partition(|row| self.search_keys.contains(&row.key));
        let searched = searched.iter().map(|row| {
            let key = escape(&row.key);
            format!("\n`{key}` has too many values for the search index: take it out with `spandrel index remove`.\n")
        });
        let searched: String = searched.collect();
        let keys = keys.iter().map(|row| {
            let key = quoted(&row.key);
            format!("- {{key: {key}, do: no_index, tenants: [{tenant}]}}")
        });
        let names = self.services.iter();
        let names = names
            .filter(|row| is_unbounded(row.names, row.spans) && row.templates * 2 <= row.names);
        let names = names.map(|row| {
            let service = quoted(&row.service);
            format!("- {{name: template, services: [{service}], tenants: [{tenant}]}}")
        });
        let rules: Vec<String> = keys.chain(names).collect();
        if rules.is_empty() {
            return searched;
        }
        format!(
            "{searched}\nThese have a new value nearly every time, which takes disk space. `no_index` saves that of the index, and `drop` that of the values too. If nobody searches for some of them, add their lines, in place of any `allow` rule for the key, to the rules that `spandrel rules show` prints:\n{}\n",
            rules.join("\n")
        )
    }
}

/// Names the keys beyond the limit, and the nodes whose keys are missing.
fn render_index(index: &TenantKeysResponse, tenant: &str) -> String {
    let mut text = String::new();
    let beyond = index.keys.iter();
    let beyond = beyond.filter(|(_, state)| **state == KeyState::BeyondLimit);
    let mut names: Vec<String> = beyond.map(|(key, _)| escape(key)).collect();
    if names.len() > SHOWN {
        names.truncate(SHOWN);
        names.push("and more (`--json` lists them)".to_owned());
    }
    if !names.is_empty() {
        text += &format!(
            "\nBeyond the limit `index_keys`, so searches for them are slower: {}\nIn this hour a node indexes up to {} keys and leaves about {} out. Raise the limit with `spandrel tenant set {tenant} index_keys=...`, or give useless keys the rule `no_index`. A change shows here once more traces are stored.\n",
            names.join(", "),
            index.indexed,
            index.beyond_limit
        );
    }
    for node in &index.silent_nodes {
        text += &format!("node {node} did not answer: what it indexes is missing\n");
    }
    text
}

/// A string for YAML. JSON's form is one, and leaves no control characters.
fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/');
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic()) && text.chars().all(is_plain);
    if is_word {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string()
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::AnyValue;
    use opentelemetry_proto::tonic::common::v1::any_value::Value;
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
    use spandrel_model::edits::RulesFile;

    use super::*;

    fn attribute(key: &str, value: String) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue(value)),
            }),
            ..KeyValue::default()
        }
    }

    /// The rule `template` was advised for GraphQL's fields, whose names it does not change.
    #[test]
    fn no_rule_is_advised_that_would_leave_the_names() {
        let spans = (0..200).map(|number| Span {
            name: format!("graphql.resolve inbox.{number}.id"),
            ..Span::default()
        });
        let mut seen = Seen::default();
        seen.add(&TracesData {
            resource_spans: vec![spandrel_test_spans::of_service("gateway", spans)],
        });
        assert_eq!(
            seen.report(200, TenantKeysResponse::default())
                .render_rules("shop"),
            ""
        );
    }

    #[test]
    fn keys_and_names_without_bound_are_named_with_their_rules() {
        let spans = (0..200).map(|number| Span {
            name: format!("GET /users/{number}"),
            attributes: vec![
                attribute("user id: 7", number.to_string()),
                attribute("region", (number % 3).to_string()),
            ],
            ..Span::default()
        });
        let resource = Resource {
            attributes: vec![attribute("service.name", "gateway".to_owned())],
            ..Resource::default()
        };
        let mut seen = Seen::default();
        seen.add(&TracesData {
            resource_spans: vec![ResourceSpans {
                resource: Some(resource),
                scope_spans: vec![ScopeSpans {
                    spans: spans.collect(),
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }],
        });
        let index = TenantKeysResponse {
            keys: [("region".to_owned(), KeyState::BeyondLimit)].into(),
            ..TenantKeysResponse::default()
        };
        let report = seen.report(200, index);
        let found: Vec<_> = report
            .keys
            .iter()
            .map(|row| (&*row.key, row.values))
            .collect();
        assert_eq!(
            found,
            [("user id: 7", 200), ("region", 3), ("service.name", 1)]
        );
        let text = report.render("shop");
        let rules = text.split_once("prints:\n").unwrap().1;
        let rules = RulesFile::parse(rules).unwrap();
        assert_eq!(rules.rules.len(), 2);
        assert_eq!(rules.no_index_rule_of("user id: 7"), Some(1));
        assert!(text.contains("slower: region\n"), "{text}");

        let search_keys = vec!["user id: 7".to_owned()];
        let text = Report {
            search_keys,
            ..report
        }
        .render("shop");
        assert!(
            text.contains("index remove") && !text.contains("{key:"),
            "{text}"
        );
    }
}
