//! Compares the index with a naive evaluation of the same summaries.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use spandrel_model::added_keys::AddedKeys;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::predicate::Test;
use spandrel_model::search::{Cursor, NamesKind, SearchFilter, SearchOrder, TagCondition};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::{AttributeText, SpanClass, SummaryDecision, TraceSummary};

use super::*;
use crate::disk::RealDisk;

const BUCKET: Bucket = Bucket(5);
const BLOCK: u128 = 77;
const SERVICES: [&str; 3] = ["cart", "ca", "pay\0ment"];
const OPERATIONS: [&str; 3] = ["get", "get/all", "\0"];
const KEYS: [&str; 4] = ["env", "env.x", "user", STANDARD];
const STANDARD: &str = "http.route";
const VALUES: [&str; 3] = ["1", "prod", "prod-2"];
const TENANTS: [&str; 2] = ["acme", "acme2"];

fn status(number: usize) -> StatusCode {
    StatusCode::from_wire(i32::try_from(number % 3).unwrap())
}

fn tenant(number: usize) -> TenantId {
    TENANTS[number % TENANTS.len()].parse().unwrap()
}

/// A summary of trace `trace`. Its start is derived from the trace.
fn summary(tenant: TenantId, trace: u8, fragment: u64) -> TraceSummary {
    let start = UnixNanos(1_000 + u64::from(trace / 3));
    TraceSummary {
        tenant,
        shard: ShardId(u16::from(trace.max(1)) % 8),
        trace_id: TraceId([trace.max(1); 16]),
        fragment: Lsn(fragment),
        bucket: BUCKET,
        start,
        end: start.plus(10),
        root: None,
        span_count: 1,
        error_count: 0,
        classes: Vec::new(),
        attributes: Vec::new(),
        added_keys: AddedKeys::default(),
        omits_nested: false,
        truncated: false,
        decision: SummaryDecision::default(),
    }
}

fn summaries() -> impl Strategy<Value = TraceSummary> {
    let class = (0..3_usize, 0..3_usize, 0..6_i32, 0..3_usize).prop_map(|(s, o, k, e)| SpanClass {
        service: SERVICES[s].into(),
        operation: OPERATIONS[o].into(),
        kind: SpanKind::from_wire(k),
        status: status(e),
    });
    let attribute = (0..KEYS.len(), 0..3_usize).prop_map(|(key, value)| AttributeText {
        key: KEYS[key].into(),
        value: VALUES[value].into(),
    });
    (
        0..2_usize,
        0..40_u8,
        1..5_u64,
        0..30_u64,
        proptest::collection::btree_set(class, 0..4),
        proptest::collection::btree_set(attribute, 0..3),
        proptest::bool::weighted(0.1),
        // the key that the summary does not list, if any
        0..3 * KEYS.len(),
    )
        .prop_map(
            |(of, trace, fragment, duration, classes, attributes, truncated, unlisted)| {
                let mut added_keys = AddedKeys::from_iter(KEYS);
                added_keys.remove(KEYS.get(unlisted).unwrap_or(&""));
                let listed = attributes
                    .into_iter()
                    .filter(|text| added_keys.lists(&text.key));
                let plain = summary(tenant(of), trace, fragment);
                TraceSummary {
                    end: plain.start.plus(duration),
                    classes: classes.into_iter().collect(),
                    attributes: listed.collect(),
                    added_keys,
                    truncated,
                    ..plain
                }
            },
        )
}

/// The conditions of a native search, which the naive evaluation reads without a plan.
#[derive(Debug)]
struct Conditions {
    services: Vec<String>,
    operation: Option<String>,
    status: Option<StatusCode>,
    kind: Option<SpanKind>,
    tags: Vec<TagCondition>,
    min_duration: Option<u64>,
    max_duration: Option<u64>,
    from: UnixNanos,
    to: UnixNanos,
}

impl Conditions {
    fn filter(&self) -> SearchFilter {
        let tests = (self.operation.clone().map(Test::Operation).into_iter())
            .chain(self.status.map(Test::Status))
            .chain(self.kind.map(Test::Kind))
            .chain(self.tags.iter().cloned().map(Test::Tag));
        let query = SearchFilter::of_span(tests)
            .query
            .with_services(&self.services);
        SearchFilter {
            query: query.within_duration(self.min_duration, self.max_duration),
            from: self.from,
            to: self.to,
            overlaps: false,
        }
    }
}

fn filters() -> impl Strategy<Value = Conditions> {
    let tag = (0..KEYS.len(), 0..3_usize).prop_map(|(key, value)| TagCondition {
        key: KEYS[key].to_owned(),
        value: VALUES[value].to_owned(),
    });
    (
        proptest::collection::vec(0..3_usize, 0..3),
        proptest::option::of(0..3_usize),
        proptest::option::of(0..3_usize),
        proptest::collection::vec(tag, 0..3),
        proptest::option::weighted(0.3, 0..20_u64),
        proptest::option::weighted(0.3, 0..30_u64),
        (0..15_u64, 0..15_u64),
        proptest::option::weighted(0.3, 0..6_i32),
    )
        .prop_map(
            |(services, operation, of, tags, min, max, (from, to), kind)| Conditions {
                services: services
                    .into_iter()
                    .map(|n| SERVICES[n].to_owned())
                    .collect(),
                operation: operation.map(|n| OPERATIONS[n].to_owned()),
                status: of.map(status),
                tags,
                kind: kind.map(SpanKind::from_wire),
                min_duration: min,
                max_duration: max,
                // unlimited in half of the cases
                from: UnixNanos(if from < 8 { 0 } else { 990 + from }),
                to: UnixNanos(if to < 8 { u64::MAX } else { 1_000 + to }),
            },
        )
}

/// Whether a summary matches, may match, or does not.
#[derive(PartialEq)]
enum Naive {
    Sure,
    Perhaps,
    No,
}

/// The definition of a match, evaluated on the summary itself without terms.
fn naive(summary: &TraceSummary, filter: &Conditions, keys: &[String]) -> Naive {
    let duration = summary.duration_nanos();
    let in_range = filter.from <= summary.start && summary.start < filter.to;
    let lasts = filter.min_duration.is_none_or(|least| duration >= least)
        && filter.max_duration.is_none_or(|most| duration <= most);
    if !in_range || !lasts {
        return Naive::No;
    }
    let of_services = |name: &String| summary.classes.iter().any(|class| *class.service == **name);
    let services = filter.services.iter().all(of_services);
    let one = filter
        .services
        .first()
        .filter(|_| filter.services.len() == 1);
    // Only classes have the kind, and they can be looked up only by service and operation.
    let has_kind = filter.kind.is_some();
    let kind_is_known = one.is_some() && filter.operation.is_some();
    let needs_span = filter.operation.is_some() || filter.status.is_some() || kind_is_known;
    let span = !(needs_span || one.is_some())
        || summary.classes.iter().any(|class| {
            one.is_none_or(|service| *class.service == **service)
                && filter
                    .operation
                    .as_ref()
                    .is_none_or(|name| *class.operation == **name)
                && filter.status.is_none_or(|status| class.status == status)
                && (!kind_is_known || filter.kind.is_none_or(|kind| class.kind == kind))
        });
    let has = |tag: &TagCondition| {
        !keys.contains(&tag.key)
            || !summary.added_keys.lists(&tag.key)
            || summary
                .attributes
                .iter()
                .any(|a| *a.key == *tag.key && *a.value == *tag.value)
    };
    let holds = services && span && filter.tags.iter().all(has);
    let tags_are_sure = match filter.tags.as_slice() {
        [] => true,
        [only] => only.key == STANDARD && !needs_span && one.is_none() && !summary.truncated,
        _ => false,
    };
    let is_sure = tags_are_sure && (!has_kind || kind_is_known);
    match (holds, summary.truncated) {
        (true, _) if is_sure => Naive::Sure,
        (true, _) | (false, true) => Naive::Perhaps,
        (false, false) => Naive::No,
    }
}

/// The expected result of a search: the newest version of each of the tenant's traces that matches or may match. Of
/// two summaries for one fragment, the later one is used.
fn expected(
    batches: &[Vec<TraceSummary>],
    of: &TenantId,
    filter: &Conditions,
    keys: &[String],
) -> Vec<(UnixNanos, TraceId, Lsn, bool)> {
    let mut newest: BTreeMap<TraceId, &TraceSummary> = BTreeMap::new();
    for summary in batches
        .iter()
        .flatten()
        .filter(|summary| summary.tenant == *of)
    {
        let known = newest.entry(summary.trace_id).or_insert(summary);
        if known.fragment <= summary.fragment {
            *known = summary;
        }
    }
    let mut hits: Vec<_> = newest
        .values()
        .filter_map(|s| match naive(s, filter, keys) {
            Naive::Sure => Some((s.start, s.trace_id, s.fragment, true)),
            Naive::Perhaps => Some((s.start, s.trace_id, s.fragment, false)),
            Naive::No => None,
        })
        .collect();
    hits.sort_by_key(|hit| (std::cmp::Reverse(hit.0), hit.1));
    hits
}

fn open(dir: &Path) -> IndexStore {
    let options = IndexOptions {
        max_open_segments: 3,
        max_segment_documents: 7,
    };
    IndexStore::open(Arc::new(RealDisk), dir, options).unwrap()
}

fn keys() -> Vec<String> {
    [STANDARD, "env.x", "env"].map(str::to_owned).to_vec()
}

fn add_batches(store: &IndexStore, batches: &[Vec<TraceSummary>]) {
    for (number, batch) in (1..).zip(batches) {
        store
            .add(BUCKET, BLOCK, number * 100, batch, &keys())
            .unwrap();
    }
}

fn search(
    store: &IndexStore,
    tenant: &TenantId,
    filter: &SearchFilter,
    cursor: Option<Cursor>,
    limit: usize,
) -> Vec<(UnixNanos, TraceId, Lsn, bool)> {
    let query = IndexQuery {
        tenant,
        plan: &SearchPlan::new(filter),
        shards: None,
        order: SearchOrder::Newest,
        cursor,
        limit,
    };
    let answer = store.search(BUCKET, BLOCK, &query).unwrap();
    let hits = answer.hits.iter();
    hits.map(|hit| (hit.start, hit.trace_id, hit.fragment, hit.exact))
        .collect()
}

/// The batches without later versions of a trace.
fn once_each(mut batches: Vec<Vec<TraceSummary>>) -> Vec<Vec<TraceSummary>> {
    let mut traces = std::collections::BTreeSet::new();
    for batch in &mut batches {
        batch.retain(|s| traces.insert((s.tenant.clone(), s.trace_id)));
    }
    batches
}

fn of_tenant(batches: &[Vec<TraceSummary>], tenant: &TenantId) -> Vec<Vec<TraceSummary>> {
    let of = |batch: &Vec<TraceSummary>| {
        let mine = batch.iter().filter(|s| s.tenant == *tenant);
        mine.cloned().collect()
    };
    batches.iter().map(of).collect()
}

fn everything() -> SearchFilter {
    SearchFilter {
        to: UnixNanos(u64::MAX),
        ..SearchFilter::default()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn search_results_match_a_naive_evaluation(
        batches in proptest::collection::vec(proptest::collection::vec(summaries(), 0..12), 1..13),
        filters in proptest::collection::vec(filters(), 8),
        limit in 1..6_usize,
    ) {
        // given: summaries of two tenants in many small segments, some of them merged, with late versions
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        add_batches(&store, &batches);
        let reopened = open(dir.path());
        prop_assert_eq!(reopened.checkpoint(BUCKET, BLOCK), 100 * batches.len() as u64);
        for (number, filter) in filters.iter().enumerate() {
            for tenant in [tenant(number), tenant(number + 1)] {
                let expected = expected(&batches, &tenant, filter, &keys());
                let filter = &filter.filter();
                // then: one large page has exactly the expected hits in order, before and after reopening
                prop_assert_eq!(&search(&store, &tenant, filter, None, 1_000), &expected);
                prop_assert_eq!(&search(&reopened, &tenant, filter, None, 1_000), &expected);
                // and: restricted to some shards, it has the hits of these shards, even with a small page
                let of_shards = |shard: &ShardId| shard.0 % 3 == 1;
                let shards: ShardSet = (0..8).map(ShardId).filter(of_shards).collect();
                let query = IndexQuery {
                    tenant: &tenant,
                    plan: &SearchPlan::new(filter),
                    shards: Some(&shards),
                    order: SearchOrder::Newest,
                    cursor: None,
                    limit,
                };
                let hits = store.search(BUCKET, BLOCK, &query).unwrap().hits;
                let found: Vec<_> = hits.iter().map(|hit| hit.trace_id).collect();
                let of_shards: Vec<_> = expected
                    .iter()
                    .map(|hit| hit.1)
                    .filter(|id| of_shards(&ShardId(u16::from(id.0[0]) % 8)))
                    .take(limit)
                    .collect();
                prop_assert_eq!(found, of_shards);
                // and: pages in the order of durations have the same hits
                let all = IndexQuery { shards: None, limit: 1_000, ..query };
                let mut slowest = store.search(BUCKET, BLOCK, &all).unwrap().hits;
                slowest.sort_by_key(|hit| (std::cmp::Reverse(hit.duration), hit.trace_id));
                let mut next = IndexQuery { order: SearchOrder::Slowest, limit, ..all };
                for page in slowest.chunks(limit).chain([&[][..]]) {
                    prop_assert_eq!(store.search(BUCKET, BLOCK, &next).unwrap().hits, page);
                    next.cursor = page.last().map(|hit| hit.place(next.order));
                }
                // and: a sequence of small pages has the same hits
                let mut paged = Vec::new();
                let mut cursor = None;
                loop {
                    let page = search(&store, &tenant, filter, cursor, limit);
                    cursor = page.last().map(|hit| Cursor { rank: hit.0.0, trace_id: hit.1 });
                    let last = page.len() < limit;
                    paged.extend(page);
                    if last {
                        break;
                    }
                }
                prop_assert_eq!(&paged, &expected);
            }
        }
    }

    #[test]
    fn queries_never_see_other_tenants(
        batches in proptest::collection::vec(proptest::collection::vec(summaries(), 0..8), 1..4),
        filter in filters().prop_map(|conditions| conditions.filter()),
        prefix in "[a-p\u{0}]{0,2}",
    ) {
        // given: summaries of both tenants in one store, and only those of the second tenant in another
        let other = tenant(1);
        let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
        let [store, alone_store, once, alone_once] = [0, 1, 2, 3].map(|number| open(dirs[number].path()));
        add_batches(&store, &batches);
        add_batches(&alone_store, &of_tenant(&batches, &other));
        // then: the second tenant gets the same results from both
        prop_assert_eq!(
            search(&store, &other, &filter, None, 100),
            search(&alone_store, &other, &filter, None, 100)
        );
        // and: it gets the same names, if each trace occurs once (replaced versions may leave their names behind)
        let batches = once_each(batches);
        add_batches(&once, &batches);
        add_batches(&alone_once, &of_tenant(&batches, &other));
        for kind in kinds() {
            prop_assert_eq!(
                once.names(BUCKET, &other, &kind, &prefix, 3).unwrap(),
                alone_once.names(BUCKET, &other, &kind, &prefix, 3).unwrap()
            );
        }
        // and: a tenant without traces gets no results
        let stranger: TenantId = "acm".parse().unwrap();
        prop_assert_eq!(search(&store, &stranger, &everything(), None, 100), vec![]);
    }

    #[test]
    fn names_match_the_summaries(
        batches in proptest::collection::vec(proptest::collection::vec(summaries(), 0..8), 1..12),
        limit in 0..8_usize,
        prefix in prop_oneof![Just(""), Just("c"), Just("ca"), Just("get"), Just("\0"), Just("env"), Just("prod")],
    ) {
        // given: each trace once, since replaced versions may leave their names behind
        let batches = once_each(batches);
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        add_batches(&store, &batches);
        let tenant = tenant(0);
        let mine = || batches.iter().flatten().filter(|s| s.tenant == tenant);
        for kind in kinds() {
            let mut all: Vec<(String, Option<SpanKind>)> = match &kind {
                NamesKind::Services => {
                    let classes = mine().flat_map(|s| &s.classes);
                    classes.map(|c| (c.service.to_string(), None)).collect()
                }
                NamesKind::Operations { service } => {
                    let classes = mine().flat_map(|s| &s.classes);
                    let of = classes.filter(|c| *c.service == **service);
                    of.map(|c| (c.operation.to_string(), Some(c.kind))).collect()
                }
                NamesKind::Tags | NamesKind::ScopedTags { .. } => {
                    let attributes = mine().flat_map(|s| &s.attributes);
                    let indexed = attributes.filter(|a| *a.key != *"user");
                    indexed.map(|a| (a.key.to_string(), None)).collect()
                }
                NamesKind::TagValues { key } | NamesKind::ScopedValues { key, .. } => {
                    let attributes = mine().flat_map(|s| &s.attributes);
                    let of = attributes.filter(|a| *a.key == **key);
                    of.map(|a| (a.value.to_string(), None)).collect()
                }
            };
            all.retain(|(name, _)| name.starts_with(prefix));
            all.sort();
            all.dedup();
            all.truncate(limit);
            let (names, _) = store.names(BUCKET, &tenant, &kind, prefix, limit).unwrap();
            let names: Vec<_> = names.into_iter().map(|name| (name.name, name.kind)).collect();
            prop_assert_eq!(names, all);
        }
    }
}

#[test]
fn a_segment_gets_no_key_that_many_of_its_summaries_do_not_list() {
    let dir = tempfile::tempdir().unwrap();
    let store = IndexStore::open(Arc::new(RealDisk), dir.path(), IndexOptions::default()).unwrap();
    let has = |key: &str| store.has_keys(BUCKET, BLOCK, &[key.to_owned()]);
    let older: Vec<_> = (1..=100)
        .map(|trace| summary(tenant(0), trace, 1))
        .collect();
    let (few, many) = older.split_at(10);
    store.add(BUCKET, BLOCK, 1, few, &keys()).unwrap();
    assert!(has("env") && has(STANDARD) && !has("user"));
    store.add(BUCKET, BLOCK, 2, many, &keys()).unwrap();
    assert!(!has("env") && has(STANDARD));
    let filter = SearchFilter::of(Test::tag("env", "prod"));
    assert_eq!(search(&store, &tenant(0), &filter, None, 1_000).len(), 100);
}

fn kinds() -> Vec<NamesKind> {
    vec![
        NamesKind::Services,
        NamesKind::Operations {
            service: "cart".to_owned(),
        },
        NamesKind::Operations {
            service: SERVICES[2].to_owned(),
        },
        NamesKind::Tags,
        NamesKind::TagValues {
            key: "env".to_owned(),
        },
    ]
}
