//! Simulates a disk that wrote a page of a block's file to the wrong place: the checksum of the page may be right,
//! but it belongs elsewhere.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::BTreeSet;
use std::path::Path;

use spandrel_model::ids::{Bucket, ShardId, TraceId, UnixNanos};
use spandrel_model::predicate::Predicate;
use spandrel_model::summary::TraceSummary;

use super::block_test::{DIR, later_page, open, spans, tenant, trace, write};
use super::*;
use crate::disk::{Disk, SimulatedDisk};
use crate::guard::GuardedWrites;
use redb::ReadableTable;

const BUCKET: Bucket = Bucket(5);
const TRACES: [(&str, std::ops::Range<u64>); 2] = [("a", 0..200), ("b", 200..220)];
/// Traces per commit, and so per batch of summaries: small enough that locators and batches fill several pages of
/// redb.
const STEP: usize = 5;
/// Size of a redb page in bytes.
const PAGE: usize = 4_096;

/// The result of fetching a trace.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Whole,
    Refused,
    /// Spans are missing, and no error is reported.
    Hidden,
}

fn fetch(store: &BlockStore, name: &str, number: u64) -> Answer {
    let (tenant, shard) = (tenant(name), ShardId(u16::try_from(number % 8).unwrap()));
    let Ok(locations) = store.fragments(&tenant, shard, trace(number)) else {
        return Answer::Refused;
    };
    let (expected, mut found) = (spans(number), Vec::new());
    for location in locations {
        let visited = store.visit(&location, &mut |_, _, span| found.push(span.to_vec()));
        if visited.is_err() {
            return Answer::Refused;
        }
    }
    let foreign = found.iter().find(|span| !expected.contains(span));
    assert_eq!(
        foreign, None,
        "a span of another trace is served as one of {number}"
    );
    if found.len() == expected.len() {
        Answer::Whole
    } else if store.unopenable().is_empty() {
        Answer::Hidden
    } else {
        Answer::Refused
    }
}

/// The traces found by reading all summaries, an odd number at a time; `None` when an error is reported.
fn read_summaries(store: &BlockStore) -> Option<BTreeSet<TraceId>> {
    let (mut found, mut done) = (BTreeSet::new(), 0);
    loop {
        let next = store.summaries(BUCKET, done, 33).ok()?;
        let Some((last, _)) = next.last() else {
            return Some(found);
        };
        done = *last;
        found.extend(next.iter().map(|(_, summary)| summary.trace_id));
    }
}

/// The traces found by a scan that matches all spans of a tenant; empty when the tenant is unknown. `None` when an
/// error is reported.
fn scan(store: &BlockStore, name: &str) -> Option<BTreeSet<TraceId>> {
    let mut found = BTreeSet::new();
    for page in
        super::block_test::scan_pages(store, (BUCKET.0, name), &Predicate::default(), 0..=u64::MAX)
            .ok()?
    {
        if page.corrupt {
            return None;
        }
        found.extend(page.found.iter().map(|found| found.trace_id));
    }
    Some(found)
}

/// Returns the method by which a search silently misses traces. Search results must be complete or report an error,
/// because nodes do not compare summaries.
fn hides_from_searches(store: &BlockStore) -> Option<&'static str> {
    let traces_of =
        |numbers: &std::ops::Range<u64>| numbers.clone().map(trace).collect::<BTreeSet<_>>();
    let all: BTreeSet<TraceId> = TRACES
        .iter()
        .flat_map(|(_, numbers)| traces_of(numbers))
        .collect();
    if read_summaries(store).is_some_and(|found| found != all) {
        return Some("summaries");
    }
    for (name, numbers) in &TRACES {
        if scan(store, name).is_some_and(|found| found != traces_of(numbers)) {
            return Some("pages");
        }
        let tenant = tenant(name);
        for number in numbers.clone() {
            let shard = ShardId(u16::try_from(number % 8).unwrap());
            let located = store.fragments(&tenant, shard, trace(number));
            let is_located = located.is_ok_and(|found| !found.is_empty());
            let is_other = |summary: &TraceSummary| summary.trace_id != trace(number);
            let summary = store.summary_of(&tenant, shard, trace(number));
            if is_located && summary.is_ok_and(|found| found.as_ref().is_none_or(is_other)) {
                return Some("a summary");
            }
        }
    }
    None
}

fn inventory(store: &BlockStore) -> Result<Inventory, BlockError> {
    let (mut inventory, mut after) = (Inventory::default(), PagePlace::default());
    while let Some(next) = store.count_spans(BUCKET, after, &mut inventory)? {
        after = next;
    }
    Ok(inventory)
}

/// Spans are returned unchanged or refused. Spans that are silently missing are also missing in the inventory, so
/// that a comparison with another copy finds them.
#[test]
fn a_misdirected_page_is_detected_by_reads_or_by_a_comparison() {
    for (seals, runs_from) in [(false, u64::MAX), (true, u64::MAX), (false, 0)] {
        let disk = SimulatedDisk::new(1);
        let store = open(&disk, 1);
        store.use_runs_from(runs_from);
        for (name, numbers) in TRACES {
            for start in numbers.step_by(STEP) {
                store
                    .commit(&write(BUCKET.0, name, start..start + STEP as u64))
                    .unwrap();
            }
        }
        if seals {
            store.seal(BUCKET).unwrap();
        }
        let whole = inventory(&store).unwrap();
        drop(store);
        let path = Path::new(DIR).join("bucket-5.block");
        let image = disk.read(&path).unwrap();
        let is_used = |page: &usize| image[page * PAGE..][..PAGE].iter().any(|byte| *byte != 0);
        let pages: Vec<usize> = (0..image.len() / PAGE).filter(is_used).collect();
        let (mut noticed, mut hidden, mut written, mut placed) = (0, 0, 0, 0);
        for (number, &to) in pages.iter().enumerate() {
            for distance in [1, 2, 5, pages.len() / 2] {
                let from = pages[(number + distance) % pages.len()];
                let mut wrong = image.clone();
                wrong.copy_within(from * PAGE..(from + 1) * PAGE, to * PAGE);
                disk.write_atomically(&path, &wrong).unwrap();
                let store = open(&disk, 2);
                let numbers = || {
                    let of_tenants = TRACES.iter();
                    of_tenants.flat_map(|(name, numbers)| {
                        numbers.clone().map(move |number| (*name, number))
                    })
                };
                let answers: Vec<Answer> = numbers()
                    .map(|(name, number)| fetch(&store, name, number))
                    .collect();
                let hidden_from_searches = hides_from_searches(&store);
                assert_eq!(hidden_from_searches, None, "page {to} is as {from}");
                let counted = inventory(&store);
                let differs = counted.as_ref().map_or(true, |counted| {
                    !counted.damaged.is_empty() || counted.tallies != whole.tallies
                });
                if answers.contains(&Answer::Hidden) {
                    hidden += 1;
                    assert!(
                        differs,
                        "page {to} is as {from}: spans are missing unnoticed"
                    );
                }
                noticed += usize::from(differs);
                placed += 1;
                store
                    .commit(&write(BUCKET.0, "c", 300..305))
                    .unwrap_or_else(|error| panic!("page {to} is as {from}: {error}"));
                let is_sealed = store.seal(BUCKET).is_ok();
                assert!(is_sealed || !store.unopenable().is_empty());
                // Commits after the damage, to the same file or to a new one: damage that redb cannot repair when it
                // reopens the file is reported.
                for number in 300..305 {
                    let answer = fetch(&store, "c", number);
                    assert_ne!(answer, Answer::Hidden, "page {to} is as {from}");
                    written += u64::from(answer == Answer::Whole);
                }
                for ((name, number), before) in numbers().zip(&answers) {
                    let after = fetch(&store, name, number);
                    let is_hidden = after == Answer::Hidden && *before != Answer::Hidden;
                    assert!(
                        !is_hidden,
                        "page {to} is as {from}: {number} is hidden by a seal"
                    );
                }
                std::mem::forget(store);
                for path in disk.list(Path::new(DIR)).unwrap() {
                    disk.remove(&path).unwrap();
                }
            }
        }
        println!(
            "{} pages, {noticed} of {placed} noticed, {hidden} hide spans, {written} traces written behind them",
            pages.len()
        );
        assert!(pages.len() > 20 && noticed > pages.len());
        // Caused by an older version of a page above the leaves: its rows are in order, but some newer ones are
        // missing.
        assert!(hidden <= 2, "{hidden}");
        assert!(written > placed * 4, "{written} of {}", placed * 5);
    }
}

/// A store in which one row is missing and the rows next to it are intact.
fn without_row(take: impl FnOnce(&redb::WriteTransaction)) -> BlockStore {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    for start in [0, 10, 20] {
        store
            .commit(&write(BUCKET.0, "a", start..start + 10))
            .unwrap();
    }
    drop(store);
    let path = Path::new(DIR).join("bucket-5.block");
    let backend = crate::disk::Backend(disk.open(&path).unwrap());
    let database = redb::Builder::new().create_with_backend(backend).unwrap();
    let transaction = database.begin_write().unwrap();
    take(&transaction);
    transaction.commit().unwrap();
    drop(database);
    open(&disk, 2)
}

/// A search would miss their traces and claim to be complete.
#[test]
fn a_missing_batch_of_summaries_is_reported() {
    for first in [1, 11, 21] {
        let store = without_row(|transaction| {
            let mut batches = transaction.open_table(schema::SUMMARIES).unwrap();
            assert!(batches.delete(first).unwrap().is_some());
        });
        assert_eq!(read_summaries(&store), None, "the batch from {first} on");
        let lost = store.summary_of(
            &tenant("a"),
            ShardId(u16::try_from(first % 8).unwrap()),
            trace(first),
        );
        assert!(matches!(lost, Err(BlockError::Corrupt { .. })));
    }
}

#[test]
fn a_missing_page_is_reported() {
    let store = without_row(|transaction| {
        let mut pages = transaction.open_table(schema::PAGES).unwrap();
        let first = pages.first().unwrap().unwrap().0.value();
        assert!(pages.delete(first).unwrap().is_some());
    });
    assert_eq!(scan(&store, "a"), None);
}

/// A lost bit in a stored filter would hide traces, and nothing else would reveal it.
#[test]
fn a_damaged_filter_hides_no_traces() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    store.commit(&write(BUCKET.0, "a", 0..200)).unwrap();
    store.seal(BUCKET).unwrap();
    drop(store);
    let path = Path::new(DIR).join("bucket-5.block");
    let backend = crate::disk::Backend(disk.open(&path).unwrap());
    let database = redb::Builder::new().create_with_backend(backend).unwrap();
    let transaction = database.begin_write().unwrap();
    {
        let mut rows = transaction.open_table(schema::FILTER).unwrap();
        let mut row = rows.get(0).unwrap().unwrap().value().to_vec();
        let filter = row.len() - 8;
        assert!(row[..filter].iter().any(|byte| *byte != 0));
        row[..filter].fill(0);
        rows.put(0, row.as_slice()).unwrap();
    }
    transaction.commit().unwrap();
    drop(database);
    // Once reading single rows, once the whole filter.
    for filter_bytes in [0, 1 << 20] {
        let options = BlockOptions {
            boot: 2,
            filter_bytes,
            ..BlockOptions::default()
        };
        let disk = std::sync::Arc::new(disk.clone());
        let store = BlockStore::open(disk, Path::new(DIR), options).unwrap();
        for number in 0..200 {
            assert_eq!(fetch(&store, "a", number), Answer::Whole, "trace {number}");
        }
    }
}

/// A repeated span would count again if the fragment with its first copy were not found.
#[test]
fn a_rotten_key_hides_no_fragment_from_a_lookup_of_many_traces() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    store.commit(&write(BUCKET.0, "a", 0..200)).unwrap();
    let key = |number: u64| (ShardId(u16::try_from(number % 8).unwrap()), trace(number));
    drop(store);
    let path = Path::new(DIR).join("bucket-5.block");
    let image = disk.read(&path).unwrap();
    for number in (8..192).step_by(13) {
        let id = [&key(number).0.0.to_be_bytes()[..], &trace(number).0].concat();
        let mut rotten = image.clone();
        for at in (0..image.len() - id.len()).filter(|at| image[*at..].starts_with(&id)) {
            rotten[at + 2] ^= 0x40;
        }
        disk.write_atomically(&path, &rotten).unwrap();
        let store = open(&disk, 2);
        for keys in [vec![key(number)], Vec::from_iter((0..200).map(key))] {
            let any_time = UnixNanos(0)..=UnixNanos(u64::MAX);
            let found = store.fragments_of_all(Bucket(0), &tenant("a"), &keys, &any_time);
            assert!(
                found.is_err_and(|error| error.is_damage()),
                "trace {number}"
            );
        }
        std::mem::forget(store);
    }
}

/// The rows beside such a trace's first fragment are in order if the wrong leaf has higher keys.
#[test]
fn a_misdirected_leaf_hides_no_later_fragment_from_a_lookup_of_many_traces() {
    let (disk, records) = (SimulatedDisk::new(1), [0, 1_000, 2_000]);
    let store = open(&disk, 1);
    let pages = Vec::from(records.map(|records| later_page(0..200, records)));
    store
        .commit(&BlockWrite {
            pages,
            ..write(BUCKET.0, "a", 0..200)
        })
        .unwrap();
    drop(store);
    let path = Path::new(DIR).join("bucket-5.block");
    let image = disk.read(&path).unwrap();
    let key = |number: u64| (ShardId(u16::try_from(number % 8).unwrap()), trace(number));
    let rows_in = |page: usize, number: u64| {
        let id = [&key(number).0.0.to_be_bytes()[..], &trace(number).0].concat();
        image[page * PAGE..][..PAGE]
            .windows(id.len())
            .filter(|bytes| *bytes == id)
            .count()
    };
    let has_locators = |page: &usize| {
        (0..200)
            .step_by(3)
            .any(|number| rows_in(*page, number) == records.len())
    };
    let leaves = Vec::from_iter((0..image.len() / PAGE).filter(has_locators));
    assert!(leaves.len() > 3);
    for &to in &leaves {
        // Traces with a fragment in another leaf.
        let keys = Vec::from_iter(
            (0..200)
                .filter(|number| rows_in(to, *number) < records.len())
                .map(key),
        );
        for &from in leaves.iter().filter(|from| **from != to) {
            let mut wrong = image.clone();
            wrong.copy_within(from * PAGE..(from + 1) * PAGE, to * PAGE);
            disk.write_atomically(&path, &wrong).unwrap();
            let (store, any_time) = (open(&disk, 2), UnixNanos(0)..=UnixNanos(u64::MAX));
            let found = store.fragments_of_all(Bucket(0), &tenant("a"), &keys, &any_time);
            assert!(
                found.is_err_and(|error| error.is_damage()),
                "page {to} is as {from}"
            );
            std::mem::forget(store);
        }
    }
}
