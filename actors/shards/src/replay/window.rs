//! The verdicts within the range of a replay, known before its first span is read.

use std::sync::OnceLock;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_runtime::{Shared, ignore_damage};
use spandrel_storage::block::BlockError;

/// A verdict within the range.
struct Known {
    tenant: TenantId,
    input_lsn: Lsn,
    verdict: Verdict,
    bucket: Bucket,
    /// Keeps: the trace's records up to this one are in blocks; 0 if none is. Looked up once.
    paged: OnceLock<Lsn>,
}

/// The verdicts within the range of a replay, by trace.
pub(super) struct Window<'a> {
    shared: &'a Shared,
    known: HashMap<(ShardId, TraceId), SmallVec<[Known; 1]>, FixedState>,
}

impl<'a> Window<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        Self {
            shared,
            known: HashMap::default(),
        }
    }

    pub(super) fn add(&mut self, shard: ShardId, record: VerdictRecord) {
        let known = Known {
            tenant: record.tenant,
            input_lsn: record.input_lsn,
            verdict: record.verdict,
            bucket: record.bucket,
            paged: OnceLock::new(),
        };
        let verdicts = self.known.entry((shard, record.trace_id)).or_default();
        verdicts.push(known);
    }

    fn verdicts<'b>(
        &'b self,
        shard: ShardId,
        tenant: &'b TenantId,
        trace_id: TraceId,
    ) -> impl Iterator<Item = &'b Known> {
        let known = self.known.get(&(shard, trace_id)).into_iter().flatten();
        known.filter(move |known| known.tenant == *tenant)
    }

    /// The last record that the newest verdict about the trace has read; `None` without a verdict.
    pub(super) fn last_input(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Option<Lsn> {
        let verdicts = self.verdicts(shard, tenant, trace_id);
        verdicts.map(|known| known.input_lsn).max()
    }

    /// Whether a replay can skip the trace's part of record `lsn`: a drop has read it, or it is in a block. Its entry
    /// would not last anyway, because the verdict that follows removes it.
    ///
    /// # Errors
    /// When a block cannot be read.
    pub(super) fn is_settled(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        trace_id: TraceId,
        lsn: Lsn,
    ) -> Result<bool, BlockError> {
        for known in self.verdicts(shard, tenant, trace_id) {
            let settled_to = match known.verdict {
                Verdict::Drop => known.input_lsn,
                Verdict::Keep => self.paged(known, shard, trace_id)?,
            };
            if lsn <= settled_to {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn paged(&self, known: &Known, shard: ShardId, trace_id: TraceId) -> Result<Lsn, BlockError> {
        if let Some(paged) = known.paged.get() {
            return Ok(*paged);
        }
        let newest = newest_fragment(self.shared, (shard, &known.tenant, trace_id), known.bucket)?;
        Ok(*known.paged.get_or_init(|| newest.unwrap_or_default()))
    }
}

/// The newest fragment of a trace that this node built itself: it covers every record of the trace up to it. Fragments
/// copied from other nodes cover only what those nodes had. Also `None` if the block is damaged there: the trace is
/// then written again from the journal.
///
/// A trace is written to the bucket of its verdict, and late spans to that or a later one. So older blocks are not asked,
/// except one, for the clock of a later primary.
///
/// # Errors
/// When a block cannot be read, but perhaps the next time.
pub(super) fn newest_fragment(
    shared: &Shared,
    (shard, tenant, trace_id): (ShardId, &TenantId, TraceId),
    bucket: Bucket,
) -> Result<Option<Lsn>, BlockError> {
    let (blocks, oldest) = (&shared.storage.blocks, Bucket(bucket.0.saturating_sub(1)));
    let fragments = blocks.fragments_since(oldest, tenant, shard, trace_id);
    let fragments = ignore_damage(trace_id, fragments)?;
    let written = fragments.iter().map(|location| location.fragment);
    Ok(written.filter(|fragment| !fragment.is_copied()).max())
}
