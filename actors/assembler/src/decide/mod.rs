//! Decides traces, and applies durable verdicts.

mod promote;
#[cfg(test)]
mod sampling_test;
mod weights;

use smallvec::SmallVec;
use spandrel_model::ids::{Bucket, Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::limits::{MAX_TRACE_BYTES, MAX_TRACE_SPANS};
use spandrel_model::policy::{Decision, LeafBits, PolicySet, SamplingKey, TraceFacts, Upstream};
use spandrel_model::tenancy::Limit;
use spandrel_model::verdict::{
    CONTINUED_POLICY, PROMOTED_POLICY, Trigger, UNCHECKED_POLICY, Verdict, VerdictRecord,
};

pub use self::promote::Promotion;
use self::weights::promoted_probability;
use super::continued::{Check, widen};
use super::counting::Ending;
use super::entry::{Deciding, Entry, Kept, Phase};
use super::state::{EarlierVerdict, Effects, ShardState, Step, Waited};
use crate::limits::{ASSUMED_SPAN_BYTES, MAX_RELEASED_SPANS};

impl ShardState {
    pub(crate) fn late_phase(earlier: EarlierVerdict) -> Phase {
        match earlier.record.verdict {
            Verdict::Drop => Phase::LateDropped(Box::new(earlier.record)),
            Verdict::Keep => Phase::Kept(Box::new(Kept {
                at: earlier.record.input_lsn,
                record: earlier.record,
                ready: false,
                paging: false,
                build_locally: false,
                stored: true,
                is_fading: earlier.is_fading,
            })),
        }
    }

    /// The facts that a policy decides on: those of the entry and, for an entry with only late spans, those of its history
    /// and its verdict. They include the tier of the tenant, but not the keys, which only limiters need.
    pub(super) fn facts<'a>(&'a self, entry: &'a Entry, step: &Step<'_>) -> TraceFacts<'a> {
        let tenant = &self.tenants[entry.tenant as usize];
        let mut facts = TraceFacts {
            tenant,
            trace_id: entry.trace_id,
            bits: entry.bits,
            start: entry.earliest(),
            end: if entry.is_untimed() {
                entry.verdict().map_or(UnixNanos(0), |record| record.end)
            } else {
                entry.end
            },
            span_count: entry.span_count(),
            bytes: entry.bytes,
            context_bytes: entry.context_bytes,
            error: entry.error_count > 0,
            upstream: entry.upstream,
            pressure: step.pressure,
            keys: &[],
            budget: budget(tenant, step),
            contexts: entry.contexts.as_deref(),
        };
        if let Some(record) = entry.verdict().filter(|_| entry.partial) {
            if record.policy_version == entry.policy_version {
                facts.bits |= record.votes;
            }
            let recorded = Upstream::recorded(&record.limiters);
            facts.upstream = Upstream::of_trace(facts.upstream, recorded);
            facts.end = facts.end.max(record.end);
            facts.span_count = match record.verdict {
                Verdict::Drop => facts.span_count.saturating_add(record.span_count),
                // It may have been early, so the entry may have its spans too.
                Verdict::Keep => facts.span_count.max(record.span_count),
            };
            self.reopened.complete(entry, &mut facts);
        }
        let set = step.settings.policy(entry.policy_version).set();
        if !set.tiers().is_empty() {
            let tier = tier_bits(set, facts.tenant, entry, step);
            facts.bits = set.tiers().combine(facts.bits, tier);
        }
        facts
    }

    fn record(
        &self,
        entry: &Entry,
        facts: &TraceFacts<'_>,
        decision: Decision,
        trigger: Trigger,
        step: &Step<'_>,
    ) -> VerdictRecord {
        let mut references: SmallVec<[Lsn; 4]> = entry.references.iter().copied().collect();
        let mut bucket = entry.bucket;
        if let Phase::LateDropped(earlier) = &entry.phase {
            references.extend(earlier.references.iter().copied());
            references.sort_unstable();
            references.dedup();
            bucket = earlier.bucket;
        }
        if decision.verdict == Verdict::Keep {
            // A term has recorded holders only from the bucket before its beginning on.
            let nanos = self.options.bucket_nanos;
            bucket = bucket.max(Bucket::containing(step.now.minus(nanos), nanos));
        }
        VerdictRecord {
            tenant: facts.tenant.clone(),
            trace_id: entry.trace_id,
            verdict: decision.verdict,
            trigger,
            pressure: step.pressure,
            policy_version: step.settings.policy(entry.policy_version).set().version(),
            policy: decision.policy,
            votes: facts.bits,
            probability: decision.probability,
            limiters: decision.limiters,
            decided_at: step.now,
            bucket,
            input_lsn: self.applied,
            start: facts.start,
            end: facts.end,
            span_count: facts.span_count,
            references,
        }
    }

    pub(super) fn decide(
        &mut self,
        slot: u32,
        trigger: Trigger,
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let is_urgent = matches!(trigger, Trigger::EarlyKeep | Trigger::Promoted);
        if !is_urgent && !self.is_checked(slot, Some(trigger), step) {
            return;
        }
        let Some(entry) = self.slots[slot as usize].as_ref() else {
            return;
        };
        let facts = self.facts(entry, step);
        let policy = step.settings.policy(entry.policy_version).set();
        // One lock covers this and the decision, so that no other shard can turn an early keep into an early drop.
        let mut locked = None;
        if trigger == Trigger::EarlyKeep && facts.budget.is_some() {
            let limiters = locked.insert(step.limiters.lock());
            if limiters.budget_thins(&facts, step.now) {
                return;
            }
        }
        let mut keys: SmallVec<[SamplingKey; 32]> = SmallVec::new();
        if policy.has_dynamic() || facts.budget.is_some() {
            let classes = entry.classes().iter();
            let classes = classes.filter_map(|&class| self.classes.get(class));
            keys.extend(classes.map(SamplingKey::of_class));
            keys.extend_from_slice(&entry.value_keys);
        }
        let facts = TraceFacts {
            keys: &keys,
            ..facts
        };
        let decision = {
            let mut limiters = locked.unwrap_or_else(|| step.limiters.lock());
            policy.decide(&facts, &mut limiters, step.now)
        };
        let mut record = self.record(entry, &facts, decision, trigger, step);
        let is_dropped = record.verdict == Verdict::Drop;
        if trigger == Trigger::Promoted {
            (record.policy, record.probability) = (PROMOTED_POLICY, promoted_probability(&record));
        } else if is_dropped && entry.check == Check::Failed {
            (record.policy, record.probability) = (UNCHECKED_POLICY, 0);
        } else {
            return self.submit(slot, record, effects);
        }
        record.verdict = Verdict::Keep;
        if is_dropped {
            self.submit_late_keep(slot, record, step, effects);
        } else {
            self.submit(slot, record, effects);
        }
    }

    /// The record of a decision that the policy has not made.
    pub(super) fn imposed(
        &self,
        slot: u32,
        decision: Decision,
        trigger: Trigger,
        step: &Step<'_>,
    ) -> Option<VerdictRecord> {
        let entry = self.slots[slot as usize].as_ref()?;
        let mut record = self.record(entry, &self.facts(entry, step), decision, trigger, step);
        // Late spans are weighed with the readings of the drop.
        if let Some(drop) = entry
            .dropped_by()
            .filter(|drop| drop.policy_version == record.policy_version)
        {
            record.limiters.clone_from(&drop.limiters);
        }
        Some(record)
    }

    /// Keeps an open or dropped trace on request, without asking the policy.
    pub(super) fn keep_on_request(
        &mut self,
        slot: u32,
        (policy, probability): (u16, u64),
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let decision = Decision {
            verdict: Verdict::Keep,
            policy,
            probability,
            limiters: SmallVec::new(),
        };
        if let Some(record) = self.imposed(slot, decision, Trigger::Promoted, step) {
            self.submit_late_keep(slot, record, step, effects);
        }
    }

    /// Submits a keep that the tenant's budget has had no say in, and charges the budget for it.
    pub(super) fn submit_late_keep(
        &mut self,
        slot: u32,
        record: VerdictRecord,
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        if let Some(entry) = self.slots[slot as usize].as_ref() {
            let earlier_spans = record.span_count.saturating_sub(entry.span_count());
            let bytes = entry.span_bytes() + u64::from(earlier_spans) * ASSUMED_SPAN_BYTES;
            self.charge_budget(entry, bytes, step);
        }
        self.add_earlier_references(slot, &record);
        self.submit(slot, record, effects);
    }

    /// Takes bytes of spans, and what is due for the resources and scopes of their entry, from its tenant's budget, if there is one.
    pub(super) fn charge_budget(&self, entry: &Entry, bytes: u64, step: &Step<'_>) {
        if budget(&self.tenants[entry.tenant as usize], step).is_some() {
            let facts = self.facts(entry, step);
            step.limiters.lock().charge_budget(&facts, bytes, step.now);
        }
    }

    fn submit(&mut self, slot: u32, record: VerdictRecord, effects: &mut Effects) {
        let Some(entry) = self.slots[slot as usize].as_ref() else {
            return;
        };
        effects.verdicts.push(record.clone());
        let earlier = entry.dropped_by().cloned();
        self.set_phase(
            slot,
            Phase::Deciding(Box::new(Deciding { record, earlier })),
        );
    }

    /// Decides without waiting for the next tick if the trace is at its limits, if no later span can change a keep, or
    /// if a late span turns a drop into a keep or raises the probability of one.
    pub(crate) fn decide_at_once(&mut self, slot: u32, step: &Step<'_>, effects: &mut Effects) {
        let Some(entry) = self.slots[slot as usize].as_ref() else {
            return;
        };
        match entry.phase {
            Phase::Kept(_) => self.reweigh(slot, step),
            _ if !step.decides => {}
            Phase::Open => {
                if entry.span_count() >= MAX_TRACE_SPANS || entry.bytes >= MAX_TRACE_BYTES {
                    self.decide(slot, Trigger::Cap, step, effects);
                } else {
                    let facts = self.facts(entry, step);
                    let policy = step.settings.policy(entry.policy_version).set();
                    // A verdict records the times of its trace, so it waits for a span that has some.
                    if !entry.is_untimed() && policy.keep_is_final(&facts) {
                        self.decide(slot, Trigger::EarlyKeep, step, effects);
                    }
                }
            }
            Phase::LateDropped(_) => {
                let is_released = is_released(entry, step);
                self.reconsider_drop(slot, step, effects);
                if is_released {
                    self.extend_drop(slot, step, effects);
                }
            }
            _ => {}
        }
    }

    /// Keeps a dropped trace if the policy keeps it because of its late spans.
    fn reconsider_drop(&mut self, slot: u32, step: &Step<'_>, effects: &mut Effects) {
        if step.decides
            && self.has_whole_facts(slot)
            && let Some(record) = self.redecide(slot, step)
            && record.verdict == Verdict::Keep
        {
            self.submit_late_keep(slot, record, step, effects);
        }
    }

    /// Writes a new drop for a trace with late spans. It refers to the records of all its spans, so that a fetch finds
    /// the late ones too.
    pub(super) fn extend_drop(&mut self, slot: u32, step: &Step<'_>, effects: &mut Effects) {
        let entry = self.slots[slot as usize].as_ref();
        if entry.is_some_and(|entry| matches!(entry.phase, Phase::LateDropped(_)))
            && self.has_whole_facts(slot)
            && self.is_checked(slot, Some(Trigger::LateSpan), step)
            && let Some(record) = self.redecide(slot, step)
        {
            self.submit(slot, record, effects);
        }
    }

    /// Decides a dropped trace again, with its late spans. Uses the readings of the rate limiters from the record of
    /// the drop, so that only new facts can change the decision.
    pub(super) fn redecide(&self, slot: u32, step: &Step<'_>) -> Option<VerdictRecord> {
        let entry = self.slots[slot as usize].as_ref()?;
        let Phase::LateDropped(earlier) = &entry.phase else {
            return None;
        };
        let facts = self.facts(entry, step);
        let policy = step.settings.policy(entry.policy_version).set();
        let decision = policy.reconsider(&facts, earlier);
        Some(self.record(entry, &facts, decision, Trigger::LateSpan, step))
    }

    /// Adds the records of earlier spans to the entry: a kept trace needs them until it is in a block. The entry is
    /// partial if it has not seen all of these spans.
    fn add_earlier_references(&mut self, slot: u32, record: &VerdictRecord) {
        if let Some(entry) = self.slots[slot as usize].as_mut() {
            let before = entry.memory_bytes();
            let earlier = &record.references;
            entry.partial |=
                is_stored(record) || earlier.iter().any(|lsn| !entry.references.contains(lsn));
            earlier.iter().for_each(|&lsn| entry.add_reference(lsn));
            self.entry_bytes = self.entry_bytes + entry.memory_bytes() - before;
        }
    }

    /// Decides all entries that are due, marks kept ones as ready for their page, and settles their calls.
    pub fn tick(&mut self, step: &Step<'_>, effects: &mut Effects) {
        if self.repeated_late_spans.low_water().is_some() {
            self.repeated_late_spans
                .expire(step.now, self.first_reference());
        }
        self.covered_since = step.decided.known_since();
        self.age_histories(step);
        self.release_slots();
        self.offers_seeds = step.decides && step.settings.current().set().flows().is_some();
        for number in 0..self.slots.len() {
            let Some(entry) = self.slots[number].as_ref() else {
                continue;
            };
            let mut waited = step.waited(entry.policy_version, entry.opened_at, entry.last_at);
            let lacks_answers = entry.unanswered_calls != 0 && entry.has_root && !entry.partial;
            waited.is_idle &= !(lacks_answers && self.held_back.contains(&entry.tenant));
            let Waited { is_idle, is_old } = waited;
            let slot = u32::try_from(number).unwrap_or(u32::MAX);
            match &entry.phase {
                Phase::Kept(kept) if kept.ready || is_idle || is_old => {
                    // An early keep was made without a lookup, and its page must know of earlier spans.
                    if !kept.ready && (step.pressure > 1 || self.is_checked(slot, None, step)) {
                        self.mark_ready(slot);
                    }
                    self.offer_seed(slot);
                }
                _ if !step.decides => {}
                Phase::Open if is_idle && entry.has_root => {
                    self.decide(slot, Trigger::Idle, step, effects);
                }
                Phase::Open if is_old => self.decide(slot, Trigger::MaxAge, step, effects),
                Phase::LateDropped(_) if is_idle || is_old || is_released(entry, step) => {
                    self.extend_drop(slot, step, effects)
                }
                _ => {}
            }
            if is_idle && step.decides {
                // Until the answer, searches would take late spans for a trace of their own.
                self.is_checked(slot, None, step);
            }
            self.settle_if_due(slot, waited, step);
        }
    }

    pub(crate) fn mark_ready(&mut self, slot: u32) {
        if let Some(Phase::Kept(kept)) = self.slots[slot as usize]
            .as_mut()
            .map(|entry| &mut entry.phase)
        {
            kept.ready = true;
            self.paging_marks
                .set(slot, self.slots[slot as usize].as_ref());
        }
    }

    /// Applies the verdicts of the durable record `lsn`: dropped traces are removed, kept ones wait for their page.
    pub fn verdicts_committed(
        &mut self,
        lsn: Lsn,
        records: &[VerdictRecord],
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        self.advance(lsn);
        for record in records {
            let slot = match (self.find(&record.tenant, record.trace_id), record.verdict) {
                (Some(slot), _) => slot,
                // During a replay, all spans of a trace that was dropped first may be before the checkpoint.
                (None, Verdict::Keep) => self.insert_dropped(record.clone(), step),
                (None, Verdict::Drop) => continue,
            };
            let Some(entry) = self.slots[slot as usize].as_mut() else {
                continue;
            };
            // A resync may have repeated only the late spans.
            entry.partial |= entry.span_count() < record.span_count
                || entry.earliest() > record.start
                || entry.end < record.end;
            let has_later_spans = entry
                .references
                .last()
                .is_some_and(|&last| last > record.input_lsn);
            let mut record = record.clone();
            if let (Check::Found, Phase::Deciding(own)) = (entry.check, &entry.phase) {
                widen(&mut record, (own.record.start, own.record.end));
            }
            match record.verdict {
                Verdict::Keep => {
                    let is_reweighed = has_later_spans || record.policy == CONTINUED_POLICY;
                    let waits = matches!(record.trigger, Trigger::EarlyKeep | Trigger::Cap)
                        || has_later_spans;
                    // During a replay, the records of a trace that was dropped first may be before the checkpoint.
                    self.add_earlier_references(slot, &record);
                    self.set_phase(
                        slot,
                        Phase::Kept(Box::new(Kept {
                            stored: is_stored(&record),
                            is_fading: false,
                            record,
                            at: lsn,
                            ready: !waits || step.pressure > 1,
                            paging: false,
                            build_locally: false,
                        })),
                    );
                    if is_reweighed {
                        self.reweigh(slot, step);
                    }
                }
                Verdict::Drop if has_later_spans => {
                    self.set_phase(slot, Phase::LateDropped(Box::new(record)));
                    // The decision did not include the spans that arrived since.
                    self.reconsider_drop(slot, step, effects);
                }
                Verdict::Drop if step.pressure > 1 => {
                    // Neither its open calls nor its history stay behind: they take more memory than the entry did.
                    let key = (entry.tenant, entry.trace_id);
                    self.settle(slot, Ending::Forced);
                    self.remove(slot);
                    self.reopened.forget_if_settled(key);
                }
                Verdict::Drop => self.remove(slot),
            }
        }
    }

    /// Applies the result of the search that [`Effects::confirm`] requested.
    pub fn confirm(
        &mut self,
        tenant: &TenantId,
        trace_id: TraceId,
        found: Option<EarlierVerdict>,
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let Some(slot) = self.find(tenant, trace_id) else {
            return;
        };
        let Some(entry) = self.slots[slot as usize].as_ref() else {
            return;
        };
        let Phase::Unconfirmed(repeated) = &entry.phase else {
            return;
        };
        // The journal of a follower is ahead of its shards. A verdict that includes these spans will be applied in its
        // turn.
        let is_earlier = |found: &EarlierVerdict| {
            let mut held = entry.references.iter();
            held.all(|lsn| *lsn > found.record.input_lsn)
        };
        let found = found.filter(is_earlier);
        // A repeated drop may have arrived after the search.
        let is_newer = |drop: &VerdictRecord| {
            let found = found.as_ref();
            found.is_none_or(|found| found.record.input_lsn < drop.input_lsn)
        };
        let repeated = repeated.as_deref().filter(|drop| is_newer(drop)).cloned();
        let repeated = repeated.map(|record| EarlierVerdict {
            record,
            is_fading: false,
        });
        let phase = match repeated.or(found) {
            None => Phase::Open,
            Some(earlier)
                if earlier.record.verdict == Verdict::Drop && self.is_repeated_only(slot) =>
            {
                // There are no late spans: the resync repeated spans that the drop includes.
                return self.remove(slot);
            }
            Some(earlier) => {
                if let Some(entry) = self.slots[slot as usize].as_mut() {
                    entry.partial = true;
                }
                if earlier.record.verdict == Verdict::Keep && earlier.is_fading && step.decides {
                    let keep = earlier.record.clone();
                    effects.repeated.push(keep.without_references());
                }
                Self::late_phase(earlier)
            }
        };
        self.set_phase(slot, phase);
        self.decide_at_once(slot, step, effects);
    }

    /// Adds an entry for a trace without any of its spans: the record refers to those in the journal.
    pub(super) fn insert_dropped(&mut self, record: VerdictRecord, step: &Step<'_>) -> u32 {
        let tenant = record.tenant.clone();
        let number = self.tenant_number(&tenant);
        let (trace_id, version, bucket) = (record.trace_id, record.policy_version, record.bucket);
        let phase = Phase::LateDropped(Box::new(record));
        let mut entry = Entry::new(trace_id, number, version, phase, step.now, bucket);
        (entry.partial, entry.calls.is_continued) = (true, true);
        self.reopened.note_entry((number, trace_id), true);
        self.insert(&tenant, entry)
    }
}

/// Whether blocks have the earlier spans of a trace when its keep arrives.
fn is_stored(keep: &VerdictRecord) -> bool {
    keep.policy == CONTINUED_POLICY || keep.references.is_empty()
}

/// Whether the late spans of a dropped trace must not wait for further ones. With its history, such an entry takes the memory
/// of several open traces, which would be decided early in its place and get late spans too.
fn is_released(entry: &Entry, step: &Step<'_>) -> bool {
    let is_small = |drop: &VerdictRecord| drop.span_count <= MAX_RELEASED_SPANS;
    step.pressure > 1 && entry.dropped_by().is_some_and(is_small)
}

/// Bits that contain the conditions of `set` on the tenant's tier. A decided trace keeps the tier in its verdict, like
/// the levels of the limiters, so that only its spans can change the decision. Those bits mean nothing to another set.
fn tier_bits(set: &PolicySet, tenant: &TenantId, entry: &Entry, step: &Step<'_>) -> LeafBits {
    match entry.verdict() {
        Some(record) if record.policy_version == set.version() => record.votes,
        _ => set.tiers().of(step.limits.of(tenant).tier()),
    }
}

/// The tenant's limit of kept bytes a day.
pub(super) fn budget(tenant: &TenantId, step: &Step<'_>) -> Option<u64> {
    let is_used = step.limits.has_any(&[Limit::KeptBytesPerDay]);
    is_used.then(|| step.limits.of(tenant).value(Limit::KeptBytesPerDay))?
}
