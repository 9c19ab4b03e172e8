#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::path::Path;
use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::any_value::Value::KvlistValue;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue, KeyValueList};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use spandrel_model::edits::{IndexRules, RulesFile};
use spandrel_model::ids::{Bucket, Lsn, ShardId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Value};
use spandrel_model::search::TagCondition;
use spandrel_model::tenancy::KeyState;
use spandrel_test_spans::{pair, text};
use xxhash_rust::xxh3::xxh3_64;

use super::limits::{MAX_MARKED_KEYS, MAX_REMEMBERED_KEYS};
use super::run::{Description, OpenRun};
use super::run_file::Run;
use super::{IndexPolicy, Lookup, ValueHasher, ValueIndex};
use crate::block::block_test::{open, summary, tenant, trace};
use crate::block::{BlockStore, BlockWrite};
use crate::disk::SimulatedDisk;
use crate::page::{FragmentHead, PageBuilder, PageSpan};

const DIR: &str = "/data/values";
const SPAN: usize = 0;
const EVENT: usize = 1;
const LINK: usize = 2;
const RESOURCE: usize = 3;
const SCOPE: usize = 4;
/// An entry of the span's map `user`.
const MAP: usize = 5;
/// The status message.
const STATUS: usize = 6;
/// The trace id of the link.
const TARGET: usize = 7;

/// The place of an attribute, its key and its value.
type Attribute = (usize, String, String);

/// The blocks and the value index of a node with one tenant.
struct Node {
    disk: SimulatedDisk,
    store: BlockStore,
    index: ValueIndex,
    bucket: Bucket,
    traces: u64,
}

impl Node {
    fn new(seed: u64) -> Self {
        let disk = SimulatedDisk::new(seed);
        Self {
            store: open(&disk, 1),
            index: ValueIndex::open(Arc::new(disk.clone()), Path::new(DIR)).unwrap(),
            disk,
            bucket: Bucket(5),
            traces: 0,
        }
    }

    fn restart(&mut self) {
        self.index = ValueIndex::open(Arc::new(self.disk.clone()), Path::new(DIR)).unwrap();
    }

    fn block_id(&self) -> u64 {
        self.store.block(self.bucket).unwrap().unwrap().block_id
    }

    /// Writes a page with a trace for each list of attributes, and returns its number.
    fn write(&mut self, spans: &[Vec<Attribute>]) -> u64 {
        let (mut builder, mut summaries) = (PageBuilder::new(), Vec::new());
        for attributes in spans {
            self.traces += 1;
            let [span, resource, scope] = messages(self.traces, attributes);
            let head = FragmentHead {
                shard: ShardId(u16::try_from(self.traces % 8).unwrap()),
                trace_id: trace(self.traces),
                fragment: Lsn(self.traces + 1),
                received_at: UnixNanos(self.traces),
            };
            let context = RawContext {
                resource: &resource,
                resource_schema_url: b"",
                scope: &scope,
                scope_schema_url: b"",
            };
            let span = &span;
            builder.push(head, &[PageSpan { context, span }]).unwrap();
            summaries.push(summary(self.traces, self.bucket.0, &tenant("a")));
        }
        let write = BlockWrite {
            bucket: self.bucket,
            tenant: tenant("a"),
            summaries,
            pages: vec![builder.finish().unwrap().unwrap()],
        };
        self.store.commit(&write).unwrap();
        self.store.block(self.bucket).unwrap().unwrap().last_page
    }

    /// Indexes the next page; false when there is none.
    fn step(&self, policy: &IndexPolicy) -> bool {
        let (bucket, block_id) = (self.bucket, self.block_id());
        let after = self.index.coverage(bucket, block_id).up_to;
        let keys = self.index.key_chooser(bucket, block_id);
        let hashed = self
            .store
            .attribute_hashes(bucket, after, 1, &|_| policy.clone(), keys);
        let hashed = hashed.unwrap();
        let is_new = hashed.up_to > after;
        self.index.add(bucket, block_id, hashed).unwrap();
        is_new
    }

    fn catch_up(&self, policy: &IndexPolicy) {
        while self.step(policy) {}
    }

    fn finish(&self) {
        let finished = self.index.finish(self.bucket, self.block_id(), &|_| true);
        finished.unwrap();
    }

    /// The pages that a search reads.
    fn find(&self, predicate: impl Into<Predicate>) -> Vec<u64> {
        let predicate = predicate.into();
        let lookup = super::Lookup::of(&predicate, &ValueHasher::new(&tenant("a")));
        let found = self.index.pages(self.bucket, self.block_id(), &lookup);
        let pages = self.store.pages(self.bucket).unwrap().into_iter();
        pages.filter(|page| found.contains(*page)).collect()
    }

    fn entries(&self) -> u64 {
        let entries = self.index.entries(self.bucket, self.block_id());
        entries.values().sum()
    }

    fn state_of(&self, key: &str) -> Option<KeyState> {
        let seen = self.index.keys(self.bucket)?.seen(&tenant("a"));
        Some(seen.iter().find(|one| one.name == key)?.state)
    }
}

/// A span, its resource and its scope.
fn messages(number: u64, attributes: &[Attribute]) -> [Vec<u8>; 3] {
    let at = |place: usize| -> Vec<KeyValue> {
        let there = attributes.iter().filter(|one| one.0 == place);
        there.map(|(_, key, value)| text(key, value)).collect()
    };
    let value_at = |place: usize| Some(attributes.iter().find(|one| one.0 == place)?.2.clone());
    let map = value_at(MAP).map(|_| pair("user", KvlistValue(KeyValueList { values: at(MAP) })));
    let span = Span {
        status: value_at(STATUS).map(|message| Status { message, code: 2 }),
        trace_id: trace(number).0.to_vec(),
        span_id: vec![1; 8],
        attributes: at(SPAN).into_iter().chain(map).collect(),
        events: vec![Event {
            attributes: at(EVENT),
            ..Event::default()
        }],
        links: vec![Link {
            trace_id: value_at(TARGET).unwrap_or_default().into_bytes(),
            attributes: at(LINK),
            ..Link::default()
        }],
        ..Span::default()
    };
    let resource = Resource {
        attributes: at(RESOURCE),
        ..Resource::default()
    };
    let scope = InstrumentationScope {
        attributes: at(SCOPE),
        ..InstrumentationScope::default()
    };
    [
        span.encode_to_vec(),
        resource.encode_to_vec(),
        scope.encode_to_vec(),
    ]
}

fn policy(rules: &str, most_keys: Option<u64>) -> IndexPolicy {
    let file = RulesFile::parse(rules).unwrap();
    IndexPolicy {
        rules: IndexRules::new(&file, &tenant("a"), &[]),
        most_keys,
        room: None,
    }
}

fn tag(key: &str, value: &str) -> Test {
    Test::Tag(TagCondition {
        key: key.to_owned(),
        value: value.to_owned(),
    })
}

fn on_span(key: &str, value: String) -> Attribute {
    (SPAN, key.to_owned(), value)
}

/// Spans that each have a key of their own, and then an order id.
fn flood(round: usize, spans: usize) -> Vec<Vec<Attribute>> {
    let span = |number| {
        vec![
            on_span(&format!("junk.{round}.{number}"), "x".to_owned()),
            on_span("region", "eu".to_owned()),
            on_span("order.id", format!("order-{round}-{number}")),
        ]
    };
    (0..spans).map(span).collect()
}

/// A seeded source of choices.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 += 1;
        usize::try_from(xxh3_64(&self.0.to_le_bytes()) % end as u64).unwrap()
    }

    fn key(&mut self) -> &'static str {
        ["a", "b", "c", "db.d", "db.e", "f:g"][self.below(6)]
    }

    fn policy(&mut self) -> IndexPolicy {
        let rules = (0..self.below(4)).map(|_| {
            let key = [self.key(), self.key(), "db.*", "*"][self.below(4)];
            let action = ["allow", "no_index"][self.below(2)];
            format!("- {{key: '{key}', do: {action}}}\n")
        });
        let rules: String = rules.collect();
        policy(&rules, [None, Some(1), Some(3), Some(20)][self.below(4)])
    }

    fn attributes(&mut self, round: usize) -> Vec<Attribute> {
        let junk = [0, 0, 3, MAX_MARKED_KEYS + 30][self.below(4)];
        let usual = (0..self.below(5)).map(|_| {
            let value = format!("{}{}", ["", "a long "][self.below(2)], self.below(9));
            (self.below(SCOPE + 1), self.key().to_owned(), value)
        });
        let mut all: Vec<Attribute> = usual.collect();
        let place = self.below(SCOPE + 1);
        let value = |number| format!("value {round} {number}");
        all.extend((0..junk).map(|number| (place, format!("j{round}.{number}"), value(number))));
        all
    }
}

#[test]
fn no_page_is_missed_while_the_settings_change() {
    let (mut asked, mut read) = (0, 0);
    for seed in 0..30 {
        let (mut node, mut dice) = (Node::new(seed), Dice(seed << 32));
        let (mut policy, mut written) = (dice.policy(), Vec::new());
        for round in 0..12 {
            let attributes = dice.attributes(round);
            let page = node.write(std::slice::from_ref(&attributes));
            let last = attributes.last().cloned();
            let some = attributes.into_iter().take(5).chain(last);
            written.extend(some.map(|attribute| (page, attribute)));
            match dice.below(8) {
                0 => node.restart(),
                1 => node.finish(),
                2 | 3 => policy = dice.policy(),
                _ => {}
            }
            node.catch_up(&policy);
            for (page, (_, key, value)) in written.iter().filter(|_| round % 4 == 3) {
                // As users type it: the key ends at the first colon.
                let typed = format!("{key}:{value}");
                let (short, rest) = typed.split_once(':').unwrap();
                let either = vec![tag("none", "x").into(), tag(key, value).into()];
                for predicate in [
                    tag(short, rest).into(),
                    Test::Value(value.clone()).into(),
                    Test::Exists(key.clone()).into(),
                    Predicate::Any(either),
                ] {
                    let found = node.find(predicate.clone());
                    assert!(found.contains(page), "seed {seed}: {predicate:?}");
                    (asked, read) = (asked + round + 1, read + found.len());
                }
            }
        }
    }
    assert!(read * 4 < asked * 3, "{read} of {asked} pages were read");
}

#[test]
fn a_rule_shrinks_the_index_and_other_keys_keep_pruning() {
    let sizes = ["", "- {key: db.query.text, do: no_index}"].map(|rules| {
        let mut node = Node::new(1);
        for round in 0..4 {
            let span = |number: usize| {
                let sql = format!("SELECT * FROM orders WHERE id = {round}{number:04}");
                let order = format!("order-{round}-{}", number / 10);
                let mut attributes = vec![on_span("order.id", order)];
                attributes.extend((round > 0).then(|| on_span("db.query.text", sql)));
                attributes
            };
            node.write(&(0..2_000).map(span).collect::<Vec<_>>());
        }
        node.catch_up(&policy(rules, None));
        assert_eq!(node.find(tag("order.id", "order-2-7")), [3]);
        let sql = "SELECT * FROM orders WHERE id = 20007";
        let expected: &[u64] = if rules.is_empty() { &[3] } else { &[2, 3, 4] };
        assert_eq!(node.find(tag("db.query.text", sql)), expected);
        assert_eq!(node.find(Test::Value(sql.to_owned())), expected);
        // Counted first, because a finished run has shorter hashes, of which a few are equal.
        let entries = node.entries();
        node.finish();
        (entries, node.index.bytes())
    });
    let [(entries, bytes), (fewer, smaller)] = sizes;
    assert_eq!((entries, fewer), (4 * 201 + 3 * 2_001, 4 * 201 + 3 * 2));
    assert!(smaller * 5 < bytes, "{smaller} and {bytes} bytes");
}

#[test]
fn a_flood_of_keys_costs_no_entries_and_indexed_keys_keep_pruning() {
    let allowlist =
        "[{key: order.id, do: allow}, {key: region, do: allow}, {key: '*', do: no_index}]";
    for policy in [policy(allowlist, None), policy("", Some(2))] {
        let mut node = Node::new(2);
        for round in 0..4 {
            node.write(&flood(round, 1_500));
            node.catch_up(&policy);
            if round == 0 {
                node.finish();
                node.restart();
            }
        }
        // Each page has its order ids, two keys, a region and one marker.
        assert!(node.entries() <= 4 * (1_500 + 4), "{}", node.entries());
        assert!(node.find(tag("order.id", "order-2-7")).len() < 3);
        assert!(node.find(tag("order.id", "order-2-7")).contains(&3));
        assert_eq!(node.find(tag("junk.2.7", "x")), [1, 2, 3, 4]);
        assert_eq!(node.state_of("region"), Some(KeyState::Indexed));
        let keys = node.index.keys(node.bucket).unwrap();
        assert!(keys.seen(&tenant("a")).len() <= MAX_REMEMBERED_KEYS + 2);
        let counts = keys.counts(&tenant("a"));
        let expected = policy.most_keys.map_or(0, |_| 3 * 1_500);
        assert_eq!(counts.indexed, 2);
        assert!(
            counts.beyond_limit.abs_diff(expected) <= expected / 5,
            "{counts:?}"
        );
    }
}

#[test]
fn common_keys_have_their_places_before_a_flood_at_the_start_of_an_hour() {
    let (mut node, policy) = (Node::new(3), policy("", Some(5)));
    let junk = |round| {
        let spans = flood(round, 300).into_iter();
        spans.map(|span| span[..1].to_vec()).collect::<Vec<_>>()
    };
    for (hour, expected) in [
        (5, KeyState::BeyondLimit),
        (6, KeyState::Indexed),
        (7, KeyState::Indexed),
    ] {
        if hour == 7 {
            node.finish();
            node.restart();
        }
        node.bucket = Bucket(hour);
        for spans in [junk(0), flood(1, 10), flood(2, 10)] {
            node.write(&spans);
        }
        node.catch_up(&policy);
        assert_eq!(node.state_of("order.id"), Some(expected), "hour {hour}");
        let keys = node.index.keys(node.bucket).unwrap();
        assert_eq!(keys.counts(&tenant("a")).indexed, 5);
    }
}

/// Three pages: the first leaves nothing out, the second is crowded, and the third leaves `junk.2.0` out. The first also
/// has a map, a status message and a link.
fn golden_node() -> Node {
    let mut node = Node::new(3);
    let mut first = flood(0, 1);
    let more = [
        (MAP, "id", "user-7"),
        (STATUS, "", "no such table"),
        (TARGET, "", "sixteen bytes id"),
    ];
    first[0].extend(more.map(|(place, key, value)| (place, key.to_owned(), value.to_owned())));
    for spans in [first, flood(1, MAX_MARKED_KEYS + 1), flood(2, 1)] {
        node.write(&spans);
    }
    node.catch_up(&policy(
        "[{key: 'junk.1.*', do: no_index}, {key: 'junk.2.*', do: no_index}]",
        None,
    ));
    node
}

#[test]
fn a_new_run_and_the_golden_run_find_the_same() {
    let node = golden_node();
    let knows = |name, key| node.index.knows_key(&tenant(name), key);
    assert!(knows("a", "user.id") && !knows("a", "user.name") && !knows("b", "user.id"));
    node.finish();
    let golden = include_bytes!("../../tests/golden/values-4.bin");
    let description = Description::read(&OpenRun::Memory(golden)).unwrap();
    let golden = Run::in_memory(golden.to_vec(), description);
    let link = |id: &[u8]| {
        let id = Value::Text(id.iter().map(|byte| format!("{byte:02x}")).collect());
        Test::Field(Field::LinkTraceId, Check::Compare(Comparison::Equal, id))
    };
    let cases: [(Test, &[u64]); 10] = [
        (tag("order.id", "order-2-0"), &[3]),
        (tag("junk.0.0", "x"), &[1]),
        (tag("junk.2.0", "x"), &[2, 3]),
        (tag("user.id", "user-7"), &[1]),
        (tag("user.id", "user-8"), &[]),
        (Test::Exists("user.id".to_owned()), &[1]),
        (Test::Value("no such table".to_owned()), &[1, 2, 3]),
        (Test::Value("no such column".to_owned()), &[2, 3]),
        (link(b"sixteen bytes id"), &[1, 2]),
        (link(b"another trace id"), &[2]),
    ];
    for (test, pages) in cases {
        let lookup = Lookup::of(&test.clone().into(), &ValueHasher::new(&tenant("a")));
        assert_eq!(node.find(test.clone()), pages, "{test:?}");
        assert_eq!(golden.find(&lookup).unwrap(), pages, "{test:?}");
    }
}
