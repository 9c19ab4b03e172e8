//! The assembler's part in keeping flows together: it tells the linker of links and seeds, and keeps dropped traces at
//! the linker's request. A seed is a kept trace with an error.

use spandrel_model::batch::{SpanBatch, SpanHeader, SpanKind, StatusCode};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::otlp::link_targets;
use spandrel_model::verdict::{LINKED_POLICY, NO_POLICY, Verdict, VerdictRecord};

use crate::entry::Phase;
use crate::limits::MAX_LINKED_SPANS;
use crate::state::{Effects, ShardState, Step};

/// The facts of an entry that say whether other traces may belong to it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FlowFacts {
    pub(crate) has_links: bool,
    has_producer: bool,
    /// A span with a link, a message or an error has come since the entry was offered as a seed.
    has_news: bool,
}

impl FlowFacts {
    #[inline]
    pub(crate) fn note(&mut self, span: &SpanHeader) {
        let (has_links, is_producer) = (
            !span.meaning.links.is_empty(),
            span.kind == SpanKind::Producer,
        );
        self.has_links |= has_links;
        self.has_producer |= is_producer;
        self.has_news |= has_links || is_producer || span.status == StatusCode::Error;
    }
}

/// A link from a span of `owner` to another trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub tenant: TenantId,
    pub target: TraceId,
    pub owner: TraceId,
}

/// A kept trace that may bring back its neighbours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seed {
    pub tenant: TenantId,
    pub trace_id: TraceId,
    pub has_links: bool,
    pub has_producer: bool,
    /// The entry has only some of the spans. The others may have links or messages, and perhaps none has an error.
    pub is_partial: bool,
}

/// New links and seeds for the linker.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FlowNews {
    pub links: Vec<Link>,
    pub seeds: Vec<Seed>,
}

/// The answer to a request to keep a linked trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkedKeep {
    /// This request has kept it.
    Kept,
    AlreadyKept,
    /// A `drop` policy applies to it.
    Vetoed,
    /// It was dropped too long ago.
    Gone,
    /// It is too large, the node is short of memory, or the tenant's budget thins its traces.
    Limited,
    /// It waits for its own decision.
    Open,
    /// None of its spans has arrived, or the journal has forgotten it.
    Unknown,
}

impl LinkedKeep {
    /// The refusal for a trace with this drop, if there is one.
    #[must_use]
    pub fn refusal(drop: &VerdictRecord) -> Option<Self> {
        if drop.verdict == Verdict::Drop && drop.policy != NO_POLICY {
            return Some(Self::Vetoed);
        }
        (drop.span_count > MAX_LINKED_SPANS).then_some(Self::Limited)
    }
}

/// The result of one step towards a linked keep.
#[derive(Debug, Clone, PartialEq)]
pub enum Linking {
    Answered(LinkedKeep),
    /// The keep is in the effects: ask again until it is durable.
    Decided,
    /// Another verdict is not durable yet: ask again.
    Busy,
    /// Check that the journal can bring back this drop, and ask again with it.
    Dropped(Box<VerdictRecord>),
    /// The shard has no entry: search the journal, and ask again with the drop.
    Absent,
    NotPrimary,
}

impl ShardState {
    /// Takes the links and seeds since the last call.
    pub fn take_flow_news(&mut self) -> Option<FlowNews> {
        let news = &mut self.flow_news;
        (!news.links.is_empty() || !news.seeds.is_empty()).then(|| std::mem::take(news))
    }

    /// Notes the links of the new spans of an own record.
    pub(crate) fn note_links(&mut self, batch: &SpanBatch, step: &Step<'_>) {
        if step.settings.current().set().flows().is_none() {
            return;
        }
        let links = &mut self.flow_news.links;
        for new in &self.counting.new_spans {
            let span = &batch.spans[new.row_of_batch as usize];
            if span.meaning.links.is_empty() {
                continue;
            }
            let targets = link_targets(batch.bytes(span.meaning.links));
            for target in targets.filter(|target| *target != span.trace_id) {
                let link = Link {
                    tenant: batch.tenant.clone(),
                    target,
                    owner: span.trace_id,
                };
                if links.last() != Some(&link) {
                    links.push(link);
                }
            }
        }
    }

    /// Offers a kept trace that expects no more spans as a seed, if it is one and has not been offered as it is.
    pub(crate) fn offer_seed(&mut self, slot: u32) {
        let entry = self.slots[slot as usize].as_mut();
        let Some(entry) = entry.filter(|entry| self.offers_seeds && entry.flow.has_news) else {
            return;
        };
        let Phase::Kept(kept) = &entry.phase else {
            return;
        };
        entry.flow.has_news = false;
        let is_seed = entry.error_count > 0 && (entry.flow.has_links || entry.flow.has_producer);
        if kept.record.policy != LINKED_POLICY && (is_seed || entry.partial) {
            self.flow_news.seeds.push(Seed {
                tenant: self.tenants[entry.tenant as usize].clone(),
                trace_id: entry.trace_id,
                has_links: entry.flow.has_links,
                has_producer: entry.flow.has_producer,
                is_partial: entry.partial,
            });
        }
    }

    /// Keeps a dropped trace because it is linked to a seed. `checked` is its drop, once the caller has checked that.
    pub fn keep_linked(
        &mut self,
        tenant: &TenantId,
        trace_id: TraceId,
        checked: Option<VerdictRecord>,
        step: &Step<'_>,
        effects: &mut Effects,
    ) -> Linking {
        if !step.decides {
            return Linking::NotPrimary;
        }
        let is_checked = checked.is_some();
        let slot = match (self.find(tenant, trace_id), checked) {
            (Some(slot), _) => slot,
            (None, Some(drop)) => self.insert_dropped(drop, step),
            (None, None) => return Linking::Absent,
        };
        let Some(entry) = self.slots[slot as usize].as_ref() else {
            return Linking::Absent;
        };
        match &entry.phase {
            Phase::Kept(_) => Linking::Answered(LinkedKeep::AlreadyKept),
            Phase::Open => Linking::Answered(LinkedKeep::Open),
            Phase::Deciding(_) | Phase::Unconfirmed(_) => Linking::Busy,
            Phase::LateDropped(drop) if !is_checked => Linking::Dropped(drop.clone()),
            Phase::LateDropped(_) => {
                // Late spans may have made the trace too large, or one that a policy drops.
                let with_late_spans = self.redecide(slot, step).filter(|_| entry.span_count() > 0);
                if let Some(refusal) = with_late_spans.as_ref().and_then(LinkedKeep::refusal) {
                    return Linking::Answered(refusal);
                }
                let facts = self.facts(entry, step);
                if step.limiters.lock().budget_thins(&facts, step.now) {
                    return Linking::Answered(LinkedKeep::Limited);
                }
                self.keep_on_request(slot, (LINKED_POLICY, 0), step, effects);
                Linking::Decided
            }
        }
    }
}
