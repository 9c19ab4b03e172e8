//! Cost of the value index: hashing the attributes of pages, writing and merging runs, and looking values up.
#![allow(
    clippy::unwrap_used,
    clippy::cast_possible_truncation,
    clippy::cast_precision_loss,
    clippy::print_stdout,
    missing_docs
)]

use std::collections::BTreeSet;
use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_storage::block::{BlockOptions, BlockStore, BlockWrite};
use spandrel_storage::disk::RealDisk;
use spandrel_storage::page::PageBuilder;
use spandrel_storage::values::{
    HashedPages, IndexPolicy, KeyChooser, Lookup, ValueHasher, ValueIndex,
};
use support::{SPANS_PER_TRACE, encode, resources, traces};

mod support;

const PAGES: u64 = 120;
const PAGE_SPANS: usize = 5_000;
const SPANS: u64 = PAGES * (PAGE_SPANS / SPANS_PER_TRACE * SPANS_PER_TRACE) as u64;
/// Spans that the indexer adds in a step.
const STEP_SPANS: u64 = 50_000;
/// Hours in a week.
const BUCKETS: u32 = 168;

fn filled(dir: &Path) -> BlockStore {
    let store = BlockStore::open(Arc::new(RealDisk), dir, BlockOptions::default()).unwrap();
    let resources = resources();
    let mut builder = PageBuilder::new();
    for page in 0..PAGES {
        let traces = traces(page + 1, PAGE_SPANS / SPANS_PER_TRACE);
        let write = BlockWrite {
            bucket: Bucket(0),
            tenant: TenantId::default(),
            summaries: Vec::new(),
            pages: vec![encode(&mut builder, &resources, &traces)],
        };
        store.commit(&write).unwrap();
    }
    store
}

fn index(dir: &Path) -> ValueIndex {
    ValueIndex::open(Arc::new(RealDisk), dir).unwrap()
}

/// The pages of the block in the steps in which the indexer adds them.
fn steps(store: &BlockStore) -> Vec<HashedPages> {
    let (mut steps, mut after) = (Vec::new(), 0);
    while after < PAGES {
        let hashed = store
            .attribute_hashes(
                Bucket(0),
                after,
                STEP_SPANS,
                &|_| IndexPolicy::default(),
                KeyChooser::default(),
            )
            .unwrap();
        after = hashed.up_to;
        steps.push(hashed);
    }
    steps
}

fn add(index: &ValueIndex, bucket: u32, steps: Vec<HashedPages>) {
    for hashed in steps {
        index.add(Bucket(bucket), 1, hashed).unwrap();
    }
}

fn values(criterion: &mut Criterion) {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path());
    let pages = steps(&store);
    let mut group = criterion.benchmark_group("600,000 spans");
    group.throughput(Throughput::Elements(SPANS));
    group.bench_function("hash attributes", |bencher| {
        bencher.iter(|| steps(&store).len())
    });
    group.bench_function("add to the index", |bencher| {
        bencher.iter_batched(
            || (tempfile::tempdir().unwrap(), pages.clone()),
            |(dir, pages)| {
                let index = index(dir.path());
                add(&index, 0, pages);
                (dir, index)
            },
            BatchSize::PerIteration,
        );
    });
    group.bench_function("leave one run", |bencher| {
        bencher.iter_batched(
            || {
                let dir = tempfile::tempdir().unwrap();
                let index = index(dir.path());
                add(&index, 0, pages.clone());
                (dir, index)
            },
            |(dir, index)| {
                index.finish(Bucket(0), 1, &|_| true).unwrap();
                (dir, index)
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();

    let dir = tempfile::tempdir().unwrap();
    let index = index(dir.path());
    for bucket in 0..BUCKETS {
        let few = if bucket == 0 { usize::MAX } else { 2 };
        add(&index, bucket, pages.iter().take(few).cloned().collect());
        if bucket == 0 {
            println!(
                "{:.1} bytes a span before the block is finished",
                index.bytes() as f64 / SPANS as f64
            );
        }
        index.finish(Bucket(bucket), 1, &|_| true).unwrap();
        if bucket == 0 {
            let hashes = pages.iter().flat_map(|step| &step.pages);
            let hashes: usize = hashes.map(|page| page.hashes.as_ref().unwrap().len()).sum();
            println!(
                "{:.2} values a span, {:.1} bytes",
                hashes as f64 / SPANS as f64,
                index.bytes() as f64 / SPANS as f64
            );
        }
    }
    let hasher = ValueHasher::new(&TenantId::default());
    let mut number = 0;
    let mut unknown = move || {
        number += 1;
        let hash = hasher.wanted(None, &format!("order-{number}")).unwrap();
        Lookup::under_any_key(hasher, vec![vec![hash]])
    };
    criterion.bench_function("look up a value, one block", |bencher| {
        bencher.iter(|| black_box(index.pages(Bucket(0), 1, &unknown())));
    });
    criterion.bench_function("look up a value, a week of blocks", |bencher| {
        bencher.iter(|| {
            let wanted = unknown();
            let found = (0..BUCKETS).map(|bucket| index.pages(Bucket(bucket), 1, &wanted).pages);
            found.flatten().collect::<BTreeSet<u64>>().len()
        });
    });
}

fn settings() -> Criterion {
    Criterion::default()
        .sample_size(10)
        .warm_up_time(std::time::Duration::from_millis(500))
        .measurement_time(std::time::Duration::from_secs(2))
}

criterion_group! {
    name = benches;
    config = settings();
    targets = values
}
criterion_main!(benches);
