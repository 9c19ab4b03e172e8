//! Changes the keys of the search index between exports, pagings, indexings and restarts, and compares searches with a
//! naive evaluation of all spans.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::limits::{MAX_INDEXED_VALUE_BYTES, MAX_LISTED_VALUES, MAX_VALUES_OF_ADDED_KEY};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::predicate::Test;
use spandrel_model::search::{NamesKind, NamesRequest, SearchFilter, TagCondition};
use spandrel_model::settings::IndexedKeys;
use spandrel_model::tenancy::Author;
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, of_resource, pair, text};

use super::cluster::support::{TestClock, TestNode, environment, options, pass, span};
use super::cluster::{copy_blocks, id, request, tenant};
use super::predicates::{Numbers, found};
use crate::Node;

const STANDARD: &str = "http.route";
const KEYS: [&str; 3] = [STANDARD, "shop.tier", "shop.note"];
const VALUES: [&str; 3] = ["gold", "silver", "7"];
const SERVICES: [&str; 2] = ["shop", "cart"];
const BUCKET_SECONDS: u64 = 120;
const STEPS: usize = 60;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Place {
    Span,
    Resource,
    Scope,
    Event,
    Link,
}

/// The forms of an attribute. Summaries can list only the first two.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Form {
    Single,
    InList,
    InNestedList,
    AtEndOfLongList,
    AfterManyOthers,
    /// The value with a long prefix.
    Long,
    /// The key with the suffix `:more`.
    LongerKey,
    /// An entry of a map, which has the first part of the key.
    InMap,
}

#[derive(Debug, Clone, Copy)]
struct Attribute {
    key: &'static str,
    value: &'static str,
    place: Place,
    form: Form,
}

#[derive(Debug, Clone)]
struct SentSpan {
    trace: u8,
    service: &'static str,
    attributes: Vec<Attribute>,
}

fn long(value: &str) -> String {
    "l".repeat(MAX_INDEXED_VALUE_BYTES) + value
}

fn list(values: impl IntoIterator<Item = Value>) -> Value {
    let values = values
        .into_iter()
        .map(|value| AnyValue { value: Some(value) });
    Value::ArrayValue(ArrayValue {
        values: values.collect(),
    })
}

impl Attribute {
    fn random(numbers: &mut Numbers) -> Self {
        use Form::{
            AfterManyOthers, AtEndOfLongList, InList, InMap, InNestedList, Long, LongerKey,
        };
        let key = numbers.of(&KEYS);
        let unusual = [
            InList,
            InNestedList,
            AtEndOfLongList,
            AfterManyOthers,
            Long,
            LongerKey,
            InMap,
        ];
        let is_unusual = key != STANDARD && numbers.below(3) == 0;
        Self {
            key,
            value: numbers.of(&VALUES),
            place: numbers.of(&[
                Place::Span,
                Place::Span,
                Place::Resource,
                Place::Scope,
                Place::Event,
                Place::Link,
            ]),
            form: if is_unusual {
                numbers.of(&unusual)
            } else {
                Form::Single
            },
        }
    }

    fn encoded(self) -> KeyValue {
        let value = self.value.parse().map_or_else(
            |_| Value::StringValue(self.value.to_owned()),
            Value::IntValue,
        );
        let value = match self.form {
            Form::Single => value,
            Form::InList => list([value]),
            Form::InNestedList => list([list([value])]),
            Form::AtEndOfLongList => list(
                vec![Value::BoolValue(true); MAX_LISTED_VALUES]
                    .into_iter()
                    .chain([value]),
            ),
            Form::AfterManyOthers => list(
                (100..)
                    .take(MAX_VALUES_OF_ADDED_KEY)
                    .map(Value::IntValue)
                    .chain([value]),
            ),
            Form::Long => Value::StringValue(long(self.value)),
            Form::LongerKey => return pair(&format!("{}:more", self.key), value),
            Form::InMap => {
                let (map, entry) = self.key.split_once('.').unwrap();
                let values = vec![pair(entry, value)];
                return pair(map, Value::KvlistValue(KeyValueList { values }));
            }
        };
        pair(self.key, value)
    }

    fn meets(self, tag: &TagCondition) -> bool {
        let is_whole_list = tag.value == format!("[{}]", self.value);
        self.key == tag.key
            && match self.form {
                Form::Long => tag.value == long(self.value),
                Form::LongerKey => tag.value == format!("more:{}", self.value),
                Form::InList | Form::InNestedList => tag.value == self.value || is_whole_list,
                Form::Single | Form::InMap | Form::AtEndOfLongList | Form::AfterManyOthers => {
                    tag.value == self.value
                }
            }
    }
}

impl SentSpan {
    fn encoded(&self, number: usize, now: UnixNanos) -> ResourceSpans {
        let at = |place: Place| -> Vec<KeyValue> {
            let here = self.attributes.iter().filter(|one| one.place == place);
            here.map(|one| one.encoded()).collect()
        };
        let span = Span {
            trace_id: id(self.trace).0.to_vec(),
            span_id: (number as u64 + 1).to_be_bytes().to_vec(),
            name: "work".to_owned(),
            start_time_unix_nano: now.0,
            end_time_unix_nano: now.0 + 1_000,
            attributes: at(Place::Span),
            events: vec![Event {
                time_unix_nano: now.0,
                attributes: at(Place::Event),
                ..Event::default()
            }],
            links: vec![Link {
                trace_id: vec![9; 16],
                span_id: vec![9; 8],
                attributes: at(Place::Link),
                ..Link::default()
            }],
            ..Span::default()
        };
        let mut resource = at(Place::Resource);
        resource.push(text("service.name", self.service));
        let mut spans = of_resource(resource, [span]);
        spans.scope_spans[0].scope = Some(InstrumentationScope {
            attributes: at(Place::Scope),
            ..InstrumentationScope::default()
        });
        spans
    }
}

fn random_tests(numbers: &mut Numbers) -> Vec<Test> {
    let count = numbers.of(&[1, 1, 2]);
    let tags = (0..count).map(|_| {
        let value = numbers.of(&VALUES);
        TagCondition {
            key: numbers.of(&KEYS).to_owned(),
            value: match numbers.below(12) {
                0 => long(value),
                1 => format!("more:{value}"),
                2 => format!("[{value}]"),
                _ => value.to_owned(),
            },
        }
    });
    let mut tests: Vec<Test> = tags.map(Test::Tag).collect();
    if numbers.below(4) == 0 {
        tests.push(Test::service(numbers.of(&SERVICES)));
    }
    tests
}

/// The traces with a span that passes all tests.
fn naive(sent: &[SentSpan], tests: &[Test]) -> BTreeSet<TraceId> {
    let meets = |span: &&SentSpan| {
        tests.iter().all(|test| match test {
            Test::Tag(tag) => span.attributes.iter().any(|one| one.meets(tag)),
            other => *other == Test::service(span.service),
        })
    };
    sent.iter()
        .filter(meets)
        .map(|span| id(span.trace))
        .collect()
}

async fn start(dir: &Path, clock: &Arc<TestClock>) -> TestNode {
    let mut options = options(dir, KEEP_ALL_POLICY);
    options.bucket_nanos = BUCKET_SECONDS * UnixNanos::PER_SECOND;
    TestNode {
        node: Node::start(options, environment(clock)).await.unwrap(),
        clock: Arc::clone(clock),
    }
}

async fn set_keys(node: &TestNode, keys: &[&str]) {
    let keys = IndexedKeys::new(keys.iter().map(|key| (*key).to_owned())).unwrap();
    node.node
        .admin()
        .set(&Author::default(), &keys)
        .await
        .unwrap();
}

async fn set_random_keys(node: &TestNode, numbers: &mut Numbers) {
    let mut keys = KEYS.to_vec();
    keys.retain(|_| numbers.below(3) > 0);
    set_keys(node, &keys).await;
}

/// Sends spans of new traces, and further spans of the last ones.
async fn export(node: &TestNode, numbers: &mut Numbers, sent: &mut Vec<SentSpan>) {
    let last = sent.iter().map(|span| span.trace).max().unwrap_or(4);
    let before = sent.len();
    sent.extend((0..6).map(|_| {
        SentSpan {
            trace: last - 3 + u8::try_from(numbers.below(8)).unwrap(),
            service: numbers.of(&SERVICES),
            attributes: (0..numbers.below(4))
                .map(|_| Attribute::random(numbers))
                .collect(),
        }
    }));
    let spans = sent.iter().enumerate().skip(before);
    let bytes = encoded(spans.map(|(number, span)| span.encoded(number, node.clock.now())));
    let (ingest, tenant) = (node.node.ingest(), tenant());
    let credit = ingest
        .admit(&tenant, bytes.len() as u64, Duration::ZERO)
        .await;
    let outcome = ingest.export(&tenant, bytes.into(), credit.unwrap()).await;
    assert_eq!(outcome.unwrap().accepted, 6);
}

/// Compares random searches, wherever the traces are.
async fn compare(node: &TestNode, numbers: &mut Numbers, sent: &[SentSpan], context: &str) {
    let shared = &node.node.shared;
    for _ in 0..6 {
        let tests = random_tests(numbers);
        let filter = SearchFilter::of_span(tests.clone());
        let found = found(node.node.query().as_ref(), filter.clone()).await;
        let keys = shared.settings.load().indexed_keys().to_vec();
        let context = format!("{context}, keys {keys:?}, {filter:?}");
        assert_eq!(found, naive(sent, &tests), "{context}");
    }
}

/// Compares the searches for each key and value, alone and beside a standard key, when all traces are stored.
async fn compare_stored(node: &TestNode, sent: &[SentSpan], context: &str) {
    let tag = |key: &str, value: &str| TagCondition {
        key: key.to_owned(),
        value: value.to_owned(),
    };
    for (key, value) in KEYS
        .into_iter()
        .flat_map(|key| VALUES.map(|value| (key, value)))
    {
        for tags in [
            vec![tag(key, value)],
            vec![tag(key, value), tag(STANDARD, "gold")],
        ] {
            let tests: Vec<Test> = tags.into_iter().map(Test::Tag).collect();
            let filter = SearchFilter::of_span(tests.clone());
            let expected = naive(sent, &tests);
            let found = found(node.node.query().as_ref(), filter.clone()).await;
            assert_eq!(found, expected, "{context}, {filter:?}");
        }
    }
}

async fn run(seed: u64) {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let (mut numbers, mut sent) = (Numbers(seed), Vec::new());
    let mut node = start(dir.path(), &clock).await;
    for step in 0..STEPS {
        match numbers.below(12) {
            0..=3 => export(&node, &mut numbers, &mut sent).await,
            4..=6 => set_random_keys(&node, &mut numbers).await,
            7 => pass(12).await,
            8 | 9 => {
                pass(12).await;
                node.flush().await;
            }
            10 => clock.jump(BUCKET_SECONDS * UnixNanos::PER_SECOND),
            _ => {
                node.node.stop().await;
                if numbers.below(2) == 0 {
                    std::fs::remove_dir_all(dir.path().join("index")).unwrap();
                }
                node = start(dir.path(), &clock).await;
            }
        }
        pass(1).await;
        compare(
            &node,
            &mut numbers,
            &sent,
            &format!("seed {seed}, step {step}"),
        )
        .await;
    }
    pass(12).await;
    node.flush().await;

    let other_dir = tempfile::tempdir().unwrap();
    let other = start(other_dir.path(), &clock).await;
    set_random_keys(&other, &mut numbers).await;
    copy_blocks(&node, &other);
    for keys in [&KEYS[..], &[]] {
        for (node, name) in [(&node, "original"), (&other, "copy")] {
            set_keys(node, keys).await;
            compare_stored(node, &sent, &format!("seed {seed}, {name}, keys {keys:?}")).await;
            node.flush().await;
        }
    }
    node.node.stop().await;
    other.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn answers_do_not_depend_on_the_indexed_keys() {
    for seed in 1..=6 {
        Box::pin(run(seed)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_serves_an_added_key_in_the_hours_that_have_it() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let node = start(dir.path(), &clock).await;
    let store = async |trace: u8| {
        node.send(&tenant(), &[span(trace, 1, 0)]).await;
        pass(12).await;
        node.flush().await;
        clock.jump(BUCKET_SECONDS * UnixNanos::PER_SECOND);
    };
    // The number of results, and whether columns were scanned.
    let search = async |from: UnixNanos| {
        let (key, value) = ("shop.note".to_owned(), "plain".to_owned());
        let tags = vec![TagCondition { key, value }];
        let mut request = request(SearchFilter::of_span(tags.into_iter().map(Test::Tag)), 7);
        request.filter.from = from;
        let answer = node.node.query().search(request).await.unwrap();
        (answer.traces.len(), answer.receipt.inspected_bytes > 0)
    };
    let indexed = async || -> Vec<String> {
        let request = NamesRequest {
            tenant: tenant(),
            kind: NamesKind::Tags,
            from: UnixNanos(0),
            to: UnixNanos(u64::MAX),
            limit: 100,
            prefix: String::new(),
        };
        let names = node.node.query().names(request).await.unwrap().names;
        let indexed = names.into_iter().filter(|name| name.indexed == Some(true));
        indexed.map(|name| name.name).collect()
    };
    store(1).await;
    let changed_at = clock.now();
    set_keys(&node, &["shop.note"]).await;
    store(2).await;
    assert_eq!(search(changed_at).await, (1, false));
    assert_eq!(search(UnixNanos(0)).await, (2, true));
    assert_eq!(indexed().await, ["shop.note"]);

    set_keys(&node, &[STANDARD]).await;
    assert_eq!(search(changed_at).await, (1, true));
    assert_eq!(indexed().await, [STANDARD]);
    node.node.stop().await;
}
