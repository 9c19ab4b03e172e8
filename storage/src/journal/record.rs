//! Names for the records and frames of the journal.

use spandrel_model::ids::{Lsn, ShardId, Term, UnixNanos};
use spandrel_model::verdict::VerdictRecord;

/// The content of a record. The numbers are stored on disk: never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum RecordKind {
    /// Spans of one tenant that arrived together.
    Spans = 1,
    /// Verdicts.
    Verdicts = 2,
    /// Reserved: a columnar page.
    Page = 3,
    /// Repeated spans that the shard already has, for a replica that is joining it.
    RepeatedSpans = 4,
    /// Repeated verdicts that the shard already has, for a replica that is joining it.
    RepeatedVerdicts = 5,
}

impl RecordKind {
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Spans,
            2 => Self::Verdicts,
            3 => Self::Page,
            4 => Self::RepeatedSpans,
            5 => Self::RepeatedVerdicts,
            _ => return None,
        })
    }

    /// True for verdicts, new or repeated.
    #[must_use]
    pub fn is_verdicts(self) -> bool {
        matches!(self, Self::Verdicts | Self::RepeatedVerdicts)
    }

    /// True for spans, new or repeated.
    #[must_use]
    pub fn is_spans(self) -> bool {
        matches!(self, Self::Spans | Self::RepeatedSpans)
    }

    /// Whether a verdict in such a record may follow another one about its trace.
    #[must_use]
    pub fn may_replace(self, verdict: &VerdictRecord) -> bool {
        self == Self::RepeatedVerdicts || verdict.trigger.follows_drop()
    }

    /// The bit of this kind in a frame's set of kinds: spans, verdicts or pages.
    pub(crate) fn bit(self) -> u8 {
        match self {
            Self::Spans | Self::RepeatedSpans => 1,
            Self::Verdicts | Self::RepeatedVerdicts => 1 << 1,
            Self::Page => 1 << 2,
        }
    }
}

/// Identifies a record: `(shard, lsn)` is the same on every replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordHead {
    /// The shard.
    pub shard: ShardId,
    /// The term of the primary that assigned the number.
    pub term: Term,
    /// Its number within the shard: dense, from 1.
    pub lsn: Lsn,
    /// The kind of its content.
    pub kind: RecordKind,
}

/// The sequence number of a frame on this node, ascending over all slices. It has no meaning on other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FrameId(pub u64);

/// Inherited frames have the highest bit set, and come first.
impl Ord for FrameId {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cast_signed().cmp(&other.0.cast_signed())
    }
}

impl PartialOrd for FrameId {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// The records of one shard in a frame, or in a slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LsnRange {
    /// The shard.
    pub shard: ShardId,
    /// Lowest number.
    pub first: Lsn,
    /// Highest number.
    pub last: Lsn,
}

impl LsnRange {
    /// Whether the range has this record.
    #[must_use]
    pub fn contains(&self, head: &RecordHead) -> bool {
        self.shard == head.shard && (self.first..=self.last).contains(&head.lsn)
    }
}

/// Facts about a slice of the journal, for trimming and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SliceInfo {
    /// Its id, ascending in time.
    pub id: u64,
    /// Bytes that its file takes on disk.
    pub allocated_bytes: u64,
    /// When its first frame was committed; `None` when it has no frame.
    pub first_commit: Option<UnixNanos>,
    /// When its last frame was committed.
    pub last_commit: Option<UnixNanos>,
    /// Number of frames.
    pub frames: u64,
    /// The records of each shard, ordered by shard.
    pub shards: Vec<LsnRange>,
    /// True when no more frames will be added.
    pub closed: bool,
}
