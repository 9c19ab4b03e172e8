#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation
)]

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, ShardId, TraceId, UnixNanos};

use super::archive_test::{Hot, Objects, read};
use super::head::{HeadFields, Piece, PlacedRun};
use super::limits::HEAD_CACHE_BYTES;
use super::{Catalogue, Head, Manifest, Part, names};
use crate::block::Tally;
use crate::block::block_test::{tenant, trace};
use crate::disk::{Disk, SimulatedDisk};
use crate::values::{IdRunBuilder, ValueHasher};

const DIR: &str = "/data/cold";
/// The traces of a generated part: 4,000 spans at 11 a trace.
const PART_TRACES: u64 = 360;
/// Hours of three weeks.
const BUCKETS: [u32; 5] = [5, 6, 200, 201, 400];

pub(super) fn catalogue(disk: &SimulatedDisk) -> Catalogue {
    let catalogue = Catalogue::new(Arc::new(disk.clone()), Path::new(DIR), HEAD_CACHE_BYTES);
    catalogue.open().unwrap();
    catalogue
}

fn download_heads(catalogue: &Catalogue, objects: &Objects, manifest: &Manifest) {
    for entry in manifest
        .archives()
        .filter(|entry| !catalogue.has_head(&entry.id).unwrap())
    {
        let bytes = &objects[&names::head(&entry.id)];
        let head = Head::decode(bytes).unwrap();
        let groups = head.id_groups(0, u64::MAX).unwrap().unwrap();
        let pieces = read(objects, &groups.request).unwrap();
        catalogue.add_ids(&head, (0, &pieces), Some(bytes)).unwrap();
    }
}

pub(super) fn download(catalogue: &Catalogue, objects: &Objects, manifest: &Manifest) {
    download_heads(catalogue, objects, manifest);
    catalogue
        .set_hour(manifest.bucket, Some((1, manifest)))
        .unwrap();
}

/// The buckets and parts of a trace.
pub(super) fn locate(catalogue: &Catalogue, name: &str, number: u64) -> Vec<(u32, Vec<usize>)> {
    let wanted = [(ShardId(number as u16 % 8), trace(number))];
    let found = catalogue.locate_all(&tenant(name), &wanted, Bucket(0)..Bucket(u32::MAX));
    let found = found.unwrap().concat().into_iter();
    found
        .map(|(head, parts)| (head.entry.id.bucket.0, parts))
        .collect()
}

fn update(catalogue: &Catalogue) {
    while catalogue.update_directory().unwrap() {}
}

/// In each hour tenant `a` has 20 traces from 100 times its number on, and `b` has the trace 7.
fn hours() -> (Objects, Vec<Manifest>) {
    let (hot, mut objects) = (Hot::new(1), Objects::new());
    let manifests = BUCKETS.map(|bucket| {
        let (first, mut manifest) = (100 * u64::from(bucket), Manifest::empty(Bucket(bucket)));
        hot.store(bucket, "a", first..first + 20);
        hot.store(bucket, "b", 7..8);
        for name in ["a", "b"] {
            manifest.add(hot.archive(bucket, name, &mut objects).entry);
        }
        manifest
    });
    (objects, manifests.into())
}

fn check_all(catalogue: &Catalogue) {
    for bucket in BUCKETS {
        let number = 100 * u64::from(bucket) + 13;
        assert_eq!(locate(catalogue, "a", number), [(bucket, vec![1])]);
        assert_eq!(locate(catalogue, "b", number), []);
    }
    assert_eq!(
        locate(catalogue, "b", 7),
        BUCKETS.map(|bucket| (bucket, vec![0]))
    );
    assert_eq!(locate(catalogue, "a", 7), []);
}

#[test]
fn traces_are_found_whether_or_not_the_directory_has_caught_up() {
    let ((objects, manifests), disk) = (hours(), SimulatedDisk::new(1));
    let first = catalogue(&disk);
    for (manifest, number) in manifests.iter().zip(0..) {
        download(&first, &objects, manifest);
        if number < 3 {
            update(&first);
        }
    }
    check_all(&first);
    update(&first);
    check_all(&first);
    assert_eq!(
        first.tenants().unwrap(),
        ["a", "b"].map(|name| (tenant(name), Bucket(5)))
    );
    assert_eq!(
        first.manifest(Bucket(200)).unwrap(),
        Some((1, manifests[2].clone()))
    );

    drop(first);
    let second = catalogue(&disk);
    assert_eq!(second.hours().len(), BUCKETS.len());
    check_all(&second);
    update(&second);
    check_all(&second);
}

#[test]
fn an_archive_is_unknown_until_its_head_is_there_and_gone_with_its_hour() {
    let (objects, manifests) = hours();
    let (disk, manifest) = (SimulatedDisk::new(1), &manifests[0]);
    // A start removes the heads whose hour never followed.
    download_heads(&catalogue(&disk), &objects, manifest);
    let catalogue = catalogue(&disk);
    catalogue.set_hour(Bucket(5), Some((1, manifest))).unwrap();
    let lacking = catalogue.lacking(Some(&tenant("a"))).unwrap();
    assert_eq!(lacking, [manifest.of(&tenant("a"))[0].id.clone()]);

    download_heads(&catalogue, &objects, manifest);
    update(&catalogue);
    assert_eq!(catalogue.lacking(None).unwrap(), []);
    assert_eq!(locate(&catalogue, "a", 513), [(5, vec![1])]);

    let mut without = manifest.clone();
    without.tenants.remove(&tenant("a"));
    catalogue.set_hour(Bucket(5), Some((2, &without))).unwrap();
    assert_eq!(locate(&catalogue, "a", 513), []);
    assert_eq!(locate(&catalogue, "b", 7).len(), 1);
    catalogue.set_hour(Bucket(5), None).unwrap();
    update(&catalogue);
    assert_eq!(locate(&catalogue, "b", 7), []);
    assert_eq!(catalogue.tenants().unwrap(), []);
    assert_eq!(id_file_bytes(&disk), 0);
}

#[test]
fn a_damaged_catalogue_begins_again_without_its_old_directory() {
    let ((objects, manifests), disk) = (hours(), SimulatedDisk::new(1));
    let first = catalogue(&disk);
    for manifest in &manifests {
        download(&first, &objects, manifest);
        update(&first);
    }
    drop(first);
    let file = disk.open(Path::new("/data/cold/catalogue-2.redb")).unwrap();
    file.write(0, &[0x55; 4_096]).unwrap();
    drop(file);

    let second = catalogue(&disk);
    assert!(second.hours().is_empty());
    for manifest in manifests.iter().rev() {
        download(&second, &objects, manifest);
        update(&second);
    }
    check_all(&second);
}

#[test]
fn a_damaged_or_missing_file_of_ids_never_hides_a_trace() {
    let (objects, manifests) = hours();
    for is_missing in [false, true] {
        let disk = SimulatedDisk::new(1);
        let first = catalogue(&disk);
        download(&first, &objects, &manifests[0]);
        update(&first);
        let file = disk.list(&Path::new(DIR).join("ids-2")).unwrap().remove(0);
        if is_missing {
            disk.remove(&file).unwrap();
        } else {
            assert!(disk.flip(&file, 30, 1));
            let wanted = [(ShardId(7), trace(7))];
            assert!(
                first
                    .locate_all(&tenant("b"), &wanted, Bucket(0)..Bucket(9))
                    .is_err()
            );
        }
        drop(first);
        assert!(catalogue(&disk).hours().is_empty());
    }
}

fn id_file_bytes(disk: &SimulatedDisk) -> u64 {
    let files = disk.list(&Path::new(DIR).join("ids-2")).unwrap();
    files.iter().map(|file| disk.len_of(file).unwrap()).sum()
}

/// Downloads an hour with an archive of tenant `a` that has nothing but the ids of these parts. The part `n` has the
/// traces from `n` times [`PART_TRACES`] on.
fn download_generated(catalogue: &Catalogue, bucket: u32, parts: Range<u64>) {
    let (hasher, mut ids) = (ValueHasher::new(&tenant("a")), IdRunBuilder::default());
    for part in parts.clone() {
        let traces = part * PART_TRACES..(part + 1) * PART_TRACES;
        let hashes = traces.map(|number| hasher.link(&trace(number).0));
        ids.add(part + 1, hashes.collect()).unwrap();
    }
    let (mut run, mut body) = (ids.finish().unwrap(), Vec::new());
    while let Some(group) = run.next_group().unwrap() {
        body.extend(group);
    }
    let part = |part| Part {
        page_number: part + 1,
        page: Piece::default(),
        summaries: Piece::default(),
        spans: 1,
        raw_bytes: 1,
        span_starts: UnixNanos(0)..=UnixNanos(0),
        trace_starts: UnixNanos(0)..=UnixNanos(0),
        latest_end: UnixNanos(0),
        longest_nanos: 0,
        has_errors: false,
    };
    let tally = Tally {
        spans: 1,
        hashes: 1,
    };
    let fields = HeadFields {
        tenant: tenant("a"),
        bucket: Bucket(bucket),
        source: 1,
        tallies: (0..8).map(|shard| (ShardId(shard), tally)).collect(),
        objects: vec![(1, body.len() as u64)],
        parts: parts.map(part).collect(),
        values: None,
        ids: PlacedRun {
            offset: 0,
            run: run.finish(),
        },
    };
    let (bytes, mut manifest) = (fields.encode(), Manifest::empty(Bucket(bucket)));
    let head = Head::decode(&bytes).unwrap();
    let objects = Objects::from([
        (head.objects().next().unwrap().name, body.into()),
        (names::head(&head.entry.id), bytes.into()),
    ]);
    manifest.add(head.entry);
    download(catalogue, &objects, &manifest);
}

/// Looks up a trace of each part of 24 generated hours, which must be found in the hours that are kept.
fn check_generated(catalogue: &Catalogue, parts: u64, kept: Range<u32>) {
    for part in 0..24 * parts {
        let (bucket, number) = (
            (part / parts) as u32,
            part * PART_TRACES + part % PART_TRACES,
        );
        let expected = kept
            .contains(&bucket)
            .then(|| (bucket, vec![(part % parts) as usize]));
        assert_eq!(locate(catalogue, "a", number), Vec::from_iter(expected));
        assert_eq!(locate(catalogue, "a", number + (1 << 40)), []);
    }
}

/// Format 1 had each id in its database, and again in a directory.
#[test]
fn an_id_takes_about_four_bytes_and_they_go_with_its_hour() {
    for parts in [10, 40] {
        let (disk, ids) = (SimulatedDisk::new(1), 24 * parts * PART_TRACES);
        let catalogue = catalogue(&disk);
        for hour in 0..24 {
            download_generated(&catalogue, hour as u32, hour * parts..(hour + 1) * parts);
        }
        let unmerged = catalogue.bytes();
        update(&catalogue);
        check_generated(&catalogue, parts, 0..24);
        let (files, all) = (id_file_bytes(&disk), catalogue.bytes());
        let figures =
            format!("{ids} ids: {unmerged} bytes unmerged, then {all} with {files} in files");
        assert!(
            2 * files < 9 * ids && all < files + (512 << 10),
            "{figures}"
        );

        for hour in 0..18 {
            catalogue.set_hour(Bucket(hour), None).unwrap();
        }
        update(&catalogue);
        check_generated(&catalogue, parts, 18..24);
        assert!(3 * id_file_bytes(&disk) < files);
    }
}

#[test]
fn archives_come_and_go_during_a_merge() {
    // They take two steps.
    let (catalogue, parts) = (catalogue(&SimulatedDisk::new(1)), 40);
    let add =
        |hour: u64| download_generated(&catalogue, hour as u32, hour * parts..(hour + 1) * parts);
    (0..23).for_each(add);
    assert!(catalogue.update_directory().unwrap());
    for hour in [0, 22] {
        catalogue.set_hour(Bucket(hour), None).unwrap();
    }
    (22..24).for_each(add);
    check_generated(&catalogue, parts, 1..24);
    update(&catalogue);
    check_generated(&catalogue, parts, 1..24);
}

fn golden_dir(format: u32) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/catalogue-{format}"))
}

/// Puts the files of a golden catalogue on a disk. They are compressed, and their names have `+` for `/`.
fn install(format: u32, disk: &SimulatedDisk) {
    for file in std::fs::read_dir(golden_dir(format)).unwrap() {
        let file = file.unwrap().path();
        let name = file.file_stem().unwrap().to_str().unwrap();
        let path = Path::new(DIR).join(name.replace('+', "/"));
        let bytes = zstd::decode_all(std::fs::File::open(&file).unwrap()).unwrap();
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        disk.write_atomically(&path, &bytes).unwrap();
    }
}

/// The golden catalogue of format 1: one hour with three archives, which have the trace ids 1 to 60.
fn check_golden(catalogue: &Catalogue) {
    let hours = catalogue.hours();
    let spans = hours.values().map(|hour| hour.totals.spans);
    assert_eq!(Vec::from_iter(spans), [60]);
    assert_eq!(catalogue.lacking(None).unwrap(), []);
    for number in 0..70_u128 {
        let id = TraceId(number.to_be_bytes());
        let keys = Vec::from_iter((0..64).map(|shard| (ShardId(shard), id)));
        let found = catalogue.locate_all(&tenant("default"), &keys, Bucket(0)..Bucket(u32::MAX));
        let mut found = found.unwrap().concat();
        found.dedup();
        assert_eq!(found.len(), usize::from((1..=60).contains(&number)));
    }
}

#[test]
fn the_catalogue_of_the_release_answers_without_a_store_wherever_its_upgrade_is_cut_off() {
    for operations in (1..).step_by(3) {
        let disk = SimulatedDisk::new(operations);
        install(1, &disk);
        disk.fail_power_after(operations);
        let first = Catalogue::new(Arc::new(disk.clone()), Path::new(DIR), HEAD_CACHE_BYTES);
        let has_ended = first.open().is_ok() && first.update_directory().is_ok();
        drop(first);
        disk.power_loss();

        let second = catalogue(&disk);
        check_golden(&second);
        update(&second);
        check_golden(&second);
        assert!(id_file_bytes(&disk) > 0);
        assert_eq!(disk.len_of(&Path::new(DIR).join("catalogue.redb")), None);
        if has_ended {
            break;
        }
    }
}

#[test]
fn the_second_format_is_read_and_gives_way_to_the_catalogue_of_a_rollback() {
    #[allow(clippy::disallowed_methods)] // asks for golden files that do not exist yet
    if std::env::var_os("UPDATE_GOLDEN").is_some() && std::fs::create_dir(golden_dir(2)).is_ok() {
        let disk = SimulatedDisk::new(1);
        install(1, &disk);
        update(&catalogue(&disk));
        for path in disk.paths() {
            let name = path.strip_prefix(DIR).unwrap().to_str().unwrap();
            let bytes = zstd::bulk::compress(&disk.read(&path).unwrap(), 19).unwrap();
            let name = format!("{}.zst", name.replace('/', "+"));
            std::fs::write(golden_dir(2).join(name), bytes).unwrap();
        }
    }
    let disk = SimulatedDisk::new(1);
    install(2, &disk);
    check_golden(&catalogue(&disk));
    assert!(id_file_bytes(&disk) > 0);

    install(1, &disk);
    check_golden(&catalogue(&disk));
    assert_eq!(id_file_bytes(&disk), 0);
}
