//! Conversions of a flow between the JSON types and gRPC messages, so that both protocols say the same.

use spandrel_model::ids::UnixNanos;

use crate::dto;
use crate::input::time::Instant;
use crate::wire::proto;
use crate::wire::query::converted;

impl From<dto::FlowTrace> for proto::FlowTrace {
    fn from(trace: dto::FlowTrace) -> Self {
        Self {
            trace_id: trace.trace_id,
            distance: trace.distance,
            state: trace.state,
            root_service: trace.root_service,
            root_operation: trace.root_operation,
            root_is_guessed: trace.root_is_guessed,
            start_unix_nano: trace.start_time.map(|start| start.0.0),
            duration_ms: trace.duration_ms,
            error_count: trace.error_count,
        }
    }
}

impl From<proto::FlowTrace> for dto::FlowTrace {
    fn from(trace: proto::FlowTrace) -> Self {
        Self {
            trace_id: trace.trace_id,
            distance: trace.distance,
            state: trace.state,
            root_service: trace.root_service,
            root_operation: trace.root_operation,
            root_is_guessed: trace.root_is_guessed,
            start_time: trace.start_unix_nano.map(UnixNanos).map(Instant),
            duration_ms: trace.duration_ms,
            error_count: trace.error_count,
        }
    }
}

impl From<dto::Handover> for proto::Handover {
    fn from(handover: dto::Handover) -> Self {
        let end = |span: dto::HandoverSpan| proto::HandoverSpan {
            time_unix_nano: span.time.map(|time| time.0.0),
            trace_id: span.trace_id,
            span_id: span.span_id,
            service: span.service,
        };
        Self {
            from: Some(end(handover.from)),
            to: Some(end(handover.to)),
            via: handover.via,
            queue: handover.queue,
            wait_ms: handover.wait_ms,
        }
    }
}

impl From<proto::Handover> for dto::Handover {
    fn from(handover: proto::Handover) -> Self {
        let end = |span: proto::HandoverSpan| dto::HandoverSpan {
            time: span.time_unix_nano.map(UnixNanos).map(Instant),
            trace_id: span.trace_id,
            span_id: span.span_id,
            service: span.service,
        };
        Self {
            from: end(handover.from.unwrap_or_default()),
            to: end(handover.to.unwrap_or_default()),
            via: handover.via,
            queue: handover.queue,
            wait_ms: handover.wait_ms,
        }
    }
}

impl From<proto::GetFlowResponse> for dto::FlowResponse {
    fn from(flow: proto::GetFlowResponse) -> Self {
        Self {
            traces: converted(flow.traces),
            handovers: converted(flow.handovers),
            is_cut: flow.is_cut,
            receipt: flow.receipt.unwrap_or_default().into(),
        }
    }
}
