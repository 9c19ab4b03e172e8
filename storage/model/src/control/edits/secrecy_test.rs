//! The promise of the rules, for generated rules and spans: a value that a rule covers is in no byte that is stored, and
//! a hashed one is found by its clear text.
//!
//! Each generated value is a text that occurs once. The test works out by itself, on decoded messages, which values are
//! covered. The fuzz target `attribute_rules` includes this file, so it uses only the public items of the crate.

use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{Status, TracesData};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message;

use super::test_support::{array, edit, map, pair, request, shop, shop_key, span, text};
use crate::edits::{Edit, KeyAction, RulesFile};
use crate::ids::UnixNanos;
use crate::interest::Interests;
use crate::otlp::{ScanRules, scan_request};

const EARLIER_NAME: &str = "spandrel.name";
const STATUS_MESSAGE: &str = "otel.status_description";
const KEYS: [&str; 6] = ["a", "b", "c", "a.b", "b.c", "http.route"];
const PATTERNS: [&str; 12] = [
    "a",
    "b",
    "c",
    "a.b",
    "b.c",
    "a.b.c",
    "a.*",
    "b*",
    "*",
    "http.route",
    STATUS_MESSAGE,
    EARLIER_NAME,
];
const HIDING: [&str; 5] = [
    "drop",
    "hash",
    "keyed_hash",
    "{truncate: 6}",
    "{mask: 'et-[0-9]+'}",
];

fn rule() -> impl Strategy<Value = String> {
    let key = || select(&KEYS[..]);
    let pattern = || select(&PATTERNS[..]);
    let renamed = select(&PATTERNS[..10]);
    prop_oneof![
        5 => (pattern(), select(&HIDING[..])).prop_map(|(key, action)| format!("key: '{key}', do: {action}")),
        1 => pattern().prop_map(|key| format!("key: '{key}', do: allow")),
        2 => pattern().prop_map(|key| format!("key: '{key}', do: no_index")),
        3 => (renamed, key()).prop_map(|(key, to)| format!("key: '{key}', do: {{rename: {to}}}")),
        2 => (key(), key()).prop_map(|(from, to)| format!("add_from: {{resource: {from}, as: {to}}}")),
        1 => Just("name: template".to_owned()),
    ]
}

fn value() -> impl Strategy<Value = Any> {
    let leaf = prop_oneof![4 => Just(text("")), 1 => Just(Any::BytesValue(Vec::new()))];
    leaf.prop_recursive(3, 8, 3, |inner| {
        let entry = (select(&KEYS[..5]), inner.clone()).prop_map(|(key, value)| pair(key, value));
        prop_oneof![
            vec(inner, 0..3).prop_map(array),
            vec(entry, 0..3).prop_map(map)
        ]
    })
}

fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
    vec(
        (select(&KEYS[..]), value()).prop_map(|(key, value)| pair(key, value)),
        0..4,
    )
}

/// A generated value.
#[derive(Debug)]
struct Secret {
    text: String,
    /// The key of its attribute, then those of the entries that it lies in.
    keys: Vec<String>,
    is_in_resource: bool,
}

/// Gives each value in the attributes its own text.
fn fill(attributes: &mut [KeyValue], keys: &[String], secrets: &mut Vec<Secret>) {
    for attribute in attributes {
        let keys = [keys, std::slice::from_ref(&attribute.key)].concat();
        fill_value(
            attribute.value.as_mut().unwrap().value.as_mut().unwrap(),
            &keys,
            secrets,
        );
    }
}

fn fill_value(value: &mut Any, keys: &[String], secrets: &mut Vec<Secret>) {
    let text = format!("secret-{};", secrets.len());
    match value {
        Any::KvlistValue(map) => return fill(&mut map.values, keys, secrets),
        Any::ArrayValue(array) => {
            let elements = array
                .values
                .iter_mut()
                .flat_map(|element| &mut element.value);
            return elements.for_each(|element| fill_value(element, keys, secrets));
        }
        Any::BytesValue(bytes) => *bytes = text.clone().into_bytes(),
        other => *other = Any::StringValue(text.clone()),
    }
    secrets.push(Secret {
        text,
        keys: keys.to_vec(),
        is_in_resource: false,
    });
}

/// The manual's reading of a rules file.
struct Manual<'f>(&'f RulesFile);

impl Manual<'_> {
    fn key_rules(&self) -> impl Iterator<Item = (&str, &KeyAction)> {
        self.0.rules.iter().filter_map(|rule| match &rule.edit {
            Edit::Key { key, action } => Some((key.as_str(), action)),
            _ => None,
        })
    }

    /// The first rule that matches one of the paths.
    fn first(&self, paths: &[String]) -> Option<(&str, &KeyAction)> {
        self.key_rules()
            .find(|(pattern, _)| match pattern.strip_suffix('*') {
                Some(prefix) => paths.iter().any(|path| path.starts_with(prefix)),
                None => paths.iter().any(|path| path == pattern),
            })
    }

    /// The keys that an attribute has, one rename after the other.
    fn names(&self, key: &str) -> Vec<String> {
        let mut names = vec![key.to_owned()];
        while let Some((_, KeyAction::Rename(new))) = self.first(&names[names.len() - 1..])
            && !names.contains(new)
        {
            names.push(new.clone());
        }
        names
    }

    /// Whether a value is hidden under one name of its attribute: the first rule for it, or for a map that it lies in,
    /// hides it. A rule that renames or copies a value exempts it from `{key: "*", do: drop}`.
    fn hides(&self, name: &str, secret: &Secret, is_exempt: bool) -> bool {
        let mut paths = vec![name.to_owned()];
        for key in &secret.keys[1..] {
            paths.push(format!("{}.{key}", paths[paths.len() - 1]));
        }
        match self.first(&paths) {
            Some(("*", KeyAction::Drop)) => !is_exempt,
            Some((_, KeyAction::Allow | KeyAction::Rename(_))) | None => false,
            Some(_) => true,
        }
    }

    /// Whether the value is hidden as an attribute with this key, or under a key that it is renamed to.
    fn covers(&self, key: &str, secret: &Secret, is_exempt: bool) -> bool {
        let mut names = self.names(key).into_iter().enumerate();
        names.any(|(place, name)| self.hides(&name, secret, is_exempt || place > 0))
    }

    /// Whether no byte of the request may hold the value.
    fn forbids(&self, secret: &Secret) -> bool {
        let key = &secret.keys[0];
        let is_copied = self.0.rules.iter().any(|rule| match &rule.edit {
            Edit::Copy { from, .. } => secret.is_in_resource && self.names(key).contains(from),
            Edit::NameTemplate => key == "http.route",
            _ => false,
        });
        self.covers(key, secret, is_copied)
    }

    /// Whether the first rule with exactly this key hides the text.
    fn forbids_special(&self, key: &str) -> bool {
        let first = self.key_rules().find(|(pattern, _)| *pattern == key);
        first.is_some_and(|(_, action)| *action != KeyAction::Allow)
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|part| part == text.as_bytes())
}

/// The texts that a search compares with an attribute.
fn searched_texts(value: &Any) -> Vec<&str> {
    match value {
        Any::StringValue(text) => vec![text],
        Any::ArrayValue(array) => {
            let elements = array.values.iter().flat_map(|element| &element.value);
            elements.flat_map(searched_texts).collect()
        }
        _ => Vec::new(),
    }
}

/// A request with attributes in all five places, and its values.
fn generated(mut places: Vec<Vec<KeyValue>>) -> (TracesData, Vec<Secret>) {
    let mut secrets = Vec::new();
    fill(&mut places[0], &[], &mut secrets);
    secrets
        .iter_mut()
        .for_each(|secret| secret.is_in_resource = true);
    places[1..]
        .iter_mut()
        .for_each(|place| fill(place, &[], &mut secrets));
    let [resource, scope, own, event, link] = places.try_into().unwrap();
    let mut span = span(own);
    span.name = "GET /secret-9999/12345".to_owned();
    span.status = Some(Status {
        message: "secret-7777;".to_owned(),
        code: 2,
    });
    span.events = vec![Event {
        attributes: event,
        ..Event::default()
    }];
    span.links = vec![Link {
        attributes: link,
        ..Link::default()
    }];
    let mut data = request(resource, span);
    data.resource_spans[0].scope_spans[0].scope = Some(InstrumentationScope {
        attributes: scope,
        ..InstrumentationScope::default()
    });
    (data, secrets)
}

/// A rules file, and the attributes of a resource, a scope, a span, an event and a link.
pub(super) fn case() -> impl Strategy<Value = (String, Vec<Vec<KeyValue>>)> {
    let lines = vec(rule().prop_map(|rule| format!("- {{{rule}}}\n")), 1..7);
    (lines.prop_map(|lines| lines.concat()), vec(attributes(), 5))
}

pub(super) fn check(yaml: &str, places: Vec<Vec<KeyValue>>) {
    let file = RulesFile::parse(yaml).unwrap();
    let manual = Manual(&file);
    let (data, secrets) = generated(places);
    let edited = edit(yaml, &data.encode_to_vec()).unwrap().unwrap().request;
    let scan_rules = ScanRules::new(Arc::new(Interests::default()));
    let now = UnixNanos(1_800_000_000_000_000_000);
    let stored = scan_request(edited.clone().into(), shop(), now, &scan_rules)
        .unwrap()
        .batch;
    assert_eq!(stored.spans.len(), 1);

    for secret in &secrets {
        let is_stored = contains(&stored.buffer, &secret.text);
        assert!(
            !(is_stored && manual.forbids(secret)),
            "{secret:?} passes\n{yaml}"
        );
    }
    // The status message changes exactly if a rule names it, and the old name likewise.
    let has_message = contains(&stored.buffer, "secret-7777;");
    assert_eq!(
        has_message,
        !manual.forbids_special(STATUS_MESSAGE),
        "{yaml}"
    );
    let has_template = file
        .rules
        .iter()
        .any(|rule| rule.edit == Edit::NameTemplate);
    let hides_name = has_template && manual.forbids_special(EARLIER_NAME);
    assert_eq!(
        contains(&stored.buffer, "secret-9999/12345"),
        !hides_name,
        "{yaml}"
    );
    check_new_keys(&edited, &secrets, &manual, yaml);
}

/// A renamed or copied value obeys the rule of the key that it is stored under, and a search by that key finds it.
fn check_new_keys(edited: &[u8], secrets: &[Secret], manual: &Manual<'_>, yaml: &str) {
    let edited = TracesData::decode(edited).unwrap().resource_spans.remove(0);
    let own = &edited.scope_spans[0].spans[0].attributes;
    for attribute in edited
        .resource
        .iter()
        .flat_map(|resource| &resource.attributes)
        .chain(own)
    {
        let value = attribute.value.as_ref().unwrap().value.as_ref().unwrap();
        for text in searched_texts(value)
            .into_iter()
            .filter(|_| attribute.key != EARLIER_NAME)
        {
            for secret in secrets.iter().filter(|secret| secret.keys.len() == 1) {
                let is_clear = text == secret.text;
                assert!(
                    !(is_clear && manual.hides(&attribute.key, secret, true)),
                    "{attribute:?}\n{yaml}"
                );
                let forms = |key| {
                    manual
                        .0
                        .stored_forms(key, &secret.text, &shop(), &shop_key())
                };
                if text.len() >= 16 && forms(None).contains(text) {
                    assert!(
                        forms(Some(&attribute.key)).contains(text),
                        "{attribute:?}\n{yaml}"
                    );
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_500))]

    #[test]
    fn a_covered_value_is_in_no_stored_byte((yaml, places) in case()) {
        check(&yaml, places);
    }
}
