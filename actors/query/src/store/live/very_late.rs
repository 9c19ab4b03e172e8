//! Spans that come after the journal has forgotten their trace pass for a new one until their shard has looked them up, which
//! waits until they are idle. No query may show them as a trace of their own meanwhile.

use std::sync::Arc;
use std::time::Duration;

use spandrel_assembler::UnverifiedTrace;
use spandrel_model::search::TraceState;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::AssemblerMessage;
use tokio::time::{Instant, timeout_at};

use crate::coverage::{Fault, Gap, Times};
use crate::limits::EARLY_CHECKS_MS;
use crate::plan::lacking_cells;
use crate::store::Store;

/// How a query treats a live trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lateness {
    /// Blocks and archives have no earlier spans that its shard does not know of.
    None,
    /// It is read together with its spans in blocks.
    WithBlocks,
    /// It is left out, and its stored version stands for it.
    Hidden,
}

impl Store {
    /// Looks some live traces up in the blocks and the catalogue.
    pub(crate) fn lateness<'a>(
        &self,
        traces: impl Iterator<Item = &'a UnverifiedTrace>,
    ) -> Vec<Lateness> {
        let traces = Vec::from_iter(traces);
        let mut found = vec![Lateness::None; traces.len()];
        let (places, keys): (Vec<_>, Vec<_>) = (traces.iter().enumerate())
            .filter(|(_, trace)| trace.may_continue)
            .map(|(at, trace)| (at, (self.shard(trace.trace_id), trace.trace_id)))
            .unzip();
        if keys.is_empty() {
            return found;
        }
        let stored = self
            .fragments_of_all(&keys, None)
            .map_err(|error| self.note(Gap::damaged(error)));
        for (&at, fragments) in places.iter().zip(stored.unwrap_or_default()) {
            if !fragments.is_empty() {
                found[at] = match traces[at].state {
                    TraceState::Open => Lateness::Hidden,
                    _ => Lateness::WithBlocks,
                };
            }
        }
        let moved =
            self.shared.hidden_before(&self.tenant)..self.port.cold_settings().moved_before();
        if !moved.is_empty() {
            if self.shared.last_unknown_hour(&self.tenant).is_some() {
                self.note(Gap::Lagging);
            }
            for (&at, key) in places.iter().zip(keys) {
                let archived = self
                    .archives_with(key, moved.clone())
                    .map_err(|gap| self.note(gap));
                if archived.is_ok_and(|parts| !parts.is_empty()) {
                    found[at] = Lateness::Hidden;
                }
            }
        }
        found
    }

    /// Makes the shards look up their new spans that start in a range, if only other nodes have some of their earlier hours.
    pub(crate) async fn await_checks(self: &Arc<Self>, (from, to): Times) -> Result<(), Fault> {
        let state = Arc::clone(&self.port.cluster.borrow());
        if state.nodes.len() == 1 || to <= from {
            return Ok(());
        }
        let without_hours = lacking_cells(
            &state,
            self.shared.node,
            self.shared.hidden_before(&self.tenant),
        );
        let lacking = without_hours.map(|(shard, _)| shard);
        let shards =
            ShardSet::from_iter(lacking.filter(|shard| self.share.part.live.contains(*shard)));
        if shards.is_empty() {
            return Ok(());
        }
        let ask = |_, reply| AssemblerMessage::CheckNow(self.tenant.clone(), (from, to), reply);
        let mut until = Instant::now();
        until += self.deadline.saturating_duration_since(until) / 4;
        if self.port.is_any_node_down() {
            until = until.min(Instant::now() + Duration::from_millis(EARLY_CHECKS_MS));
        }
        if !matches!(
            timeout_at(until, self.ask_shards(&Vec::from_iter(shards.iter()), ask)).await,
            Ok(Ok(_))
        ) {
            self.note(Gap::Unchecked);
        }
        Ok(())
    }
}
