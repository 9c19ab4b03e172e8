//! Trace summaries: the facts that search uses without reading spans.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::added_keys::{AddedKeys, is_standard};
pub use crate::batch::SpanClass;
use crate::ids::TraceExtent;
use crate::ids::{Bucket, Lsn, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use crate::limits::{
    MAX_ADDED_VALUES, MAX_SUMMARY_ATTRIBUTES, MAX_SUMMARY_CLASSES, MAX_VALUES_OF_ADDED_KEY,
};
use crate::search::TagCondition;
use crate::search::is_decided_by_list;
use crate::verdict::{CERTAIN, Trigger};

/// A distinct attribute of a trace with a standard or an added key, and its value as text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttributeText {
    /// The key.
    pub key: Arc<str>,
    /// The value: text as it is, integers and doubles in decimal, booleans as `true` or `false`.
    pub value: Arc<str>,
}

/// The root span of a trace: the earliest span without a parent or, if there is none yet, the earliest span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootSpan {
    /// Its id. It is zero if no span of the trace has a time, so that the summary has only a time of receipt.
    pub span_id: SpanId,
    /// Its service.
    pub service: Arc<str>,
    /// Its name.
    pub operation: Arc<str>,
    /// False when the span only stands in for a root that has not arrived yet.
    pub parentless: bool,
}

/// The verdict that kept a trace. The summary repeats it because the journal deletes the record in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SummaryDecision {
    /// Name of the policy that decided.
    pub policy: Arc<str>,
    /// Why the trace was decided at that moment.
    pub trigger: Trigger,
    /// Version of the policy set.
    pub policy_version: u32,
    /// The probability with which such a trace is kept, in 2^-32.
    pub probability: u64,
    /// By the clock of the primary.
    pub decided_at: UnixNanos,
}

impl SummaryDecision {
    /// Takes the policy and the probability of another keep of the trace, if that probability is greater.
    pub fn raise_to(&mut self, other: &Self) {
        if other.probability > self.probability {
            *self = Self {
                trigger: self.trigger,
                decided_at: self.decided_at,
                ..other.clone()
            };
        }
    }
}

impl Default for SummaryDecision {
    /// A keep with certainty, by the first version of the policy set.
    fn default() -> Self {
        Self {
            policy: Arc::from(""),
            trigger: Trigger::Idle,
            policy_version: 1,
            probability: CERTAIN,
            decided_at: UnixNanos(0),
        }
    }
}

/// The summary of a trace when one of its fragments was stored. Summaries are cumulative: the one with the highest
/// fragment covers the whole trace.
///
/// Invariants: `start <= end`; `error_count <= span_count`; classes and attributes are sorted and
/// distinct; there are at most [`MAX_SUMMARY_CLASSES`] classes, [`MAX_SUMMARY_ATTRIBUTES`] attributes with standard keys
/// and [`MAX_ADDED_VALUES`] with `added_keys`, and none with another key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceSummary {
    /// The tenant that owns the trace.
    pub tenant: TenantId,
    /// Its shard.
    pub shard: ShardId,
    /// The trace.
    pub trace_id: TraceId,
    /// The fragment that the summary was stored with: the lsn of the verdict or of the late record. A higher one is
    /// newer.
    pub fragment: Lsn,
    /// The bucket of the fragment's block.
    pub bucket: Bucket,
    /// Earliest span start so far.
    pub start: UnixNanos,
    /// Latest span end so far.
    pub end: UnixNanos,
    /// The root span; `None` before a span was seen.
    pub root: Option<RootSpan>,
    /// Spans so far, without duplicates.
    pub span_count: u32,
    /// Spans with status error so far.
    pub error_count: u32,
    /// Distinct combinations of service, operation, kind and status.
    pub classes: Vec<SpanClass>,
    /// Distinct attributes with standard or added keys.
    pub attributes: Vec<AttributeText>,
    /// The further keys of which `attributes` has all values.
    pub added_keys: AddedKeys,
    /// True when the standard keys are listed only for spans and resources, and not for events, links and
    /// scopes.
    pub omits_nested: bool,
    /// True when classes or values of standard keys were left out for lack of room, or because the earlier spans had
    /// moved to the cold tier: a search must verify the trace on its spans.
    pub truncated: bool,
    /// The verdict that kept the trace.
    pub decision: SummaryDecision,
}

impl TraceSummary {
    /// Sorts classes and attributes, removes duplicates and cuts both lists to their limits. One class of each
    /// service is kept before further classes of any service.
    pub fn tidy(&mut self) {
        self.classes.sort_unstable();
        self.classes.dedup();
        self.tidy_attributes();
        self.truncated |= self.classes.len() > MAX_SUMMARY_CLASSES;
        if self.classes.len() > MAX_SUMMARY_CLASSES {
            let classes = std::mem::take(&mut self.classes);
            let mut last: Option<Arc<str>> = None;
            let (first, others): (Vec<_>, Vec<_>) = classes.into_iter().partition(|class| {
                let is_first = last.as_ref() != Some(&class.service);
                last = Some(Arc::clone(&class.service));
                is_first
            });
            self.classes = first.into_iter().chain(others).collect();
            self.classes.truncate(MAX_SUMMARY_CLASSES);
            self.classes.sort_unstable();
        }
    }

    /// An added key whose values do not all fit is no longer listed.
    fn tidy_attributes(&mut self) {
        self.attributes.sort_unstable();
        self.attributes.dedup();
        let mut room = MAX_ADDED_VALUES;
        for values in self.attributes.chunk_by(|a, b| a.key == b.key) {
            let key = values.first().map_or("", |text| &text.key);
            if values.len() > room.min(MAX_VALUES_OF_ADDED_KEY) {
                self.added_keys.remove(key);
            } else if self.added_keys.contains(key) {
                room -= values.len();
            }
        }
        let mut standard = 0;
        self.attributes.retain(|text| {
            if !is_standard(&text.key) {
                return self.added_keys.contains(&text.key);
            }
            standard += 1;
            standard <= MAX_SUMMARY_ATTRIBUTES
        });
        self.truncated |= standard > MAX_SUMMARY_ATTRIBUTES;
    }

    /// Whether it has all values of a key, unless it is truncated.
    #[must_use]
    pub fn lists(&self, key: &str) -> bool {
        self.added_keys.lists(key) && !(self.omits_nested && is_standard(key))
    }

    /// Whether the summary lists the values of the condition's key, and the wanted one is not among them. The trace may
    /// still have it if the summary is truncated.
    #[must_use]
    pub fn lacks(&self, tag: &TagCondition) -> bool {
        let is_wanted = |text: &AttributeText| *text.key == *tag.key && *text.value == *tag.value;
        self.lists(&tag.key) && is_decided_by_list(tag) && !self.attributes.iter().any(is_wanted)
    }

    /// Combines two summaries of one trace; the fragment and bucket are those of `later`. The decision stays,
    /// with the greater probability. Spans that both summaries cover count twice.
    #[must_use]
    pub fn merged(mut self, later: Self) -> Self {
        self.decision.raise_to(&later.decision);
        // A span without a parent always replaces a stand-in; between equals the earlier span wins, then the lesser id and
        // service. Only the start of each part is known, which is that of its root unless clocks are wrong.
        let rank = |summary: &Self| {
            let root = summary.root.as_ref()?;
            Some((
                root.parentless,
                summary.extent().is_some(),
                Reverse((summary.start, root.span_id, Arc::clone(&root.service))),
            ))
        };
        let start = self.start.min(later.start);
        let ends = [&self, &later].map(|summary| summary.extent().map_or(start, |it| it.end));
        let root = if rank(&self) >= rank(&later) {
            self.root
        } else {
            later.root
        };
        let mut merged = Self {
            start,
            end: ends[0].max(ends[1]),
            root,
            span_count: self.span_count.saturating_add(later.span_count),
            error_count: self.error_count.saturating_add(later.error_count),
            classes: self.classes,
            attributes: self.attributes,
            added_keys: self.added_keys,
            omits_nested: self.omits_nested || later.omits_nested,
            truncated: self.truncated || later.truncated,
            decision: self.decision,
            ..later
        };
        merged.classes.extend(later.classes);
        merged.attributes.extend(later.attributes);
        merged.added_keys.intersect(&later.added_keys);
        merged.tidy();
        merged
    }

    /// The times of its spans, if any has one.
    #[must_use]
    pub fn extent(&self) -> Option<TraceExtent> {
        let (start, end) = (self.start, self.end);
        (start < end
            || !self
                .root
                .as_ref()
                .is_some_and(|root| root.span_id.is_zero()))
        .then_some(TraceExtent { start, end })
    }

    /// Whether it covers a span without a parent.
    #[must_use]
    pub fn has_root(&self) -> bool {
        self.root.as_ref().is_some_and(|root| root.parentless)
    }

    /// The trace's duration in nanoseconds.
    #[must_use]
    pub fn duration_nanos(&self) -> u64 {
        self.end.since(self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{SpanKind, StatusCode};

    fn summary(earliest: u64, root: Option<(&str, bool)>) -> TraceSummary {
        TraceSummary {
            tenant: TenantId::default(),
            shard: ShardId(0),
            trace_id: TraceId([1; 16]),
            fragment: Lsn(1),
            bucket: Bucket(0),
            start: UnixNanos(earliest),
            end: UnixNanos(100),
            root: root.map(|(service, parentless)| RootSpan {
                span_id: SpanId([1; 8]),
                service: service.into(),
                operation: "work".into(),
                parentless,
            }),
            span_count: 1,
            error_count: 0,
            classes: Vec::new(),
            attributes: Vec::new(),
            added_keys: AddedKeys::default(),
            omits_nested: false,
            truncated: false,
            decision: SummaryDecision::default(),
        }
    }

    #[test]
    fn a_late_root_replaces_the_span_that_stood_in() {
        let many = TraceSummary {
            span_count: 9,
            ..summary(5, Some(("worker", false)))
        };
        for (first, later, root) in [
            (many.clone(), summary(5, Some(("gateway", true))), "gateway"),
            (summary(5, Some(("gateway", true))), many.clone(), "gateway"),
            // Without a root, the earliest span stands in
            (
                many.clone(),
                summary(3, Some(("earlier", false))),
                "earlier",
            ),
            (many.clone(), summary(5, Some(("other", false))), "other"),
            (summary(5, Some(("other", false))), many.clone(), "other"),
            (many, summary(3, None), "worker"),
        ] {
            let merged = first.merged(later).root.unwrap();
            assert_eq!(&*merged.service, root);
        }
    }

    #[test]
    fn a_merged_summary_lists_only_keys_of_which_it_has_all_values() {
        let of = |keys: &[&str], values: std::ops::Range<usize>| {
            let text = |key: &str, value: usize| AttributeText {
                key: key.into(),
                value: value.to_string().into(),
            };
            let single = keys.iter().map(|key| text(key, 0));
            TraceSummary {
                attributes: values
                    .map(|value| text("many", value))
                    .chain(single)
                    .collect(),
                added_keys: keys.iter().copied().chain(["many"]).collect(),
                ..summary(1, None)
            }
        };
        let first = of(&["both", "earlier"], 0..MAX_VALUES_OF_ADDED_KEY);
        let merged = first.merged(of(&["both", "later"], 100..101));
        assert_eq!(merged.added_keys, AddedKeys::from_iter(["both"]));
        assert_eq!((merged.attributes.len(), merged.truncated), (1, false));
        let lacks = |key: &str, value: &str| {
            let (key, value) = (key.to_owned(), value.to_owned());
            merged.lacks(&TagCondition { key, value })
        };
        assert!(lacks("both", "1") && lacks("http.route", "a:1"));
        assert!(!lacks("both", "0") && !lacks("both", "a:1") && !lacks("both", "[0]"));
        assert!(!lacks("earlier", "1") && !lacks("later", "1") && !lacks("many", "1"));
    }

    /// Cutting a summary in alphabetical order lost the last services of a giant trace.
    #[test]
    fn cutting_classes_keeps_every_service() {
        let class = |service: &str, number: usize| SpanClass {
            service: service.into(),
            operation: format!("operation {number}").into(),
            kind: SpanKind::Server,
            status: StatusCode::Unset,
        };
        let many = (0..MAX_SUMMARY_CLASSES + 50).map(|number| class("cart", number));
        let mut summary = TraceSummary {
            classes: many.chain([class("shipping", 0)]).collect(),
            ..summary(1, None)
        };

        summary.tidy();

        assert!(summary.truncated);
        assert_eq!(summary.classes.len(), MAX_SUMMARY_CLASSES);
        assert!(summary.classes.is_sorted());
        assert!(summary.classes.contains(&class("shipping", 0)));
    }
}
