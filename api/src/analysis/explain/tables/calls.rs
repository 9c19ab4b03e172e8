//! Adds up the statements, outside calls and calls of language models, and the callers of the requested operation.

use std::collections::BTreeMap;

use spandrel_model::ids::SpanId;
use spandrel_model::meaning::{Request, Role};
use spandrel_model::otlp::visit_attributes;
use spandrel_model::query::Spansets;
use spandrel_model::template::{Template, shortened};
use spandrel_model::traceql::quoted;

use super::super::causes::short;
use super::super::measure::{Measured, ms};
use super::super::places::{PlaceId, Places};
use super::super::record::Record;
use super::super::values::Values;
use super::super::{AFTER, ExplainRequest};
use super::add;
use crate::analysis::survey::differences::narrowing::Narrowing;
use crate::dto::{CallGroup, CallTotals, ExampleSpan};
use crate::input::scope::ScopeInput;
use crate::limits::{MAX_CALL_GROUPS, MAX_EXPLAINED_KEYS};

const CALLER: &str = "caller";

/// The spans of a group have an equal key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: &'static str,
    /// `None` for the caller of a root.
    place: Option<PlaceId>,
    text: String,
    /// The TraceQL for that text.
    condition: Option<String>,
}

/// The spans of a group in one trace. The weights of traces are known only at the end.
#[derive(Default)]
struct Part {
    trace: usize,
    /// Calls, errors, milliseconds, input tokens and output tokens.
    sums: [f64; 5],
    /// The duration, the id and the kind of the slowest span.
    slowest: (i64, u64, u8),
}

#[derive(Default)]
pub(in super::super) struct Calls {
    service: Option<String>,
    has_operation: bool,
    scope: ScopeInput,
    groups: BTreeMap<Key, Vec<Part>>,
    pub(in super::super) bytes: usize,
    is_cut: bool,
}

impl Calls {
    pub(in super::super) fn new(request: &ExplainRequest) -> Self {
        Self {
            service: request.service.clone(),
            scope: request.scope.clone(),
            has_operation: request.operation.is_some(),
            ..Self::default()
        }
    }

    /// `in_tree` tells the spans of the requested operation and those below them.
    pub(in super::super) fn add(
        &mut self,
        number: usize,
        trace: &Measured<'_>,
        in_tree: &[bool],
        values: &Values,
    ) {
        let (steps, contexts) = (&trace.waits.steps, &trace.contexts);
        for (at, key) in keys(trace).into_iter().enumerate() {
            let step = &steps[at];
            let is_wanted = match &self.service {
                _ if self.has_operation => in_tree[at],
                Some(service) if service != step.service => false,
                _ => key.is_some() && values.is_in_scope(contexts[at].resource, &self.scope),
            };
            let is_top = self.has_operation && step.parent.is_none_or(|it| !in_tree[it]);
            let caller = is_top.then(|| Key {
                kind: CALLER,
                place: step.parent.map(|it| contexts[contexts[it].entry].place),
                text: String::new(),
                condition: None,
            });
            for key in key.into_iter().chain(caller).filter(|_| is_wanted) {
                let Some(part) = self.part(key, number) else {
                    continue;
                };
                let [input, output] = Model::of(contexts[at].message).tokens;
                add(
                    &mut part.sums,
                    [
                        1.0,
                        step.span.is_error.into(),
                        ms(step.nanos()),
                        input,
                        output,
                    ],
                    1.0,
                );
                part.slowest = part
                    .slowest
                    .max((step.nanos(), step.span.id, step.span.kind as u8));
            }
        }
    }

    fn part(&mut self, key: Key, trace: usize) -> Option<&mut Part> {
        if !self.groups.contains_key(&key) {
            self.is_cut |= self.groups.len() >= MAX_EXPLAINED_KEYS;
            if self.is_cut {
                return None;
            }
            self.bytes += 3 * (size_of::<Key>() + key.text.len());
        }
        let parts = self.groups.entry(key).or_default();
        if parts.last().is_none_or(|last| last.trace != trace) {
            self.bytes += size_of::<Part>();
            parts.push(Part {
                trace,
                ..Part::default()
            });
        }
        parts.last_mut()
    }

    /// The calls and the callers, each with the most time first, and whether some were left out.
    pub(in super::super) fn rows(&self, record: &Record) -> ([Vec<CallGroup>; 2], bool) {
        let mut is_cut = self.is_cut;
        let rows = [false, true].map(|are_callers| {
            let groups = self
                .groups
                .iter()
                .filter(|(key, _)| (key.kind == CALLER) == are_callers);
            let mut rows = Vec::from_iter(
                groups.filter_map(|(key, parts)| Some((key, row(record, key, parts)?))),
            );
            rows.sort_by(|one, other| other.1.after.total_ms.total_cmp(&one.1.after.total_ms));
            is_cut |= rows.len() > MAX_CALL_GROUPS;
            let first = rows.into_iter().take(MAX_CALL_GROUPS);
            first
                .map(|(key, row)| CallGroup {
                    query: key.query(&record.places),
                    ..row
                })
                .collect()
        });
        (rows, is_cut)
    }
}

impl Key {
    fn query(&self, places: &Places) -> Option<String> {
        let mut all = places.conditions(self.place?);
        if let Some(condition) = self.condition.as_ref().filter(|it| !all.contains(*it)) {
            all = format!("{all} && {condition}");
        }
        Narrowing(Spansets::default()).to(&format!("{{ {all} }}"))
    }
}

fn row(record: &Record, key: &Key, parts: &[Part]) -> Option<CallGroup> {
    let of_side = |side| {
        parts
            .iter()
            .filter(move |one| record.traces[one.trace].planned.side == side)
    };
    let [before, after] = [0, 1].map(|side| {
        let (mut sums, read) = ([0.0; 5], of_side(side).count() as u64);
        for part in of_side(side) {
            add(&mut sums, part.sums, record.traces[part.trace].sent);
        }
        let [calls, errors, total_ms, input_tokens, output_tokens] = sums.map(short);
        (read > 0).then_some(CallTotals {
            calls,
            errors,
            total_ms,
            input_tokens,
            output_tokens,
            read,
        })
    });
    let (example, places) = (
        of_side(AFTER).max_by_key(|one| one.slowest)?,
        &record.places,
    );
    let names = key
        .place
        .map(|it| [places.service(it), &places[it].name, &places[it].peer]);
    let [service, operation, peer] = names.unwrap_or_default().map(str::to_owned);
    Some(CallGroup {
        kind: key.kind.to_owned(),
        service,
        operation,
        peer,
        text: key.text.clone(),
        before,
        after: after?,
        example: ExampleSpan {
            trace_id: record.traces[example.trace]
                .planned
                .found
                .trace_id
                .to_string(),
            span_id: SpanId(example.slowest.1.to_be_bytes()).to_string(),
            kind: example.slowest.2,
        },
        query: None,
    })
}

/// The key of each span that counts. Several libraries may record one call, each inside the other. The innermost model or
/// statement counts then, and the HTTP request below it does not.
fn keys(trace: &Measured<'_>) -> Vec<Option<Key>> {
    let steps = &trace.waits.steps;
    let mut keys = Vec::from_iter((0..steps.len()).map(|at| key_of(trace, at)));
    let is_outside = |key: &Key| key.kind == "outside";
    // The kinds of the calls below each span of the same service.
    let mut below = vec![Vec::new(); steps.len()];
    for (at, step) in steps.iter().enumerate().rev() {
        let mut kinds = std::mem::take(&mut below[at]);
        let own = keys[at].as_ref().map(|key| key.kind);
        keys[at].take_if(|key| {
            kinds.contains(&key.kind)
                || is_outside(key) && (trace.contexts[at].is_answered || !kinds.is_empty())
        });
        kinds.extend(own);
        if let Some(parent) = step.parent.filter(|_| trace.contexts[at].entry != at) {
            kinds.retain(|kind| !below[parent].contains(kind));
            below[parent].append(&mut kinds);
        }
    }
    let mut is_inside = vec![false; steps.len()];
    for (at, step) in steps.iter().enumerate() {
        let parent = step.parent.filter(|_| trace.contexts[at].entry != at);
        is_inside[at] = parent.is_some_and(|it| is_inside[it] || keys[it].is_some());
        keys[at].take_if(|key| is_inside[at] && is_outside(key));
    }
    keys
}

fn key_of(trace: &Measured<'_>, at: usize) -> Option<Key> {
    let (context, role) = (&trace.contexts[at], trace.waits.steps[at].span.role);
    let key = |kind, text: &str, condition| {
        Some(Key {
            kind,
            place: Some(context.place),
            text: text.to_owned(),
            condition,
        })
    };
    if let Some((field, name)) = Model::of(context.message)
        .name
        .filter(|_| role != Role::Serve)
    {
        return key(
            "model",
            &name,
            Some(format!("span.{field} = {}", quoted(&name))),
        );
    }
    let request = Request::of(context.message);
    match (request.statement, request.url.zip(request.path())) {
        (Some((field, text)), _) => {
            let template = Template::of_statement(text);
            key(
                "statement",
                template.as_str(),
                Some(template.condition(&format!("span.{field}"))),
            )
        }
        _ if role == Role::Query => key("statement", "", None),
        _ if role != Role::Call => None,
        (_, Some(((field, _), path))) => {
            let condition = Template::of(&format!("…{path}…")).condition(&format!("span.{field}"));
            key("outside", Template::of(path).as_str(), Some(condition))
        }
        _ => key("outside", "", None),
    }
}

/// The facts of a call of a language model, by the conventions of OpenTelemetry or OpenInference.
#[derive(Default)]
struct Model<'a> {
    /// The key and the value.
    name: Option<(&'a str, String)>,
    tokens: [f64; 2],
}

impl<'a> Model<'a> {
    fn of(message: &'a [u8]) -> Self {
        let mut it = Self::default();
        // Stored spans are valid. If not, the attributes before the fault are used.
        let _ = visit_attributes(message, &mut |key, value| {
            let count = || {
                value
                    .text()
                    .and_then(|text| text.parse::<u32>().ok())
                    .map_or(0.0, f64::from)
            };
            let name = || value.text().map(|text| (key, shortened(&text)));
            match key {
                "gen_ai.request.model" | "llm.model_name" => it.name = name(),
                "gen_ai.response.model" if it.name.is_none() => it.name = name(),
                "gen_ai.usage.input_tokens"
                | "gen_ai.usage.prompt_tokens"
                | "llm.token_count.prompt" => it.tokens[0] = count(),
                "gen_ai.usage.output_tokens"
                | "gen_ai.usage.completion_tokens"
                | "llm.token_count.completion" => it.tokens[1] = count(),
                _ => {}
            }
        });
        it
    }
}
