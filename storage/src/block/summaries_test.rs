//! Batches of summaries round-trip, and stay within their bounds.

use super::*;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

fn text() -> impl Strategy<Value = Arc<str>> {
    prop_oneof!["[a-c]", "\\PC{0,20}"].prop_map(|text: String| Arc::from(text))
}

fn summary() -> impl Strategy<Value = TraceSummary> {
    let class =
        (text(), text(), 0..6i32, 0..3i32).prop_map(|(service, operation, kind, status)| {
            SpanClass {
                service,
                operation,
                kind: SpanKind::from_wire(kind),
                status: StatusCode::from_wire(status),
            }
        });
    let attribute = (text(), text()).prop_map(|(key, value)| AttributeText { key, value });
    let root = proptest::option::of((any::<[u8; 8]>(), text(), text(), any::<bool>()));
    (
        any::<(u16, [u8; 16], u64, u64, u64, bool)>(),
        root,
        any::<(u32, u32)>(),
        btree_set(class, 0..5),
        btree_set(attribute, 0..5),
        vec(text(), 0..2),
    )
        .prop_map(
            |(ids, root, counts, classes, attributes, keys)| TraceSummary {
                tenant: TenantId::default(),
                shard: ShardId(ids.0),
                trace_id: TraceId(ids.1),
                fragment: Lsn(ids.2),
                bucket: Bucket(3),
                start: UnixNanos(ids.3),
                end: UnixNanos(ids.4),
                root: root.map(|(id, service, operation, parentless)| RootSpan {
                    span_id: SpanId(id),
                    service,
                    operation,
                    parentless,
                }),
                span_count: counts.0,
                error_count: counts.1,
                classes: classes.into_iter().collect(),
                attributes: attributes.into_iter().collect(),
                added_keys: keys.into_iter().collect(),
                omits_nested: counts.0 % 2 == 0,
                truncated: ids.5,
                decision: SummaryDecision {
                    policy: Arc::from("errors"),
                    trigger: Trigger::Idle,
                    policy_version: counts.0,
                    probability: ids.2,
                    decided_at: UnixNanos(ids.4),
                },
            },
        )
}

/// Two summaries, the second one without a root.
fn two() -> Vec<TraceSummary> {
    let first = TraceSummary {
        tenant: TenantId::default(),
        shard: ShardId(3),
        trace_id: TraceId([7; 16]),
        fragment: Lsn(9),
        bucket: Bucket(3),
        start: UnixNanos(1_699_999_999_000_000_000),
        end: UnixNanos(1_700_000_002_000_000_000),
        root: Some(RootSpan {
            span_id: SpanId([1; 8]),
            service: Arc::from("worker"),
            operation: Arc::from("step 2"),
            parentless: false,
        }),
        span_count: 3,
        error_count: 1,
        classes: vec![SpanClass {
            service: Arc::from("worker"),
            operation: Arc::from("step 2"),
            kind: SpanKind::Server,
            status: StatusCode::Error,
        }],
        attributes: vec![AttributeText {
            key: Arc::from("http.route"),
            value: Arc::from("/cart"),
        }],
        added_keys: AddedKeys::default(),
        omits_nested: true,
        truncated: true,
        decision: SummaryDecision {
            policy: Arc::from("errors"),
            ..SummaryDecision::default()
        },
    };
    let second = TraceSummary {
        trace_id: TraceId([8; 16]),
        root: None,
        truncated: false,
        ..first.clone()
    };
    vec![first, second]
}

#[test]
fn a_batch_of_the_first_release_can_be_read() {
    let stored = include_bytes!("../../tests/golden/summaries-1.bin");
    let batch = Batch::open(stored, Bucket(3)).unwrap();
    let read: Option<Vec<_>> = (0..batch.len()).map(|at| batch.summary(at)).collect();
    assert_eq!(read, Some(two()));
}

/// Only the reader has a bound, and relies on those of a summary.
#[test]
fn a_batch_of_the_largest_summaries_can_be_read() {
    use spandrel_model::limits::{
        MAX_ADDED_VALUES, MAX_INDEXED_VALUE_BYTES, MAX_NAME_BYTES, MAX_SEARCH_INDEX_KEY_BYTES,
        MAX_SUMMARY_ATTRIBUTES, MAX_SUMMARY_CLASSES,
    };
    let mut numbers = 0..;
    let mut text = |bytes: usize| Arc::from(format!("{:0bytes$}", numbers.next().unwrap()));
    let mut summaries = vec![two().remove(0); SUMMARY_BATCH];
    for summary in &mut summaries {
        let class = summary.classes.remove(0);
        summary
            .classes
            .resize_with(MAX_SUMMARY_CLASSES, || SpanClass {
                service: text(MAX_NAME_BYTES),
                operation: text(MAX_NAME_BYTES),
                ..class.clone()
            });
        summary.attributes.clear();
        summary
            .attributes
            .resize_with(MAX_SUMMARY_ATTRIBUTES + MAX_ADDED_VALUES, || {
                AttributeText {
                    key: text(MAX_SEARCH_INDEX_KEY_BYTES),
                    value: text(MAX_INDEXED_VALUE_BYTES),
                }
            });
    }
    let stored = encode(&TenantId::default(), &Vec::from_iter(&summaries)).unwrap();
    let batch = Batch::open(&stored, Bucket(3)).unwrap();
    assert_eq!(batch.summary(SUMMARY_BATCH - 1), summaries.pop());
}

#[test]
fn only_a_batch_with_added_keys_has_the_second_version() {
    let version = |summaries: &[TraceSummary]| {
        let summaries: Vec<_> = summaries.iter().collect();
        encode(&TenantId::default(), &summaries).unwrap()[0]
    };
    let mut summaries = two();
    assert_eq!(version(&summaries), VERSION_1);
    summaries[0].added_keys = AddedKeys::from_iter(["shop.region", "shop.tier"]);
    assert_eq!(version(&summaries), VERSION_2);

    let stored = include_bytes!("../../tests/golden/summaries-2.bin");
    let batch = Batch::open(stored, Bucket(3)).unwrap();
    let read: Option<Vec<_>> = (0..batch.len()).map(|at| batch.summary(at)).collect();
    assert_eq!(read, Some(summaries));
}

#[test]
fn a_summary_that_lists_nested_values_keeps_the_version_that_releases_read() {
    let mut summaries = two();
    summaries[1].omits_nested = false;
    let stored = include_bytes!("../../tests/golden/summaries-1-nested.bin");
    assert_eq!(stored[0], VERSION_1);
    let batch = Batch::open(stored, Bucket(3)).unwrap();
    let read: Option<Vec<_>> = (0..batch.len()).map(|at| batch.summary(at)).collect();
    assert_eq!(read, Some(summaries));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn batches_round_trip_and_notice_changes(summaries in vec(summary(), 0..6), at in any::<u16>()) {
        let stored = encode(&TenantId::default(), &summaries.iter().collect::<Vec<_>>()).unwrap();
        let batch = Batch::open(&stored, Bucket(3)).unwrap();
        let decoded: Option<Vec<_>> = (0..batch.len()).map(|number| batch.summary(number)).collect();
        prop_assert_eq!(decoded, Some(summaries));
        let mut changed = stored;
        let at = usize::from(at) % changed.len();
        changed[at] ^= 4;
        prop_assert!(Batch::open(&changed, Bucket(3)).is_none());
    }
}
