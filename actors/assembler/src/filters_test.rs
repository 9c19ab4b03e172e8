//! Decisions by policies of the type `traceql`.

use spandrel_model::verdict::{Trigger, Verdict};

use super::test_shard::{TestShard, TestSpan, error_span, span};

const POLICY: &str = r#"
policies:
  - name: pay
    type: traceql
    query: '{ span.http.route = "/pay" && duration > 200ms } && { status = error }'
"#;

fn pay(duration_ms: u64) -> TestSpan {
    TestSpan {
        route: Some("/pay"),
        duration_ms,
        ..span(1, 0)
    }
}

#[test]
fn each_filter_needs_one_span_of_any_request() {
    let mut shard = TestShard::new(POLICY);
    shard.send(1, &[error_span(2, 1)]);
    shard.send(1, &[span(3, 1), pay(300)]);
    assert_eq!(shard.single_verdict(), (Verdict::Keep, Trigger::EarlyKeep));

    let slow = TestSpan {
        duration_ms: 300,
        ..error_span(2, 1)
    };
    shard.send(2, &[pay(100), slow]);
    shard.wait(10);
    assert_eq!(shard.single_verdict(), (Verdict::Drop, Trigger::Idle));
}
