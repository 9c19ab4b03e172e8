//! Queries at their limits work on a small stack, and those past them are refused.

use spandrel_model::evaluate::{Condition, MessageRows};
use spandrel_model::limits::{
    MAX_BY_FIELDS, MAX_QUANTILES, MAX_QUERY_AGGREGATIONS, MAX_QUERY_BYTES, MAX_QUERY_CONDITIONS,
    MAX_QUERY_DEPTH, MAX_QUERY_PATTERNS, MAX_QUERY_STAGES, MAX_SELECTED_FIELDS, MAX_TOP_SERIES,
    PEER_QUERY_FACTOR,
};
use spandrel_model::query::{Pattern, Spansets, Statement};
use spandrel_model::settings::{ClusterSetting, PolicyFile};
use spandrel_model::traceql::{parse, parse_from_peer};

use crate::traceql_text::check_any;

/// Builds a query with so many of something.
type Family = fn(usize) -> String;

fn chain(part: &str, operator: &str, count: usize) -> String {
    vec![part; count].join(operator)
}

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// Queries that grow in depth, each with its limit.
const DEEP: &[(Family, usize)] = &[
    (
        |n| format!("{{{}}}", nest("(", ".a", ")", n)),
        MAX_QUERY_DEPTH,
    ),
    (
        |n| format!("{{{}}}", nest("!", ".a", "", n)),
        MAX_QUERY_DEPTH,
    ),
    (
        |n| format!("{{{}=1}}", chain(".a", " + ", n)),
        MAX_QUERY_DEPTH,
    ),
    (
        |n| format!("{{{}=1}}", chain(".a", "^", n)),
        MAX_QUERY_DEPTH,
    ),
    (|n| format!("{{.a{}}}", "=.a".repeat(n)), MAX_QUERY_DEPTH),
    (
        |n| format!("{{.a{}}}", "&&.a||.a".repeat(n)),
        MAX_QUERY_DEPTH / 2,
    ),
    (
        |n| format!("{{{}}}", nest(".a||.a=(", ".a", ")", n)),
        MAX_QUERY_DEPTH / 2,
    ),
    (|n| format!("by(.a{})", "||.a".repeat(n)), MAX_QUERY_DEPTH),
    (|n| nest("{}|{}&&{}>(", "{}", ")", n), MAX_QUERY_DEPTH),
    (|n| nest("1+1*(", "{}|rate()", ")", n), MAX_QUERY_DEPTH),
    (
        |n| format!("{{}}&&{{}}{}", "||{}&&{}".repeat(n)),
        MAX_QUERY_DEPTH / 2,
    ),
    (|n| chain("{}", ">>", n), MAX_QUERY_STAGES),
    (|n| chain("{}", "||", n), MAX_QUERY_STAGES),
    (|n| chain("{}", "|", n), MAX_QUERY_STAGES),
    (
        |n| format!("{{}}|rate(){}", ">1".repeat(n - 1)),
        MAX_QUERY_STAGES,
    ),
    (
        |n| format!("({{}}|rate()){}", "+1".repeat(n - 1)),
        MAX_QUERY_STAGES,
    ),
    (
        |n| format!("{{{}}}", chain(".a=1", "||", n)),
        MAX_QUERY_CONDITIONS,
    ),
];

/// Queries that grow in other ways.
const WIDE: &[(Family, usize)] = &[
    (|n| format!("{{}}{}", " ".repeat(n - 2)), MAX_QUERY_BYTES),
    (
        |n| format!("{{{}}}", chain(".a=~`x`", "&&", n)),
        MAX_QUERY_PATTERNS,
    ),
    (
        |n| format!("{{}}|rate()by({})", chain(".a", ",", n)),
        MAX_BY_FIELDS,
    ),
    (|n| chain("select(.a)", "|", n), MAX_SELECTED_FIELDS),
    (
        |n| format!("{{}}|quantile_over_time(.a,{})", chain("1", ",", n)),
        MAX_QUANTILES,
    ),
    (|n| chain("({}|rate())", "+", n), MAX_QUERY_AGGREGATIONS),
    (|n| format!("{{}}|rate()|topk({n})"), MAX_TOP_SERIES),
];

/// Runs a test with the stack of the node's threads, whatever that of the test harness is.
fn on_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(test);
    thread.unwrap().join().unwrap();
}

#[test]
fn a_query_at_a_limit_is_read_and_one_past_it_is_refused() {
    on_small_stack(|| {
        for (family, limit) in DEEP.iter().chain(WIDE) {
            let (most, more) = (family(*limit), family(limit + 1));
            assert_eq!(parse(&most).err(), None, "{most}");
            check_any(&most);
            let message = parse(&more).expect_err(&more).message;
            assert!(
                ["more than", "the limit", "from 1 to"]
                    .iter()
                    .any(|words| message.contains(words)),
                "{message}"
            );
        }
    });
}

#[test]
fn the_deepest_query_of_a_peer_fits_the_stack() {
    on_small_stack(|| {
        for (family, limit) in DEEP {
            let statement = parse_from_peer(&family(limit * PEER_QUERY_FACTOR)).unwrap();
            assert!(!statement.clone().to_string().is_empty());
            if let Statement::Search(Spansets::Filter(predicate)) = &statement {
                assert!(
                    Condition::new(predicate)
                        .rows(&mut MessageRows::default())
                        .unwrap()
                        .is_empty()
                );
            }
            assert!(parse_from_peer(&family(100_000)).is_err());
        }
    });
}

#[test]
fn unfinished_text_of_any_depth_fits_the_stack() {
    on_small_stack(|| {
        for part in [
            "(",
            "{",
            "!",
            "-",
            "!(",
            "(.a=1&&",
            ".a=1||.b=1&&",
            "by(",
            "\\'",
            "&&",
            "((}",
        ] {
            let run = part.repeat((MAX_QUERY_BYTES - 1) / part.len());
            check_any(&run);
            check_any(&format!("{{{run}"));
        }
    });
}

fn pods(count: u64) -> Vec<String> {
    let name = |n| {
        format!(
            "worker-{:09x}-{n:05x}.ec2.internal",
            n * 0x9e37_79b9 % (1 << 36)
        )
    };
    (0..count).map(name).collect()
}

/// With "All" chosen, Grafana writes every value of a variable into the query. 300 pods passed the limit of its length,
/// and that of a compiled expression.
#[test]
fn all_values_of_a_variable_fit_into_a_query() {
    let pods = pods(3_000);
    let list = pods.join("|");
    for source in [format!("({list}).*"), list.replace('.', "\\."), list] {
        let pattern = Pattern::new(&source).unwrap();
        assert!(pattern.matches(&pods[2_500]) && !pattern.matches(&pods[2_500][1..]));
        let statement = parse(&format!("{{ resource.pod =~ `{source}` }}")).unwrap();
        assert_eq!(parse_from_peer(&statement.to_string()), Ok(statement));
    }
    let tests = Vec::from_iter(
        pods[..300]
            .iter()
            .map(|pod| format!("resource.pod=`{pod}`")),
    );
    check_any(&format!("{{ {} }}", tests.join(" || ")));
    assert!(parse(&format!("{{ {} }}", tests.join(" || "))).is_ok());
    let error = Pattern::new("(a{1000}){1000}").unwrap_err().to_string();
    assert!(error.contains("too large"), "{error}");
}

#[test]
fn the_query_of_a_policy_stays_within_the_released_limits() {
    let file = |source: &str| {
        let yaml =
            format!("policies: [{{name: a, type: traceql, query: '{{ name =~ `{source}` }}'}}]");
        PolicyFile::parse(&yaml).err().map(|error| error.message)
    };
    assert_eq!(file("a|b"), None);
    assert!(
        file(&pods(300).join("|"))
            .unwrap()
            .contains("the limit is 8192")
    );
    let large = format!("{}b{{9000}}", "a".repeat(8_000));
    assert!(Pattern::new(&large).is_ok() && file(&large).unwrap().contains("too large"));
}
