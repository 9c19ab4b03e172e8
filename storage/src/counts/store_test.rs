//! Tests of the store of the counts, on a simulated disk.

use proptest::collection::vec;
use proptest::prelude::*;
use spandrel_model::ids::TenantId;
use spandrel_model::search::Receipt;
use spandrel_model::services::{
    CallCounts, Correction, CountRange, CountTable, EdgeKind, EdgeSums, ErasedNames, NameUses,
    RowKey, Subject,
};

use super::*;
use crate::disk::SimulatedDisk;

/// The first minute of a day.
const DAY: u32 = 20_000 * 1_440;

/// The minute after [`DAY`], the operation, and the nanoseconds of a span.
type TestSpan = (u32, String, u64);

fn tenant(name: &str) -> TenantId {
    name.parse().unwrap()
}

fn at(minute: u32) -> UnixNanos {
    Minute(DAY + minute).start()
}

fn open(disk: &SimulatedDisk, id: u64) -> CountStore {
    let store = CountStore::new(Arc::new(disk.clone()), Path::new("/data/counts"), 7);
    let (node, has_past) = (NodeId(id), false);
    store.open(NewOrigin { id, node, has_past }, at(0)).unwrap();
    store
}

fn new_store(id: u64) -> CountStore {
    open(&SimulatedDisk::new(id), id)
}

fn try_save(
    store: &CountStore,
    name: &str,
    now: u32,
    spans: &[TestSpan],
) -> Result<(), CountsError> {
    let mut table = CountTable::new(1, 1 << 30);
    for (minute, operation, nanos) in spans {
        let names = [b"shop", operation.as_bytes(), b"1.0"];
        let (sheet, key) = (
            (Subject::Spans, Minute(DAY + minute)),
            RowKey {
                names: [names[0], names[1], names[2], b""],
                flags: 2,
            },
        );
        table
            .of(&tenant(name))
            .count(sheet, key, *nanos, nanos % 2 == 1);
    }
    store.save(Save {
        counts: &table.take(),
        gaps: &[],
        at: at(now),
        boot: 1,
        closes: false,
    })
}

/// Saves one span for each of these minutes.
fn save(store: &CountStore, name: &str, now: u32, minutes: &[u32]) {
    let spans = minutes.iter().map(|minute| (*minute, "GET".to_owned(), 5));
    try_save(store, name, now, &Vec::from_iter(spans)).unwrap();
}

/// The sum over a range, and the number of sheets that were read.
fn sum(store: &CountStore, name: &str, (from, to): (u32, u32)) -> (CallCounts, usize) {
    let (from, to, step) = (Minute(DAY + from), Minute(DAY + to), None);
    let (tenant, range) = (tenant(name), CountRange { from, to, step });
    let ids = store
        .plan((&tenant, Subject::Spans), range, Minute(0))
        .unwrap();
    let (mut sum, mut room) = (CallCounts::default(), CallCounts::default());
    let mut visit = |_, rows: Option<&SheetRows>| {
        let add =
            |_: RowKey<'_>, it: StoredCallCounts<'_>| it.read(&mut room).map(|it| sum.add(it));
        rows.unwrap().visit(add).unwrap();
    };
    store.read((&tenant, &ids), usize::MAX, &mut visit).unwrap();
    (sum, ids.len())
}

fn calls(store: &CountStore, name: &str, range: (u32, u32)) -> u64 {
    sum(store, name, range).0.calls()
}

/// Copies one part. Returns whether there are more.
fn copy_part(from: &CountStore, to: &CountStore, partial: &mut Partial, bytes: usize) -> bool {
    let (overview, begun) = (to.overview(), partial.begun());
    let copied = from
        .records_after(&overview.revisions, begun, bytes)
        .unwrap();
    let has_more = copied.has_more;
    assert!(copied.pieces.iter().map(|it| it.bytes.len()).sum::<usize>() <= bytes);
    to.add_copied(overview.own, copied, partial, &ErasedNames::default())
        .unwrap();
    has_more
}

fn copy(from: &CountStore, to: &CountStore, bytes: usize) {
    let mut partial = Partial::default();
    while copy_part(from, to, &mut partial, bytes) {}
}

/// Expires all that is due. The tenant `short` keeps nothing before the minute 60.
fn expire(store: &CountStore, now: u32, most_bytes: u64) -> usize {
    let kept_from = |it: &TenantId| at(if it.as_str() == "short" { 60 } else { 0 });
    let expiry = Expiry {
        now: at(now),
        kept_from: &kept_from,
        all_kept_from: at(0),
        most_bytes,
    };
    let rounds = std::iter::repeat_with(|| store.expire(&expiry).unwrap());
    rounds.take_while(|deleted| *deleted > 0).sum()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Two origins count late spans, sum up hours, and are copied in small parts while they change.
    #[test]
    fn a_copy_of_a_copy_has_each_span_once(
        steps in vec((0..2_usize, 0..25_u32, vec((0..=60_u32, 0..4_u8, 0..1_u64 << 40), 0..6), 0..4_u8), 1..25),
        (from, length) in (0..300_u32, 0..300_u32),
        bytes in 90..600_usize,
    ) {
        let stores = [new_store(1), new_store(2), new_store(3)];
        let (mut now, mut partial, mut expected) = (60, Partial::default(), CallCounts::default());
        for (origin, pause, spans, parts) in steps {
            now += pause;
            let spans = spans.into_iter().map(|(late, name, nanos)| (now - late, name.to_string(), nanos));
            let spans: Vec<TestSpan> = spans.collect();
            for (_, _, nanos) in spans.iter().filter(|it| (from..from + length).contains(&it.0)) {
                expected.record(*nanos, nanos % 2 == 1);
            }
            try_save(&stores[origin], "a", now, &spans).unwrap();
            for _ in 0..parts {
                copy_part(&stores[0], &stores[1], &mut partial, bytes);
            }
            copy(&stores[1], &stores[2], 1 << 20);
        }
        copy(&stores[0], &stores[1], bytes);
        copy(&stores[1], &stores[2], bytes);
        copy(&stores[2], &stores[0], bytes);
        for store in &stores {
            prop_assert_eq!(&sum(store, "a", (from, from + length)).0, &expected);
            prop_assert_eq!(calls(store, "b", (0, 1_000)), 0);
        }
        prop_assert_eq!(&stores[0].overview().origins, &stores[2].overview().origins);
        prop_assert_eq!(stores[0].overview().bytes, stores[2].overview().bytes);
    }
}

#[test]
fn a_whole_hour_is_read_from_its_sum_which_gets_late_spans_too() {
    let store = new_store(1);
    save(&store, "a", 59, &[0, 30, 59]);
    assert_eq!(sum(&store, "a", (0, 60)).1, 3);
    save(&store, "a", 62, &[61]);
    save(&store, "a", 70, &[58]);
    let (tally, sheets) = sum(&store, "a", (0, 120));
    assert_eq!((tally.calls(), sheets), (5, 2));
    assert_eq!(calls(&store, "a", (1, 59)), 2);
}

#[test]
fn minutes_go_after_a_day_unless_their_origin_left_no_sum() {
    let (gone, store) = (new_store(1), new_store(2));
    save(&gone, "a", 10, &[10]);
    copy(&gone, &store, 1 << 20);
    save(&store, "a", 200, &[10, 20, 130]);
    save(&store, "short", 200, &[10, 70]);
    assert_eq!(expire(&store, 200, u64::MAX), 2);
    assert_eq!(
        (
            calls(&store, "short", (0, 180)),
            store.overview().minutes_from
        ),
        (1, Minute(0))
    );
    assert_eq!(expire(&store, 27 * 60, u64::MAX), 2);
    assert_eq!(store.overview().minutes_from, Minute(DAY + 60));
    assert_eq!(calls(&store, "a", (0, 180)), 4);
    // and: a new node learns which minutes it cannot have
    let new = new_store(3);
    copy(&store, &new, 1 << 20);
    assert_eq!(
        (calls(&new, "a", (0, 180)), new.overview().minutes_from),
        (4, Minute(DAY + 60))
    );
}

#[test]
fn a_full_store_loses_minutes_before_it_loses_hours() {
    let store = new_store(1);
    save(&store, "a", 300, &Vec::from_iter((0..300).step_by(10)));
    expire(&store, 300, store.overview().bytes / 2);
    assert!(store.overview().minutes_from > Minute(DAY));
    assert_eq!(
        (calls(&store, "a", (0, 300)), store.overview().hours_from),
        (30, Minute(0))
    );
    expire(&store, 300, 0);
    assert_eq!(
        (calls(&store, "a", (0, 300)), store.overview().hours_from),
        (6, Minute(DAY + 240))
    );
}

#[test]
fn a_save_is_whole_or_absent_after_a_loss_of_power() {
    for operations in 0.. {
        let disk = SimulatedDisk::new(operations);
        let store = open(&disk, 1);
        save(&store, "a", 10, &[10]);
        disk.fail_power_after(operations);
        let spans = [(10, "GET".to_owned(), 5), (11, "PUT".to_owned(), 5)];
        let is_saved = try_save(&store, "a", 11, &spans).is_ok();
        disk.power_loss();
        drop(store);
        let store = open(&disk, 2);
        let saved_at = store.overview().origins[&1].saved_at;
        let expected = if is_saved || saved_at == at(11) { 3 } else { 1 };
        assert_eq!(calls(&store, "a", (0, 60)), expected, "{operations}");
        if is_saved {
            break;
        }
    }
}

#[test]
fn a_damaged_file_is_set_aside_and_its_counts_come_back_from_a_copy() {
    let (disk, mirror) = (SimulatedDisk::new(1), new_store(2));
    let store = open(&disk, 1);
    save(&store, "a", 10, &[10]);
    copy(&store, &mirror, 1 << 20);
    drop(store);
    assert!(disk.flip(Path::new("/data/counts/counts.redb"), 0, 0xff));
    let store = open(&disk, 3);
    assert_eq!((store.overview().own, calls(&store, "a", (0, 60))), (3, 0));
    assert!(
        disk.len_of(Path::new("/data/counts/counts.damaged"))
            .is_some()
    );
    let late = mirror
        .records_after(&[(1, 1)].into(), Begun::default(), 1 << 20)
        .unwrap();
    assert!(
        store
            .add_copied(1, late, &mut Partial::default(), &ErasedNames::default())
            .is_err()
    );
    copy(&mirror, &store, 1 << 20);
    assert_eq!(calls(&store, "a", (0, 60)), 1);
    expire(&store, 25 * 60, u64::MAX);
    assert_eq!(disk.len_of(Path::new("/data/counts/counts.damaged")), None);
}

#[test]
fn a_record_that_was_damaged_at_its_source_leaves_a_gap_in_the_copy() {
    let (store, mirror) = (new_store(1), new_store(2));
    save(&store, "a", 10, &[10]);
    save(&mirror, "a", 11, &[]);
    let mut copied = store
        .records_after(&BTreeMap::new(), Begun::default(), 1 << 20)
        .unwrap();
    copied.pieces[0].bytes = copied.pieces[0].bytes.slice(1..);
    mirror
        .add_copied(2, copied, &mut Partial::default(), &ErasedNames::default())
        .unwrap();
    let gaps = &mirror.overview().origins[&2].gaps;
    assert!(
        matches!(gaps[..], [gap] if gap.from <= at(10) && at(11) <= gap.to),
        "{gaps:?}"
    );
}

#[test]
fn a_full_list_of_gaps_still_covers_each_of_them() {
    let gap = |number: u32| Gap {
        node: NodeId(u64::from(number % 3)),
        from: at(2 * number),
        to: at(2 * number + 1),
        cause: GapCause::Crashed,
    };
    let mut gaps = Vec::new();
    (0..200).for_each(|number| gap(number).add_to(&mut gaps));
    assert_eq!(
        (gaps.len(), gaps.last()),
        (crate::limits::MAX_COUNT_GAPS, Some(&gap(199)))
    );
    for one in (0..200).map(gap) {
        assert!(
            gaps.iter()
                .any(|it| it.node == one.node && it.from <= one.from && one.to <= it.to)
        );
    }
}

/// Returns a golden file. With `UPDATE_GOLDEN`, a missing one is written first.
fn golden(name: &str, record: &[u8]) -> Vec<u8> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(name);
    #[allow(clippy::disallowed_methods)] // asks for a new golden file
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !path.exists() {
        std::fs::write(&path, record).unwrap();
    }
    std::fs::read(path).unwrap()
}

#[test]
fn records_of_version_1_are_read_and_every_damaged_byte_is_noticed() {
    let store = new_store(1);
    let spans = [
        (5, "GET", 1_000),
        (5, "GET", 9_001),
        (5, "PUT é", 40_000_000),
    ];
    try_save(
        &store,
        "a",
        6,
        &spans.map(|(minute, name, nanos)| (minute, name.to_owned(), nanos)),
    )
    .unwrap();
    let copied = store
        .records_after(&BTreeMap::new(), Begun::default(), 1 << 20)
        .unwrap();
    let sheet = golden("counts-sheet-1.bin", &copied.pieces[0].bytes);
    let (mut rows, mut room) = (Vec::new(), CallCounts::default());
    SheetRows::decode(&sheet).unwrap().visit(|key, tally| {
        let (it, names) = (
            tally.read(&mut room)?,
            key.names.map(String::from_utf8_lossy),
        );
        let sums = (it.calls(), it.errors(), it.nanos(), it.window().0);
        rows.push(format!("{} {} {sums:?}", names.join("|"), key.flags));
        Some(())
    });
    assert_eq!(
        rows,
        [
            "shop|GET|1.0|(unknown) 2 (2, 1, 10001, 1)",
            "shop|PUT é|1.0|(unknown) 2 (1, 0, 40000000, 62)"
        ]
    );

    let mut header = store.overview().origins[&1].clone();
    let (node, cause) = (NodeId(4), GapCause::Removed);
    Gap {
        node,
        from: at(1),
        to: at(2),
        cause,
    }
    .add_to(&mut header.gaps);
    let origin = golden("counts-origin-1.bin", &header.encode());
    assert_eq!(Origin::decode(&origin), Some(header));

    for record in [sheet, origin] {
        for at in 0..record.len() {
            let mut damaged = record.clone();
            damaged[at] ^= 1;
            assert!(
                SheetRows::decode(&damaged).is_none() && Origin::decode(&damaged).is_none(),
                "{at}"
            );
        }
    }
}

#[test]
fn records_of_versions_2_and_3_are_read() {
    let (store, mut expected) = (new_store(1), CallCounts::default());
    let durations = [1, 180, 1_200].map(|minutes| minutes * 60 * 1_000_000_000);
    for nanos in durations {
        expected.record(nanos, false);
    }
    let spans = durations.map(|nanos| (5, "job".to_owned(), nanos));
    try_save(&store, "a", 6, &spans).unwrap();
    let copied = store
        .records_after(&BTreeMap::new(), Begun::default(), 1 << 20)
        .unwrap();
    for name in ["counts-sheet-2.bin", "counts-sheet-3.bin"] {
        let mut read = CallCounts::default();
        let rows = SheetRows::decode(&golden(name, &copied.pieces[0].bytes)).unwrap();
        rows.visit(|_, tally| tally.read(&mut read).map(drop))
            .unwrap();
        assert_eq!(read, expected, "{name}");
    }

    let mut header = store.overview().origins[&1].clone();
    header.gaps = Vec::from([GapCause::Disk, GapCause::Unread].map(|cause| Gap {
        node: NodeId(4),
        from: at(1),
        to: at(2),
        cause,
    }));
    let origins = ["counts-origin-2.bin", "counts-origin-3.bin"];
    let origins = origins.map(|name| golden(name, &header.encode()));
    assert_eq!(header.encode(), origins[1]);
    for origin in origins {
        assert_eq!(Origin::decode(&origin).as_ref(), Some(&header));
    }
}

#[test]
fn corrections_of_version_2_are_read() {
    let (store, mut table) = (new_store(1), CountTable::new(1, 1 << 20));
    let wrong = RowKey::of_edge([b"pay", b"", b"", b"eu"], EdgeKind::FromUnknown);
    let right = RowKey::of_edge([b"pay", b"shop", b"", b"eu"], EdgeKind::FromService);
    for (key, is_error) in [
        (wrong, false),
        (wrong.corrected(Correction::Withdrawn), false),
        (wrong.corrected(Correction::Failed), true),
        (right.corrected(Correction::Recounted), true),
    ] {
        table
            .of(&tenant("a"))
            .count((Subject::Edges, Minute(DAY)), key, 5, is_error);
    }
    let save = Save {
        counts: &table.take(),
        gaps: &[],
        at: at(1),
        boot: 1,
        closes: false,
    };
    store.save(save).unwrap();
    let copied = store
        .records_after(&BTreeMap::new(), Begun::default(), 1 << 20)
        .unwrap();
    let sheet = golden("counts-corrections-2.bin", &copied.pieces[0].bytes);

    let (mut sums, mut room) = (EdgeSums::new(&Default::default(), 1), CallCounts::default());
    let rows = SheetRows::decode(&sheet).unwrap();
    rows.visit(|key, tally| tally.read(&mut room).map(|it| sums.add(key, it)))
        .unwrap();
    let edges = sums.finish(None, Receipt::default()).edges;
    let edges = edges
        .iter()
        .map(|it| (&*it.from.name, it.tally.calls(), it.tally.errors()));
    assert_eq!(Vec::from_iter(edges), [("shop", 1, 1)]);
}

/// Two spans are counted. Returns their operations.
fn operations(store: &CountStore) -> Vec<String> {
    assert_eq!(sum(store, "a", (0, 60)).0.calls(), 2);
    let (from, to, step) = (Minute(DAY), Minute(DAY + 60), None);
    let (tenant, mut names) = (tenant("a"), Vec::new());
    let ids = store.plan(
        (&tenant, Subject::Spans),
        CountRange { from, to, step },
        Minute(0),
    );
    let mut visit = |_, rows: Option<&SheetRows>| {
        let add = |key: RowKey<'_>, _: StoredCallCounts<'_>| {
            names.push(String::from_utf8_lossy(key.names[1]).into_owned());
            Some(())
        };
        rows.unwrap().visit(add).unwrap();
    };
    store
        .read((&tenant, &ids.unwrap()), usize::MAX, &mut visit)
        .unwrap();
    names
}

/// Counts the operations `GET` and `secret`, and returns the names of an erasure of the second.
fn count_secret(store: &CountStore) -> ErasedNames {
    let spans = ["GET", "secret"].map(|operation| (1, operation.to_owned(), 5));
    try_save(store, "a", 2, &spans).unwrap();
    let (mut own, mut erased) = (NameUses::default(), ErasedNames::default());
    let names = ["shop", "secret", "1.0", ""].map(str::as_bytes);
    own.add_span(Minute(DAY + 1), [&[]; 3]);
    own.add_row(Subject::Spans, RowKey { names, flags: 2 }, 1);
    let mut counted = own.unused();
    store
        .visit_names(&tenant("a"), &erased, |subject, key, calls| {
            counted.add_to_listed(subject, key, calls)
        })
        .unwrap();
    erased.add(&tenant("a"), &own.judge(&counted, &[], 10).0);
    erased
}

#[test]
fn a_copy_brings_no_erased_name() {
    let (source, target) = (new_store(1), new_store(2));
    let erased = count_secret(&source);
    let copied = source.records_after(&BTreeMap::new(), Begun::default(), 1 << 20);
    let added = target.add_copied(2, copied.unwrap(), &mut Partial::default(), &erased);
    added.unwrap();
    assert_eq!(operations(&target), ["(other)", "GET"]);
}

/// The source rewrote a large sheet between two of its pieces, and the copy was damaged.
#[test]
fn a_copy_that_an_erasure_interrupts_is_whole() {
    for parts in 0..12 {
        let (source, target) = (new_store(1), new_store(2));
        let (erased, mut partial) = (count_secret(&source), Partial::default());
        let mut copy_part = || {
            let known = &target.overview().revisions;
            let copied = source.records_after(known, partial.begun(), 80).unwrap();
            let has_more = copied.has_more;
            target.add_copied(2, copied, &mut partial, &erased).unwrap();
            has_more
        };
        for _ in 0..parts {
            copy_part();
        }
        source.erase(&erased).unwrap();
        while copy_part() {}
        assert_eq!(operations(&target), ["(other)", "GET"], "after {parts}");
    }
}

#[test]
fn a_power_loss_during_an_erasure_leaves_the_old_counts_or_the_new_counts() {
    for steps in 0.. {
        let disk = SimulatedDisk::new(steps);
        let store = open(&disk, 1);
        let (erased, revisions) = (count_secret(&store), store.overview().revisions.clone());
        disk.fail_power_after(steps);
        let is_done = store.erase(&erased).is_ok();
        disk.power_loss();
        drop(store);
        let store = open(&disk, 1);
        assert_eq!(store.overview().revisions, revisions);
        if is_done {
            return assert_eq!(operations(&store), ["(other)", "GET"]);
        }
        store.erase(&erased).unwrap();
        assert_eq!(operations(&store), ["(other)", "GET"], "after {steps}");
    }
}
