//! Queries on the entries of a shard: single traces, searches and names.

mod search;
mod survey;

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::{Lsn, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::TraceExtent;
use spandrel_model::predicate::{Answer, Predicate};
use spandrel_model::search::is_decided_by_list;
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder, TraceState};
use spandrel_model::search_plan::{KnownTrace, SearchPlan};
use spandrel_model::summary::{RootSpan, SummaryDecision, TraceSummary};
use spandrel_model::verdict::VerdictRecord;

use super::entry::{Entry, Phase};
use super::state::ShardState;
use crate::found::{ResultFacts, Sampling};

pub use search::{HitLimits, MemoryHit, MemoryHits, ShardSearch};
pub use survey::{ShardSurvey, SurveyedEntries, SurveyedEntry};

/// Returns the name of the policy that decided. Entries contain only its number.
pub type PolicyName<'a> = &'a dyn Fn(&VerdictRecord) -> Arc<str>;

/// Selects the entries that a query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// All entries: the replica is in sync.
    Live,
    /// Only kept traces, which are not in a block yet. The other entries are outdated, and the replicas in sync have
    /// newer ones.
    Stored,
}

impl Depth {
    pub(crate) fn includes(self, entry: &Entry) -> bool {
        self == Self::Live || matches!(entry.phase, Phase::Kept(_))
    }
}

/// The entry of a trace.
#[derive(Debug, Clone, PartialEq)]
pub struct EntryView {
    pub state: TraceState,
    /// The durable verdict, if there is one.
    pub record: Option<VerdictRecord>,
    /// Lsns of the records that contain its spans, including those in an earlier drop.
    pub references: Vec<Lsn>,
    /// Number of spans in the entry, without duplicates.
    pub span_count: u32,
    /// One of these spans has no parent.
    pub has_root: bool,
    /// The times of these spans; `None` without any.
    pub extent: Option<TraceExtent>,
    /// The journal is being searched for an earlier decision.
    pub unconfirmed: bool,
    /// The record of its keep, if that was replayed and the shard has not heard since that it is committed.
    pub replayed_keep: Option<Lsn>,
}

/// A live trace whose spans must be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnverifiedTrace {
    pub trace_id: TraceId,
    /// The earliest start and the latest end known to the shard.
    pub extent: (UnixNanos, UnixNanos),
    pub state: TraceState,
    /// The decision that applies to it.
    pub sampling: Sampling,
    /// Lsns of the records that contain its spans, including those in an earlier drop.
    pub references: Vec<Lsn>,
    /// These records contain all of its spans.
    pub whole: bool,
    /// It seems whole, but may be the very late spans of a stored trace.
    pub may_continue: bool,
    /// As in [`EntryView`].
    pub replayed_keep: Option<Lsn>,
}

impl UnverifiedTrace {
    /// Its place in an order, by the spans that the shard knows of.
    #[must_use]
    pub fn place(&self, order: SearchOrder) -> Cursor {
        order.place(
            self.trace_id,
            self.extent.0,
            self.extent.1.since(self.extent.0),
        )
    }
}

/// Names in the entries of one tenant.
#[derive(Debug, Default)]
pub struct LiveNames {
    /// Service, operation and kind.
    pub operations: BTreeSet<(Arc<str>, Arc<str>, SpanKind)>,
    /// Keys and values that entries list.
    pub attributes: BTreeSet<(Arc<str>, Arc<str>)>,
    /// The traces whose entries lack some names, with their records.
    pub unlisted: Vec<(TraceId, Vec<Lsn>)>,
}

/// A search plan, translated to the symbol numbers of the shard.
struct ResolvedPlan<'a> {
    plan: &'a SearchPlan,
    /// For each service of the plan, a flag per class: whether the class has that service.
    services: Vec<Vec<bool>>,
    /// For each condition on spans, the answer of each class.
    spans: Vec<Vec<Answer>>,
    /// The answer of each class to the condition on the root span. Empty without one.
    root: Vec<Answer>,
    /// For each tag of the plan, the number of its attribute; `None` if no entry of the shard lists it.
    tags: Vec<Option<u32>>,
}

/// An entry as a search sees it.
struct SearchedEntry<'a> {
    entry: &'a Entry,
    resolved: &'a ResolvedPlan<'a>,
}

impl KnownTrace for SearchedEntry<'_> {
    fn extent(&self) -> (UnixNanos, UnixNanos) {
        (self.entry.earliest(), self.entry.latest())
    }

    fn is_truncated(&self) -> bool {
        self.entry.truncated
    }

    fn has_service(&self, index: usize) -> bool {
        let set = self.resolved.services.get(index);
        let mut classes = self.entry.classes().iter();
        set.is_some_and(|set| classes.any(|&class| set[class as usize]))
    }

    fn span_answers(&self, index: usize) -> impl Iterator<Item = Answer> {
        let classes = self.entry.classes().iter();
        classes.map(move |&class| self.resolved.spans[index][class as usize])
    }

    fn root_answer(&self) -> Answer {
        let class = self.entry.root_class().filter(|_| self.entry.has_root);
        let answer = class.and_then(|class| self.resolved.root.get(class as usize));
        answer.copied().unwrap_or(Answer::Perhaps)
    }

    fn may_have_tag(&self, index: usize) -> bool {
        let ResolvedPlan { plan, tags, .. } = self.resolved;
        let (Some(tag), Some(number)) = (plan.tags.get(index), tags.get(index)) else {
            return true;
        };
        number.is_some_and(|number| self.entry.attributes().contains(&number))
            || !self.entry.added_keys.lists(&tag.key)
            || !is_decided_by_list(tag)
    }
}

impl ResolvedPlan<'_> {
    /// The classes whose spans a result lists as matched: those that match the conditions on a span; without such
    /// conditions, those of the services.
    fn matched(&self) -> Vec<bool> {
        if let Some(answers) = self.spans.first() {
            let answers = answers.iter();
            return answers.map(|answer| *answer == Answer::Yes).collect();
        }
        let mut union = vec![false; self.services.first().map_or(0, Vec::len)];
        for set in &self.services {
            union.iter_mut().zip(set).for_each(|(all, one)| *all |= one);
        }
        union
    }

    /// Whether a kept trace fails a condition that its first spans alone may meet. A block of this node may have these as a
    /// trace of their own, copied from a node that wrote them earlier.
    fn has_outgrown(&self, entry: &Entry) -> bool {
        let is_too_long = self
            .plan
            .max_duration
            .is_some_and(|most| entry.latest().since(entry.earliest()) > most);
        let searched = SearchedEntry {
            entry,
            resolved: self,
        };
        let has_other_root = || self.plan.root.is_some() && searched.root_answer() == Answer::No;
        (is_too_long || !self.plan.admits_start(entry.earliest()) || has_other_root())
            && matches!(entry.phase, Phase::Kept(_))
            && is_whole(entry)
            && touches(self.plan, entry)
    }

    /// Whether an entry matches.
    fn judge(&self, entry: &Entry) -> Answer {
        if !is_whole(entry) {
            // The entry lacks spans that may match.
            return Answer::Perhaps;
        }
        self.plan.judge(&SearchedEntry {
            entry,
            resolved: self,
        })
    }
}

impl ShardState {
    /// The entry of a trace.
    #[must_use]
    pub fn view(&self, tenant: &TenantId, trace_id: TraceId, depth: Depth) -> Option<EntryView> {
        let entry = self.entry(tenant, trace_id);
        // Includes dropped traces with late spans. Their keep may be committed at the primary but not yet known to be
        // committed here, and then only this entry knows the records that the drop includes.
        let is_visible = |entry: &&Entry| depth.includes(entry) || entry.dropped_by().is_some();
        let entry = entry.filter(is_visible)?;
        let record = entry.verdict().cloned();
        Some(EntryView {
            state: state_of(entry),
            record,
            references: references_of(entry),
            span_count: entry.span_count(),
            has_root: entry.has_root,
            extent: (!entry.is_untimed()).then_some(TraceExtent {
                start: entry.start,
                end: entry.end,
            }),
            unconfirmed: is_unconfirmed(entry),
            replayed_keep: self.replayed_keep(entry),
        })
    }

    /// Whether the entry of a trace has a failed span.
    #[must_use]
    pub fn has_error(&self, tenant: &TenantId, trace_id: TraceId) -> bool {
        let entry = self.entry(tenant, trace_id);
        entry.is_some_and(|entry| entry.error_count > 0)
    }

    fn replayed_keep(&self, entry: &Entry) -> Option<Lsn> {
        match &entry.phase {
            Phase::Kept(kept) if kept.at > self.committed() => Some(kept.at),
            _ => None,
        }
    }

    fn unverified(&self, entry: &Entry, policy_name: PolicyName<'_>) -> UnverifiedTrace {
        UnverifiedTrace {
            trace_id: entry.trace_id,
            extent: extent_of(entry),
            state: state_of(entry),
            sampling: sampling_of(entry, policy_name),
            references: references_of(entry),
            whole: is_whole(entry),
            may_continue: self.may_continue(entry),
            replayed_keep: self.replayed_keep(entry),
        }
    }

    /// Whether the journal is being searched for an earlier decision ([`Effects::confirm`](super::Effects::confirm)).
    pub fn is_unconfirmed(&self, tenant: &TenantId, trace_id: TraceId) -> bool {
        let entry = self.entry(tenant, trace_id);
        entry.is_some_and(is_unconfirmed)
    }

    /// The summary of an entry that has all spans of its trace.
    pub(crate) fn summary(
        &self,
        entry: &Entry,
        fragment: Lsn,
        record: &VerdictRecord,
        policy: Arc<str>,
    ) -> TraceSummary {
        let classes = entry
            .classes()
            .iter()
            .filter_map(|&class| self.classes.get(class).cloned());
        let mut classes: Vec<_> = classes.collect();
        classes.sort_unstable();
        let attributes = entry.attributes().iter();
        let attributes = attributes.filter_map(|&number| self.attributes.get(number).cloned());
        let mut attributes: Vec<_> = attributes.collect();
        attributes.retain(|text| entry.added_keys.lists(&text.key));
        attributes.sort_unstable();
        let (start, end) = if entry.is_untimed() && !entry.rows.is_empty() {
            (record.start, record.end.max(record.start))
        } else {
            (entry.start, entry.end)
        };
        let mut root = self.root(entry);
        if entry.is_untimed() {
            // A fragment of untimed parts leaves the root to the fragment whose spans have given the trace its times.
            root = root.filter(|_| start == end).map(|root| RootSpan {
                span_id: SpanId([0; 8]),
                ..root
            });
        }
        let start = start.min(end).min(record.start);
        TraceSummary {
            tenant: self.tenants[entry.tenant as usize].clone(),
            shard: self.options.shard,
            trace_id: entry.trace_id,
            fragment,
            bucket: record.bucket,
            start,
            end: end.max(record.end),
            root,
            span_count: entry.span_count(),
            error_count: entry.error_count,
            classes,
            attributes,
            added_keys: entry.added_keys.clone(),
            omits_nested: false,
            truncated: entry.truncated,
            decision: SummaryDecision {
                policy,
                trigger: record.trigger,
                policy_version: record.policy_version,
                probability: record.probability,
                decided_at: record.decided_at,
            },
        }
    }

    /// The summary of the only trace, in a state that was built from the spans of one trace.
    pub fn only_summary(
        &self,
        fragment: Lsn,
        record: &VerdictRecord,
        policy: Arc<str>,
    ) -> Option<TraceSummary> {
        let entry = self.entries().next()?;
        Some(self.summary(entry, fragment, record, policy))
    }

    fn root(&self, entry: &Entry) -> Option<RootSpan> {
        let row = entry.rows.get(entry.root_row as usize)?;
        let class = self.classes.get(entry.root_class()?)?;
        Some(RootSpan {
            span_id: SpanId(row.span_id),
            service: Arc::clone(&class.service),
            operation: Arc::clone(&class.operation),
            parentless: entry.has_root,
        })
    }

    fn resolve<'a>(&self, plan: &'a SearchPlan) -> ResolvedPlan<'a> {
        let services = plan.services.iter().map(|service| {
            let mut set = vec![false; self.classes.bound()];
            for (number, class) in self.classes.iter() {
                set[number as usize] = *class.service == **service;
            }
            set
        });
        let services = services.collect();
        let of_classes = |predicate: &Predicate| {
            let mut answers = vec![Answer::No; self.classes.bound()];
            for (number, class) in self.classes.iter() {
                answers[number as usize] = predicate.of_class(class);
            }
            answers
        };
        let tags = plan.tags.iter().map(|tag| {
            let key: Arc<str> = Arc::from(tag.key.as_str());
            self.attributes.find((&key, tag.value.as_bytes()))
        });
        ResolvedPlan {
            services,
            spans: plan.spans.iter().map(of_classes).collect(),
            root: plan.root.as_ref().map(of_classes).unwrap_or_default(),
            tags: tags.collect(),
            plan,
        }
    }

    /// The only trace as a result without matched spans, in a state that was built from the spans of one trace.
    pub fn only_found(&self) -> Option<FoundTrace> {
        let entry = self.entries().next()?;
        Some(self.found(entry, &[], &|_| Arc::from("")))
    }

    fn found(&self, entry: &Entry, matched: &[bool], policy_name: PolicyName<'_>) -> FoundTrace {
        let class_of = |class: u8| entry.classes().get(usize::from(class)).copied();
        let root_status = entry
            .root_class()
            .and_then(|class| self.classes.get(class))
            .map_or(StatusCode::Unset, |class| class.status);
        let matches = |class: u8| {
            class_of(class)
                .is_some_and(|number| matched.get(number as usize).copied().unwrap_or(false))
        };
        let start = entry.earliest();
        let root = self.root(entry);
        let facts = ResultFacts {
            trace_id: entry.trace_id,
            root: root.as_ref(),
            root_status,
            start,
            duration: entry.latest().max(start).since(start),
            span_count: entry.span_count(),
            error_count: entry.error_count,
            state: state_of(entry),
            sampling: sampling_of(entry, policy_name),
        };
        let services = entry.classes().iter();
        let rows = entry.rows.iter().filter(|row| matches(row.class));
        facts.found(
            services.filter_map(|&class| self.classes.get(class).map(|class| &*class.service)),
            rows.map(|row| SpanId(row.span_id)),
        )
    }

    /// Adds the names in the tenant's entries whose start is in the range, except for those of erased traces.
    pub fn names(
        &self,
        (tenant, erased): (&TenantId, &BTreeSet<TraceId>),
        (from, to): (UnixNanos, UnixNanos),
        depth: Depth,
        names: &mut LiveNames,
    ) {
        let Some(number) = self.tenants.iter().position(|known| known == tenant) else {
            return;
        };
        let mut classes = vec![false; self.classes.bound()];
        let mut attributes = vec![false; self.attributes.bound()];
        for entry in self
            .entries()
            .filter(|entry| entry.tenant as usize == number && depth.includes(entry))
        {
            let start = entry.earliest();
            let is_hidden = entry.dropped_by().is_some() || erased.contains(&entry.trace_id);
            if start < from || start >= to || is_hidden {
                continue;
            }
            // The earlier spans of a late keep are in no block yet.
            if entry.truncated
                || (entry.partial && matches!(&entry.phase, Phase::Kept(kept) if !kept.stored))
            {
                names
                    .unlisted
                    .push((entry.trace_id, entry.references.to_vec()));
            }
            entry
                .classes()
                .iter()
                .for_each(|&class| classes[class as usize] = true);
            entry
                .attributes()
                .iter()
                .for_each(|&attribute| attributes[attribute as usize] = true);
        }
        for (_, class) in self
            .classes
            .iter()
            .filter(|(number, _)| classes[*number as usize])
        {
            names.operations.insert((
                Arc::clone(&class.service),
                Arc::clone(&class.operation),
                class.kind,
            ));
        }
        for (_, text) in self
            .attributes
            .iter()
            .filter(|(number, _)| attributes[*number as usize])
        {
            names
                .attributes
                .insert((Arc::clone(&text.key), Arc::clone(&text.value)));
        }
    }
}

/// The state of a trace according to its durable verdict.
fn state_of(entry: &Entry) -> TraceState {
    match entry.phase {
        Phase::Kept(_) => TraceState::Kept,
        _ if entry.dropped_by().is_some() => TraceState::Dropped,
        _ => TraceState::Open,
    }
}

/// The earliest start and the latest end among the spans of the entry and those of its verdict.
fn extent_of(entry: &Entry) -> (UnixNanos, UnixNanos) {
    let earlier = entry.verdict().filter(|_| !is_whole(entry));
    (
        entry.earliest(),
        earlier.map_or(entry.end, |record| record.end.max(entry.latest())),
    )
}

/// Whether some version of the trace may start in the range. Blocks may know an earlier start of one that is not whole.
fn touches(plan: &SearchPlan, entry: &Entry) -> bool {
    !is_whole(entry) || (entry.earliest() < plan.to && entry.end >= plan.from)
}

/// The decision that applies to the trace.
fn sampling_of(entry: &Entry, policy_name: PolicyName<'_>) -> Sampling {
    entry
        .verdict()
        .map_or_else(Sampling::default, |record| Sampling {
            policy: policy_name(record),
            probability: record.probability,
        })
}

/// Lsns of the records that contain its spans, including those in an earlier drop, sorted.
pub(crate) fn references_of(entry: &Entry) -> Vec<Lsn> {
    let mut references: Vec<Lsn> = entry.references.to_vec();
    match &entry.phase {
        Phase::Deciding(deciding) => {
            references.extend(deciding.record.references.iter().copied());
        }
        Phase::LateDropped(record) => references.extend(record.references.iter().copied()),
        Phase::Open | Phase::Unconfirmed(_) | Phase::Kept(_) => {}
    }
    references.sort_unstable();
    references.dedup();
    references
}

/// Whether the records of an entry contain all spans of its trace.
pub(crate) fn is_whole(entry: &Entry) -> bool {
    !entry.rows.is_empty() && !entry.partial && !is_unconfirmed(entry)
}

fn is_unconfirmed(entry: &Entry) -> bool {
    matches!(entry.phase, Phase::Unconfirmed(_))
}
