//! Adds spans to entries.

use std::collections::BTreeSet;
use std::sync::Arc;

use smallvec::SmallVec;
use spandrel_model::batch::{
    AttributeValue, Run, Slice, SpanBatch, SpanHeader, SpanKind, StatusCode,
};
use spandrel_model::ids::{Lsn, TraceId, UnixNanos};
use spandrel_model::interest::Listing;
use spandrel_model::limits::{
    MAX_ADDED_VALUES, MAX_INDEXED_VALUE_BYTES, MAX_SUMMARY_ATTRIBUTES, MAX_SUMMARY_CLASSES,
    MAX_TRACE_BYTES, MAX_VALUES_OF_ADDED_KEY, RESERVED_SERVICE_CLASSES,
};
use spandrel_model::meaning::Role;
use spandrel_model::policy::Upstream;

use super::counting::{Arrival, NewSpan};
use super::decide::budget;
use super::entry::{Entry, NO_CLASS, Phase, Row, RowInsertion};
use super::state::{Applied, ShardState, Step};
use crate::limits::FREE_CONTEXT_BYTES;
use crate::settings::CompiledSettings;
use crate::symbols::SharedTexts;

/// Number of classes that any span may add to an entry. The rest is reserved for services that the trace does not have
/// yet.
const UNRESERVED_CLASSES: usize = MAX_SUMMARY_CLASSES - RESERVED_SERVICE_CLASSES;
const _: () = assert!(MAX_ADDED_VALUES <= u8::MAX as usize);

/// The traces of a record that may repeat spans which the journal has forgotten. A span has ended before it is sent, so only
/// one that ended before all known verdicts can.
pub(super) fn older_traces(batch: &SpanBatch, rows: &[u32], step: &Step<'_>) -> BTreeSet<TraceId> {
    let (known_since, mut traces) = (step.decided.known_since(), BTreeSet::new());
    for &row in rows {
        if let Some(span) = batch.spans.get(row as usize)
            && span.end < known_since
        {
            traces.insert(span.trace_id);
        }
    }
    traces
}

impl ShardState {
    /// Adds the spans `rows` of `batch` to an entry, without duplicates. See [`older_traces`] for `may_be_older`.
    pub(super) fn add(
        &mut self,
        slot: u32,
        (lsn, arrival): (Lsn, Arrival),
        batch: &SpanBatch,
        rows: &[u32],
        may_be_older: bool,
        step: &Step<'_>,
    ) -> Applied {
        let settings = step.settings;
        let mut applied = Applied::default();
        let is_partial = self.slots[slot as usize]
            .as_ref()
            .is_some_and(|entry| entry.partial);
        if may_be_older || is_partial || matches!(arrival, Arrival::Other | Arrival::Repeated) {
            self.mark_continued(slot, lsn);
        }
        let Some(mut entry) = self.slots[slot as usize].take() else {
            return applied;
        };
        let is_passed_on = entry.calls.is_continued;
        let mut passed_on: SmallVec<[u32; 16]> = SmallVec::new();
        let (before, spans_before, bytes_before) =
            (entry.memory_bytes(), entry.span_count(), entry.bytes);
        let span_bytes_before = entry.span_bytes();
        let has_budget = budget(&self.tenants[entry.tenant as usize], step).is_some();
        let policy = settings.policy(entry.policy_version);
        let is_observed = policy.set().version() == entry.policy_version;
        let scanned_for = settings.rules().interests().added();
        let is_new = entry.rows.is_empty();
        if is_new {
            entry.reserve(rows.len());
            entry.added_keys = scanned_for.clone();
        } else {
            entry.added_keys.intersect(scanned_for);
        }
        load_texts(batch, rows);
        let mut context_seen = u32::MAX;
        for &row in rows {
            let Some(span) = batch.spans.get(row as usize) else {
                continue;
            };
            let context = batch.context(span);
            let service = batch.service(&context);
            let names = (service, batch.bytes(span.name), span.kind, span.status);
            let class = self.class_position(&mut entry, names, &settings.texts);
            match entry.insert_row(Row::new(span.span_id, span.hash, class)) {
                RowInsertion::Duplicate => {
                    applied.duplicates += 1;
                    continue;
                }
                RowInsertion::New => applied.spans += 1,
                RowInsertion::Conflict => {
                    applied.spans += 1;
                    applied.conflicts += 1;
                }
            }
            if arrival == Arrival::Own {
                self.counting.new_spans.push(NewSpan {
                    slot,
                    row_of_entry: entry.span_count() - 1,
                    row_of_batch: row,
                    is_passed_on,
                });
            }
            passed_on.extend(is_passed_on.then_some(row));
            entry.add_reference(lsn);
            let (start, is_root) = place_of(span);
            if entry.is_untimed() {
                (entry.start, entry.end) = (span.start, span.end);
            } else if !span.meaning.is_untimed {
                (entry.start, entry.end) = (entry.start.min(span.start), entry.end.max(span.end));
            }
            entry.bytes += u64::from(span.span.len);
            entry.error_count += u32::from(span.status == StatusCode::Error);
            entry.flow.note(span);
            entry.unanswered_calls = entry
                .unanswered_calls
                .wrapping_add(match span.meaning.role {
                    Role::Call => 1,
                    Role::Serve if !is_root => -1,
                    _ => 0,
                });
            if self.is_new_root(&entry, span, service) {
                (entry.root_row, entry.root_start) = (entry.span_count() - 1, start);
                entry.has_root = is_root;
                if let Some(former) = entry.unlisted_root.take() {
                    self.classes.release(former);
                }
                if class == NO_CLASS {
                    let number = self.classes.intern(names, &settings.texts);
                    self.classes.retain(number);
                    entry.unlisted_root = Some(number);
                }
            }
            if !batch.bytes(span.trace_state).is_empty() {
                let sampled = Upstream::read(batch.bytes(span.trace_state), entry.trace_id);
                entry.upstream = Upstream::of_trace(entry.upstream, sampled);
            }
            if is_observed {
                entry.bits |= policy.observe(batch, span);
                policy.observe_keys(batch, span.attributes, &mut entry.value_keys);
                if context_seen != span.context {
                    policy.observe_keys(batch, context.attributes, &mut entry.value_keys);
                }
            }
            if context_seen != span.context {
                context_seen = span.context;
                let stored = context.stored_bytes().saturating_sub(FREE_CONTEXT_BYTES);
                entry.bytes += stored as u64;
                entry.context_bytes += stored as u64;
                if has_budget {
                    let contexts = entry.contexts.get_or_insert_default();
                    contexts.insert(&context.of(&batch.buffer));
                }
                self.add_attributes(&mut entry, batch, context.attributes, settings);
            }
            self.add_attributes(&mut entry, batch, span.attributes, settings);
        }
        if is_new {
            entry.release_spare();
        }
        if applied.spans > 0 {
            entry.last_at = entry.last_at.max(step.now);
            if is_observed {
                entry.bits |= policy.observe_filters(batch, rows, entry.bits);
            }
        }
        self.pass_on(&entry, (lsn, arrival), batch, &passed_on, may_be_older);
        match &mut entry.phase {
            Phase::Kept(kept) => {
                // A large trace may never pause, and the journal cannot be trimmed while it waits.
                kept.ready &= applied.spans == 0 || entry.bytes >= MAX_TRACE_BYTES;
                self.kept_spans += u64::from(entry.span_count() - spans_before);
                self.kept_span_bytes += entry.bytes - bytes_before;
                applied.late = applied.spans;
                self.paging_marks.set(slot, Some(&entry));
            }
            Phase::LateDropped(_) | Phase::Deciding(_) => applied.late = applied.spans,
            Phase::Open | Phase::Unconfirmed(_) => {}
        }
        let is_charged = matches!(arrival, Arrival::Own | Arrival::Tried);
        if applied.late > 0 && entry.is_kept_or_about_to() {
            if is_charged {
                self.charge_budget(&entry, entry.span_bytes() - span_bytes_before, step);
            }
            entry.contexts = None;
        }
        self.entry_bytes = self.entry_bytes + entry.memory_bytes() - before;
        self.slots[slot as usize] = Some(entry);
        applied
    }

    /// A span without a parent takes precedence, then the earlier start, and then the lesser id and service.
    fn is_new_root(&self, entry: &Entry, span: &SpanHeader, service: &[u8]) -> bool {
        let (start, is_root) = place_of(span);
        if is_root != entry.has_root {
            return !entry.has_root;
        }
        if start != entry.root_start {
            return start < entry.root_start;
        }
        let id = entry.rows[entry.root_row as usize].span_id;
        let root = entry.root_class().and_then(|class| self.classes.get(class));
        root.is_none_or(|root| (span.span_id.0, service) < (id, root.service.as_bytes()))
    }

    fn class_position(
        &mut self,
        entry: &mut Entry,
        borrowed: (&[u8], &[u8], SpanKind, StatusCode),
        texts: &SharedTexts,
    ) -> u8 {
        let (service, ..) = borrowed;
        let full = match entry.classes().len() {
            MAX_SUMMARY_CLASSES.. => true,
            UNRESERVED_CLASSES.. => entry.classes().iter().any(|&class| {
                let known = self.classes.get(class);
                known.is_some_and(|known| known.service.as_bytes() == service)
            }),
            _ => false,
        };
        let number = if full {
            self.classes.find(borrowed)
        } else {
            Some(self.classes.intern(borrowed, texts))
        };
        let position =
            number.and_then(|number| entry.classes().iter().position(|&known| known == number));
        match (position, number) {
            // Positions are below MAX_SUMMARY_CLASSES, so they fit.
            (Some(position), _) => u8::try_from(position).unwrap_or(NO_CLASS),
            (None, Some(number)) if !full => {
                self.classes.retain(number);
                entry.push_class(number)
            }
            _ => {
                entry.truncated = true;
                NO_CLASS
            }
        }
    }

    fn add_attributes(
        &mut self,
        entry: &mut Entry,
        batch: &SpanBatch,
        run: Run,
        settings: &CompiledSettings,
    ) {
        let interests = settings.rules().interests();
        for attribute in batch.attributes(run) {
            let Some((key, listing)) = interests.listing(attribute.key) else {
                continue;
            };
            let mut digits = itoa::Buffer::new();
            let decimal;
            let text = match attribute.value {
                AttributeValue::Text(slice) => batch.bytes(slice),
                AttributeValue::Int(value) => digits.format(value).as_bytes(),
                AttributeValue::Message(_) => continue,
                AttributeValue::Bool(true) => b"true",
                AttributeValue::Bool(false) => b"false",
                AttributeValue::Double(value) => {
                    decimal = value.to_string();
                    decimal.as_bytes()
                }
            };
            match listing {
                Listing::Standard => self.list_standard(entry, key, text, &settings.texts),
                Listing::Added => self.list_added(entry, key, text, &settings.texts),
                Listing::LeftOut => entry.added_keys.remove(key),
            }
        }
    }

    /// Lists a value of a standard key, or marks the entry as truncated.
    fn list_standard(
        &mut self,
        entry: &mut Entry,
        key: &Arc<str>,
        text: &[u8],
        texts: &SharedTexts,
    ) {
        let (text, cut) = indexed_part(text);
        entry.truncated |= cut;
        let borrowed = (key, text);
        let listed = entry.attributes().len() - usize::from(entry.added_values);
        let full = listed >= MAX_SUMMARY_ATTRIBUTES;
        let number = if full {
            self.attributes.find(borrowed)
        } else {
            Some(self.attributes.intern(borrowed, texts))
        };
        match number {
            Some(number) if entry.attributes().contains(&number) => {}
            Some(number) if !full => {
                self.attributes.retain(number);
                entry.push_attribute(number);
            }
            _ => entry.truncated = true,
        }
    }

    /// Lists a value of an added key, or stops listing that key. So a key with very many values makes no search for
    /// anything else slower.
    fn list_added(&mut self, entry: &mut Entry, key: &Arc<str>, text: &[u8], texts: &SharedTexts) {
        if !entry.added_keys.contains(key) {
            return;
        }
        let known = self.attributes.find((key, text));
        if known.is_some_and(|number| entry.attributes().contains(&number)) {
            return;
        }
        let listed = entry.attributes().iter();
        let listed = listed.filter_map(|&number| self.attributes.get(number));
        let fits = text.len() <= MAX_INDEXED_VALUE_BYTES
            && usize::from(entry.added_values) < MAX_ADDED_VALUES
            && listed.filter(|other| other.key == *key).count() < MAX_VALUES_OF_ADDED_KEY;
        if !fits {
            entry.added_keys.remove(key);
            return;
        }
        let number = known.unwrap_or_else(|| self.attributes.intern((key, text), texts));
        self.attributes.retain(number);
        entry.push_attribute(number);
        entry.added_values += 1;
    }
}

/// The start by which a span competes for the root, and whether it has no parent. An untimed one loses to all others, because
/// a part of a span need not name its parent.
fn place_of(span: &SpanHeader) -> (UnixNanos, bool) {
    if span.meaning.is_untimed {
        return (UnixNanos(u64::MAX), false);
    }
    (span.start, span.parent_span_id.is_zero())
}

/// Reads both ends of each text that the spans will be asked for. The request has left the processor's cache while it was
/// committed. These reads do not depend on each other, so their misses overlap, which those of the lookups do not.
fn load_texts(batch: &SpanBatch, rows: &[u32]) {
    let buffer = &*batch.buffer;
    let byte = |at: u32| buffer.get(at as usize).copied().unwrap_or(0);
    let ends = |text: Slice| byte(text.offset) ^ byte(text.offset.wrapping_add(text.len));
    let mut read = 0;
    for span in rows.iter().filter_map(|row| batch.spans.get(*row as usize)) {
        let (meaning, context) = (&span.meaning, batch.context(span));
        let details = &context.details;
        read ^=
            ends(span.name) ^ ends(meaning.target) ^ ends(meaning.namespace) ^ ends(meaning.host);
        read ^= byte(context.resource.offset) ^ ends(context.service) ^ ends(context.scope);
        read ^= ends(details.version) ^ ends(details.namespace) ^ ends(details.environment);
        for attribute in batch.attributes(span.attributes) {
            if let AttributeValue::Text(text) = attribute.value {
                read ^= ends(text);
            }
        }
    }
    std::hint::black_box(read);
}

/// The part of a value that is indexed, cut at a character boundary, and whether it was cut.
fn indexed_part(value: &[u8]) -> (&[u8], bool) {
    if value.len() <= MAX_INDEXED_VALUE_BYTES {
        return (value, false);
    }
    let text = std::str::from_utf8(value).unwrap_or_default();
    let cut = text.floor_char_boundary(MAX_INDEXED_VALUE_BYTES);
    (value.get(..cut).unwrap_or_default(), true)
}

#[cfg(test)]
mod tests {
    use spandrel_model::policy::KEEP_ALL_POLICY;
    use spandrel_model::verdict::Verdict;

    use super::*;
    use crate::test_shard::{TestShard, TestSpan, span};

    /// A part of the span 1, which was received a minute after it.
    fn part() -> TestSpan {
        TestSpan {
            is_untimed: true,
            name: "",
            start_ms: 60_000,
            ..span(1, 0)
        }
    }

    /// Zipkin's parts made their traces last until they arrived, and passed for roots.
    #[test]
    fn an_untimed_part_gives_no_time_and_no_root() {
        for spans in [[part(), span(1, 7), part()], [span(1, 7), part(), part()]] {
            let mut shard = TestShard::new(KEEP_ALL_POLICY);
            for span in spans {
                shard.send(1, &[span]);
            }
            let record = shard.commit().remove(0);
            let summary = shard
                .state
                .only_summary(Lsn(9), &record, "".into())
                .unwrap();
            assert_eq!(summary.duration_nanos(), 10 * UnixNanos::PER_MILLI);
            assert_eq!(&*summary.root.unwrap().operation, "GET /");
        }
    }

    #[test]
    fn a_part_that_was_decided_alone_gives_no_time() {
        let mut shard = TestShard::new(KEEP_ALL_POLICY);
        shard.send(1, &[part()]);
        shard.wait(600);
        let record = shard.commit().remove(0);
        let summary = |shard: &TestShard| {
            shard
                .state
                .only_summary(Lsn(9), &record, "".into())
                .unwrap()
        };
        let first = summary(&shard);
        assert_eq!(first.duration_nanos(), 0);
        shard.send(1, &[span(1, 7)]);
        let whole = first.merged(summary(&shard));
        assert_eq!(whole.duration_nanos(), 10 * UnixNanos::PER_MILLI);
        assert_eq!(&*whole.root.unwrap().operation, "GET /");
    }

    #[test]
    fn an_untimed_part_makes_no_dropped_trace_slow() {
        for (spans, durations) in [
            ([span(1, 0), part()], [10, 10]),
            ([part(), span(1, 0)], [0, 10]),
        ] {
            let mut shard =
                TestShard::new("policies: [{name: slow, type: latency, threshold_ms: 999}]");
            for (span, ms) in spans.into_iter().zip(durations) {
                shard.send(1, &[span]);
                shard.confirm();
                shard.wait(200);
                let record = shard.commit().remove(0);
                assert_eq!(record.verdict, Verdict::Drop);
                assert_eq!(record.end.since(record.start), ms * UnixNanos::PER_MILLI);
            }
        }
    }
}
