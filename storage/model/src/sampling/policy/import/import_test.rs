//! Tests the import of realistic Collector files.

use crate::policy::{PolicySet, import_collector};

const COLLECTOR: &str = r#"
receivers:
  otlp:
    protocols: {grpc: {endpoint: "0.0.0.0:4317"}}
processors:
  batch: {}
  tail_sampling:
    decision_wait: 20s
    decision_wait_after_root_received: 5s
    num_traces: 100
    decision_cache: {sampled_cache_size: 1000}
    policies:
      - name: drop-probes
        type: drop
        drop:
          drop_sub_policy:
            - name: probe
              type: string_attribute
              string_attribute: {key: http.route, values: ['^/(live|ready)$'], enabled_regex_matching: true, cache_max_size: 10}
      - {name: errors, type: status_code, status_code: {status_codes: [ERROR, UNSET]}}
      - {name: slow, type: latency, latency: {threshold_ms: 5000}}
      - name: 5xx
        type: numeric_attribute
        numeric_attribute: {key: http.status_code, min_value: 500, max_value: 599}
      - name: teapots
        type: ottl_condition
        ottl_condition: {error_mode: ignore, span: ['Len(name) > 9']}
      - name: mixed
        type: and
        and:
          and_sub_policy:
            - {name: shop, type: string_attribute, string_attribute: {key: service.name, values: [shop, "true"]}}
            - name: no-debug
              type: not
              not:
                not_sub_policy: {name: debug, type: boolean_attribute, boolean_attribute: {key: debug, value: true}}
            - {name: some, type: probabilistic, probabilistic: {sampling_percentage: 150, hash_salt: "a b"}}
      - name: shares
        type: composite
        composite:
          max_total_spans_per_second: 1000
          policy_order: [second, first]
          composite_sub_policy:
            - {name: first, type: trace_state, trace_state: {key: k, values: [v]}}
            - {name: second, type: span_count, span_count: {min_spans: 2}}
            - {name: third, type: always_sample}
          rate_allocation:
            - {policy: first, percent: 50}
      - {name: secret, type: rate_limiting, rate_limiting: {spans_per_second: "${env:RATE}"}}
      - {name: slow, type: bytes_limiting, bytes_limiting: {bytes_per_second: 100}, latency: {threshold_ms: 1}}
service:
  pipelines:
    traces: {receivers: [otlp], processors: [tail_sampling, batch], exporters: [otlp]}
"#;

#[test]
fn a_realistic_file_is_imported() {
    // when
    let import = import_collector(COLLECTOR).unwrap();
    // then: the supported parts work
    let set = PolicySet::parse(&import.yaml, 1).unwrap();
    assert_eq!(
        (set.decision_idle_ms(), set.decision_max_age_ms()),
        (5_000, 20_000)
    );
    assert_eq!(
        set.describe(),
        [
            r#"drop-probes: drop when a span's "http.route" matches "^/(live|ready)$""#,
            "errors: keep when a span's status is unset or error",
            "slow: keep when it took at least 5000 ms",
            r#"5xx: keep when a span's "http.status_code" is 500 to 599"#,
            r#"mixed: keep 100 % of traces by id, when a span's "service.name" is "shop" or "true", and not (a span's "debug" is true)"#,
            "shares: keep the first that applies of: second up to 250 spans a second (when it has at least 2 spans); \
             first up to 500 spans a second (when a span's trace state \"k\" is \"v\"); third up to 250 spans a second \
             (every trace)",
            "slow-2: keep up to 100 bytes a second per node, 200 at once",
        ]
    );
    // and: the others are reported
    let has_note = |part: &str| import.not_taken_over.iter().any(|note| note.contains(part));
    for part in [
        "`num_traces` (line 10)",
        "`decision_cache` (line 11)",
        "`string_attribute.cache_max_size`",
        "policy `teapots` (line 25): the condition `Len(name) > 9` is not translated",
        "policy `some`: the salted hash",
        "policy `shares`: the Collector ignores `policy_order`",
        "policy `shares`: the Collector keeps no traces with sub-policies without a `rate_allocation` (`second`, `third`)",
        "policy `secret` (line 49): `rate_limiting.spans_per_second` is filled in",
        "policy `slow` (line 50): an earlier one has that name, it became `slow-2`",
        "policy `slow` (line 50): `latency` does not belong",
    ] {
        assert!(has_note(part), "{part}: {:#?}", import.not_taken_over);
    }
    assert_eq!(
        import.not_taken_over.len(),
        10,
        "{:#?}",
        import.not_taken_over
    );
}

#[test]
fn the_result_is_formatted_for_people() {
    let import = import_collector(
        "policies:\n- {name: a b, type: and, and: {and_sub_policy: [{name: x, type: latency, latency: {threshold_ms: 5}}, \
         {name: y, type: status_code, status_code: {status_codes: [ERROR]}}]}}\n- {name: '1', type: always_sample}\n",
    )
    .unwrap();
    let expected = "\
# Imported from the tail_sampling processor of an OpenTelemetry Collector.
decision:
  idle: 30s
  max_age: 30s
policies:
  - name: \"a b\"
    type: and
    and_sub_policy:
      - name: x
        type: latency
        threshold_ms: 5
      - name: \"y\"
        type: status_code
        status_codes: [ERROR]
  - name: \"1\"
    type: always_sample
";
    assert_eq!(import.yaml, expected);
    assert!(import.not_taken_over.is_empty());
}

#[test]
fn the_processor_is_found_in_any_kind_of_file() {
    let block = "{policies: [{name: a, type: always_sample}]}";
    for file in [
        format!("processors: {{tail_sampling/x: {block}}}"),
        format!("tail_sampling: {block}"),
        format!("config: {{processors: {{tail_sampling: {block}}}}}"),
        format!("spec: {{config: {{processors: {{tail_sampling/y: {block}}}}}}}"),
        block.to_owned(),
    ] {
        let import = import_collector(&file).unwrap();
        assert!(import.yaml.contains("name: a"), "{file}");
    }
    let two = format!("processors: {{tail_sampling/x: {block}, tail_sampling/z: {block}}}");
    let import = import_collector(&two).unwrap();
    assert!(import.not_taken_over[0].contains("`tail_sampling/z` (line 1)"));
}

#[test]
fn adjusted_times_are_reported() {
    let import = import_collector(
        "decision_wait: 9h\ndecision_wait_after_root_received: 1.5s\npolicies: [{name: a, type: always_sample}]",
    )
    .unwrap();
    let times = "idle: 1500ms\n  max_age: 1h\n";
    assert!(import.yaml.contains(times), "{}", import.yaml);
    assert_eq!(import.not_taken_over.len(), 1, "{import:?}");
}

/// When the root ended early, the trace was decided ten seconds later, before the rest of it had arrived. The
/// Collector waits for the whole of `decision_wait`.
#[test]
fn decision_wait_alone_sets_both_times() {
    for (times, idle_ms, max_age_ms) in [
        ("", 30_000, 30_000),
        ("decision_wait: 45s\n", 45_000, 45_000),
        ("decision_wait: 0s\n", 1_000, 1_000),
        (
            "decision_wait: 1m\ndecision_wait_after_root_received: 2s\n",
            2_000,
            60_000,
        ),
        (
            "decision_wait: 5s\ndecision_wait_after_root_received: 0s\n",
            5_000,
            5_000,
        ),
    ] {
        let import = import_collector(&format!(
            "{times}policies: [{{name: a, type: always_sample}}]"
        ));
        let set = PolicySet::parse(&import.unwrap().yaml, 1).unwrap();
        let got = (set.decision_idle_ms(), set.decision_max_age_ms());
        assert_eq!(got, (idle_ms, max_age_ms), "{times}");
    }
}

#[test]
fn files_without_policies_are_refused() {
    let error = import_collector("receivers: {}").unwrap_err();
    assert_eq!(
        (error.line, error.field.as_str()),
        (1, "processors.tail_sampling")
    );
    let error = import_collector("processors:\n  tail_sampling:\n    policies: []\n").unwrap_err();
    assert_eq!(
        (error.line, error.field.as_str()),
        (3, "processors.tail_sampling.policies")
    );
    let error = import_collector("policies: [{name: a, type: ottl_condition}]").unwrap_err();
    assert!(error.message.contains("policy `a` (line 1)"), "{error}");
    assert!(import_collector("a: [").is_err());
    let error = import_collector("# nothing\n").unwrap_err();
    assert_eq!(error.message, "the file is empty");
}

/// Imports one policy; returns its description and the notes about it.
fn one(policy: &str) -> (String, Vec<String>) {
    let import = import_collector(&format!("tail_sampling: {{policies: [{policy}]}}"))
        .unwrap_or_else(|error| panic!("{policy}: {error}"));
    let set = PolicySet::parse(&import.yaml, 1).unwrap();
    (
        set.describe().join("; "),
        [import.not_taken_over, import.notes].concat(),
    )
}

/// Missing fields and 0 have a meaning in the Collector: policies with them were refused or kept other traces.
#[test]
fn every_type_means_what_it_means_in_the_collector() {
    for (policy, expected) in [
        ("type: always_sample", "every trace"),
        (
            "type: trace_flags, trace_flags: {}",
            "when a span has the sampled flag",
        ),
        ("type: latency", "when it took at least 0 ms"),
        (
            "type: latency, latency: {upper_threshold_ms: 50}",
            "when it took longer than 0 ms and at most 50 ms",
        ),
        (
            "type: latency, latency: {threshold_ms: 50, upper_threshold_ms: 0}",
            "when it took at least 50 ms",
        ),
        (
            "type: numeric_attribute, numeric_attribute: {key: k, min_value: 400, max_value: 0}",
            "when a span's \"k\" is at least 400",
        ),
        (
            "type: numeric_attribute, numeric_attribute: {key: k, min_value: 0, max_value: 9}",
            "when a span's \"k\" is at most 9",
        ),
        (
            "type: probabilistic, probabilistic: {sampling_percentage: \"25\", hash_salt: \"\"}",
            "25 % of traces by id",
        ),
        ("type: probabilistic", "0 % of traces by id"),
        (
            "type: string_attribute, string_attribute: {key: k, values: \"a,b\"}",
            "when a span's \"k\" is \"a\" or \"b\"",
        ),
        (
            "type: string_attribute, string_attribute: {key: k, values: [\"\", 500], invert_match: false}",
            "when a span's \"k\" is \"500\"",
        ),
        (
            "type: string_attribute, string_attribute: {key: k, values: ['^/u/{id}$$'], enabled_regex_matching: true}",
            "when a span's \"k\" matches \"^/u/\\\\{id}$\"",
        ),
        (
            "type: boolean_attribute, boolean_attribute: {key: k}",
            "when a span's \"k\" is false",
        ),
        (
            "type: rate_limiting, rate_limiting: {spans_per_second: 35}",
            "up to 35 spans a second per node, 70 at once",
        ),
        (
            "type: rate_limiting, rate_limiting: {spans_per_second: 35, burst_capacity: 40}",
            "up to 35 spans a second per node, 40 at once",
        ),
        (
            "type: bytes_limiting, bytes_limiting: {bytes_per_second: 1_000, burst_capacity: 0}",
            "up to 1000 bytes a second per node, 2000 at once",
        ),
        ("type: span_count", "when it has at least 1 span"),
        (
            "type: span_count, span_count: {min_spans: 2, max_spans: 200000}",
            "when it has at least 2 spans",
        ),
        (
            "type: trace_state, trace_state: {key: k, values: [v, \"\"]}",
            "when a span's trace state \"k\" is \"v\"",
        ),
    ] {
        let (got, notes) = one(&format!("{{name: p, {policy}}}"));
        assert_eq!(got, format!("p: keep {expected}"), "{policy}");
        assert!(notes.is_empty(), "{policy}: {notes:?}");
    }
}

#[test]
fn omitted_policies_are_reported_with_the_reason() {
    for (policy, reason) in [
        (
            "type: rate_limiting",
            "is 0, so the Collector keeps no traces with it",
        ),
        (
            "type: numeric_attribute, numeric_attribute: {key: k, min_value: 0}",
            "0 counts as none in the Collector",
        ),
        (
            "type: string_attribute, string_attribute: {key: k, values: [\"${env:TEAM}\"]}",
            "`string_attribute.values` is filled in by the Collector",
        ),
        (
            "type: string_attribute, string_attribute: {key: k, values: [\"\"]}",
            "`string_attribute.values` is empty",
        ),
        (
            "type: probabilistic, probabilistic: {sampling_percentage: many}",
            "`probabilistic.sampling_percentage` must be a number, got `many`",
        ),
        (
            "type: my_extension",
            "there is no policy type `my_extension` here",
        ),
    ] {
        let file = format!("policies: [{{name: a, type: always_sample}}, {{name: p, {policy}}}]");
        let notes = import_collector(&file).unwrap().not_taken_over;
        assert_eq!(notes.len(), 1, "{policy}: {notes:?}");
        assert!(notes[0].contains(reason), "{policy}: {notes:?}");
    }
    let error = import_collector("tail_sampling: {policies: '${file:p.yaml}'}").unwrap_err();
    assert!(error.message.contains("filled in"), "{error}");
}

/// Health probes that an inverted policy excluded were kept after the import, without a note.
#[test]
fn the_note_on_an_inverted_policy_suggests_a_drop_policy() {
    let inverted = "{name: no probes, type: string_attribute, string_attribute: {key: http.route, values: [/livez], \
                    enabled_regex_matching: true, invert_match: true}}";
    let file = format!("policies: [{{name: all, type: always_sample}}, {inverted}]");
    let import = import_collector(&file).unwrap();
    let notes = import.notes;
    assert_eq!((notes.len(), import.not_taken_over), (1, Vec::new()));
    assert!(notes[0].contains("vetoes no other policy"), "{notes:?}");
    // and: the suggested replacement is a valid policy
    let (_, veto) = notes[0].split_once("in its place: ").unwrap();
    let set = PolicySet::parse(&format!("policies: [{veto}]"), 1).unwrap();
    let expected = "no probes: drop when a span's \"http.route\" matches \"/livez\"";
    assert_eq!(set.describe(), [expected]);
    // and: an inverted policy means the same in all Collectors when it stands alone or inside another one
    let (_, notes) = one(inverted);
    assert!(notes.is_empty(), "{notes:?}");
    let inside = format!("{{name: a, type: and, and: {{and_sub_policy: [{inverted}]}}}}");
    let (_, notes) = one(&format!("{{name: all, type: always_sample}}, {inside}"));
    assert!(notes.is_empty(), "{notes:?}");
}

#[test]
fn a_composite_is_imported_with_its_shares() {
    let composite = |order: &str, shares: &str| {
        one(&format!(
            "{{name: c, type: composite, composite: {{max_total_spans_per_second: 100, policy_order: [{order}], \
             composite_sub_policy: [{{name: a, type: latency, latency: {{threshold_ms: 5}}}}, \
             {{name: b, type: always_sample}}], rate_allocation: [{shares}]}}}}"
        ))
    };
    let a = "a up to 60 spans a second (when it took at least 5 ms)";
    let b = "b up to 40 spans a second (every trace)";
    let both = "{policy: a, percent: 60}, {policy: b, percent: 40}";
    let (got, notes) = composite("a, b", both);
    assert_eq!(got, format!("c: keep the first that applies of: {a}; {b}"));
    assert!(notes.is_empty(), "{notes:?}");
    let (got, notes) = composite("b, x", both);
    assert_eq!(got, format!("c: keep the first that applies of: {b}; {a}"));
    assert!(notes[0].contains("ignores `policy_order`"), "{notes:?}");
    // and: a sub-policy without a share gets the remainder, if there is any
    let (got, notes) = composite("", "{policy: a, percent: 60}, {policy: x, percent: 9}");
    assert_eq!(got, format!("c: keep the first that applies of: {a}; {b}"));
    assert_eq!(notes.len(), 2, "{notes:?}");
    let (got, notes) = composite("a, b", "{policy: a, percent: 100}");
    assert!(!got.contains("b up to"), "{got}");
    assert!(notes[0].contains("(`b`); they are left out"), "{notes:?}");
}

/// The Collector's configuration is text in a `ConfigMap` and in older resources of its operator, and a file may have
/// several documents: the import found no processor in these.
#[test]
fn embedded_configurations_are_found() {
    let collector = "processors:\n  tail_sampling:\n    policies:\n      - {name: a, type: always_sample}\n      - {name: b, \
                     type: nonsense}\n";
    let indented = |by: &str| {
        let lines = collector.lines().map(|line| format!("{by}{line}\n"));
        lines.collect::<String>()
    };
    let old = "metadata:\n  annotations:\n    last: '{\"tail_sampling\": {\"policies\": [{\"name\": \"old\", \"type\": \
               \"always_sample\"}]}}'\n";
    let quoted = collector.replace('\n', "\\n");
    for (file, line) in [
        (
            format!("kind: ConfigMap\ndata:\n  relay: |\n{}", indented("    ")),
            8,
        ),
        (
            format!("{old}spec:\n  config: |-\n\n{}", indented("    ")),
            11,
        ),
        (format!("{old}spec:\n  config:\n{}", indented("    ")), 10),
        (
            format!("opentelemetry-collector:\n  config:\n{}", indented("    ")),
            7,
        ),
        (
            format!(
                "kind: Namespace\n---\n# nothing\n---\nspec:\n  config:\n{}",
                indented("    ")
            ),
            11,
        ),
        (
            format!(
                "kind: List\nitems:\n- data:\n    x: |\n{}",
                indented("      ")
            ),
            9,
        ),
        (
            format!("kind: ConfigMap\ndata: {{relay: \"{quoted}\"}}\n"),
            2,
        ),
    ] {
        let import = import_collector(&file).unwrap_or_else(|error| panic!("{error}\n{file}"));
        assert!(import.yaml.contains("name: a\n"), "{file}");
        let place = format!("policy `b` (line {line})");
        assert_eq!(import.not_taken_over.len(), 1, "{import:?}");
        assert!(
            import.not_taken_over[0].contains(&place),
            "{import:?}\n{file}"
        );
    }
    // and: malformed embedded text is reported with its position
    let broken = "data:\n  relay: |\n    tail_sampling:\n      policies: [\n";
    let error = import_collector(broken).unwrap_err();
    assert_eq!((error.line, error.field.as_str()), (4, "relay"), "{error}");
}

#[test]
fn confused_file_types_are_reported() {
    let error = import_collector(crate::policy::DEFAULT_POLICY).unwrap_err();
    assert!(
        error.message.contains("spandrel policy apply FILE"),
        "{error}"
    );
    let collector = "{policies: [{name: a, type: latency, latency: {threshold_ms: 5}}]}";
    for file in [
        collector.to_owned(),
        format!("tail_sampling: {collector}"),
        format!(
            "kind: Namespace\n---\nspec: {{config: {{processors: {{tail_sampling/x: {collector}}}}}}}"
        ),
        "decision_wait: 5s\npolicies: [{name: a, type: always_sample}]".to_owned(),
        COLLECTOR.to_owned(),
    ] {
        let error = PolicySet::parse(&file, 1).unwrap_err();
        let command = "spandrel policy import FILE";
        assert_eq!(error.message.matches(command).count(), 1, "{error}\n{file}");
    }
}

/// A file with a single policy that drops probes was accepted and dropped every trace.
#[test]
fn a_new_policy_file_must_keep_some_traces() {
    let drop = "{name: d, type: drop, drop_sub_policy: [{type: service, values: [a]}]}";
    let all = "{name: d, type: drop, drop_sub_policy: [{type: always_sample}]}, {name: a, type: always_sample}";
    for (policies, reason) in [(drop, "add one that keeps"), (all, "`d` drops every trace")] {
        let yaml = format!("policies: [{policies}]");
        let error = PolicySet::parse_new(&yaml, 1).unwrap_err();
        assert!(error.message.contains(reason), "{error}");
        // and: a cluster that already uses such a file can still load it
        PolicySet::parse(&yaml, 1).unwrap();
    }
    let meant =
        format!("policies: [{drop}, {{name: none, type: probabilistic, sampling_percentage: 0}}]");
    PolicySet::parse_new(&meant, 1).unwrap();
    // and: an import reports when its result keeps no traces
    let (_, notes) = one("{name: d, type: drop, drop: {drop_sub_policy: [{type: trace_flags}]}}");
    assert!(notes[0].contains("no trace is ever kept"), "{notes:?}");
}

#[test]
fn long_names_are_cut() {
    let long = "é".repeat(100);
    let policy = format!("{{name: {long}, type: always_sample}}");
    let (got, notes) = one(&format!("{policy}, {policy}"));
    let cut = |letters| "é".repeat(letters);
    assert_eq!(
        got,
        format!(
            "{}: keep every trace; {}-2: keep every trace",
            cut(64),
            cut(63)
        )
    );
    assert!(
        notes[0].contains("had 200 bytes, the limit is 128"),
        "{notes:?}"
    );
}
