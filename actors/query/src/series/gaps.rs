//! Collects what a scan has not counted, for the receipt.

use spandrel_model::amount::counted;
use spandrel_model::ids::ShardId;
use spandrel_model::search::{MissingPart, add_missing};
use spandrel_model::shard_set::ShardSet;

use super::scan::{Scan, Starts, hull};
use crate::cold::reads::ColdFailure;
use crate::limits::{MAX_SERIES_BLOCKS, MAX_SERIES_COLD_REASONS, MAX_SERIES_FRAME_BYTES};

/// The starts of the spans that are missing, by reason.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    late: Option<Starts>,
    beyond_journal_limit: Option<Starts>,
    beyond_block_limit: Option<Starts>,
    unreadable: Option<Starts>,
    unreadable_parts: u64,
    divided: Option<Starts>,
    divided_shards: ShardSet,
    moved: Option<Starts>,
    cold: Vec<(ColdFailure, Starts)>,
    /// Parts for archives that this node does not know of.
    pub(super) unknown: Vec<MissingPart>,
}

fn widen(gap: &mut Option<Starts>, starts: Option<Starts>) {
    let both = gap.take().into_iter().chain(starts);
    *gap = both.reduce(hull);
}

impl Gaps {
    pub(super) fn out_of_time(&mut self, starts: Starts) {
        widen(&mut self.late, Some(starts));
    }

    pub(super) fn beyond_journal_limit(&mut self, starts: Starts) {
        widen(&mut self.beyond_journal_limit, Some(starts));
    }

    pub(super) fn beyond_block_limit(&mut self, starts: Starts) {
        widen(&mut self.beyond_block_limit, Some(starts));
    }

    /// Notes a block, page, frame or trace that cannot be read.
    pub(super) fn unreadable(&mut self, starts: Starts, reason: &dyn std::fmt::Display) {
        if self.unreadable_parts == 0 {
            tracing::error!(%reason, "spans left out of a query for series");
        }
        widen(&mut self.unreadable, Some(starts));
        self.unreadable_parts += 1;
    }

    /// Notes a trace that this node has in cells that different nodes count.
    pub(super) fn divided(&mut self, starts: Starts, shard: ShardId) {
        widen(&mut self.divided, Some(starts));
        self.divided_shards.insert(shard);
    }

    /// Notes spans whose block was removed, or whose archives were replaced, while the scan relied on them.
    pub(super) fn moved(&mut self, starts: Starts) {
        widen(&mut self.moved, Some(starts));
    }

    /// Notes archived spans that are left out. If there are many reasons, the last one stands for the rest.
    pub(super) fn cold(&mut self, starts: Starts, failure: ColdFailure) {
        let same = self.cold.iter().position(|(known, _)| *known == failure);
        match self
            .cold
            .get_mut(same.unwrap_or(MAX_SERIES_COLD_REASONS - 1))
        {
            Some((_, known)) => *known = hull(known.clone(), starts),
            None => self.cold.push((failure, starts)),
        }
    }

    pub(super) fn has_unreadable(&self) -> bool {
        self.unreadable.is_some()
    }

    pub(super) fn add(&mut self, other: Self) {
        widen(&mut self.moved, other.moved);
        for (failure, starts) in other.cold {
            self.cold(starts, failure);
        }
        self.unknown.extend(other.unknown);
        widen(&mut self.late, other.late);
        widen(&mut self.beyond_journal_limit, other.beyond_journal_limit);
        widen(&mut self.beyond_block_limit, other.beyond_block_limit);
        widen(&mut self.unreadable, other.unreadable);
        widen(&mut self.divided, other.divided);
        self.unreadable_parts += other.unreadable_parts;
        self.divided_shards.extend(&other.divided_shards);
    }

    /// The parts for the receipt, and the one that cannot be read.
    pub(super) fn into_parts(self, scan: &Scan) -> (Vec<MissingPart>, Option<MissingPart>) {
        let (from, to) = (*scan.starts.start(), *scan.starts.end());
        let part = |gap: Option<Starts>, reason: String| {
            gap.map(|gap| MissingPart {
                node: scan.shared.node,
                shards: Vec::new(),
                from: (*gap.start()).clamp(from, to),
                to: (*gap.end()).clamp(from, to).plus(1),
                reason,
            })
        };
        let late =
            "not all spans were counted in time: allow more time, or ask for a shorter range";
        let journal = format!(
            "some traces that are not in a block yet are not counted: this query reads about {} MiB of the journal at most",
            MAX_SERIES_FRAME_BYTES >> 20
        );
        let divided = "some traces have spans in hours that different nodes count, \
             so their late spans may be missing or count twice";
        let divided = part(self.divided, divided.to_owned()).map(|part| MissingPart {
            shards: self.divided_shards.iter().collect(),
            ..part
        });
        let blocks = format!(
            "a query counts the newest {MAX_SERIES_BLOCKS} hours on a node's disk: ask for a shorter range"
        );
        let moved = "these hours moved to the cold tier during the query, \
             so some of their spans may be missing or count twice: repeat the query";
        let missing = [
            part(self.moved, moved.to_owned()),
            part(self.beyond_block_limit, blocks),
            part(self.late, late.to_owned()),
            part(self.beyond_journal_limit, journal),
            divided,
        ];
        let unreadable = counted(
            self.unreadable_parts,
            "block, page, frame or trace",
            "blocks, pages, frames or traces",
        );
        let damage = part(self.unreadable, format!("{unreadable} cannot be read"));
        let mut missing = Vec::from_iter(missing.into_iter().flatten());
        for (failure, starts) in self.cold {
            missing.extend(part(Some(starts), failure.to_string()));
        }
        add_missing(&mut missing, self.unknown);
        (missing, damage)
    }
}
