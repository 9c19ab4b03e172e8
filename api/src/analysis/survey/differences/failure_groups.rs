//! Groups failed traces by the error that ended their requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::meaning::{self, FieldText};
use spandrel_model::template::{Template, common, shortened};
use spandrel_model::traceql::quoted;

use super::super::failure::spans_of;
use super::super::sample::rounded;
use super::Reading;
use super::narrowing::{Narrowing, of_endpoint, of_operation};
use super::plan::Plan;
use crate::analysis::outline::described;
use crate::dto::{ExampleSpan, FailureGroup};
use crate::input::time::Instant;
use crate::limits::MAX_EXCLUDED_GROUPS;

/// The first failure of one trace.
pub(super) struct Failure {
    likeness: Likeness,
    operation: String,
    message: String,
    span_id: String,
    kind: u8,
    is_lowest: bool,
    has_failed_root: Option<bool>,
}

/// Failures with the same likeness form a group.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    service: String,
    operation: Template,
    message: Template,
    /// It lacks the text of its message.
    reasons: meaning::Failure,
    /// The span has the status `error`.
    is_marked: bool,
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
                is_marked: cause.is_marked(),
                is_recovered: cause.is_recovered(),
            },
            operation: shortened(&span.operation),
            message: shortened(&span.message),
            span_id: span.span_id,
            kind: span.kind,
            is_lowest: cause.is_lowest,
            has_failed_root: spans.has_failed_root(),
        })
    }
}

impl Likeness {
    fn has_words(&self) -> bool {
        self.reasons.has_words() || !self.message.as_str().is_empty()
    }

    /// The conditions for its reasons.
    fn conditions(&self) -> Vec<String> {
        let code = self.reasons.code.iter().map(|code| &code.sent);
        let texts = [&self.reasons.exception_type]
            .into_iter()
            .chain(code)
            .filter(|it| !it.text.is_empty());
        let mut all = Vec::from_iter(
            texts.map(|FieldText { field, text }| format!("{field} = {}", quoted(text))),
        );
        if !self.message.as_str().is_empty() {
            all.push(self.message.condition(&self.reasons.message.field));
        }
        all.extend(of_endpoint(&self.reasons.endpoint));
        all
    }

    /// The query for the traces of a group. It says what its members lack only where that keeps out those of other groups.
    fn query(&self, members: &[(usize, &Failure)], groups: &[&Self]) -> String {
        let mut all = vec![of_operation(&self.service, &self.operation)];
        all.extend(self.is_marked.then(|| "status = error".to_owned()));
        all.extend(self.conditions());
        let mut others = groups
            .iter()
            .filter(|it| (&it.service, &it.operation) == (&self.service, &self.operation));
        let wordier = others
            .clone()
            .filter(|it| it.has_words() && !self.has_words());
        all.extend(
            wordier
                .take(MAX_EXCLUDED_GROUPS)
                .map(|it| format!("!({})", it.conditions().join(" && "))),
        );
        let mut query = format!("{{ {} }}", all.join(" && "));
        // A span that gives no reason looks the same when it only passes an error on.
        if groups.len() > 1 && !self.has_words() && members.iter().all(|(_, it)| it.is_lowest) {
            query = format!("{{ status = error || event.exception.type != nil }} !<< {query}");
        }
        // A request may recover from an error and then fail by another.
        let is_ambiguous = self.is_recovered
            || others.any(|it| it.is_recovered && it.conditions() == self.conditions());
        if is_ambiguous
            && members
                .iter()
                .all(|(_, it)| it.has_failed_root == Some(!self.is_recovered))
        {
            let relation = if self.is_recovered { "!=" } else { "=" };
            query = format!(r#"({query}) && {{ span:parentID = "0" && status {relation} error }}"#);
        }
        query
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
    let all = Vec::from_iter(alike.keys().copied());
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
            query: narrowing.to(&likeness.query(&members, &all)),
        })
    });
    let mut groups: Vec<FailureGroup> = groups.collect();
    groups.sort_by_key(|group| Reverse(group.traces));
    groups
}
