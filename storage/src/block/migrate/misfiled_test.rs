use std::collections::BTreeSet;
use std::path::Path;

use parking_lot::Mutex;
use spandrel_model::ids::Bucket;

use super::*;
use crate::block::block_test::{fetch, open, page, spans, summary, tenant, write};
use crate::disk::SimulatedDisk;
use crate::guard::GuardedWrites;

const DRAFTS: &str = "/drafts";

/// A disk with a block in which `shop` has the traces 0 to 9, and a pager of 0.3 has filed the traces 20 to 24 under it too.
fn disk_with_leak(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    let store = open(&disk, 1);
    let mut leak = write(5, "shop", 0..10);
    leak.pages = vec![page((0..10).chain(20..25))];
    store.commit(&leak).unwrap();
    store.commit(&write(5, "wages", 20..25)).unwrap();
    store.commit(&write(6, "shop", 30..35)).unwrap();
    for bucket in [5, 6] {
        let forget = |transaction: &WriteTransaction| {
            transaction.open_table(META)?.delete(CHECKED_KEY)?;
            Ok(())
        };
        store.change(Bucket(bucket), forget).unwrap();
    }
    assert_eq!(fetch(&store, "shop", 20), spans(20));
    disk
}

/// Returns the blocks that were written again.
fn heal(store: &BlockStore) -> BTreeSet<Bucket> {
    let forgotten = Mutex::new(BTreeSet::new());
    store.remove_misfiled(Path::new(DRAFTS), &|bucket| {
        forgotten.lock().insert(bucket);
        Ok(())
    });
    forgotten.into_inner()
}

fn check_healed(store: &BlockStore) {
    for number in (0..10).chain(30..35) {
        assert_eq!(fetch(store, "shop", number), spans(number));
    }
    for number in 20..25 {
        assert_eq!(fetch(store, "shop", number), Vec::<Vec<u8>>::new());
        assert_eq!(fetch(store, "wages", number), spans(number));
    }
    assert_eq!(store.block(Bucket(5)).unwrap().unwrap().spans, 3 * 15);
}

#[test]
fn misfiled_fragments_leave_their_block_and_the_owner_keeps_its_own() {
    let disk = disk_with_leak(1);
    let store = open(&disk, 2);

    assert_eq!(heal(&store), BTreeSet::from([Bucket(5)]));

    check_healed(&store);
    for file in store.newest_first(Bucket(0)) {
        assert_eq!(store.misfiled_spans(&file).unwrap(), None);
    }
}

#[test]
fn wherever_the_healing_is_cut_off_nothing_misfiled_is_read_and_the_next_start_ends_it() {
    for operations in (1..).step_by(7) {
        let disk = disk_with_leak(operations);
        let store = open(&disk, 2);
        disk.fail_power_after(operations);
        heal(&store);
        let has_ended = store.unopenable().is_empty();
        assert!(has_ended || store.unopenable().contains(&Bucket(5)));
        drop(store);
        disk.power_loss();

        let store = open(&disk, 3);
        heal(&store);
        check_healed(&store);
        if has_ended {
            break;
        }
    }
}

#[test]
fn a_write_must_have_exactly_the_fragments_of_its_summaries() {
    let whole = write(5, "shop", 0..3);
    whole.check().unwrap();
    let changed = |change: &dyn Fn(&mut BlockWrite)| {
        let mut write = whole.clone();
        change(&mut write);
        write.check()
    };
    assert!(changed(&|write| write.pages = vec![page(0..4)]).is_err());
    assert!(changed(&|write| write.pages = vec![page(0..2)]).is_err());
    assert!(changed(&|write| write.summaries[1] = summary(1, 5, &tenant("wages"))).is_err());
}
