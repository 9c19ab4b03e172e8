//! Compares the traces in a page from another replica with this node's entries.

use std::sync::Arc;

use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId};
use spandrel_model::verdict::VerdictRecord;

use super::entry::{Entry, Phase};
use super::paging::KeptTrace;
use super::state::ShardState;

/// A trace in a page from another replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShippedTrace {
    pub shard: ShardId,
    pub trace_id: TraceId,
    /// The fragment contains the spans of the trace up to this record.
    pub fragment: Lsn,
    /// Lsns of the records that contain its spans, sorted.
    pub references: Vec<Lsn>,
    /// Number of its spans in the page.
    pub spans: u32,
    /// Sum of the hashes (XXH3) of their bytes, modulo 2^64.
    pub hashes: u64,
}

/// Why this node does not accept a trace in a page from another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Differs {
    /// There is no entry for the trace: it is in a block, or it was kept before this node joined.
    Absent,
    /// The entry is not kept, or the keep is not known to be committed.
    NotKept,
    /// This node is writing a page of the trace, or has other spans of it in a block.
    Paged,
    /// The entry refers to other records.
    Records,
    /// The entry has other spans.
    Spans,
}

impl Differs {
    /// Label value in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Absent => "absent",
            Self::NotKept => "not_kept",
            Self::Paged => "paged",
            Self::Records => "records",
            Self::Spans => "spans",
        }
    }
}

/// The shard has not applied all records of the page. It soon will.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behind;

impl ShardState {
    /// Hands over the traces that have the same spans here as in a page from another replica: from the same records,
    /// and with the same bytes. Returns the reason for each other trace. The traces stay searchable until
    /// [`Self::paged`].
    ///
    /// [`Behind`]; then no trace is handed over.
    pub fn collect_shipped(
        &mut self,
        tenant: &TenantId,
        wanted: &[ShippedTrace],
        policy_name: &dyn Fn(&VerdictRecord) -> Arc<str>,
    ) -> Result<Vec<Result<KeptTrace, Differs>>, Behind> {
        if wanted.iter().any(|trace| trace.fragment > self.applied) {
            return Err(Behind);
        }
        let taken = wanted.iter().map(|trace| {
            let slot = self.find(tenant, trace.trace_id).ok_or(Differs::Absent)?;
            let entry = self.slots[slot as usize].as_ref();
            if let Err(differs) = self.check_same(entry.ok_or(Differs::Absent)?, trace) {
                self.mark_for_local_build(slot);
                return Err(differs);
            }
            let taken = self.take_kept(slot, trace.fragment, policy_name);
            taken.ok_or(Differs::NotKept)
        });
        Ok(taken.collect())
    }

    /// Lets this node build the page: the primary does not ship it again.
    fn mark_for_local_build(&mut self, slot: u32) {
        let entry = self.slots[slot as usize].as_mut();
        if let Some(Phase::Kept(kept)) = entry.map(|entry| &mut entry.phase) {
            kept.build_locally = true;
        }
    }

    fn check_same(&self, entry: &Entry, shipped: &ShippedTrace) -> Result<(), Differs> {
        let Phase::Kept(kept) = &entry.phase else {
            return Err(Differs::NotKept);
        };
        if kept.paging || kept.stored || !entry.is_paged_whole(kept) {
            return Err(Differs::Paged);
        }
        if kept.at > self.committed {
            return Err(Differs::NotKept);
        }
        // If more spans have arrived since, the entry cannot tell which of them are in the page.
        if entry.references.as_slice() != shipped.references {
            return Err(Differs::Records);
        }
        let hashes = entry.rows.iter().map(|row| row.hash());
        let sum = hashes.fold(0u64, u64::wrapping_add);
        let is_same = (entry.span_count(), sum) == (shipped.spans, shipped.hashes);
        is_same.then_some(()).ok_or(Differs::Spans)
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::UnixNanos;
    use spandrel_model::policy::KEEP_ALL_POLICY;

    use super::super::paging::PagingScope;
    use super::super::test_shard::{TestShard, TestSpan, span};
    use super::*;

    const END: UnixNanos = UnixNanos(u64::MAX);
    /// Selects all traces, as a primary does.
    const ALL: PagingScope = PagingScope {
        all: true,
        followed: true,
        bytes: u64::MAX,
    };
    const FOLLOWED: PagingScope = PagingScope {
        followed: false,
        ..ALL
    };

    fn name(_: &VerdictRecord) -> Arc<str> {
        "all".into()
    }

    /// A replica that has applied two records of a trace and its keep.
    fn replica(second: &TestSpan) -> TestShard {
        let mut shard = TestShard::new(KEEP_ALL_POLICY);
        shard.send(1, &[span(1, 0)]);
        shard.commit();
        shard.send(1, std::slice::from_ref(second));
        shard
    }

    fn collect(
        shard: &mut TestShard,
        shipped: &ShippedTrace,
    ) -> Result<Result<KeptTrace, Differs>, Behind> {
        let (tenant, shipped) = (TenantId::default(), std::slice::from_ref(shipped));
        let taken = shard.step(|state, _, _| state.collect_shipped(&tenant, shipped, &name));
        taken.map(|mut taken| taken.remove(0))
    }

    /// The trace as this primary ships it.
    fn shipped_by(primary: &mut TestShard) -> ShippedTrace {
        let taken = primary.step(|state, _, _| state.collect_kept(END, ALL, &name));
        let batch = primary.batch(1, &[span(1, 0), span(2, 1)]);
        let hashes = batch.spans.iter();
        ShippedTrace {
            shard: ShardId(0),
            trace_id: taken[0].trace_id,
            fragment: taken[0].fragment,
            references: taken[0].references.clone(),
            spans: 2,
            hashes: hashes.fold(0, |sum, span| sum.wrapping_add(span.hash)),
        }
    }

    #[test]
    fn a_page_with_the_same_spans_is_accepted() {
        let shipped = shipped_by(&mut replica(&span(2, 1)));
        let mut follower = replica(&span(2, 1));
        let taken = collect(&mut follower, &shipped).unwrap().unwrap();
        assert_eq!(taken.fragment, shipped.fragment);
        let summary = taken.summary.as_ref().unwrap();
        assert_eq!(
            (summary.span_count, summary.fragment),
            (2, shipped.fragment)
        );
        // It cannot be handed over a second time until the page has failed.
        assert_eq!(
            collect(&mut follower, &shipped).unwrap(),
            Err(Differs::Paged)
        );
        let paged = [taken.paged()];
        follower.step(|state, _, _| state.paging_failed(&paged));
        assert!(collect(&mut follower, &shipped).unwrap().is_ok());
        follower.step(|state, _, _| state.paged(&paged));
        assert_eq!(follower.state.traces(), 0);
    }

    #[test]
    fn a_page_with_other_spans_is_refused() {
        let shipped = shipped_by(&mut replica(&span(2, 1)));
        let other = TestSpan {
            duration_ms: 11,
            ..span(2, 1)
        };
        assert_eq!(
            collect(&mut replica(&other), &shipped).unwrap(),
            Err(Differs::Spans)
        );
        let mut follower = replica(&span(2, 1));
        let waiting = |shard: &TestShard| shard.state.kept_backlog(FOLLOWED).0.len();
        assert_eq!(waiting(&follower), 0, "its page comes from the primary");
        let fewer = ShippedTrace {
            references: shipped.references[..1].to_vec(),
            ..shipped.clone()
        };
        let damaged = ShippedTrace {
            spans: 1,
            ..shipped.clone()
        };
        for (wrong, why) in [(fewer, Differs::Records), (damaged, Differs::Spans)] {
            assert_eq!(collect(&mut follower, &wrong).unwrap(), Err(why));
        }
        assert_eq!(waiting(&follower), 1, "its page is built here");
        assert!(collect(&mut follower, &shipped).unwrap().is_ok());
    }

    #[test]
    fn a_follower_that_lags_behind_accepts_no_page_yet() {
        let shipped = shipped_by(&mut replica(&span(2, 1)));
        let mut follower = TestShard::new(KEEP_ALL_POLICY);
        follower.send(1, &[span(1, 0)]);
        follower.commit();
        assert_eq!(collect(&mut follower, &shipped), Err(Behind));
    }

    #[test]
    fn a_follower_with_later_spans_builds_the_page_itself() {
        let shipped = shipped_by(&mut replica(&span(2, 1)));
        let mut follower = replica(&span(2, 1));
        follower.send(1, &[span(3, 1)]);
        let taken = collect(&mut follower, &shipped).unwrap();
        assert_eq!(taken, Err(Differs::Records));
        let built = follower.step(|state, _, _| state.collect_kept(END, FOLLOWED, &name));
        assert_eq!(built[0].references, [Lsn(1), Lsn(3), Lsn(4)]);
        assert_eq!(built[0].summary.as_ref().unwrap().span_count, 3);
    }
}
