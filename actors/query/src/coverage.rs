//! What a read has left out, and why. A receipt is complete exactly if there is no gap.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::RowsError;
use spandrel_model::ids::{NodeId, ShardId, TraceId, UnixNanos};
use spandrel_model::search::{
    DROPS_HAVE_EXPIRED, MissingPart, Receipt, SPANS_ARE_UNCONFIRMED, SearchOrder,
};
use spandrel_model::shard_set::ShardSet;
use spandrel_storage::block::BlockError;

use crate::limits::MAX_LISTED_COLD_BYTES;

/// The starts of some spans or traces.
pub(crate) type Starts = RangeInclusive<UnixNanos>;

/// Ends the reason of a missing part that the cursor of a search for the slowest traces leads to. Its times cannot tell that.
pub const NEXT_PAGE_GOES_ON: &str = "; the next page goes on here";

/// The reason why an answer lacks something. The text is that of the missing part.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Gap {
    /// Unlike the others, this one makes the coordinator ask another holder.
    #[error("some records, pages or blocks cannot be read: run `spandrel node repair`")]
    Damaged,
    #[error("not inspected in time: allow more time, or ask for a shorter range")]
    Time,
    #[error("not inspected: there is no memory to read more; try later, or raise --memory")]
    Memory,
    #[error(
        "no memory to read the spans of some large traces at once, such as {0}: fetch them by id, or raise --memory if a later try fails too"
    )]
    TooLarge(TraceId),
    #[error(
        "not inspected: there is no memory for the spans of more results; \
             select fewer fields, or ask for fewer spans of each trace"
    )]
    Details,
    #[error("some traces that are not in a block were not inspected: this query reads about {} MiB of the journal at most", .0 >> 20)]
    JournalBytes(u64),
    #[error("old hours expired, moved or were rewritten during the query: repeat it")]
    Rewritten,
    #[error(
        "this node is still fetching the dropped traces of some shards from the other nodes: try later"
    )]
    EarlierDrops,
    /// The first spans of a trace were dropped and have left the journal, and later ones have not.
    #[error("{}", DROPS_HAVE_EXPIRED)]
    Expired,
    #[error("{}", SPANS_ARE_UNCONFIRMED)]
    Unconfirmed,
    #[error(
        "the other replicas have not confirmed the decision on some traces since this node started, so these may yet be dropped"
    )]
    ReplayedKeep,
    #[error(
        "some new spans may continue a trace on a node that has not answered, so a result may be only a part of its trace"
    )]
    Unchecked,
    #[error(
        "some traces have spans in hours that different nodes count, so their late spans may be missing or count twice"
    )]
    Divided,
    /// The coordinator takes it out of the receipt, and counts in another way.
    #[error(
        "some traces were counted by their archives, although a block of the same hour may have further spans of them"
    )]
    Unarchived,
    #[error(
        "hours moved to the cold tier during the query, so some of their spans may be missing or count twice: repeat the query"
    )]
    Moved,
    #[error(
        "not inspected: the query has reached its tenant's limit `cold_bytes` or `cold_requests`; \
         narrow its range, or lift the bound for these hours with `spandrel cold restore`"
    )]
    ArchiveBound,
    #[error("not inspected: a list reads at most {} MiB of pages in archives; narrow its range", MAX_LISTED_COLD_BYTES >> 20)]
    ListedBytes,
    #[error(
        "not inspected: the archives were not read in time; narrow the range, \
         or make these hours faster with `spandrel cold restore`"
    )]
    ArchiveTime,
    #[error(
        "this node is still looking for very late spans in the data of an older version, so a result may be only a part of its trace: try later"
    )]
    Unexamined,
    #[error(
        "an archive of an older version is not read until it is known to have no misfiled spans of another tenant: try later, or see `spandrel cold status`"
    )]
    Withheld,
    #[error("archives cannot be read: {0}")]
    Unreadable(String),
    #[error("this node has not downloaded the lists of these archives from the cold store yet")]
    Lagging,
    #[error(
        "other nodes have newer settings than this one, and may have moved hours to the cold tier that it does not know of"
    )]
    BehindCluster,
    #[error(
        "the cold store is ahead of this cluster, which does not know all its hours until `spandrel cold adopt` has ended"
    )]
    BehindStore,
    #[error("{0}{NEXT_PAGE_GOES_ON}")]
    AfterCursor(Box<Self>),
}

impl Gap {
    /// Whether reading on is useless. Otherwise other data may still be readable.
    pub(crate) fn ends_query(&self) -> bool {
        matches!(
            self,
            Self::Time | Self::Memory | Self::ArchiveBound | Self::ArchiveTime
        )
    }

    /// The gap at which a search has stopped.
    pub(crate) fn of_stop(self, order: SearchOrder, has_advanced: bool) -> Self {
        if order == SearchOrder::Slowest && has_advanced && self != Self::Damaged {
            Self::AfterCursor(Box::new(self))
        } else {
            self
        }
    }

    /// Logs an error of this node's disk.
    pub(crate) fn damaged(error: impl std::fmt::Display) -> Self {
        tracing::warn!(%error, "damaged data is left out of a query");
        Self::Damaged
    }

    /// A block that was removed meanwhile is no fault of the disk. Its gap only makes the query begin again.
    pub(crate) fn of_block(error: BlockError) -> Self {
        match error {
            BlockError::NoBlock { .. } => Self::Damaged,
            error => Self::damaged(error),
        }
    }

    pub(crate) fn unreadable(error: impl std::fmt::Display) -> Self {
        Self::Unreadable(error.to_string())
    }
}

/// Why a step of a query has not done its work.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The query goes on or ends with what it has, and its receipt says so.
    #[error(transparent)]
    Gap(#[from] Gap),
    #[error(transparent)]
    Fatal(#[from] PortError),
}

impl From<RowsError> for Fault {
    fn from(error: RowsError) -> Self {
        Gap::damaged(error).into()
    }
}

/// The gaps of one read, and the amount that it has inspected.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// The starts and the shards that each gap concerns; `None` for all shards.
    gaps: BTreeMap<Gap, (Starts, Option<ShardSet>)>,
    pub(crate) spans: u64,
    pub(crate) bytes: u64,
    /// Raw bytes of the journal frames that were read.
    pub(crate) frame_bytes: u64,
    /// As in a receipt.
    pub(crate) dropped_since: UnixNanos,
}

impl Coverage {
    /// The first gap of a kind stands for all of them, because people read the list.
    pub(crate) fn add(&mut self, gap: Gap, starts: Starts, shard: Option<ShardId>) {
        let kind = std::mem::discriminant(&gap);
        let first = self
            .gaps
            .keys()
            .find(|known| std::mem::discriminant(*known) == kind)
            .cloned();
        let known = self
            .gaps
            .entry(first.unwrap_or(gap))
            .or_insert((starts.clone(), Some(ShardSet::default())));
        known.0 = hull(known.0.clone(), starts);
        match (&mut known.1, shard) {
            (Some(shards), Some(shard)) => {
                shards.insert(shard);
            }
            (shards, _) => *shards = None,
        }
    }

    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.gaps.contains_key(&Gap::Damaged)
    }

    /// The answer of a node about a range.
    pub(crate) fn into_part<T>(self, value: T, node: NodeId, (from, to): Times) -> Part<T> {
        let mut part = Part::of(value, Receipt::empty(from, to));
        (part.receipt.inspected_spans, part.receipt.inspected_bytes) = (self.spans, self.bytes);
        part.receipt.dropped_since = self.dropped_since;
        for (gap, (starts, shards)) in self.gaps {
            let missing = MissingPart {
                shards: shards.iter().flat_map(ShardSet::iter).collect(),
                ..missing_part(
                    node,
                    (from.max(*starts.start()), to.min(starts.end().plus(1))),
                    &gap,
                )
            };
            match gap {
                Gap::Damaged => part.damage = Some(missing),
                _ => part.receipt.missing.push(missing),
            }
        }
        part
    }
}

/// One holder's answer, with what it has left out.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub(crate) struct Part<T> {
    pub(crate) value: T,
    pub(crate) receipt: Receipt,
    /// Data that the node holds but cannot read rightly. It is not in the receipt, because another holder may be asked.
    pub(crate) damage: Option<MissingPart>,
    /// Identifies the archives that the node knew.
    pub(crate) edition: u64,
}

impl<T> Part<T> {
    pub(crate) fn of(value: T, receipt: Receipt) -> Self {
        Self {
            value,
            receipt,
            damage: None,
            edition: 0,
        }
    }

    /// Returns its value, and the same part with another one.
    pub(crate) fn replace<U>(self, value: U) -> (T, Part<U>) {
        let Self {
            receipt,
            damage,
            edition,
            ..
        } = self;
        (
            self.value,
            Part {
                value,
                receipt,
                damage,
                edition,
            },
        )
    }

    pub(crate) fn with<U>(self, value: U) -> Part<U> {
        self.replace(value).1
    }
}

/// The range of a query; the end is exclusive.
pub(crate) type Times = (UnixNanos, UnixNanos);

/// The range of a query for a trace by its id.
pub(crate) const ALL_TIMES: Times = (UnixNanos(0), UnixNanos(u64::MAX));

/// A missing part that concerns all shards.
pub(crate) fn missing_part(
    node: NodeId,
    (from, to): Times,
    reason: impl std::fmt::Display,
) -> MissingPart {
    MissingPart {
        node,
        shards: Vec::new(),
        from,
        to,
        reason: reason.to_string(),
    }
}

/// A missing part of a trace in this shard.
pub(crate) fn missing_in(
    shard: ShardId,
    node: NodeId,
    reason: impl std::fmt::Display,
) -> MissingPart {
    MissingPart {
        shards: vec![shard],
        ..missing_part(node, ALL_TIMES, reason)
    }
}

/// Whether two ranges have a time in common.
pub(crate) fn overlap(a: &Starts, b: &Starts) -> bool {
    a.start() <= b.end() && b.start() <= a.end()
}

/// The smallest range that contains both.
pub(crate) fn hull(a: Starts, b: Starts) -> Starts {
    *a.start().min(b.start())..=*a.end().max(b.end())
}
