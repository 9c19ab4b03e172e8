//! Time to answer statistics and the map of a day from the counts of three nodes: 200 services with 2,000 series and
//! 1,000 edges on each node in every minute. `SERVICES` sets another number of services.
//!
//! With a directory as its argument it leaves the store there, for a node whose `--data-dir` is the parent.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::print_stdout
)]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, UNIX_EPOCH};

use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::search::Receipt;
use spandrel_model::services::{
    CallCounts, CountRange, CountTable, EdgeKind, EdgeSums, Grouping, Minute, RowKey,
    StatisticsRequest, StatisticsSums, Subject,
};
use spandrel_model::splitmix;
use spandrel_storage::counts::{
    CountStore, NewOrigin, Partial, Save, SheetId, SheetRows, StoredCallCounts,
};
use spandrel_storage::disk::RealDisk;

const MINUTES: u32 = 24 * 60;
/// Spans of a series in a minute on one node.
const CALLS: u64 = 20;

fn open(dir: &Path, id: u64, began: Minute) -> CountStore {
    let store = CountStore::new(Arc::new(RealDisk), dir, id);
    let (node, has_past) = (NodeId(id), false);
    store
        .open(NewOrigin { id, node, has_past }, began.start())
        .unwrap();
    store
}

fn save_minute(store: &CountStore, services: &[String], minute: Minute, random: &mut u64) {
    let (mut table, tenant) = (CountTable::new(1, 1 << 30), TenantId::default());
    let mut counter = table.of(&tenant);
    for (number, service) in services.iter().enumerate() {
        for operation in 0..10 {
            let name = format!("GET /api/v1/{service}/items/{{id}}/{operation}");
            let names = [service.as_bytes(), name.as_bytes(), b"2.14.0"];
            let caller = &services[(number * 7 + operation) % services.len()];
            let edge = RowKey::of_edge(
                [names[0], caller.as_bytes(), b"", b""],
                EdgeKind::FromService,
            );
            for _ in 0..CALLS {
                let drawn = splitmix::next(random);
                // From 1 to 64 ms.
                let nanos = (1_000_000 + drawn % 1_000_000) << ((drawn >> 32) % 6);
                counter.count(
                    (Subject::Spans, minute),
                    RowKey {
                        names: [names[0], names[1], names[2], b""],
                        flags: 2,
                    },
                    nanos,
                    false,
                );
                if operation < 5 {
                    counter.count((Subject::Edges, minute), edge, nanos, false);
                }
            }
        }
    }
    let (counts, at) = (&table.take(), minute.plus(1).start());
    store
        .save(Save {
            counts,
            gaps: &[],
            at,
            boot: 1,
            closes: true,
        })
        .unwrap();
}

/// Calls `take` with each row of a range.
fn read(
    store: &CountStore,
    (subject, range): (Subject, CountRange),
    mut take: impl FnMut(Minute, RowKey<'_>, StoredCallCounts<'_>, &mut CallCounts),
) {
    let (tenant, mut room) = (TenantId::default(), CallCounts::default());
    let ids = store.plan((&tenant, subject), range, Minute(0)).unwrap();
    let mut visit = |id: SheetId, rows: Option<&SheetRows>| {
        rows.unwrap().visit(|key, tally| {
            take(id.minute, key, tally, &mut room);
            Some(())
        });
    };
    store.read((&tenant, &ids), usize::MAX, &mut visit).unwrap();
}

fn statistics(store: &CountStore, range: CountRange) -> u64 {
    let request = StatisticsRequest {
        tenant: TenantId::default(),
        from: range.from.start(),
        to: range.to.start(),
        services: Vec::new(),
        kinds: Vec::new(),
        operation: None,
        scoping: Default::default(),
        by: Grouping::default(),
        step_minutes: range.step,
        limit: 2_000,
        timeout_ms: 0,
    };
    let mut sums = StatisticsSums::new(&request, range, 1);
    read(
        store,
        (Subject::Spans, range),
        |minute, key, tally, room| {
            if sums.selects(minute, key) {
                sums.add(minute, key, tally.read(room).unwrap());
            }
        },
    );
    sums.finish(Receipt::default()).receipt.inspected_spans
}

fn map(store: &CountStore, range: CountRange) -> u64 {
    let mut sums = EdgeSums::new(&Default::default(), 1);
    read(store, (Subject::Edges, range), |_, key, tally, room| {
        sums.add(key, tally.read(room).unwrap())
    });
    sums.has_strangers();
    sums.finish(None, Receipt::default())
        .receipt
        .inspected_spans
}

fn report(what: &str, query: impl Fn() -> u64) {
    let timed = |_| {
        let (began, calls) = (Instant::now(), query());
        (began.elapsed(), calls)
    };
    let mut runs: Vec<_> = (0..9).map(timed).collect();
    runs.sort_unstable();
    println!(
        "{what}: {:.1?} (median of nine), {} calls",
        runs[4].0, runs[4].1
    );
}

fn main() {
    let temporary = tempfile::tempdir().unwrap();
    let kept = std::env::args().skip(1).find(|it| !it.starts_with('-'));
    let dir = kept.map_or_else(|| temporary.path().join("counts"), PathBuf::from);
    let count = std::env::var("SERVICES").map_or(200, |it| it.parse().unwrap());
    let services: Vec<String> = (0..count).map(|it| format!("service-{it}")).collect();
    let now = Minute::containing(UnixNanos(
        UNIX_EPOCH.elapsed().unwrap().as_secs() * UnixNanos::PER_SECOND,
    ));
    let first = now.minus(MINUTES);
    let store = open(&dir, 1, first);
    for id in 2..=4 {
        let (origin, mut random) = (open(&temporary.path().join(id.to_string()), id, first), id);
        (first.0..now.0).for_each(|it| save_minute(&origin, &services, Minute(it), &mut random));
        let (mut partial, mut has_more) = (Partial::default(), true);
        while has_more {
            let (known, begun) = (store.overview(), partial.begun());
            let copied = origin
                .records_after(&known.revisions, begun, 512 << 10)
                .unwrap();
            has_more = copied.has_more;
            store
                .add_copied(known.own, copied, &mut partial, &Default::default())
                .unwrap();
        }
    }
    println!(
        "{} MB of sheets in a file of {} MB",
        store.overview().bytes / 1_000_000,
        store.file_bytes() / 1_000_000
    );
    let range = |minutes, step| {
        CountRange::widened(
            (now.minus(minutes).start(), now.start()),
            step,
            first.hour(),
        )
    };
    report("statistics of a day", || {
        statistics(&store, range(MINUTES, None))
    });
    report("by the hour", || {
        statistics(&store, range(MINUTES, Some(60)))
    });
    report("by six minutes", || {
        statistics(&store, range(MINUTES, Some(6)))
    });
    report("an hour by the minute", || {
        statistics(&store, range(60, Some(1)))
    });
    report("map of a day", || map(&store, range(MINUTES, None)));
}
