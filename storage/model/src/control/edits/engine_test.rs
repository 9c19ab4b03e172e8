use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, TracesData};
use prost::Message;

use super::test_support::{
    array, attribute, edit, map, pair, request, shop, shop_key, shown, span, text,
};
use super::{EditError, RuleEngine, RulesFile};
use crate::otlp::CHANGED_KEY;
use crate::otlp::wire::put_bytes_field;

fn data(service: &str) -> TracesData {
    let mut span = span(vec![
        attribute("user.email", "ann@example.com"),
        attribute("http.url", "http://a/b"),
        attribute("secret", "x"),
    ]);
    span.events = vec![Event {
        attributes: vec![attribute("user.email", "ann@example.com")],
        ..Event::default()
    }];
    let resource = vec![
        attribute("service.name", service),
        attribute("k8s.namespace.name", "prod"),
        attribute("team", "own"),
    ];
    request(resource, span)
}

fn apply_to(rules: &str, data: &TracesData) -> Option<TracesData> {
    let edited = edit(rules, &data.encode_to_vec()).unwrap()?;
    Some(TracesData::decode(&*edited.request).unwrap())
}

fn apply(rules: &str, service: &str) -> Option<TracesData> {
    apply_to(rules, &data(service))
}

fn edited_span(rules: &str, span: Span) -> Span {
    let mut edited = apply_to(rules, &request(Vec::new(), span)).unwrap();
    edited.resource_spans[0].scope_spans[0].spans.remove(0)
}

/// Attributes as text, without the mark.
fn unmarked(mut attributes: Vec<KeyValue>) -> String {
    attributes.retain(|attribute| attribute.key != CHANGED_KEY);
    shown(&attributes).join(" ")
}

fn file(rules: &[&str]) -> String {
    rules.iter().map(|rule| format!("- {{{rule}}}\n")).collect()
}

/// Checks what each list of rules leaves of a span's attributes.
fn check(sent: &[KeyValue], cases: &[(&[&str], &str)]) {
    for (rules, expected) in cases {
        let edited = edited_span(&file(rules), span(sent.to_vec()));
        assert_eq!(unmarked(edited.attributes), *expected, "{rules:?}");
    }
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes_field(&mut out, number, content);
    out
}

#[test]
fn each_rule_has_its_effect() {
    let rules = "
- {key: user.email, do: keyed_hash}
- {key: http.url, do: {rename: url.full}}
- {key: secret, do: drop}
- {add: {team: payments, area: eu}}
- {add_from: {resource: k8s.namespace.name, as: namespace}}
- {name: template}
- {key: '*', do: {truncate: 3}}";
    let edited = apply(rules, "cart").unwrap();
    let resource = edited.resource_spans[0].resource.as_ref().unwrap();
    let expected = [
        "service.name=cart",
        "k8s.namespace.name=pro",
        "team=own",
        "area=eu",
        "namespace=pro",
        "spandrel.changed=policy_truncated",
    ];
    assert_eq!(shown(&resource.attributes), expected);
    let span = &edited.resource_spans[0].scope_spans[0].spans[0];
    let hash = shop_key().hash(b"ann@example.com");
    assert_eq!(hash.len(), 32);
    let expected = [
        format!("user.email={hash}"),
        "url.full=htt".to_owned(),
        "spandrel.name=GET /users/17".to_owned(),
        "spandrel.changed=policy_dropped,policy_hashed,policy_truncated".to_owned(),
    ];
    assert_eq!(shown(&span.attributes), expected);
    assert_eq!(shown(&span.events[0].attributes), expected[..1]);
    assert_eq!(
        (&*span.name, &*span.trace_id),
        ("GET /users/{}", &[1; 16][..])
    );
}

#[test]
fn an_attribute_that_is_nested_too_deeply_costs_its_own_spans_only() {
    let deep = pair(
        "deep",
        (0..40).fold(text("deep"), |value, _| array(vec![value])),
    );
    for in_scope in [false, true] {
        let mut request = data("deep");
        if in_scope {
            request.resource_spans[0].scope_spans[0].scope = Some(InstrumentationScope {
                attributes: vec![deep.clone()],
                ..InstrumentationScope::default()
            });
        } else {
            let resource = request.resource_spans[0].resource.as_mut().unwrap();
            resource.attributes.push(deep.clone());
        }
        request.resource_spans.extend(data("cart").resource_spans);
        let edited = apply_to("- {key: secret, do: drop}", &request).unwrap();
        let attributes = |place: usize| {
            let span = &edited.resource_spans[place].scope_spans[0].spans[0];
            span.attributes.iter().any(|one| one.key == "secret")
        };
        assert_eq!((attributes(0), attributes(1)), (true, false));
    }
}

#[test]
fn new_names_are_given_once_and_copies_are_hashed_too() {
    let rules = "
- {key: user.email, do: {rename: contact}}
- {key: secret, do: {rename: contact}}
- {key: contact, do: keyed_hash}
- {key: team, do: keyed_hash}
- {add_from: {resource: team, as: owner}}";
    let edited = apply(rules, "cart").unwrap();
    let span = &edited.resource_spans[0].scope_spans[0].spans[0];
    let keys: Vec<&str> = span.attributes.iter().map(|one| &*one.key).collect();
    assert_eq!(keys, ["contact", "http.url", "secret", CHANGED_KEY]);
    assert!(!shown(&span.attributes)[0].contains("ann"));
    let resource = edited.resource_spans[0].resource.as_ref().unwrap();
    let values: Vec<_> = resource.attributes.iter().map(|one| &one.value).collect();
    assert_eq!(values[2], values[3]);
    assert!(!shown(&resource.attributes)[3].ends_with("=own"));
}

#[test]
fn rules_apply_to_their_tenants_and_services_only() {
    assert_eq!(
        apply("- {key: '*', do: drop, tenants: [team]}", "cart"),
        None
    );
    let other = apply("- {key: '*', do: drop, services: [cart-*]}", "cart");
    assert_eq!(other, Some(data("cart")));
    let all = apply("- {key: '*', do: drop, services: [cart-*]}", "cart-eu").unwrap();
    let resource = all.resource_spans[0].resource.as_ref().unwrap();
    assert_eq!(
        unmarked(resource.attributes.clone()),
        "service.name=cart-eu"
    );
    let span = &all.resource_spans[0].scope_spans[0].spans[0];
    assert!(unmarked(span.attributes.clone()).is_empty() && span.events.len() == 1);
}

/// The engine took the last `service.name` of a resource, and the scan the first.
#[test]
fn rules_apply_to_the_service_that_a_span_is_stored_under() {
    let twice = vec![
        attribute("service.name", "cart"),
        attribute("service.name", "other"),
    ];
    for (resource, service) in [(twice, "cart"), (Vec::new(), "unknown_service")] {
        let rules = format!("- {{key: secret, do: drop, services: [{service}]}}");
        let data = request(resource, span(vec![attribute("secret", "x")]));
        let mut edited = apply_to(&rules, &data).unwrap();
        let span = edited.resource_spans[0].scope_spans[0].spans.remove(0);
        assert_eq!(unmarked(span.attributes), "", "{service}");
    }
}

#[test]
fn a_malformed_span_stays_as_it_is() {
    // A span whose first field is cut off, in its scope and resource.
    let request = [10, 6, 18, 4, 18, 2, 10, 9];
    let edited = edit("- {key: a, do: drop}", &request).unwrap().unwrap();
    assert_eq!(edited.request, request);
}

/// A renamed value was stored in the clear unless its new key was hashed, and so was one whose new key was taken.
#[test]
fn a_renamed_value_obeys_the_rule_of_its_new_key() {
    const RENAME: &str = "key: old, do: {rename: new}";
    check(
        &[attribute("old", "secret")],
        &[
            (&[RENAME, "key: new, do: drop"], ""),
            (&["key: 'n*', do: drop", RENAME], ""),
            (&[RENAME, "key: new, do: {truncate: 3}"], "new=sec"),
            (&[RENAME, "key: new, do: {mask: cr}"], "new=se***et"),
            (
                &[
                    RENAME,
                    "key: new, do: {rename: last}",
                    "key: last, do: {truncate: 1}",
                ],
                "last=s",
            ),
            (&[RENAME, "key: new, do: {rename: old}"], "new=secret"),
            (&[RENAME, "key: '*', do: drop"], "new=secret"),
        ],
    );
    let (old, new) = (shop_key().hash(b"one"), shop_key().hash(b"two"));
    check(
        &[attribute("old", "one"), attribute("new", "two")],
        &[
            (&[RENAME], "old=one new=two"),
            (&[RENAME, "key: new, do: drop"], ""),
            (
                &[RENAME, "key: new, do: keyed_hash"],
                &format!("old={old} new={new}"),
            ),
        ],
    );
}

/// A copy of a copy was hashed twice, so that no search found it.
#[test]
fn a_copy_obeys_the_rules_of_both_keys() {
    const COPY: &str = "add_from: {resource: a, as: b}";
    const AGAIN: &str = "add_from: {resource: b, as: c}";
    let hash = shop_key().hash(b"secret");
    let cases: [(&[&str], String); 8] = [
        (&[COPY, "key: b, do: drop"], "a=secret".into()),
        (&[COPY, "key: a, do: drop"], String::new()),
        (
            &[COPY, "key: b, do: keyed_hash"],
            format!("a=secret b={hash}"),
        ),
        (
            &[COPY, AGAIN, "key: '*', do: keyed_hash"],
            format!("a={hash} b={hash} c={hash}"),
        ),
        (
            &[
                "add: {x: secret}",
                "add_from: {resource: x, as: b}",
                AGAIN,
                "key: '*', do: keyed_hash",
            ],
            format!("a={hash} x=secret b={hash} c={hash}"),
        ),
        (
            &[COPY, "key: a, do: {rename: c}", "key: c, do: {truncate: 1}"],
            "c=s b=s".into(),
        ),
        (&[COPY, AGAIN], "a=secret b=secret c=secret".into()),
        (&[COPY, "key: '*', do: drop"], "b=secret".into()),
    ];
    for (rules, expected) in cases {
        let data = request(vec![attribute("a", "secret")], span(Vec::new()));
        let mut edited = apply_to(&file(rules), &data).unwrap();
        let resource = edited.resource_spans.remove(0).resource.unwrap();
        assert_eq!(unmarked(resource.attributes), expected, "{rules:?}");
    }
}

#[test]
fn rules_reach_into_maps_and_what_they_allow_stays_whole() {
    const WHOLE: &str = "user={id=int 7 email=ann@a.example homes=[{city=Ulm}]}";
    let homes = array(vec![map(vec![attribute("city", "Ulm")])]);
    let entries = vec![
        pair("id", Any::IntValue(7)),
        attribute("email", "ann@a.example"),
        pair("homes", homes),
    ];
    check(
        &[pair("user", map(entries))],
        &[
            (
                &["key: user.email, do: drop"],
                "user={id=int 7 homes=[{city=Ulm}]}",
            ),
            (
                &["key: user.homes.city, do: {truncate: 1}"],
                "user={id=int 7 email=ann@a.example homes=[{city=U}]}",
            ),
            (&["key: 'user.*', do: drop"], "user={}"),
            (
                &["key: user, do: {mask: '@.+|7'}"],
                "user={id=*** email=ann*** homes=[{city=Ulm}]}",
            ),
            (
                &[
                    "key: user, do: {rename: who}",
                    "key: 'who.h*', do: drop",
                    "key: user.id, do: drop",
                ],
                "who={email=ann@a.example}",
            ),
            (&["key: user, do: allow", "key: '*', do: drop"], WHOLE),
            (
                &["key: user, do: allow", "key: user.email, do: drop"],
                WHOLE,
            ),
            (
                &["key: user, do: {truncate: 500}", "key: '*', do: drop"],
                WHOLE,
            ),
            (
                &["key: user.homes, do: drop", "key: '*', do: allow"],
                "user={id=int 7 email=ann@a.example}",
            ),
            (
                &["key: user.homes, do: allow", "key: '*', do: drop"],
                "user={homes=[{city=Ulm}]}",
            ),
            (&["key: user.other, do: allow", "key: '*', do: drop"], ""),
        ],
    );
}

#[test]
fn all_masks_of_a_key_apply_before_it_is_cut() {
    const DIGITS: &str = "key: '*', do: {mask: '[0-9]+'}";
    let hash = shop_key().hash(b"ann 4471 x");
    check(
        &[attribute("a", "ann 4471 x")],
        &[
            (&["key: a, do: {mask: ann}", DIGITS], "a=*** *** x"),
            (&["key: a, do: {truncate: 6}", DIGITS], "a=ann **"),
            (&["key: a, do: allow", DIGITS], "a=ann 4471 x"),
            (&["key: a, do: keyed_hash", DIGITS], &format!("a={hash}")),
        ],
    );
}

#[test]
fn only_their_own_rules_change_the_status_message_and_the_old_name() {
    let mut failed = span(Vec::new());
    failed.status = Some(Status {
        message: "no ann".to_owned(),
        code: 2,
    });
    let cases: [(&[&str], &str, &str); 4] = [
        (
            &["key: 'otel.*', do: drop", "key: '*', do: drop"],
            "no ann",
            "spandrel.name=GET /users/17",
        ),
        (
            &[
                "key: '*', do: allow",
                "key: otel.status_description, do: drop",
            ],
            "",
            "spandrel.name=GET /users/17",
        ),
        (
            &[
                "key: otel.status_description, do: {mask: ann}",
                "key: spandrel.name, do: drop",
            ],
            "no ***",
            "",
        ),
        (
            &["key: spandrel.name, do: {truncate: 5}"],
            "no ann",
            "spandrel.name=GET /",
        ),
    ];
    for (rules, message, attributes) in cases {
        let edited = edited_span(&(file(rules) + "- {name: template}"), failed.clone());
        let status = edited.status.unwrap();
        assert_eq!((&*status.message, status.code), (message, 2), "{rules:?}");
        assert_eq!(unmarked(edited.attributes), attributes, "{rules:?}");
    }
}

#[test]
fn a_hidden_route_does_not_become_the_name() {
    for (rule, name) in [
        ("key: other, do: drop", "GET /secret/{id}"),
        ("key: '*', do: drop", "GET /secret/{id}"),
        ("key: http.route, do: {mask: secret}", "GET /***/{id}"),
        ("key: http.route, do: drop", "GET /users/{}"),
        ("key: http.route, do: keyed_hash", "GET /users/{}"),
    ] {
        let sent = span(vec![attribute("http.route", "/secret/{id}")]);
        assert_eq!(
            edited_span(&file(&[rule, "name: template"]), sent).name,
            name,
            "{rule}"
        );
    }
}

/// A search finds an array by any of its elements.
#[test]
fn each_element_of_an_array_has_the_hash_of_its_text() {
    let (ann, seven) = (shop_key().hash(b"ann"), shop_key().hash(b"7"));
    let sent = [
        pair("one", array(vec![text("ann")])),
        pair("two", array(vec![text("ann"), Any::IntValue(7)])),
    ];
    check(
        &sent,
        &[(
            &["key: '*', do: keyed_hash"],
            &format!("one={ann} two=[{ann} {seven}]"),
        )],
    );
}

#[test]
fn fields_that_protobuf_merges_or_hides_are_covered_too() {
    let part = |key: &str| {
        field(
            2,
            &field(6, &field(1, &attribute(key, "secret").encode_to_vec())),
        )
    };
    let split_map = [field(1, b"user"), part("email"), field(2, &field(6, &[]))].concat();
    let hidden_text = [
        field(1, b"note"),
        field(2, &field(1, b"secret")),
        field(2, &field(1, b"x")),
    ]
    .concat();
    let span = [
        span(Vec::new()).encode_to_vec(),
        field(9, &split_map),
        field(9, &hidden_text),
    ]
    .concat();
    let request = field(1, &field(2, &field(2, &span)));
    let rules = file(&["key: user.email, do: drop", "key: note, do: {mask: secret}"]);
    let edited = edit(&rules, &request).unwrap().unwrap().request;
    assert!(!edited.windows(6).any(|part| part == b"secret"));
}

#[test]
fn a_truncated_header_keeps_its_start() {
    let sent = [pair("agent", array(vec![text("Mozilla/5.0 (X11)")]))];
    check(
        &sent,
        &[(&["key: agent, do: {truncate: 7}"], "agent=[Mozilla]")],
    );
}

/// `rules check --recent` counted no match for rules that add, copy or replace names.
#[test]
fn the_observer_hears_of_every_rule_that_has_an_effect() {
    let rules = file(&[
        "key: user.email, do: drop",
        "add: {team: other, area: eu}",
        "add_from: {resource: team, as: owner}",
        "name: template",
        "key: absent, do: drop",
    ]);
    let engine = RuleEngine::new(RulesFile::parse(&rules).unwrap());
    let mut counts = [0; 5];
    let mut count = |_: &[u8], rules: &[usize]| rules.iter().for_each(|rule| counts[*rule] += 1);
    let request = data("cart").encode_to_vec();
    engine
        .apply(&request, &shop(), &shop_key(), &mut count)
        .unwrap();
    assert_eq!(counts, [2, 1, 1, 1, 0]);
}

#[test]
fn a_mark_of_the_sender_is_merged() {
    let sent = span(vec![
        attribute(CHANGED_KEY, "event_dropped"),
        attribute("a", "x"),
    ]);
    let edited = edited_span("- {key: a, do: drop}", sent);
    assert_eq!(
        shown(&edited.attributes),
        ["spandrel.changed=event_dropped,policy_dropped"]
    );
}

#[test]
fn a_request_that_rules_would_multiply_is_refused() {
    let rules = format!("- {{add: {{note: {}}}}}", "x".repeat(60_000));
    let refused = edit(&rules, &field(1, &[]).repeat(10_000)).unwrap_err();
    assert!(matches!(refused, EditError::TooLarge(_)), "{refused}");
}
