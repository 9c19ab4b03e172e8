//! Groups faulty spans by check, service and peer.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use spandrel_model::ids::{SpanId, TraceId};

use super::check::Check;
use crate::dto::{Finding, FindingExample};
use crate::limits::{FINDING_EXAMPLES, MAX_FINDINGS_OF_A_CHECK, MAX_SKEW_SAMPLES};

/// A span that fails a check.
pub(super) struct Fault<'a> {
    pub(super) check: Check,
    pub(super) service: &'a str,
    pub(super) peer: &'a str,
    pub(super) example: Example,
    pub(super) skew_nanos: Option<i64>,
}

/// The place of a faulty span.
#[derive(Debug, Clone, Copy)]
pub(super) struct Example {
    pub(super) trace_id: TraceId,
    pub(super) span_id: u64,
    pub(super) other_trace_id: Option<TraceId>,
}

/// The faults of one check, service and peer.
#[derive(Debug, Default)]
struct Group {
    spans: u32,
    examples: Vec<Example>,
    skews_nanos: Vec<i64>,
}

/// The faults that were found so far.
#[derive(Debug, Default)]
pub(super) struct Findings {
    groups: BTreeMap<Check, BTreeMap<(String, String), Group>>,
    /// A check had more findings than are kept.
    pub(super) is_cut: bool,
}

impl Findings {
    pub(super) fn add(&mut self, fault: &Fault<'_>) {
        let groups = self.groups.entry(fault.check).or_default();
        let key = (fault.service.to_owned(), fault.peer.to_owned());
        if groups.len() >= MAX_FINDINGS_OF_A_CHECK && !groups.contains_key(&key) {
            self.is_cut = true;
            return;
        }
        let group = groups.entry(key).or_default();
        group.spans = group.spans.saturating_add(1);
        let is_of_its_trace = |known: &Example| known.trace_id == fault.example.trace_id;
        if group.examples.len() < FINDING_EXAMPLES && !group.examples.iter().any(is_of_its_trace) {
            group.examples.push(fault.example);
        }
        if group.skews_nanos.len() < MAX_SKEW_SAMPLES {
            group.skews_nanos.extend(fault.skew_nanos);
        }
    }

    /// The findings in the order of their checks. Those with more spans come first.
    pub(super) fn into_sorted(self) -> Vec<Finding> {
        let of_check = |(check, groups): (Check, BTreeMap<_, Group>)| {
            let mut groups = Vec::from_iter(groups);
            groups.sort_by_key(|(_, group)| Reverse(group.spans));
            let groups = groups.into_iter();
            groups.map(move |((service, peer), group)| finding(check, service, peer, group))
        };
        self.groups.into_iter().flat_map(of_check).collect()
    }
}

fn finding(check: Check, service: String, peer: String, mut group: Group) -> Finding {
    let example = |example: Example| FindingExample {
        trace_id: example.trace_id.to_string(),
        span_id: SpanId(example.span_id.to_be_bytes()).to_string(),
        other_trace_id: example.other_trace_id.map(|id| id.to_string()),
    };
    group.skews_nanos.sort_unstable();
    let median = group.skews_nanos.get(group.skews_nanos.len() / 2);
    Finding {
        check: check.as_str().to_owned(),
        severity: check.severity().to_owned(),
        message: check.message(&service, &peer),
        fix: check.fix().to_owned(),
        service,
        peer,
        spans: group.spans,
        examples: group.examples.into_iter().map(example).collect(),
        skew_ms: median.map(|nanos| (nanos / 1_000) as f64 / 1_000.0),
    }
}
