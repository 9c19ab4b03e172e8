//! A trace that is kept at once may have had earlier spans, which a node dropped that is silent now. Nobody else can tell,
//! so a fetch says that.

use spandrel_assembler::EarlierPart;
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::{MissingPart, TraceState};
use spandrel_runtime::StoredTraces;
use spandrel_runtime::limits::REPEATED_VERDICTS_MS;

use super::Fetch;
use super::merged_reader::MergedReader;
use super::parts::missing_in;
use crate::coordinator::Coordinator;
use crate::store::TraceHead;

const UNHEARD: &str = "earlier spans of this trace may have been dropped by a node that did not answer; they are added if it is back within the recovery window";

impl Coordinator {
    /// The missing part for such a trace. Only one without a root, or with an early start, seems to continue something.
    pub(super) async fn unheard_drop(
        &self,
        fetch: &Fetch,
        head: &TraceHead,
        reader: &mut MergedReader,
    ) -> Result<Option<MissingPart>, PortError> {
        let shard = self.local().shard(&fetch.tenant, fetch.trace_id);
        let keep = head.decision.as_ref().filter(|keep| {
            head.state == TraceState::Kept && self.local().is_within_window(keep.decided_at)
        });
        let silent = self.status(&self.state()).silent.pop_first();
        let Some((keep, silent)) = keep.zip(silent).filter(|_| self.is_scattered(shard)) else {
            return Ok(None);
        };
        reader.read_ahead().await?;
        // Every replica has the latest verdicts.
        let known_since = keep
            .decided_at
            .minus(REPEATED_VERDICTS_MS * UnixNanos::PER_MILLI);
        if reader.has_root && head.extent.is_none_or(|extent| extent.start >= known_since) {
            return Ok(None);
        }
        let (_, found) = self
            .candidates(&fetch.tenant, shard, &[fetch.trace_id])
            .await;
        Ok((found == EarlierPart::Unheard).then(|| missing_in(shard, silent, UNHEARD)))
    }
}
