//! `get_spans`: whole spans, in a plainer form than OTLP's JSON, which spends most of its bytes on wrappers.

use serde_json::{Map, Value};
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{SpanId, TenantId, UnixNanos};

use super::answer::{Answer, List};
use super::traces::{about_trace, kind_word};
use crate::analysis::chosen::{span_ids, whole_spans};
use crate::analysis::read::head_of;
use crate::input::declared::Declared;
use crate::input::parameters::Parameters;
use crate::input::time::format_instant;
use crate::limits::MAX_MCP_SPANS;
use crate::operations::trace::{GetSpans, resource_spans};
use crate::operations::{Backend, Operation};
use crate::server::error::ApiError;

pub(super) async fn spans(
    node: Backend,
    tenant: TenantId,
    parameters: Parameters,
) -> Result<Answer, ApiError> {
    let asked = GetSpans::from_all(parameters)?;
    let ids = span_ids(&asked.ids)?;
    if !(1..=MAX_MCP_SPANS).contains(&ids.len()) {
        let message = format!("`span` must list 1 to {MAX_MCP_SPANS} ids, as get_trace shows them");
        return Err(ApiError::invalid("span", message));
    }
    let (trace_id, mut trace) = asked.trace.run(&node, tenant).await.map_err(about_trace)?;
    trace.count_spans().await?;
    let mut answer = Answer::new(head_of(trace_id, &trace));
    let mut absent: Vec<String> = ids.iter().map(|id| SpanId(*id).to_string()).collect();
    let answer = move |found: &[u8]| {
        let resources: Value = resource_spans(found)?;
        let spans = with_contexts(&resources);
        absent.retain(|id| spans.iter().all(|[span, ..]| span["spanId"] != **id));
        if !absent.is_empty() {
            answer.leave_out(format!("The trace has no span {}.", absent.join(", ")));
        }
        let list = List {
            // Spans can share an id, so there may be more than were asked for.
            row_bytes: answer.share(spans.len().min(2 * MAX_MCP_SPANS)),
            ..List::new("spans", "The others repeat ids: ask for fewer spans.")
        };
        answer.list(list, spans.into_iter().map(span_row));
        Ok(answer)
    };
    whole_spans(&node.slots, trace.reader, ids, answer).await?
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Each span with its scope and its resource.
fn with_contexts(resources: &Value) -> Vec<[&Value; 3]> {
    let mut spans = Vec::new();
    for resource in items(resources) {
        for scope in items(&resource["scopeSpans"]) {
            let own = items(&scope["spans"]).iter();
            spans.extend(own.map(|span| [span, &scope["scope"], &resource["resource"]]));
        }
    }
    spans
}

fn span_row([span, scope, resource]: [&Value; 3]) -> Value {
    let mut row = plain(span);
    let number = |value: &Value| value.as_u64().and_then(|it| u8::try_from(it).ok());
    let status = StatusCode::from_wire(number(&span["status"]["code"]).unwrap_or(0).into());
    row.remove("traceId");
    for (name, value) in [
        ("kind", kind_word(number(&span["kind"]).unwrap_or(0)).into()),
        ("status", status.as_str().into()),
        ("statusMessage", span["status"]["message"].clone()),
        ("scope", plain(scope).into()),
        ("resource", plain(resource).into()),
    ] {
        if !value.is_null() {
            row.insert(name.to_owned(), value);
        }
    }
    row.into()
}

/// A message with its attributes as an object, and its times as text.
fn plain(message: &Value) -> Map<String, Value> {
    let fields = message.as_object().into_iter().flatten();
    let fields = fields.map(|(name, value)| {
        let nanos = value.as_str().and_then(|digits| digits.parse().ok());
        if let Some((name, nanos)) = name.strip_suffix("UnixNano").zip(nanos) {
            return (name.to_owned(), format_instant(UnixNanos(nanos)).into());
        }
        let value = match name.as_str() {
            "attributes" => attributes(value),
            "events" | "links" => items(value).iter().map(plain).collect(),
            _ => value.clone(),
        };
        (name.clone(), value)
    });
    fields.collect()
}

/// Attributes with a repeated key become a list of pairs, so that none is lost.
fn attributes(list: &Value) -> Value {
    let pairs = items(list).iter().map(|attribute| {
        let key = attribute["key"].as_str().unwrap_or_default();
        (key.to_owned(), any_value(&attribute["value"]))
    });
    let pairs: Vec<(String, Value)> = pairs.collect();
    let object: Map<String, Value> = pairs.iter().cloned().collect();
    if object.len() == pairs.len() {
        return object.into();
    }
    let pairs = pairs.into_iter();
    pairs.map(|(key, value)| vec![key.into(), value]).collect()
}

/// Integers that JavaScript cannot hold exactly stay text.
fn any_value(wrapped: &Value) -> Value {
    let Some((kind, value)) = wrapped.as_object().and_then(|one| one.iter().next()) else {
        return Value::Null;
    };
    match kind.as_str() {
        "arrayValue" => items(&value["values"]).iter().map(any_value).collect(),
        "kvlistValue" => attributes(&value["values"]),
        "intValue" => {
            let number = value.as_str().and_then(|digits| digits.parse::<i64>().ok());
            let exact = number.filter(|number| number.unsigned_abs() < 1 << 53);
            exact.map_or_else(|| value.clone(), Value::from)
        }
        _ => value.clone(),
    }
}
