//! `spandrel query` on the demo's traffic, with the questions of docs/guides/search.md.

use std::process::Command;

use serde_json::Value;

use crate::access::{FOUNDS, MOST_POLLS, Node, POLL_INTERVAL, fails, succeeds};

const PAGE: &str = include_str!("../../docs/guides/search.md");

/// The queries of the section about an incident.
fn questions() -> Vec<&'static str> {
    let mut sections = PAGE.split("\n## ");
    let section = sections
        .find(|one| one.starts_with("Questions of an incident"))
        .unwrap();
    let queries = section
        .lines()
        .filter_map(|line| line.strip_prefix("spandrel query '"));
    queries
        .map(|rest| rest.split('\'').next().unwrap())
        .collect()
}

/// Whether an answer has a trace, or a sample above 0.
fn has_results(answer: &Value) -> bool {
    let series = answer["series"].as_array().into_iter().flatten();
    let mut samples = series.flat_map(|series| series["samples"].as_array().unwrap());
    answer["traces"][0].is_object() || samples.any(|sample| sample["value"].as_f64() > Some(0.0))
}

#[test]
fn the_command_answers_the_questions_of_the_manual() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(home.path(), "data", &FOUNDS);
    let traffic = "--spans 1500 --rate 0 --seed 1 --errors 0.4 --slow 0.3 --grouping trace";
    let demo = format!("demo --endpoint http://{} {traffic}", node.otlp[0]);
    succeeds(&mut node.command(home.path(), &demo));
    let query = |arguments: &[&str]| -> Command {
        let mut command = node.command(home.path(), "query");
        command.args(arguments);
        command
    };

    assert!(questions().len() >= 12);
    for question in questions() {
        spandrel_model::traceql::parse(question).unwrap();
        // A search may show a trace a moment after it was acknowledged.
        let is_answered = (0..MOST_POLLS / 10).any(|poll| {
            std::thread::sleep(POLL_INTERVAL * u32::from(poll > 0));
            let (printed, _) = succeeds(&mut query(&[question, "--json", "--limit", "1"]));
            has_results(&serde_json::from_str(&printed).unwrap())
        });
        assert!(is_answered, "{question}");
    }

    let (spans, told) = succeeds(&mut query(&["payment", "authorization", "--limit", "1"]));
    assert_eq!(
        told.trim(),
        r#"query: { contains("payment authorization") }"#
    );
    assert!(
        spans.contains("POST /api/v1/checkout") && spans.contains("ERROR"),
        "{spans}"
    );
    let trace_id = spans.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    let (drawn, _) = succeeds(&mut query(&[trace_id]));
    assert!(
        drawn.contains(trace_id) && drawn.contains("api-gateway"),
        "{drawn}"
    );
    // The command sent the node's reading, in which the number had become `500ns`.
    for typed in ["{ duration > 500 }", "{ duration > 500 } | rate()"] {
        let (alone, _) = succeeds(&mut query(&[typed]));
        assert!(alone.contains("without a unit"), "{alone}");
        let (_, joined) = succeeds(&mut query(&[typed, "--service", "api-gateway"]));
        assert!(joined.contains("duration > 500ns"), "{joined}");
    }
    let (series, _) = succeeds(&mut query(&["{} | rate() by (kind)", "--step", "1m"]));
    assert!(
        series.contains("\nserver ") && series.contains("per second in steps of 1m"),
        "{series}"
    );
    let (hinted, _) = succeeds(&mut query(&[
        "search",
        "-q",
        r#"{ span.service.version != nil }"#,
    ]));
    assert!(
        hinted.contains("\n  spandrel query '{ resource.service.version != nil }'"),
        "{hinted}"
    );

    for arguments in [&["{ service = 1 }"][..], &["tail", "-q", "{ service = 1 }"]] {
        let told = fails(&mut query(arguments));
        assert!(
            told.ends_with("\n  { service = 1 }\n    ^^^^^^^\n"),
            "{told}"
        );
    }
    let (found, _) = succeeds(&mut query(&["--contains", "payment authorization"]));
    assert!(found.contains("POST /api/v1/checkout"), "{found}");
    let (_, told) = succeeds(&mut query(&["statistics", "--service", "api-gatway"]));
    assert!(told.contains("did you mean api-gateway?"), "{told}");
    let (_, told) = succeeds(&mut query(&["stats"]));
    assert!(told.contains("`spandrel query statistics`"), "{told}");
    let told = fails(&mut query(&["serach", "--service", "cart"]));
    assert!(
        told.contains("did you mean `spandrel query search`?"),
        "{told}"
    );
}
