//! Conversions from the ports' types to gRPC messages, and from these to the JSON types.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::{DecisionView, PolicyView, TraceExtent};
use spandrel_model::search::{FoundTrace, MissingPart, Name, Receipt, TraceState};
use spandrel_model::verdict::Verdict;

use crate::dto;
use crate::input::time::{Instant, nanos_to_ms};
use crate::wire::proto;
use crate::wire::query::converted;

/// Converts a type of the ports to JSON by way of its gRPC message, so that both protocols say the same.
macro_rules! json_by_message {
    ($($port:ty => $name:ident),* $(,)?) => {$(
        impl From<$port> for dto::$name {
            fn from(value: $port) -> Self {
                proto::$name::from(value).into()
            }
        }
    )*};
}

json_by_message! {
    DecisionView => Decision,
    FoundTrace => FoundTrace,
    MissingPart => MissingPart,
    Name => Operation,
    Name => Tag,
    Name => TagValue,
    Receipt => Receipt,
    TraceExtent => TraceExtent,
}

impl From<DecisionView> for proto::Decision {
    fn from(view: DecisionView) -> Self {
        Self {
            verdict: match view.verdict {
                Verdict::Keep => "keep",
                Verdict::Drop => "drop",
            }
            .to_owned(),
            policy: view.policy,
            limited_by: view.limited_by,
            trigger: view.trigger.as_str().to_owned(),
            policy_version: view.policy_version,
            probability: view.probability,
            decided_at_unix_nano: view.decided_at.0,
            recoverable_until_unix_nano: view.recoverable_until.map(|at| at.0),
        }
    }
}

impl From<proto::Decision> for dto::Decision {
    fn from(from: proto::Decision) -> Self {
        Self {
            verdict: from.verdict,
            policy: from.policy,
            limited_by: from.limited_by,
            trigger: from.trigger,
            policy_version: from.policy_version,
            probability: from.probability,
            decided_at: instant(from.decided_at_unix_nano),
            recoverable_until: from.recoverable_until_unix_nano.map(instant),
        }
    }
}

impl From<MissingPart> for proto::MissingPart {
    fn from(part: MissingPart) -> Self {
        Self {
            node: part.node.0,
            shards: part.shards.iter().map(|shard| shard.0.into()).collect(),
            from_unix_nano: part.from.0,
            to_unix_nano: part.to.0,
            reason: part.reason,
        }
    }
}

impl From<proto::MissingPart> for dto::MissingPart {
    fn from(part: proto::MissingPart) -> Self {
        let shard = |number: u32| u16::try_from(number).ok();
        Self {
            node: part.node.to_string(),
            shards: part.shards.into_iter().filter_map(shard).collect(),
            from: instant(part.from_unix_nano),
            to: instant(part.to_unix_nano),
            reason: part.reason,
        }
    }
}

impl From<Receipt> for proto::Receipt {
    fn from(receipt: Receipt) -> Self {
        Self {
            complete: receipt.is_complete(),
            from_unix_nano: receipt.from.0,
            to_unix_nano: receipt.to.0,
            index_watermark_unix_nano: receipt.index_watermark.0,
            missing: receipt.missing.into_iter().map(Into::into).collect(),
            inspected_spans: receipt.inspected_spans,
            inspected_bytes: receipt.inspected_bytes,
            store_unchecked: receipt.store_unchecked,
            cold: receipt.cold.map(|cold| proto::ColdReads {
                archives: cold.archives,
                requests: cold.requests,
                bytes: cold.bytes,
            }),
        }
    }
}

impl From<proto::Receipt> for dto::Receipt {
    fn from(receipt: proto::Receipt) -> Self {
        Self {
            complete: receipt.complete,
            from: instant(receipt.from_unix_nano),
            to: instant(receipt.to_unix_nano),
            index_watermark: instant(receipt.index_watermark_unix_nano),
            missing: receipt.missing.into_iter().map(Into::into).collect(),
            inspected_spans: receipt.inspected_spans,
            inspected_bytes: receipt.inspected_bytes,
            store_unchecked: receipt.store_unchecked,
            cold: receipt.cold.map(|cold| dto::ColdReads {
                archives: cold.archives,
                requests: cold.requests,
                bytes: cold.bytes,
            }),
        }
    }
}

impl From<proto::TraceHead> for dto::TraceHead {
    fn from(head: proto::TraceHead) -> Self {
        Self {
            state: state_word(head.state()).to_owned(),
            trace_id: head.trace_id,
            complete: head.complete,
            missing: head.missing.into_iter().map(Into::into).collect(),
            decision: head.decision.map(Into::into),
            span_count: head.span_count,
            cut_by: Vec::new(),
            extent: head.extent.map(Into::into),
            cold: head.cold,
        }
    }
}

impl From<proto::TraceExtent> for dto::TraceExtent {
    fn from(extent: proto::TraceExtent) -> Self {
        Self {
            start: instant(extent.start_unix_nano),
            end: instant(extent.end_unix_nano),
        }
    }
}

impl From<TraceExtent> for proto::TraceExtent {
    fn from(extent: TraceExtent) -> Self {
        Self {
            start_unix_nano: extent.start.0,
            end_unix_nano: extent.end.0,
        }
    }
}

impl From<FoundTrace> for proto::FoundTrace {
    fn from(trace: FoundTrace) -> Self {
        Self {
            trace_id: trace.trace_id.to_string(),
            root_service: trace.root_service,
            root_operation: trace.root_operation,
            root_is_guessed: trace.root_is_guessed,
            start_unix_nano: trace.start.0,
            duration_nanos: trace.duration,
            status: status_to_proto(trace.status).into(),
            span_count: trace.span_count,
            error_count: trace.error_count,
            services: trace.services,
            state: state_to_proto(trace.state).into(),
            policy: trace.policy,
            probability: Some(trace.probability),
            cut_by: Vec::new(),
            span_sets: converted(trace.details.unwrap_or_default().spansets),
            matched_spans: trace
                .matched_spans
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }
}

impl From<proto::FoundTrace> for dto::FoundTrace {
    fn from(trace: proto::FoundTrace) -> Self {
        Self {
            status: status_word(trace.status()).to_owned(),
            state: state_word(trace.state()).to_owned(),
            trace_id: trace.trace_id,
            root_service: trace.root_service,
            root_operation: trace.root_operation,
            root_is_guessed: trace.root_is_guessed,
            start_time: instant(trace.start_unix_nano),
            duration_ms: nanos_to_ms(trace.duration_nanos),
            span_count: trace.span_count,
            error_count: trace.error_count,
            services: trace.services,
            matched_spans: trace.matched_spans,
            policy: trace.policy,
            probability: trace.probability.unwrap_or(1.0),
            cut_by: trace.cut_by,
            span_sets: converted(trace.span_sets),
            failed_in: None,
            graphql_operation: None,
            columns: Vec::new(),
        }
    }
}

impl From<proto::ListServicesResponse> for dto::ServicesResponse {
    fn from(from: proto::ListServicesResponse) -> Self {
        Self {
            services: from.services,
            receipt: from.receipt.unwrap_or_default().into(),
        }
    }
}

impl From<proto::ListOperationsResponse> for dto::OperationsResponse {
    fn from(from: proto::ListOperationsResponse) -> Self {
        Self {
            operations: from.operations.into_iter().map(Into::into).collect(),
            receipt: from.receipt.unwrap_or_default().into(),
        }
    }
}

impl From<proto::ListTagsResponse> for dto::TagsResponse {
    fn from(from: proto::ListTagsResponse) -> Self {
        Self {
            tags: from.tags.into_iter().map(Into::into).collect(),
            receipt: from.receipt.unwrap_or_default().into(),
        }
    }
}

impl From<proto::ListTagValuesResponse> for dto::TagValuesResponse {
    fn from(from: proto::ListTagValuesResponse) -> Self {
        Self {
            values: from.values.into_iter().map(Into::into).collect(),
            receipt: from.receipt.unwrap_or_default().into(),
        }
    }
}

impl From<Name> for proto::Operation {
    fn from(name: Name) -> Self {
        Self {
            name: name.name,
            // `SpanKind` has OTLP's numbers, and so has the proto enum.
            kind: name.kind.unwrap_or_default() as i32,
        }
    }
}

impl From<proto::Operation> for dto::Operation {
    fn from(operation: proto::Operation) -> Self {
        Self {
            kind: SpanKind::from_wire(operation.kind).as_str().to_owned(),
            name: operation.name,
        }
    }
}

impl From<Name> for proto::Tag {
    fn from(name: Name) -> Self {
        Self {
            key: name.name,
            scope: name.scope.unwrap_or_default().to_owned(),
            indexed: name.indexed.unwrap_or_default(),
        }
    }
}

impl From<proto::Tag> for dto::Tag {
    fn from(tag: proto::Tag) -> Self {
        Self {
            key: tag.key,
            scope: tag.scope,
            indexed: tag.indexed,
        }
    }
}

impl From<Name> for proto::TagValue {
    fn from(name: Name) -> Self {
        Self {
            value: name.name,
            r#type: name.scope.unwrap_or_default().to_owned(),
        }
    }
}

impl From<proto::TagValue> for dto::TagValue {
    fn from(value: proto::TagValue) -> Self {
        Self {
            value: value.value,
            r#type: value.r#type,
        }
    }
}

impl From<PolicyView> for dto::PolicyResponse {
    fn from(view: PolicyView) -> Self {
        Self {
            version: view.version,
            yaml: view.yaml,
            warnings: Vec::new(),
        }
    }
}

/// The gRPC value of a trace state.
pub(crate) fn state_to_proto(state: TraceState) -> proto::TraceState {
    match state {
        TraceState::Open => proto::TraceState::Open,
        TraceState::Kept => proto::TraceState::Kept,
        TraceState::Dropped => proto::TraceState::Dropped,
    }
}

fn state_word(state: proto::TraceState) -> &'static str {
    match state {
        proto::TraceState::Unspecified => "unspecified",
        proto::TraceState::Open => "open",
        proto::TraceState::Kept => "kept",
        proto::TraceState::Dropped => "dropped",
    }
}

pub(crate) fn status_word(status: proto::SpanStatus) -> &'static str {
    match status {
        proto::SpanStatus::Ok => "ok",
        proto::SpanStatus::Error => "error",
        proto::SpanStatus::Unspecified | proto::SpanStatus::Unset => "unset",
    }
}

pub(crate) fn status_to_proto(status: StatusCode) -> proto::SpanStatus {
    match status {
        StatusCode::Unset => proto::SpanStatus::Unset,
        StatusCode::Ok => proto::SpanStatus::Ok,
        StatusCode::Error => proto::SpanStatus::Error,
    }
}

pub(super) fn instant(nanos: u64) -> Instant {
    Instant(UnixNanos(nanos))
}
