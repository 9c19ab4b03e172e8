//! Time that the generator of demonstration traffic takes per span. It shares its processors with the server that it
//! measures.
#![allow(missing_docs, clippy::unwrap_used)]

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use spandrel_model::ids::UnixNanos;
use spandrel_node::demo::{Generator, Grouping, Shape};

const START: UnixNanos = UnixNanos(1_790_000_000_000_000_000);
/// Spans of a request.
const BATCH: u32 = 512;

fn generate(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("demo");
    group.throughput(Throughput::Elements(u64::from(BATCH)));
    let shape = Shape {
        seed: 2,
        batch_spans: BATCH,
        grouping: Grouping::Trace,
        errors: 0.01,
        errors_before: 0.01,
        slow: 0.01,
        breaks_propagation: false,
        repeated_keys: 0.0,
        late_spans: 0.0,
        nanos_per_span: None,
        record: false,
    };
    let mut generator = Generator::new(shape, 0, START);
    group.bench_function("request", |bencher| {
        bencher.iter(|| black_box(generator.next_batch(START)));
    });
    group.finish();
}

criterion_group!(benches, generate);
criterion_main!(benches);
