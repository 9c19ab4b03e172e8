#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation
)]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::{Bucket, ShardId, TraceId};
use spandrel_model::query::Scope;
use spandrel_model::shard_set::ShardSet;

use super::{
    ArchiveEntry, ArchiveError, ArchiveSource, ArchiveWriter, Head, Manifest, Request, Vocabulary,
    names, shards_to_read,
};
use crate::block::block_test::{open, spans, summary, tenant, trace, write};
use crate::block::{BlockStore, Census, CensusTaker, FrozenBlock};
use crate::disk::SimulatedDisk;
use crate::page::PageReader;
use crate::values::{IndexPolicy, Lookup, ValueHasher, ValueIndex};

pub(super) type Objects = BTreeMap<String, Bytes>;

/// The blocks and the value index of a node.
pub(super) struct Hot {
    pub(super) blocks: Arc<BlockStore>,
    values: ValueIndex,
    node: u64,
}

impl Hot {
    pub(super) fn new(node: u64) -> Self {
        let disk = SimulatedDisk::new(node);
        Self {
            blocks: Arc::new(open(&disk, 1)),
            values: ValueIndex::open(Arc::new(disk), Path::new("/data/values")).unwrap(),
            node,
        }
    }

    /// Stores traces in pages of ten.
    pub(super) fn store(&self, bucket: u32, name: &str, traces: Range<u64>) {
        for first in traces.clone().step_by(10) {
            let page = first..traces.end.min(first + 10);
            self.blocks.commit(&write(bucket, name, page)).unwrap();
        }
    }

    fn index(&self, bucket: u32) {
        let block = self.blocks.block(Bucket(bucket)).unwrap().unwrap();
        let (bucket, id) = (block.bucket, block.block_id);
        let (after, keys) = (
            self.values.coverage(bucket, id).up_to,
            self.values.key_chooser(bucket, id),
        );
        let hashed = self.blocks.attribute_hashes(
            bucket,
            after,
            u64::MAX,
            &|_| IndexPolicy::default(),
            keys,
        );
        self.values.add(bucket, id, hashed.unwrap()).unwrap();
    }

    fn freeze(&self, bucket: u32) -> (Arc<ArchiveSource>, Census) {
        let block = self.blocks.block(Bucket(bucket)).unwrap().unwrap();
        let source = ArchiveSource {
            runs: self.values.hold(block.bucket, block.block_id),
            block: FrozenBlock::new(Arc::clone(&self.blocks), block.bucket).unwrap(),
            id: self.node,
        };
        let mut taker = CensusTaker::default();
        let census = std::iter::repeat_with(|| source.block.count(&mut taker).unwrap())
            .flatten()
            .next();
        (Arc::new(source), census.unwrap())
    }

    /// Archives all shards of a tenant.
    pub(super) fn archive(&self, bucket: u32, name: &str, objects: &mut Objects) -> Head {
        archive(&self.freeze(bucket), name, &ShardSet::all(8), objects)
    }
}

fn archive(
    (source, census): &(Arc<ArchiveSource>, Census),
    name: &str,
    shards: &ShardSet,
    objects: &mut Objects,
) -> Head {
    let mut tallies = census.tenants[&tenant(name)].clone();
    tallies.retain(|shard, _| shards.contains(*shard));
    let mut writer = ArchiveWriter::new(Arc::clone(source), (tenant(name), tallies), 500).unwrap();
    while let Some(object) = writer.next_object().unwrap() {
        assert!(names::is_content(&object.name, &object.bytes));
        objects.insert(object.name, object.bytes);
    }
    writer.head().cloned().unwrap()
}

pub(super) fn read(objects: &Objects, request: &Request) -> Option<Vec<Bytes>> {
    let range = request.range.start as usize..request.range.end as usize;
    request.split(objects[&request.object].slice(range))
}

/// The spans of each trace. It checks that each has its summary and a mark.
fn traces(head: &Head, objects: &Objects) -> BTreeMap<TraceId, Vec<Vec<u8>>> {
    let (mut traces, id) = (BTreeMap::<_, Vec<_>>::new(), &head.entry.id);
    for part in 0..head.parts.len() {
        let piece =
            |request: Result<Request, _>| read(objects, &request.unwrap()).unwrap().remove(0);
        let page = head
            .decode_page(&piece(head.page_request(part..=part, 0)))
            .unwrap();
        let summaries = head
            .decode_summaries(&piece(head.summaries_request(part..=part, 0)))
            .unwrap();
        let mut reader = PageReader::open(&page.bytes).unwrap();
        assert!(
            reader
                .marks()
                .unwrap()
                .unwrap()
                .iter()
                .all(|mark| mark.is_original)
        );
        assert_eq!(summaries.len(), page.fragments.len());
        for (fragment, its) in page.fragments.iter().zip(summaries) {
            let mut expected = summary(fragment.head.received_at.0, id.bucket.0, &id.tenant);
            // Only early archives have no vocabulary.
            expected.omits_nested = head.vocabulary_request().is_none();
            assert_eq!(its, expected);
            assert!(head.parts[part].trace_starts.contains(&its.start));
            let spans = traces.entry(fragment.head.trace_id).or_default();
            reader
                .visit_all(&[fragment], &mut |_, span| spans.push(span.span.to_vec()))
                .unwrap();
        }
    }
    traces
}

fn sent(numbers: impl Iterator<Item = u64>) -> BTreeMap<TraceId, Vec<Vec<u8>>> {
    numbers
        .map(|number| (trace(number), spans(number)))
        .collect()
}

fn parts_with(head: &Head, objects: &Objects, number: u64) -> Vec<usize> {
    let hasher = ValueHasher::new(&head.entry.id.tenant);
    let hash = hasher.wanted(Some("n"), &number.to_string()).unwrap();
    let lookup = Lookup::under_any_key(hasher, vec![vec![hash]]);
    let requests = head.value_requests(&lookup).unwrap().into_iter();
    let groups =
        requests.map(|(group, request)| (group, read(objects, &request).unwrap().remove(0)));
    head.parts_with(&lookup, &groups.collect()).unwrap()
}

#[test]
fn an_archive_has_the_spans_that_were_counted_and_none_of_another_tenant() {
    let (hot, mut objects) = (Hot::new(1), Objects::new());
    hot.store(5, "a", 0..50);
    hot.store(5, "..", 50..70);
    let frozen = hot.freeze(5);
    hot.store(5, "a", 70..80);
    hot.blocks.seal(Bucket(5)).unwrap();

    let head = archive(&frozen, "a", &ShardSet::all(8), &mut objects);
    assert_eq!(traces(&head, &objects), sent(0..50));
    assert!(head.objects().count() > 2);
    let bytes = objects.values().map(|bytes| bytes.len() as u64);
    assert_eq!(head.entry.bytes, bytes.sum::<u64>());
    let heads: Vec<_> = objects
        .keys()
        .filter_map(|name| names::archive_of_head(name))
        .collect();
    assert_eq!(heads, std::slice::from_ref(&head.entry.id));
    assert!(names::head(&heads[0]).starts_with("t=a/1970-01-01/5-"));

    let some = [ShardId(1), ShardId(2)].into_iter().collect();
    let head = archive(&frozen, "..", &some, &mut objects);
    assert_eq!(
        traces(&head, &objects),
        sent([50, 57, 58, 65, 66].into_iter())
    );
}

#[test]
fn the_value_run_names_the_parts_with_a_value_and_those_that_were_not_indexed() {
    let (hot, mut objects) = (Hot::new(1), Objects::new());
    hot.store(5, "a", 0..300);
    assert_eq!(
        parts_with(&hot.archive(5, "a", &mut objects), &objects, 7).len(),
        30
    );
    hot.store(5, "b", 300..400);
    hot.index(5);
    hot.store(5, "a", 400..410);

    let (head, mut in_vain) = (hot.archive(5, "a", &mut objects), 0);
    for number in 0..300 {
        let parts = parts_with(&head, &objects, number);
        assert!(
            parts.contains(&(number as usize / 10)) && parts.contains(&30),
            "{number}: {parts:?}"
        );
        in_vain += parts.len() - 2;
    }
    assert!(in_vain < 30, "{in_vain}");
}

#[test]
fn every_changed_byte_is_noticed() {
    let (hot, mut objects) = (Hot::new(1), Objects::new());
    hot.store(5, "a", 0..20);
    let head = hot.archive(5, "a", &mut objects);
    let mut requests = vec![head.id_groups(0, u64::MAX).unwrap().unwrap().request];
    requests.push(head.vocabulary_request().unwrap());
    for part in 0..head.parts.len() {
        requests.push(head.page_request(part..=part, 0).unwrap());
        requests.push(head.summaries_request(part..=part, 0).unwrap());
    }
    for (name, intact) in objects.clone() {
        for at in 0..intact.len() {
            let mut bytes = intact.to_vec();
            bytes[at] ^= 0x10;
            if name.ends_with(".head") {
                assert!(matches!(
                    Head::decode(&bytes),
                    Err(ArchiveError::Damaged(_))
                ));
                continue;
            }
            objects.insert(name.clone(), bytes.into());
            let failed = requests
                .iter()
                .filter(|request| read(&objects, request).is_none());
            assert_eq!(failed.count(), 1, "{name} at {at}");
        }
        objects.insert(name, intact);
    }
}

#[test]
fn a_shard_is_read_where_no_other_archive_contains_it() {
    let (first, second, mut objects) = (Hot::new(1), Hot::new(2), Objects::new());
    let mut archive = |hot: &Hot, traces| {
        hot.store(5, "a", traces);
        hot.archive(5, "a", &mut objects).entry
    };
    // The first block grows in shard 0. The second one has the spans that the first had before, and others in shard 1.
    let (early, late) = (archive(&first, 0..8), archive(&first, 8..9));
    let (same, other) = (archive(&second, 0..8), archive(&second, 9..10));
    let shards = |archives: &[&ArchiveEntry]| -> Vec<BTreeSet<u16>> {
        let archives: Vec<_> = archives.iter().copied().cloned().collect();
        let read = shards_to_read(&archives).into_iter();
        read.map(|shards| shards.iter().map(|shard| shard.0).collect())
            .collect()
    };
    let (none, all) = (BTreeSet::new(), BTreeSet::from_iter(0..8));
    assert_eq!(shards(&[&early, &late]), [none.clone(), all.clone()]);
    assert_eq!(shards(&[&late, &early]), [[0].into(), (1..8).collect()]);
    assert_eq!(shards(&[&early, &same]), [none.clone(), all.clone()]);
    assert_eq!(shards(&[&late, &other]), [[0, 1].into(), all.clone()]);
    assert_eq!(shards(&[&early, &other, &late]), [none, [1].into(), all]);

    let mut manifest = Manifest::empty(Bucket(5));
    [early, same.clone(), late.clone()]
        .into_iter()
        .for_each(|entry| manifest.add(entry));
    assert_eq!(manifest.of(&tenant("a")), [same, late]);
    assert_eq!(
        Manifest::decode(&manifest.encode(), Bucket(5)).unwrap(),
        manifest
    );
    assert!(Manifest::decode(&manifest.encode(), Bucket(6)).is_err());
}

/// Every later version must read these objects.
#[test]
fn the_first_format_is_read() {
    let head = read_golden(1);
    assert!(head.needs_check && head.vocabulary_request().is_none());
}

#[test]
fn the_second_format_is_read() {
    assert!(!read_golden(2).needs_check);
}

fn read_golden(format: u32) -> Head {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/archive-{format}"));
    #[allow(clippy::disallowed_methods)] // asks for golden files that do not exist yet
    if std::env::var_os("UPDATE_GOLDEN").is_some() && std::fs::create_dir(&dir).is_ok() {
        let (hot, mut objects, mut manifest) = (
            Hot::new(1),
            Objects::new(),
            Manifest::empty(Bucket(499_000)),
        );
        hot.store(499_000, "a", 0..30);
        hot.index(499_000);
        manifest.add(hot.archive(499_000, "a", &mut objects).entry);
        objects.insert("manifest".to_owned(), manifest.encode().into());
        for (name, bytes) in objects {
            std::fs::write(dir.join(names::file_name(&name)), bytes).unwrap();
        }
    }
    let file = |name: &str| Bytes::from(std::fs::read(dir.join(names::file_name(name))).unwrap());
    let manifest = Manifest::decode(&file("manifest"), Bucket(499_000)).unwrap();
    let entry = &manifest.of(&tenant("a"))[0];
    assert!(names::head(&entry.id).starts_with("t=a/2026-12-04/499000-"));
    let head = Head::decode(&file(&names::head(&entry.id))).unwrap();
    assert_eq!((&head.entry, manifest.totals().spans), (entry, 90));
    let objects = head
        .objects()
        .map(|object| (object.name.clone(), file(&object.name)));
    let mut objects: Objects = objects.collect();
    assert_eq!(traces(&head, &objects), sent(0..30));
    assert!(parts_with(&head, &objects, 25).contains(&2));
    assert_eq!(head.traces_of_parts(), 30);

    objects.insert(names::head(&entry.id), file(&names::head(&entry.id)));
    let catalogue = super::catalogue_test::catalogue(&SimulatedDisk::new(1));
    super::catalogue_test::download(&catalogue, &objects, &manifest);
    assert_eq!(
        super::catalogue_test::locate(&catalogue, "a", 25),
        [(499_000, vec![2])]
    );
    head
}

#[test]
fn an_archive_has_its_vocabulary() {
    let (hot, mut objects) = (Hot::new(1), Objects::new());
    hot.store(5, "a", 0..30);
    let head = hot.archive(5, "a", &mut objects);
    let piece = read(&objects, &head.vocabulary_request().unwrap())
        .unwrap()
        .remove(0);
    let vocabulary = Vocabulary::decode(&piece).unwrap();
    assert_eq!(vocabulary.parts, head.parts.len());
    assert_eq!(
        Vec::from_iter(vocabulary.keys().map(|(_, key)| key)),
        ["k", "l", "n", "service.name"]
    );
}

#[test]
fn the_first_format_of_vocabularies_is_read() {
    let stored = include_bytes!("../../tests/golden/vocabulary-1.bin");
    let vocabulary = Vocabulary::decode(stored).unwrap();
    let operations = vocabulary
        .operations()
        .map(|(service, name, kind)| (service, name, kind.as_str()));
    assert_eq!(Vec::from_iter(operations), [("shop", "GET /", "server")]);
    assert_eq!(
        Vec::from_iter(vocabulary.keys()),
        [(Scope::Event, "attempt"), (Scope::Resource, "service.name")]
    );
    assert_eq!(
        (vocabulary.parts, vocabulary.encode()),
        (3, stored.to_vec())
    );
}
