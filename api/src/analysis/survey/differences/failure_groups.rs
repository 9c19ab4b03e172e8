//! Groups failed traces by the span that failed first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::traceql::quoted;

use super::super::failure::spans_of;
use super::super::sample::rounded;
use super::Reading;
use super::narrowing::{Narrowing, of_operation};
use super::plan::Plan;
use super::template::{Template, common, shortened};
use crate::analysis::outline::{Fault, FieldText};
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
    exception_type: FieldText,
    message_field: &'static str,
    message: Template,
    http_status: FieldText,
}

impl Failure {
    pub(super) fn of(pieces: &[Bytes]) -> Option<Self> {
        let spans = spans_of(pieces);
        let (span, fault) = spans.first_failure()?;
        Some(Self {
            likeness: Likeness {
                service: span.service,
                operation: Template::of(&span.operation),
                exception_type: fault.exception_type.clone(),
                message_field: fault.message.field,
                message: Template::of(&span.message),
                http_status: fault.http_status.clone(),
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
        for FieldText { field, text } in [&self.exception_type, &self.http_status] {
            if !text.is_empty() {
                all.push(format!("{field} = {}", quoted(text)));
            }
        }
        if !self.message.as_str().is_empty() {
            all.push(self.message.condition(self.message_field));
        }
        format!("{{ {} }}", all.join(" && "))
    }

    fn description(&self, message: String) -> String {
        let fault = Fault {
            exception_type: self.exception_type.clone(),
            message: FieldText {
                field: self.message_field,
                text: message,
            },
            http_status: self.http_status.clone(),
        };
        shortened(&fault.description())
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
            exception_type: shortened(&likeness.exception_type.text),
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
