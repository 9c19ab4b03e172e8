//! All spans of a trace so far, as far as counts and policies need them.

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::{LeafBits, TraceFacts, Upstream};

use super::edges::Edges;
use crate::counting::{Named, Namer};
use crate::settings::CompiledSettings;

/// The spans of a trace, each once, in about 110 bytes, and 60 more for each call.
#[derive(Debug, Default)]
pub struct History {
    /// It may lack spans, because a node, a block or an archive could not be read, or the node was overloaded.
    pub is_cut: bool,
    /// The node was overloaded, and has not even read how many spans the trace had.
    pub is_skipped: bool,
    hashes: HashSet<u64, FixedState>,
    pub(super) edges: Edges,
    /// The spans that only the edges have: an entry has left them, and they were not read.
    only_in_edges: HashSet<u64, FixedState>,
    /// Spans that a verdict or a summary counts, and that cannot be read.
    unread: u32,
    errors: u32,
    bytes: u64,
    extent: Option<(UnixNanos, UnixNanos)>,
    pub(super) has_root: bool,
    /// The conditions of the policy that the spans which were read meet.
    pub(super) bits: LeafBits,
    upstream: Option<Upstream>,
}

impl History {
    /// Adds earlier spans, which were scanned with these settings.
    pub fn read(
        &mut self,
        batch: &SpanBatch,
        rows: &[u32],
        settings: &CompiledSettings,
        policy_version: u32,
    ) {
        let (policy, mut room) = (settings.policy(policy_version), Vec::new());
        let is_observed = policy.set().version() == policy_version;
        let mut namer = Namer::new(batch, &mut room);
        for span in rows.iter().filter_map(|row| batch.spans.get(*row as usize)) {
            let named = namer.name(span);
            if self.insert(&named) {
                self.edges.add(&named, UnixNanos(0));
                let sampled = Upstream::read(batch.bytes(span.trace_state), span.trace_id);
                self.upstream = Upstream::of_trace(self.upstream, sampled);
                self.bits |= if is_observed {
                    policy.observe(batch, span)
                } else {
                    0
                };
            }
        }
        if is_observed {
            self.bits |= policy.observe_filters(batch, rows, self.bits);
        }
    }

    /// Notes that the trace has at least so many earlier spans. To be called after they were read.
    pub fn expect(&mut self, spans: u32) {
        self.unread += spans.saturating_sub(self.counts().0);
    }

    /// The number of its spans, and of the errors among them.
    #[must_use]
    pub fn counts(&self) -> (u32, u32) {
        let read = u32::try_from(self.hashes.len()).unwrap_or(u32::MAX);
        (read.saturating_add(self.unread), self.errors)
    }

    /// Its memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.hashes.allocation_size()
            + self.only_in_edges.allocation_size()
            + self.edges.memory_bytes()
    }

    /// Takes it that the spans which were read are counted, except for those that an entry has left to count.
    pub(super) fn assume_counted_except(&mut self, left: &Edges) {
        self.edges.assume_counted_except(left);
        let unread = self
            .edges
            .hashes()
            .filter(|hash| !self.hashes.contains(hash));
        self.only_in_edges.extend(unread);
    }

    /// Makes the facts of some of its spans those of all.
    pub(super) fn complete(&self, facts: &mut TraceFacts<'_>) {
        let (start, end) = self.extent.unwrap_or((facts.start, facts.end));
        (facts.start, facts.end) = (facts.start.min(start), facts.end.max(end));
        // The count of the verdict and the entry may have repeated spans, but lacks none.
        let least = if self.is_skipped { facts.span_count } else { 0 };
        facts.span_count = self.counts().0.max(least);
        facts.bytes = facts.bytes.max(self.bytes);
        facts.error |= self.errors > 0;
        facts.upstream = Upstream::of_trace(facts.upstream, self.upstream);
    }

    /// Adds the figures of a span. Returns false if the edges have the span already.
    pub(super) fn insert(&mut self, named: &Named<'_>) -> bool {
        let span = named.span;
        if !self.hashes.insert(span.hash) {
            return false;
        }
        if !span.meaning.is_untimed {
            let (start, end) = self.extent.unwrap_or((span.start, span.end));
            self.extent = Some((start.min(span.start), end.max(span.end)));
            self.has_root |= span.parent_span_id.is_zero();
        }
        self.errors += u32::from(named.facts.is_error());
        self.bytes += u64::from(span.span.len);
        !self.only_in_edges.remove(&span.hash)
    }
}
