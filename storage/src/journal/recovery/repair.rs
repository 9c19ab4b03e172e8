//! Repairs slices at start: recovers frames that are in the file but not in its tree.
//!
//! One rotten byte in a page of the tree is enough for redb to refuse the file, or, after a crash, to fall back
//! silently to the commit before. The frames are still there, each with its own checksum.
//!
//! - A slice that redb refuses, or with an unreadable row in `meta`, `directory` or the frames with verdicts, is
//!   rebuilt from all pieces found in the file.
//! - A slice that is neither sealed nor closed properly is searched after it was opened. Frames directly behind the
//!   last known one are recovered while sequences and record numbers follow exactly. They may belong to a commit that
//!   was never acknowledged, which does no harm: duplicates are recognised.
//!
//! Damage in a frame of the newest commit looks like a commit torn by a crash, and is not reported.

use std::collections::BTreeMap;
use std::path::Path;

use spandrel_model::ids::{Lsn, ShardId, UnixNanos};

use super::plan::{FollowingFrames, Known, Plan, Planned};
use super::salvage::Scan;
use crate::disk::{Disk, DiskFile};
use crate::journal::error::{Corruption, JournalError};
use crate::journal::frame::Frame;
use crate::journal::frame::encoded::VerdictKey;
use crate::journal::record::FrameId;
use crate::journal::slice::piece::PieceSeal;
use crate::journal::slice::rows::FrameRow;
use crate::journal::slice::{NewFrame, Slice, SliceSettings};
use crate::journal::store::StoreError;
use crate::limits::SALVAGE_COMMIT_BYTES;

/// Suffix of a slice file that is being rebuilt; removed at start.
pub(crate) const BUILDING: &str = "salvaging";
/// Suffix of a rebuilt slice file that has yet to replace the damaged one.
pub(crate) const BUILT: &str = "salvaged";

/// The inputs of a repair.
pub(crate) struct Repair<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) settings: SliceSettings,
    /// The boot number of this process.
    pub(crate) boot: u64,
    pub(crate) now: UnixNanos,
}

/// A frame that is copied from the old place to the new one.
struct RecoveredFrame {
    row: FrameRow,
    bytes: Vec<u8>,
    verdict_keys: Vec<VerdictKey>,
}

impl Repair<'_> {
    /// Recovers frames that follow the last one in a slice's tree. `known` ends with that one. When `after` is given,
    /// all frames missing up to there are reported as lost.
    pub(crate) fn recover(
        &self,
        slice: &Slice,
        known: &Known,
        after: Option<&FollowingFrames>,
    ) -> Result<Vec<Corruption>, JournalError> {
        let file = self.disk.open(&slice.path);
        let file = file.map_err(JournalError::io("open a slice"))?;
        let from = known.last_sequence.map_or(0, |last| last + 1);
        let scan = Scan::of(file.as_ref(), slice.piece_seal, from);
        let scan = scan.map_err(JournalError::io("search a slice for frames"))?;
        let plan = match after {
            None => Plan::of_tail(&scan, file.as_ref(), known, self.now),
            Some(_) => Plan::of_all(&scan, file.as_ref(), known, after, self.now),
        };
        let plan = plan.map_err(JournalError::io("read frames of a slice"))?;
        if plan.frames.is_empty() {
            return Ok(Vec::new());
        }
        tracing::warn!(
            slice = slice.id,
            frames = plan.frames.iter().filter(|frame| frame.found).count(),
            "recovered frames after the last commit in the slice's tree"
        );
        // In a single commit, because it may overwrite the pages that contain these frames.
        self.store(slice, file.as_ref(), &scan, &plan, &known.lsns, usize::MAX)
            .map_err(|error| error.during("recover frames of a slice"))?;
        Ok(lost_frames(slice.id, &plan, "it is missing in the slice"))
    }

    /// Rebuilds a damaged slice from the frames found in its file, and sets the damaged file aside. `None` when the
    /// file has no frame.
    pub(crate) fn rebuild(
        &self,
        id: u64,
        path: &Path,
        reason: &str,
        known: &Known,
        after: Option<&FollowingFrames>,
    ) -> Result<(Option<Slice>, Vec<Corruption>), JournalError> {
        let file = self.disk.open(path);
        let file = file.map_err(JournalError::io("open a slice"))?;
        let seal = PieceSeal::new(self.settings.hash_seed);
        let scan = Scan::of(file.as_ref(), seal, 0);
        let scan = scan.map_err(JournalError::io("search a slice for frames"))?;
        let plan = Plan::of_all(&scan, file.as_ref(), known, after, self.now);
        let plan = plan.map_err(JournalError::io("read frames of a slice"))?;
        if plan.finds_nothing() {
            crate::journal::set_aside(self.disk, path)?;
            let whole = Corruption {
                slice: id,
                frame: None,
                lost: after
                    .map(|after| known.gaps(&after.carried))
                    .unwrap_or_default(),
                reason: reason.to_owned(),
            };
            return Ok((None, vec![whole]));
        }
        let rebuilt = self
            .build(id, path, file.as_ref(), &scan, &plan, known)
            .map_err(|error| error.during("rebuild a damaged slice"))?;
        drop(file);
        drop(rebuilt);
        replace_damaged(self.disk, path)?;
        tracing::warn!(
            slice = id,
            reason,
            frames = plan.frames.iter().filter(|frame| frame.found).count(),
            "rebuilt a damaged slice from its frames and set the damaged file aside"
        );
        let slice = Slice::open(self.disk, path, id, self.settings);
        let slice = slice.map_err(|error| error.during("open a rebuilt slice"))?;
        Ok((Some(slice), lost_frames(id, &plan, reason)))
    }

    fn build(
        &self,
        id: u64,
        path: &Path,
        file: &dyn DiskFile,
        scan: &Scan,
        plan: &Plan,
        known: &Known,
    ) -> Result<Slice, StoreError> {
        let created_at = plan.frames.first().map(|frame| frame.row.committed_at);
        let slice = Slice::create(
            self.disk,
            &path.with_extension(BUILDING),
            id,
            self.settings,
            created_at.unwrap_or(self.now),
        )?;
        let carried = carried(known, plan);
        self.store(&slice, file, scan, plan, &carried, SALVAGE_COMMIT_BYTES)?;
        Ok(slice)
    }

    /// Commits the frames of a plan in batches of about `batch_bytes`.
    fn store(
        &self,
        slice: &Slice,
        file: &dyn DiskFile,
        scan: &Scan,
        plan: &Plan,
        carried: &BTreeMap<ShardId, Lsn>,
        batch_bytes: usize,
    ) -> Result<(), StoreError> {
        let mut batch = Vec::new();
        let (mut first, mut bytes) = (0, 0);
        for planned in &plan.frames {
            let recovered = read(planned, file, scan)?;
            if batch.is_empty() {
                first = planned.sequence;
            }
            bytes += recovered.bytes.len();
            batch.push(recovered);
            if bytes >= batch_bytes {
                self.commit(slice, first, &batch, carried)?;
                batch.clear();
                bytes = 0;
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.commit(slice, first, &batch, carried)
    }

    fn commit(
        &self,
        slice: &Slice,
        first: u64,
        batch: &[RecoveredFrame],
        carried: &BTreeMap<ShardId, Lsn>,
    ) -> Result<(), StoreError> {
        let frames: Vec<NewFrame<'_>> = batch
            .iter()
            .map(|recovered| NewFrame {
                row: recovered.row.clone(),
                bytes: &recovered.bytes,
                verdict_keys: &recovered.verdict_keys,
            })
            .collect();
        slice.commit(first, &frames, carried, self.boot)
    }
}

fn read(planned: &Planned, file: &dyn DiskFile, scan: &Scan) -> Result<RecoveredFrame, StoreError> {
    let mut recovered = RecoveredFrame {
        row: planned.row.clone(),
        bytes: Vec::new(),
        verdict_keys: Vec::new(),
    };
    if planned.found {
        // The frame was read and checked a moment ago: if it differs, the disk is failing.
        let changed = || StoreError::Failed("a frame reads differently the second time".to_owned());
        let found = scan.get(planned.sequence).ok_or_else(changed)?;
        let bytes = found.read(file).map_err(redb::Error::Io)?;
        recovered.bytes = bytes.ok_or_else(changed)?;
        let frame = Frame::decode(&recovered.bytes).map_err(|_| changed())?;
        recovered.verdict_keys = frame.verdict_keys().map_err(|_| changed())?;
    }
    Ok(recovered)
}

/// The highest record numbers before the plan: the known ones, and for other shards the number before their first
/// record.
fn carried(known: &Known, plan: &Plan) -> BTreeMap<ShardId, Lsn> {
    let mut carried = known.lsns.clone();
    for range in plan.frames.iter().flat_map(|frame| &frame.row.ranges) {
        let before = Lsn(range.first.0.saturating_sub(1));
        carried.entry(range.shard).or_insert(before);
    }
    carried
}

fn lost_frames(slice: u64, plan: &Plan, reason: &str) -> Vec<Corruption> {
    let lost = plan.frames.iter().filter(|frame| !frame.found);
    let lost = lost.map(|frame| Corruption {
        slice,
        frame: Some(FrameId(frame.sequence)),
        lost: frame.row.ranges.clone(),
        reason: reason.to_owned(),
    });
    lost.collect()
}

/// Replaces the damaged file by the rebuilt one. Each step is durable before the next, so that after a crash
/// [`finish_replacement`] can tell how far it got.
fn replace_damaged(disk: &dyn Disk, path: &Path) -> Result<(), JournalError> {
    let built = path.with_extension(BUILT);
    crate::journal::rename(disk, &path.with_extension(BUILDING), &built)?;
    crate::journal::set_aside(disk, path)?;
    crate::journal::rename(disk, &built, path)
}

/// Completes a replacement that a crash interrupted. If the damaged file is gone, the rebuilt one takes its place;
/// otherwise it is removed and will be rebuilt. Returns whether the slice is in place.
pub(crate) fn finish_replacement(
    disk: &dyn Disk,
    built: &Path,
    path: &Path,
    damaged_exists: bool,
) -> Result<bool, JournalError> {
    if damaged_exists {
        let removed = disk.remove(built);
        removed.map_err(JournalError::io("remove an unfinished file"))?;
        return Ok(false);
    }
    crate::journal::rename(disk, built, path)?;
    Ok(true)
}
