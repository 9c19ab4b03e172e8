//! The header of an origin: whose it is, how recent, and which of its counts are lost.

use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::{NewOrigin, migrate};
use crate::limits::MAX_COUNT_GAPS;
use crate::wire::Wire;

/// The first bytes of the record: its type, and the version of its format.
const TAG: [u8; 2] = [b'O', 3];
/// Smallest gap in bytes.
const MIN_GAP_BYTES: usize = 4;

/// The reason why counts may be lost. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum GapCause {
    /// The process ended without saving.
    Crashed = 0,
    /// The node stopped leading a shard before its records were committed.
    LostShard = 1,
    /// The counts could not be written, or were damaged.
    Disk = 2,
    /// The node ran a version that does not count.
    OldVersion = 3,
    /// The node was removed without a clean stop.
    Removed = 4,
    /// The node has counted late spans without the earlier ones of their traces.
    Unread = 5,
}

/// A period in which a node received spans whose counts may be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The node. It need not be that of the origin which has noted the gap.
    pub node: NodeId,
    /// The start.
    pub from: UnixNanos,
    /// The end.
    pub to: UnixNanos,
    /// The reason.
    pub cause: GapCause,
}

impl Gap {
    /// Adds it to a list, and joins it with gaps of the same node and cause: with those that it touches, and in a full
    /// list the two oldest. So a list may name too much, but never too little.
    pub fn add_to(self, gaps: &mut Vec<Self>) {
        let is_alike =
            |one: &Self, other: &Self| (one.node, one.cause) == (other.node, other.cause);
        let touches = |known: &&mut Self| {
            is_alike(known, &self) && known.from <= self.to && self.from <= known.to
        };
        if let Some(known) = gaps.iter_mut().find(touches) {
            return known.join(self);
        }
        gaps.push(self);
        if gaps.len() > MAX_COUNT_GAPS {
            let earlier = |at: usize| gaps[..at].iter().position(|it| is_alike(it, &gaps[at]));
            if let Some((first, second)) = (0..gaps.len()).find_map(|at| Some((earlier(at)?, at))) {
                let second = gaps.remove(second);
                gaps[first].join(second);
            }
        }
    }

    fn join(&mut self, other: Self) {
        (self.from, self.to) = (self.from.min(other.from), self.to.max(other.to));
    }
}

/// The header of an origin. Its times are by the clock of its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The node that writes it.
    pub node: NodeId,
    /// The time of its creation.
    pub began: UnixNanos,
    /// The node may have taken spans before that.
    pub has_past: bool,
    /// The sheets before this header have all counts up to this time, except those in `gaps`.
    pub saved_at: UnixNanos,
    /// The node has counted nothing since: it has stopped cleanly, or not started yet.
    pub is_closed: bool,
    /// The start of the node's process that has saved it; 0 before the first save.
    pub boot: u64,
    /// The losses that the node knows.
    pub gaps: Vec<Gap>,
}

impl Origin {
    pub(super) fn new(new: NewOrigin, now: UnixNanos) -> Self {
        Self {
            node: new.node,
            began: now,
            has_past: new.has_past,
            saved_at: now,
            is_closed: true,
            boot: 0,
            gaps: Vec::new(),
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = TAG.to_vec();
        out.push(u8::from(self.has_past) | u8::from(self.is_closed) << 1);
        for number in [
            self.node.0,
            self.began.0,
            self.saved_at.0,
            self.boot,
            self.gaps.len() as u64,
        ] {
            put_varint(&mut out, number);
        }
        for gap in &self.gaps {
            out.push(gap.cause as u8);
            for number in [gap.node.0, gap.from.0, gap.to.0] {
                put_varint(&mut out, number);
            }
        }
        out.extend_from_slice(&xxh3_64(&out).to_le_bytes());
        out
    }

    /// Decodes a record; `None` if it is no intact header.
    #[must_use]
    pub fn decode(record: &[u8]) -> Option<Self> {
        let (content, checksum) = record.split_last_chunk()?;
        let first_version = content.strip_prefix(&[TAG[0], migrate::VERSION]);
        let mut reader = Wire::new(first_version.or(content.strip_prefix(&TAG))?);
        if xxh3_64(content) != u64::from_le_bytes(*checksum) {
            return None;
        }
        let flags = reader.byte()?;
        let node = NodeId(reader.fitting_varint()?);
        let (began, saved_at) = (reader.fitting_varint()?, reader.fitting_varint()?);
        let boot = reader.fitting_varint()?;
        let gaps = (0..reader.count(MIN_GAP_BYTES)?).map(|_| read_gap(&mut reader));
        let mut gaps: Vec<Gap> = gaps.collect::<Option<_>>()?;
        if first_version.is_some() {
            for place in migrate::added_numbers(&mut reader)? {
                gaps.get_mut(usize::try_from(place).ok()?)?.cause = GapCause::Unread;
            }
        }
        Some(Self {
            node,
            began: UnixNanos(began),
            has_past: flags & 1 != 0,
            saved_at: UnixNanos(saved_at),
            is_closed: flags & 2 != 0,
            boot,
            gaps,
        })
    }
}

fn read_gap(reader: &mut Wire<'_>) -> Option<Gap> {
    Some(Gap {
        cause: match reader.byte()? {
            0 => GapCause::Crashed,
            1 => GapCause::LostShard,
            2 => GapCause::Disk,
            3 => GapCause::OldVersion,
            4 => GapCause::Removed,
            5 => GapCause::Unread,
            _ => return None,
        },
        node: NodeId(reader.fitting_varint()?),
        from: UnixNanos(reader.fitting_varint()?),
        to: UnixNanos(reader.fitting_varint()?),
    })
}
