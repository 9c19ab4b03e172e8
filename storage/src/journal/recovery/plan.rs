//! Decides which of the frames found in a slice file belong to the journal, and what is missing between them.
//!
//! Sequences and record numbers of a failed commit are used again, so its frames may still lie in the file. They are
//! recognised by four rules: of one sequence the highest boot wins, a frame must match its checksum, boots never
//! descend with the sequence, and the numbers of each shard ascend.
//!
//! A sequence missing between frames, or before the next slice, becomes a lost frame. Record numbers missing between
//! two frames are noted at the first lost frame that may have held them. A recovered frame gets the latest receipt
//! time of its spans as commit time, or that of the frame before it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use spandrel_model::ids::{Lsn, ShardId, UnixNanos};

use super::salvage::Scan;
use crate::disk::DiskFile;
use crate::journal::frame::Frame;
use crate::journal::record::LsnRange;
use crate::journal::slice::rows::FrameRow;

/// The numbers known up to a position in the journal.
#[derive(Debug, Default, Clone)]
pub(crate) struct Known {
    /// Highest record number of each shard.
    pub(crate) lsns: BTreeMap<ShardId, Lsn>,
    /// The last frame; `None` when it is unknown.
    pub(crate) last_sequence: Option<u64>,
    pub(crate) last_commit: Option<UnixNanos>,
}

/// The first frames after the slice being recovered.
#[derive(Debug)]
pub(crate) struct FollowingFrames {
    pub(crate) first_sequence: u64,
    pub(crate) carried: BTreeMap<ShardId, Lsn>,
    /// True when no other slice was in between, so that all missing frames up to there belong to this slice.
    pub(crate) adjacent: bool,
}

/// A gapless sequence of frames to store: those that were found, and for each other one a row that describes the
/// loss.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) frames: Vec<Planned>,
}

/// A frame of the plan.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) sequence: u64,
    /// False when the frame is lost; `row` then lists the lost records.
    pub(crate) found: bool,
    pub(crate) row: FrameRow,
}

impl Known {
    /// Raises the highest numbers.
    pub(crate) fn raise(&mut self, lsns: impl Iterator<Item = (ShardId, Lsn)>) {
        for (shard, lsn) in lsns {
            let last = self.lsns.entry(shard).or_default();
            *last = lsn.max(*last);
        }
    }

    fn last(&self, shard: ShardId) -> Lsn {
        self.lsns.get(&shard).copied().unwrap_or_default()
    }

    /// The record numbers missing between the known ones and `carried`.
    pub(crate) fn gaps(&self, carried: &BTreeMap<ShardId, Lsn>) -> Vec<LsnRange> {
        let gap = |(shard, last): (&ShardId, &Lsn)| gap(*shard, self.last(*shard), last.next());
        carried.iter().filter_map(gap).collect()
    }
}

/// The record numbers missing between two records.
fn gap(shard: ShardId, before: Lsn, next: Lsn) -> Option<LsnRange> {
    let last = Lsn(next.0.saturating_sub(1));
    (before < last && !next.can_follow(before)).then(|| LsnRange {
        shard,
        first: before.next(),
        last,
    })
}

/// A frame that was found intact.
struct Intact {
    ranges: Vec<LsnRange>,
    kinds: u8,
    bytes: u64,
    received_at: Option<UnixNanos>,
}

fn read_intact(scan: &Scan, sequence: u64, file: &dyn DiskFile) -> io::Result<Option<Intact>> {
    let bytes = match scan.get(sequence) {
        Some(found) => found.read(file)?,
        None => None,
    };
    let frame = bytes.as_ref().map(|bytes| (bytes, Frame::decode(bytes)));
    let Some((bytes, Ok(frame))) = frame else {
        return Ok(None);
    };
    let records = 0..frame.records().len();
    Ok(Some(Intact {
        ranges: frame.ranges(),
        kinds: frame.kinds(),
        bytes: bytes.len() as u64,
        received_at: records.filter_map(|record| frame.received_at(record)).max(),
    }))
}

impl Plan {
    /// The frames directly after the last one that the slice's directory lists, up to the first gap. Their commit was
    /// durable but its tree pages are damaged, or it was never acknowledged. The latter is harmless, because
    /// duplicates are recognised.
    pub(crate) fn of_tail(
        scan: &Scan,
        file: &dyn DiskFile,
        known: &Known,
        now: UnixNanos,
    ) -> io::Result<Self> {
        let mut builder = PlanBuilder::new(known, now);
        let mut boot = scan.highest_boot_before();
        let first = scan.sequences().next().map(|(sequence, _)| sequence);
        let Some(mut next) = known.last_sequence.map(|last| last + 1).or(first) else {
            return Ok(Self::default());
        };
        while let Some(found) = scan.get(next).filter(|found| found.boot >= boot) {
            let Some(intact) = read_intact(scan, next, file)? else {
                break;
            };
            if !builder.continues_exactly(&intact.ranges) {
                break;
            }
            boot = found.boot;
            builder.add(next, intact);
            next += 1;
        }
        Ok(builder.plan)
    }

    /// All frames between the known ones before and after a damaged slice.
    pub(crate) fn of_all(
        scan: &Scan,
        file: &dyn DiskFile,
        known: &Known,
        after: Option<&FollowingFrames>,
        now: UnixNanos,
    ) -> io::Result<Self> {
        let mut builder = PlanBuilder::new(known, now);
        let mut next = known.last_sequence.map(|last| last + 1);
        let mut boot = scan.highest_boot_before();
        let end = after.map_or(u64::MAX, |after| after.first_sequence);
        let mut damaged_end = 0;
        for (sequence, found) in scan.sequences() {
            if sequence < next.unwrap_or_default() || sequence >= end || found.boot < boot {
                continue;
            }
            match read_intact(scan, sequence, file)? {
                Some(intact) if builder.is_newer(&intact.ranges) => {
                    builder.lose(next.unwrap_or(sequence)..sequence);
                    boot = found.boot;
                    builder.add(sequence, intact);
                    next = Some(sequence + 1);
                }
                Some(_) => {} // from a failed commit whose numbers were used again
                None => {
                    next.get_or_insert(sequence);
                    damaged_end = sequence + 1;
                }
            }
        }
        let adjacent = after.filter(|after| after.adjacent);
        // Damaged frames after the last intact one are known only by their sequence numbers.
        let end = adjacent.map_or(damaged_end, |after| after.first_sequence);
        if let Some(next) = next.filter(|next| *next < end) {
            builder.lose(next..end);
        }
        if let Some(after) = adjacent {
            builder.note_gaps_before(&after.carried);
        }
        Ok(builder.plan)
    }

    /// True when no frame was found.
    pub(crate) fn finds_nothing(&self) -> bool {
        !self.frames.iter().any(|frame| frame.found)
    }
}

/// Adds frames to a plan in order.
struct PlanBuilder {
    plan: Plan,
    known: Known,
    /// True when the numbers before the plan are unknown.
    starts_anywhere: bool,
    /// Index in the plan of the last frame with records of each shard.
    seen: BTreeMap<ShardId, usize>,
    now: UnixNanos,
}

impl PlanBuilder {
    fn new(known: &Known, now: UnixNanos) -> Self {
        Self {
            plan: Plan::default(),
            starts_anywhere: known.lsns.is_empty() && known.last_sequence.is_none(),
            known: known.clone(),
            seen: BTreeMap::new(),
            now,
        }
    }

    fn continues_exactly(&self, ranges: &[LsnRange]) -> bool {
        let mut ranges = ranges.iter();
        ranges.all(|range| match self.known.lsns.get(&range.shard) {
            Some(last) => range.first.can_follow(*last),
            None => self.starts_anywhere || range.first.can_follow(Lsn(0)),
        })
    }

    fn is_newer(&self, ranges: &[LsnRange]) -> bool {
        let mut ranges = ranges.iter();
        ranges.all(|range| self.known.last(range.shard) < range.first)
    }

    fn add(&mut self, sequence: u64, intact: Intact) {
        // Spans have a time of receipt; a frame with verdicts alone gets the time of the frame before it.
        let earlier = self.known.last_commit;
        let committed_at = intact.received_at.max(earlier).unwrap_or(self.now);
        self.known.last_commit = Some(committed_at);
        for range in &intact.ranges {
            self.note_gap(range.shard, range.first);
            self.seen.insert(range.shard, self.plan.frames.len());
        }
        let lasts = intact.ranges.iter().map(|range| (range.shard, range.last));
        self.known.raise(lasts);
        self.plan.frames.push(Planned {
            sequence,
            found: true,
            row: FrameRow {
                committed_at,
                kinds: intact.kinds,
                bytes: intact.bytes,
                ranges: intact.ranges,
            },
        });
    }

    fn lose(&mut self, sequences: Range<u64>) {
        let committed_at = self.known.last_commit.unwrap_or(self.now);
        let lost = sequences.map(|sequence| Planned {
            sequence,
            found: false,
            row: FrameRow {
                committed_at,
                kinds: 0,
                bytes: 0,
                ranges: Vec::new(),
            },
        });
        self.plan.frames.extend(lost);
    }

    /// Notes the records missing between the plan and the frames after it.
    fn note_gaps_before(&mut self, carried: &BTreeMap<ShardId, Lsn>) {
        for (shard, last) in carried {
            self.note_gap(*shard, last.next());
        }
    }

    /// Adds the records missing before `next` to the first lost frame that can have contained them.
    fn note_gap(&mut self, shard: ShardId, next: Lsn) {
        if self.starts_anywhere && !self.known.lsns.contains_key(&shard) {
            return;
        }
        let Some(gap) = gap(shard, self.known.last(shard), next) else {
            return;
        };
        let from = self.seen.get(&shard).copied().unwrap_or_default();
        let mut behind = self.plan.frames.iter_mut().skip(from);
        if let Some(lost) = behind.find(|frame| !frame.found) {
            lost.row.ranges.push(gap);
        }
    }
}
