#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use std::ops::Deref;
use std::path::Path;

use proptest::prelude::*;
use redb::backends::InMemoryBackend;
use redb::{ReadableDatabase, ReadableTable};
use spandrel_model::ids::Bucket;
use xxhash_rust::xxh3::xxh3_128;

use super::*;
use crate::block::block_test::{fetch, open, spans, tenant, write};
use crate::block::schema::{META, Meta};
use crate::block::write::commit::{durable, initialise};
use crate::disk::{Backend, Disk, SimulatedDisk};
use crate::guard::GuardedWrites;

struct Database(redb::Database, RunFilters);

impl Deref for Database {
    type Target = redb::Database;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

fn database(backend: impl redb::StorageBackend) -> Database {
    let database = redb::Builder::new().create_with_backend(backend).unwrap();
    initialise(&database, &Meta::new(1)).unwrap();
    Database(database, RunFilters::default())
}

fn locators(database: &Database) -> Locators {
    Locators::open(&database.begin_read().unwrap(), &database.1).unwrap()
}

fn change(database: &Database, changes: &Changes, runs_from: u64) {
    let transaction = durable(database.begin_write().unwrap()).unwrap();
    let changed = locators(database).change(&transaction, changes, runs_from);
    changed.unwrap();
    transaction.commit().unwrap();
}

fn settle(database: &Database) {
    let transaction = database.begin_write().unwrap();
    locators(database).settle(&transaction).unwrap();
    transaction.commit().unwrap();
}

fn runs(locators: &Locators) -> usize {
    match locators {
        Locators::Table(_) => 0,
        Locators::Runs(runs) => runs.len(),
    }
}

/// A random trace.
fn trace(number: u64) -> TraceKey {
    let id = xxh3_128(&number.to_le_bytes()).to_le_bytes();
    ((id[0] % 2).into(), ShardId((id[1] % 8).into()), TraceId(id))
}

fn key(number: u64, fragment: u64) -> LocatorKey {
    let (tenant, shard, id) = trace(number);
    locator_key(tenant, shard, id, Lsn(fragment))
}

fn on_page(page: u64) -> Located {
    Located {
        page,
        first_row: 7,
        rows: 11,
        sequence: page * 500,
    }
}

fn new_traces(numbers: std::ops::Range<u64>) -> Changes {
    let changes = numbers.map(|number| (key(number, 1), Some(on_page(number / 500))));
    changes.collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn locators_are_what_the_changes_left(
        commits in proptest::collection::vec(proptest::collection::vec((0..300u64, 1..4u64, 0..9u64), 0..250), 1..9),
        runs_from in prop_oneof![Just(0), 0..400u64],
        settles_after in 0..12usize,
    ) {
        let (database, mut wanted) = (database(InMemoryBackend::new()), BTreeMap::new());
        for (number, commit) in commits.into_iter().enumerate() {
            let changes = commit.into_iter().map(|(trace, fragment, page)| (key(trace, fragment), (page > 0).then(|| on_page(page))));
            let changes = Changes::from_iter(changes);
            change(&database, &changes, runs_from);
            wanted.extend(changes);
            if number == settles_after {
                settle(&database);
            }
        }
        wanted.retain(|_, located| located.is_some());
        let (locators, mut all) = (locators(&database), Vec::new());
        locators.visit(&ALL_KEYS, &mut |key, located| {
            all.push((*key, Located::decode(located)));
            Ok(ControlFlow::Continue(()))
        }).unwrap();
        prop_assert_eq!(all, Vec::from_iter(wanted.clone()));
        let traces = Vec::from_iter((0..310).map(trace));
        for (found, number) in locators.of_traces(&traces).unwrap().into_iter().zip(0..) {
            let of_trace = (1..4).filter_map(|fragment| Some((Lsn(fragment), (*wanted.get(&key(number, fragment))?)?)));
            prop_assert_eq!(found, Vec::from_iter(of_trace));
        }
    }
}

/// Each new row of a large table rewrote a leaf, so a span cost ever more writes as its hour filled.
#[test]
fn the_bytes_written_for_a_locator_stay_few() {
    let written_by_quarter = |runs_from| {
        let disk = SimulatedDisk::new(1);
        let database = database(Backend(disk.create(Path::new("/block")).unwrap()));
        let quarters = [0, 1, 2, 3].map(|quarter| {
            let _ = disk.take_written_bytes();
            for first in (quarter * 16_000..).step_by(500).take(32) {
                change(&database, &new_traces(first..first + 500), runs_from);
            }
            disk.take_written_bytes() / 16_000
        });
        (quarters, runs(&locators(&database)))
    };
    let ((table, _), (quarters, runs)) = (written_by_quarter(u64::MAX), written_by_quarter(0));
    println!("bytes for a locator: {table:?} in a table, {quarters:?} in {runs} runs");
    assert!(table[3] > 2 * table[0] && table[3] > 8 * quarters[3]);
    // After 128 commits an entry of 39 bytes was written at most 8 times. Each commit also writes some pages of redb.
    assert!(quarters.iter().all(|bytes| *bytes < 8 * 39 + 100));
}

#[test]
fn a_lookup_reads_only_the_oldest_run_and_those_with_its_trace() {
    let database = database(InMemoryBackend::new());
    for first in (0..15_500).step_by(500) {
        change(&database, &new_traces(first..first + 500), 0);
    }
    // A commit that fails must not leave its filter to the next run.
    let (failed, lost) = (database.begin_write().unwrap(), new_traces(20_000..20_100));
    locators(&database).change(&failed, &lost, 0).unwrap();
    drop(failed);
    change(&database, &new_traces(15_500..15_600), 0);
    let all = locators(&database);
    let Locators::Runs(runs) = &all else {
        panic!("the block has a table")
    };
    let reads: usize = (0..15_600).map(|it| runs.read_for(&key(it, 1))).sum();
    assert_eq!(runs.len(), 6);
    assert!(reads < 15_600 * 8 / 5, "{reads}");
    assert!((0..15_600).all(|it| all.get(key(it, 1)).unwrap() == Some(on_page(it / 500))));
    settle(&database);
    assert_eq!(database.1.memory_bytes(), 0);
}

#[test]
fn a_damaged_chunk_is_reported_and_stops_no_commit() {
    let database = database(InMemoryBackend::new());
    change(&database, &new_traces(0..1_000), 0);
    let transaction = database.begin_write().unwrap();
    {
        let mut chunks = transaction.open_table(chunk::RUNS).unwrap();
        let third = chunks.iter().unwrap().nth(2).unwrap().unwrap().0;
        let third = { *{ third }.value() };
        chunks.delete(&third).unwrap().unwrap();
    }
    transaction.commit().unwrap();
    for first in [1_000, 2_000, 3_000] {
        change(&database, &new_traces(first..first + 1_000), 0);
    }
    settle(&database);
    let locators = locators(&database);
    let mut refused = 0;
    for number in 0..4_000 {
        match locators.get(key(number, 1)) {
            Ok(found) => assert_eq!(found, Some(on_page(number / 500))),
            Err(error) => refused += u32::from(error.is_damage()),
        }
    }
    // The lost chunk had a ninth of the keys.
    assert!((200..700).contains(&refused), "{refused}");
    assert_eq!(runs(&locators), 2);
}

#[test]
fn a_power_loss_while_a_block_changes_to_runs_loses_no_trace() {
    for operations in 0.. {
        let disk = SimulatedDisk::new(operations);
        let store = open(&disk, 1);
        store.use_runs_from(150);
        store.commit(&write(5, "a", 0..200)).unwrap();
        disk.fail_power_after(operations);
        let is_done = store.commit(&write(5, "a", 200..220)).is_ok();
        disk.power_loss();
        drop(store);
        let store = open(&disk, 2);
        let has_runs = runs(store.view(Bucket(5)).unwrap().locators().unwrap()) > 0;
        assert!(has_runs || !is_done);
        for number in (0..if has_runs { 220 } else { 200 }).step_by(7) {
            assert_eq!(fetch(&store, "a", number), spans(number));
        }
        if is_done {
            return;
        }
    }
}

#[test]
fn a_block_keeps_its_table_until_runs_are_allowed() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    let count_runs = || runs(store.view(Bucket(5)).unwrap().locators().unwrap());
    store.commit(&write(5, "a", 0..300)).unwrap();
    store.commit(&write(5, "b", 300..310)).unwrap();
    assert_eq!(count_runs(), 0);
    store.use_runs_from(300);
    store.commit(&write(5, "b", 310..320)).unwrap();
    store.commit(&write(5, "a", 320..350)).unwrap();
    assert_eq!(count_runs(), 2);
    store.seal(Bucket(5)).unwrap();
    let is_b = |name: &_| *name == tenant("b");
    assert_eq!(store.remove_tenants(Bucket(5), &is_b).unwrap(), 60);
    assert_eq!(count_runs(), 1);
    assert!(fetch(&store, "b", 305).is_empty());
    for number in (0..300).chain(320..350) {
        assert_eq!(fetch(&store, "a", number), spans(number));
    }
}

/// The file has the row of the list, and then the only chunk.
#[test]
fn the_golden_run_is_written() {
    let database = database(InMemoryBackend::new());
    let mut changes = new_traces(0..3);
    changes.insert(key(3, 1), None);
    change(&database, &changes, 0);
    let transaction = database.begin_read().unwrap();
    let list = transaction
        .open_table(META)
        .unwrap()
        .get_owned("runs")
        .unwrap();
    let chunks = transaction.open_table(chunk::RUNS).unwrap();
    let (_, chunk) = chunks.first().unwrap().unwrap();
    let written = [list.unwrap().value(), chunk.value()].concat();
    assert_eq!(
        written,
        include_bytes!("../../../tests/golden/locator-runs-1.bin")
    );
}
