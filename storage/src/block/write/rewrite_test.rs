#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, ShardId};
use spandrel_model::summary::TraceSummary;
use spandrel_model::tenancy::{ErasedTraces, Erasure};

use crate::block::block_test::{fetch, open, spans, summary, tenant, trace, write};
use crate::block::{BlockError, BlockRewrite, BlockStore};
use crate::disk::SimulatedDisk;

const BUCKET: Bucket = Bucket(5);

/// Begins to erase trace 7 of the tenant `a`.
fn begin(store: &BlockStore) -> Result<BlockRewrite, BlockError> {
    let erased = ErasedTraces {
        erasure: Erasure(1),
        tenants: [(tenant("a"), [trace(7)].into())].into(),
        ..ErasedTraces::default()
    };
    BlockRewrite::new(store, (BUCKET, Path::new("/data/draft")), Arc::new(erased))
}

#[test]
fn a_rewrite_has_what_was_committed_and_replaced_while_it_ran() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    store.commit(&write(5, "a", 0..10)).unwrap();
    store.commit(&write(5, "a", 10..20)).unwrap();
    store.commit(&write(5, "b", 0..10)).unwrap();
    let old_id = store.block(BUCKET).unwrap().unwrap().block_id;
    let mut rewrite = begin(&store).unwrap();
    while rewrite.step(&store).unwrap() {}

    let restated = TraceSummary {
        span_count: 99,
        ..summary(3, 5, &tenant("a"))
    };
    let replaced = [restated.clone(), summary(7, 5, &tenant("a"))];
    store
        .replace_summaries(BUCKET, &tenant("a"), &replaced)
        .unwrap();
    store.commit(&write(5, "a", 20..30)).unwrap();
    store.seal(BUCKET).unwrap();
    rewrite.finish(&store, &|| {}).unwrap();

    let check = |store: &BlockStore| {
        for number in 0..30 {
            let expected = if number == 7 {
                Vec::new()
            } else {
                spans(number)
            };
            assert_eq!(fetch(store, "a", number), expected);
        }
        assert_eq!(fetch(store, "b", 7), spans(7));
        let newest = store.summary_of(&tenant("a"), ShardId(3), trace(3));
        assert_eq!(newest.unwrap().as_ref(), Some(&restated));
        let all = store.summaries(BUCKET, 0, 100).unwrap();
        let of_trace = all.iter().filter(|(_, one)| one.trace_id == trace(7));
        assert_eq!(
            Vec::from_iter(of_trace.map(|(_, one)| one.tenant.as_str())),
            ["b"]
        );
        let block = store.block(BUCKET).unwrap().unwrap();
        assert!(
            block.block_id != old_id && block.spans == 39 * 3,
            "{block:?}"
        );
    };
    check(&store);
    drop(store);
    check(&open(&disk, 2));
}

#[test]
fn a_power_loss_at_any_step_of_a_rewrite_leaves_the_old_block_or_the_new_one() {
    for operations in 0.. {
        let disk = SimulatedDisk::new(operations);
        let store = open(&disk, 1);
        store.commit(&write(5, "a", 0..10)).unwrap();
        disk.fail_power_after(operations);
        let is_done = begin(&store)
            .and_then(|rewrite| rewrite.finish(&store, &|| {}))
            .is_ok();
        disk.power_loss();
        drop(store);
        let store = open(&disk, 2);
        let left = fetch(&store, "a", 7);
        assert!(
            left.is_empty() || (left == spans(7) && !is_done),
            "after {operations}"
        );
        (0..7).for_each(|number| assert_eq!(fetch(&store, "a", number), spans(number)));
        if is_done {
            return assert!(operations > 5);
        }
    }
}
