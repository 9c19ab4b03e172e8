//! A stratified sample of traces. The selected and the other traces of each root operation are a stratum each, so a rare
//! operation or failure is in the sample beside frequent ones.
//!
//! A stratum keeps the traces with the least fingerprints. That is a uniform choice, whichever node has seen which trace.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{SurveyedTrace, fingerprint};
use crate::ids::{TraceId, UnixNanos};
use crate::limits::{MAX_SURVEY_ROOTS, MAX_UNSELECTED_ROOTS, SURVEY_SAMPLE_TRACES};
use crate::template::Template;

/// A trace of a sample.
#[derive(Debug, Clone, PartialEq)]
pub struct SampledTrace {
    /// The trace.
    pub trace_id: TraceId,
    /// The start by which searches sort it.
    pub start: UnixNanos,
    /// Its duration in nanoseconds.
    pub duration: u64,
    /// The number of its spans.
    pub span_count: u32,
    /// The number of those with the status error.
    pub error_count: u32,
    /// The number of stored traces that it stands for, including itself.
    pub stored: f64,
    /// The number of received traces that it stands for: twenty times `stored` if a policy keeps one trace of twenty.
    pub sent: f64,
}

impl SampledTrace {
    /// Whether any of its spans has failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.error_count > 0
    }
}

/// The selected or the other traces of a root operation.
///
/// Invariant: `traces` has all of them whose fingerprint is below `threshold`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Stratum {
    /// The chosen ones, with the weights that they were added with.
    pub traces: Vec<SampledTrace>,
    /// `None` while none was left out.
    pub threshold: Option<u64>,
    /// The number of all in the store.
    pub stored: f64,
    /// The number of received traces that they stand for.
    pub sent: f64,
}

impl Stratum {
    /// The chosen traces, with weights that add up to those of all.
    pub fn weighted(&self) -> impl Iterator<Item = SampledTrace> {
        let factor = |all: f64, of: fn(&SampledTrace) -> f64| match self.threshold {
            Some(_) => all / self.traces.iter().map(of).sum::<f64>(),
            None => 1.0,
        };
        let (stored, sent) = (
            factor(self.stored, |one| one.stored),
            factor(self.sent, |one| one.sent),
        );
        self.traces.iter().map(move |one| SampledTrace {
            stored: one.stored * stored,
            sent: one.sent * sent,
            ..*one
        })
    }

    #[inline]
    fn takes(&self, trace_id: TraceId) -> bool {
        self.threshold
            .is_none_or(|threshold| fingerprint(trace_id) < threshold)
    }

    fn merge(&mut self, mut other: Self) {
        self.threshold = self.threshold.into_iter().chain(other.threshold).min();
        other.traces.append(&mut self.traces);
        other.traces.retain(|one| self.takes(one.trace_id));
        self.traces = other.traces;
        self.stored += other.stored;
        self.sent += other.sent;
    }

    fn cut(&mut self, most: usize) {
        self.traces
            .sort_by_cached_key(|one| fingerprint(one.trace_id));
        if let Some(first_out) = self.traces.get(most) {
            self.threshold = Some(fingerprint(first_out.trace_id));
            self.traces.truncate(most);
            self.traces.shrink_to_fit();
        }
    }
}

/// The traces of a root operation.
#[derive(Debug, Clone, PartialEq)]
pub struct RootSample {
    /// The service of the root span, and its name without ids. Both are empty for the operations beyond the bound.
    pub root: [Arc<str>; 2],
    /// The other traces, then the selected ones.
    pub strata: [Stratum; 2],
}

/// The sample of a survey.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TraceSample {
    /// By the hash of their names.
    roots: BTreeMap<u64, RootSample>,
    /// The number of traces that were taken since the last trim.
    taken: usize,
}

impl TraceSample {
    pub(super) fn add<Name: AsRef<str>>(
        &mut self,
        trace: &SurveyedTrace<Name>,
        is_selected: bool,
        (stored, sent): (f64, f64),
    ) {
        let root = self.of(trace.root.each_ref().map(AsRef::as_ref), is_selected);
        let stratum = &mut root.strata[usize::from(is_selected)];
        stratum.stored += stored;
        stratum.sent += sent;
        if stratum.takes(trace.trace_id) {
            let SurveyedTrace {
                trace_id,
                start,
                duration,
                span_count,
                error_count,
                ..
            } = *trace;
            stratum.traces.push(SampledTrace {
                trace_id,
                start,
                duration,
                span_count,
                error_count,
                stored,
                sent,
            });
            self.note_taken(1);
        }
    }

    /// Adds a sample of other traces.
    pub fn merge(&mut self, other: RootSample) {
        let [others, selected] = other.strata.each_ref().map(|one| one.traces.len());
        let root = self.of(other.root.each_ref().map(AsRef::as_ref), selected > 0);
        for (own, added) in root.strata.iter_mut().zip(other.strata) {
            own.merge(added);
        }
        self.note_taken(others + selected);
    }

    /// The root operations. Together they have at most [`SURVEY_SAMPLE_TRACES`] selected traces, and as many others.
    #[must_use]
    pub fn into_roots(mut self) -> Vec<RootSample> {
        self.trim();
        self.roots.into_values().collect()
    }

    fn of(&mut self, root: [&str; 2], is_selected: bool) -> &mut RootSample {
        let hash = |[service, name]: [&str; 2]| {
            xxh3_64_with_seed(name.as_bytes(), xxh3_64(service.as_bytes()))
        };
        let most = if is_selected {
            MAX_SURVEY_ROOTS
        } else {
            MAX_UNSELECTED_ROOTS
        };
        let template;
        let (mut root, mut key) = (root, hash(root));
        if !self.roots.contains_key(&key) {
            // Names with ids would each take a place, and leave none for the traces that follow.
            template = Template::of(root[1]);
            root[1] = template.as_str();
            if self.roots.len() >= most && !self.roots.contains_key(&hash(root)) {
                root = [""; 2];
            }
            key = hash(root);
        }
        self.roots.entry(key).or_insert_with(|| RootSample {
            root: root.map(Arc::from),
            strata: Default::default(),
        })
    }

    fn note_taken(&mut self, traces: usize) {
        self.taken += traces;
        if self.taken >= 2 * SURVEY_SAMPLE_TRACES {
            self.trim();
        }
    }

    /// Gives the strata of each side equal shares, and those of the small ones that they do not need to the others.
    fn trim(&mut self) {
        self.taken = 0;
        for side in 0..2 {
            let mut strata =
                Vec::from_iter(self.roots.values_mut().map(|root| &mut root.strata[side]));
            strata.sort_by_key(|stratum| stratum.traces.len());
            let mut room = SURVEY_SAMPLE_TRACES;
            for (sharers, stratum) in (1..=strata.len()).rev().zip(strata) {
                stratum.cut(room / sharers);
                room -= stratum.traces.len();
            }
        }
    }
}
