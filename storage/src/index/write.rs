//! Adds summaries to a bucket's index: writes new segments, marks replaced versions, merges small segments, and
//! writes the manifest last.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::added_keys::is_standard;
use spandrel_model::ids::{Bucket, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::TraceSummary;

use super::build::{Built, build, merge};
use super::error::{Fault, IndexError};
use super::limits::{
    FEW_UNLISTED, MAX_MERGE_BYTES, MAX_SMALL_SEGMENTS, MAX_UNLISTED_PERCENT,
    SMALL_SEGMENT_DOCUMENTS,
};
use super::manifest::{Manifest, SegmentEntry};
use super::segment::OpenSegment;
use super::store::{IndexStore, Writer};
use super::terms::TenantTerms;

/// The arguments of [`IndexStore::add`].
pub(super) struct Addition<'a> {
    pub(super) summaries: &'a [&'a TraceSummary],
    pub(super) indexed_keys: &'a [String],
    pub(super) up_to_sequence: u64,
}

impl IndexStore {
    /// Writes new segments and the manifest that lists them. `written` collects the numbers of new files, which the
    /// caller removes when this fails.
    pub(super) fn write(
        &self,
        writer: &mut Writer,
        mut manifest: Manifest,
        addition: &Addition<'_>,
        written: &mut Vec<u64>,
    ) -> Result<(), Fault> {
        let bucket = manifest.bucket;
        let before: BTreeSet<u64> = manifest.segments.iter().map(|s| s.number).collect();
        let fresh = self.supersede(&mut manifest, addition.summaries)?;
        let keys = segment_keys(addition.indexed_keys, &fresh);
        let mut rest = fresh.as_slice();
        while let (Some(first), Some(last)) = (rest.first(), rest.last()) {
            let at_most = rest.len().min(self.options.max_segment_documents.max(1));
            let chunk = rest.get(..at_most).unwrap_or(rest);
            let (built, taken) =
                build(&self.schema, chunk, &keys).map_err(IndexError::build(bucket))?;
            let coverage = Coverage {
                first_sequence: manifest.checkpoint + 1,
                last_sequence: addition.up_to_sequence,
                min_start: chunk.get(taken - 1).unwrap_or(last).start.0,
                max_start: first.start.0,
            };
            let entry = self.store(writer, bucket, &built, coverage, keys.clone(), written)?;
            manifest.segments.push(entry);
            rest = rest.get(taken..).unwrap_or_default();
        }
        self.merge_small(writer, &mut manifest, written)?;
        manifest.checkpoint = addition.up_to_sequence;
        let path = self.manifest_path(bucket);
        let stored = self.disk.write_atomically(&path, &manifest.encode());
        stored.map_err(IndexError::io("write", &path))?;
        let after: BTreeSet<u64> = manifest.segments.iter().map(|s| s.number).collect();
        self.manifests.lock().insert(bucket, Arc::new(manifest));
        let removed = before.iter().chain(written.iter()).copied();
        let removed = removed.filter(|number| !after.contains(number));
        if let Err(error) = self.remove_segments(bucket, removed) {
            // The addition is complete; left-over files are removed at the next start.
            tracing::warn!(%error, bucket = bucket.0, "merged segment not removed");
        }
        Ok(())
    }

    /// The newest version of each trace, if it is newer than the indexed one, ordered by start, newest first. Marks
    /// the replaced versions in the index.
    fn supersede<'a>(
        &self,
        manifest: &mut Manifest,
        summaries: &[&'a TraceSummary],
    ) -> Result<Vec<&'a TraceSummary>, Fault> {
        let mut newest: BTreeMap<(TraceId, &TenantId), &TraceSummary> = BTreeMap::new();
        for &summary in summaries {
            let known = newest
                .entry((summary.trace_id, &summary.tenant))
                .or_insert(summary);
            // The later one of two summaries for a fragment replaces the other.
            if known.fragment.age() <= summary.fragment.age() {
                *known = summary;
            }
        }
        // The map is ordered by trace id, and a stable sort preserves that among equal starts.
        let mut fresh: Vec<_> = newest.into_values().collect();
        fresh.sort_by_key(|summary| Reverse(summary.start));
        let mut by_id: HashMap<TraceId, Vec<&TraceSummary>, FixedState> = HashMap::default();
        for summary in &fresh {
            by_id.entry(summary.trace_id).or_default().push(summary);
        }
        let (times, mut outdated) = (covered_times(&fresh), BTreeSet::new());
        let bucket = manifest.bucket;
        for entry in &mut manifest.segments {
            let touching = times
                .iter()
                .filter(|(start, end)| start.0 <= entry.max_start && end.0 >= entry.min_start);
            let touching = Vec::from_iter(touching.copied());
            if !touching.is_empty() {
                let segment = self.segment(bucket, entry)?;
                let documents = touching
                    .into_iter()
                    .flat_map(|(start, end)| segment.starting_in(start, end));
                for document in documents {
                    for summary in by_id.get(&segment.trace_id(document)).into_iter().flatten() {
                        if !supersedes(summary, (&segment, document), &mut entry.stale)? {
                            outdated.insert((summary.trace_id, &summary.tenant));
                        }
                    }
                }
            }
        }
        fresh.retain(|summary| !outdated.contains(&(summary.trace_id, &summary.tenant)));
        Ok(fresh)
    }

    /// Merges the small segments when there are too many.
    fn merge_small(
        &self,
        writer: &mut Writer,
        manifest: &mut Manifest,
        written: &mut Vec<u64>,
    ) -> Result<(), Fault> {
        let bucket = manifest.bucket;
        let is_dead = |entry: &SegmentEntry| entry.stale.len() as u64 >= u64::from(entry.documents);
        manifest.segments.retain(|entry| !is_dead(entry));
        let small = |entry: &&SegmentEntry| entry.documents < SMALL_SEGMENT_DOCUMENTS;
        let mut chosen: Vec<SegmentEntry> =
            manifest.segments.iter().filter(small).cloned().collect();
        if chosen.len() <= MAX_SMALL_SEGMENTS {
            return Ok(());
        }
        chosen.sort_by_key(|entry| (entry.bytes, entry.number));
        let mut bytes = 0;
        chosen.retain(|entry| {
            bytes += entry.bytes;
            bytes <= MAX_MERGE_BYTES
        });
        let Some((first, others)) = chosen.split_first() else {
            return Ok(());
        };
        if others.is_empty() {
            return Ok(());
        }
        let mut coverage = Coverage::of(first);
        let mut keys = first.keys.clone();
        for other in others {
            coverage = coverage.and(Coverage::of(other));
            // A key that is not indexed in all parts cannot be used for the merged segment.
            keys.retain(|key| other.keys.binary_search(key).is_ok());
        }
        let mut open = Vec::with_capacity(chosen.len());
        for entry in &chosen {
            open.push(self.segment(bucket, entry)?);
        }
        let sources: Vec<(&OpenSegment, &[u32])> = open
            .iter()
            .zip(&chosen)
            .map(|(open, entry)| (&**open, entry.stale.as_slice()))
            .collect();
        let built = merge(&sources).map_err(IndexError::build(bucket))?;
        let merged = self.store(writer, bucket, &built, coverage, keys, written)?;
        let numbers: BTreeSet<u64> = chosen.iter().map(|entry| entry.number).collect();
        manifest
            .segments
            .retain(|entry| !numbers.contains(&entry.number));
        manifest.segments.push(merged);
        Ok(())
    }

    /// Writes the file of a segment durably, and returns its manifest entry.
    fn store(
        &self,
        writer: &mut Writer,
        bucket: Bucket,
        built: &Built,
        coverage: Coverage,
        keys: Vec<String>,
        written: &mut Vec<u64>,
    ) -> Result<SegmentEntry, Fault> {
        let number = writer.next_number;
        writer.next_number += 1;
        written.push(number);
        let path = self.segment_path(bucket, number);
        let stored = self.disk.write_atomically(&path, &built.blob);
        stored.map_err(IndexError::io("write", &path))?;
        Ok(SegmentEntry {
            number,
            first_sequence: coverage.first_sequence,
            last_sequence: coverage.last_sequence,
            documents: built.documents,
            bytes: built.blob.len() as u64,
            hash: built.hash,
            min_start: coverage.min_start,
            max_start: coverage.max_start,
            keys,
            stale: Vec::new(),
        })
    }
}

/// The wanted keys whose values nearly all summaries list, sorted. Searches trust the terms of a standard key, so all
/// must list that.
fn segment_keys(wanted: &[String], summaries: &[&TraceSummary]) -> Vec<String> {
    let most = FEW_UNLISTED.max(summaries.len() * MAX_UNLISTED_PERCENT / 100);
    let mut keys = wanted.to_vec();
    keys.sort_unstable();
    keys.dedup();
    keys.retain(|key| {
        let unlisted = summaries.iter().filter(|one| !one.lists(key));
        unlisted.count() <= if is_standard(key) { 0 } else { most }
    });
    keys
}

/// The sequence numbers and starts that a segment covers, both ends included.
#[derive(Clone, Copy)]
struct Coverage {
    first_sequence: u64,
    last_sequence: u64,
    min_start: u64,
    max_start: u64,
}

impl Coverage {
    fn of(entry: &SegmentEntry) -> Self {
        Self {
            first_sequence: entry.first_sequence,
            last_sequence: entry.last_sequence,
            min_start: entry.min_start,
            max_start: entry.max_start,
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            first_sequence: self.first_sequence.min(other.first_sequence),
            last_sequence: self.last_sequence.max(other.last_sequence),
            min_start: self.min_start.min(other.min_start),
            max_start: self.max_start.max(other.max_start),
        }
    }
}

/// The periods in which one of the traces runs, and so an earlier version of it may start. The summaries come newest first.
fn covered_times(summaries: &[&TraceSummary]) -> Vec<(UnixNanos, UnixNanos)> {
    let mut times: Vec<(UnixNanos, UnixNanos)> = Vec::new();
    for summary in summaries.iter().rev() {
        match times.last_mut().filter(|(_, end)| summary.start <= *end) {
            Some((_, end)) => *end = summary.end.max(*end),
            None => times.push((summary.start, summary.end.max(summary.start))),
        }
    }
    times
}

/// Makes a document with the id of a summary stale, if it is an older version. Returns false if it is a newer one.
fn supersedes(
    summary: &TraceSummary,
    (segment, document): (&OpenSegment, u32),
    stale: &mut Vec<u32>,
) -> Result<bool, Fault> {
    if segment.holds(document, TenantTerms::of(&summary.tenant).document())?
        && let Err(place) = stale.binary_search(&document)
    {
        if segment.fragment(document).age() > summary.fragment.age() {
            return Ok(false);
        }
        stale.insert(place, document);
    }
    Ok(true)
}
