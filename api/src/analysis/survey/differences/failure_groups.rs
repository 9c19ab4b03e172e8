//! Groups failed traces by the error that ended their requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::meaning::{self, FieldText};
use spandrel_model::traceql::quoted;

use super::super::failure::spans_of;
use super::super::sample::rounded;
use super::Reading;
use super::narrowing::{Narrowing, escaped, of_operation};
use super::plan::Plan;
use super::template::{Template, common, shortened};
use crate::analysis::outline::described;
use crate::dto::{ExampleSpan, FailureGroup};
use crate::input::time::Instant;

/// The first failure of one trace.
pub(super) struct Failure {
    likeness: Likeness,
    operation: String,
    message: String,
    span_id: String,
    kind: u8,
}

/// Failures with the same likeness form a group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    service: String,
    operation: Template,
    message: Template,
    /// It lacks the text of its message.
    reasons: meaning::Failure,
    is_recovered: bool,
}

impl Failure {
    pub(super) fn of(pieces: &[Bytes]) -> Option<Self> {
        let spans = spans_of(pieces);
        let (span, cause) = spans.first_failure()?;
        let mut reasons = cause.failure.clone();
        reasons.message.text = String::new();
        Some(Self {
            likeness: Likeness {
                service: span.service,
                operation: Template::of(&span.operation),
                message: Template::of(&span.message),
                reasons,
                is_recovered: cause.is_recovered(),
            },
            operation: shortened(&span.operation),
            message: shortened(&span.message),
            span_id: span.span_id,
            kind: span.kind,
        })
    }
}

impl Likeness {
    fn query(&self) -> String {
        let mut all = vec![
            of_operation(&self.service, &self.operation),
            "status = error".to_owned(),
        ];
        let code = self.reasons.code.iter().map(|code| &code.sent);
        for FieldText { field, text } in [&self.reasons.exception_type].into_iter().chain(code) {
            if !text.is_empty() {
                all.push(format!("{field} = {}", quoted(text)));
            }
        }
        if !self.message.as_str().is_empty() {
            all.push(self.message.condition(&self.reasons.message.field));
        }
        let FieldText { field, text } = &self.reasons.host;
        if !text.is_empty() {
            // The host may be a part of a URL.
            let pattern = format!(r"(.*[/@\[])?{}([\]:/?#].*)?", escaped(text));
            all.push(format!("{field} =~ {}", quoted(&pattern)));
        }
        format!("{{ {} }}", all.join(" && "))
    }

    fn description(&self, message: String) -> String {
        let mut reasons = self.reasons.clone();
        reasons.message.text = message;
        shortened(&described(&reasons, self.is_recovered))
    }
}

/// The groups, the largest first. There is at most one for each selected trace that was read.
pub(super) fn failure_groups(
    plan: &Plan,
    readings: &[Reading],
    weights: &[f64],
    narrowing: &Narrowing,
) -> Vec<FailureGroup> {
    let mut alike: BTreeMap<&Likeness, Vec<(usize, &Failure)>> = BTreeMap::new();
    for reading in readings {
        if let Some(failure) = &reading.failure {
            alike
                .entry(&failure.likeness)
                .or_default()
                .push((reading.number, failure));
        }
    }
    let groups = alike.into_iter().filter_map(|(likeness, members)| {
        let traces = members
            .iter()
            .map(|(at, failure)| (&plan.traces[*at].found, failure));
        let (trace, first) = traces.min_by_key(|(trace, _)| trace.start)?;
        let failures = || members.iter().map(|(_, failure)| failure);
        let message = common(failures().map(|one| &one.message), &likeness.message);
        Some(FailureGroup {
            service: likeness.service.clone(),
            operation: common(failures().map(|one| &one.operation), &likeness.operation),
            exception_type: shortened(&likeness.reasons.exception_type.text),
            description: likeness.description(message),
            traces: rounded(members.iter().map(|(at, _)| weights[*at]).sum()),
            read: members.len() as u64,
            first_time: Instant(trace.start),
            example: ExampleSpan {
                trace_id: trace.trace_id.to_string(),
                span_id: first.span_id.clone(),
                kind: first.kind,
            },
            query: narrowing.to(&likeness.query()),
        })
    });
    let mut groups: Vec<FailureGroup> = groups.collect();
    groups.sort_by_key(|group| Reverse(group.traces));
    groups
}
