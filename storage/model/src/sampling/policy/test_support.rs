//! Builds spans and traces for the policy tests.

use std::sync::Arc;

use bytes::Bytes;

use super::{BoundPolicy, Decision, LeafBits, Limiters, PolicySet, TraceFacts};
use crate::batch::{
    Attribute, AttributeValue, Context, Run, Slice, SpanBatch, SpanHeader, SpanKind, StatusCode,
};
use crate::ids::{SpanId, TenantId, TraceId, UnixNanos};
use crate::interest::Interests;
use crate::verdict::Verdict;

/// An owned attribute value.
#[derive(Debug, Clone)]
pub(crate) enum Attr {
    Text(&'static str),
    Int(i64),
    Double(f64),
    Bool(bool),
}

/// A span to evaluate.
#[derive(Debug, Clone, Default)]
pub(crate) struct TestSpan {
    pub(crate) service: &'static str,
    pub(crate) status: StatusCode,
    pub(crate) flags: u32,
    pub(crate) trace_state: &'static str,
    pub(crate) attributes: Vec<(&'static str, Attr)>,
    pub(crate) resource: Vec<(&'static str, Attr)>,
}

/// A batch with one span, as the scanner would return it.
pub(crate) fn batch_of(span: &TestSpan, interests: &Interests) -> SpanBatch {
    let mut buffer = Vec::new();
    let mut put = |text: &str| {
        let offset = u32::try_from(buffer.len()).unwrap();
        buffer.extend_from_slice(text.as_bytes());
        let len = u32::try_from(text.len()).unwrap();
        Slice { offset, len }
    };
    let mut attributes = Vec::new();
    let mut run = |list: &[(&'static str, Attr)], put: &mut dyn FnMut(&str) -> Slice| {
        let start = u32::try_from(attributes.len()).unwrap();
        for (key, value) in list {
            let Some(key) = interests.number(key) else {
                continue;
            };
            let value = match value {
                Attr::Text(text) => AttributeValue::Text(put(text)),
                Attr::Int(number) => AttributeValue::Int(*number),
                Attr::Double(number) => AttributeValue::Double(*number),
                Attr::Bool(value) => AttributeValue::Bool(*value),
            };
            attributes.push(Attribute { key, value });
        }
        let end = u32::try_from(attributes.len()).unwrap();
        Run { start, end }
    };
    let span_run = run(&span.attributes, &mut put);
    let resource_run = run(&span.resource, &mut put);
    let service = put(span.service);
    let trace_state = put(span.trace_state);
    SpanBatch {
        tenant: TenantId::default(),
        received_at: UnixNanos(0),
        contexts: vec![Context {
            service,
            attributes: resource_run,
            ..Context::default()
        }],
        spans: vec![SpanHeader {
            trace_id: TraceId([1; 16]),
            span_id: SpanId([1; 8]),
            parent_span_id: SpanId::default(),
            context: 0,
            span: Slice::default(),
            name: Slice::default(),
            trace_state,
            start: UnixNanos(0),
            end: UnixNanos(0),
            kind: SpanKind::Internal,
            status: span.status,
            flags: span.flags,
            hash: 0,
            meaning: Default::default(),
            attributes: span_run,
        }],
        attributes,
        buffer: Bytes::from(buffer),
    }
}

/// A policy set whose policies are the given YAML list items.
pub(crate) fn set(policies: &str) -> Arc<PolicySet> {
    let yaml = format!("policies:\n{policies}");
    Arc::new(PolicySet::parse(&yaml, 7).unwrap_or_else(|error| panic!("{error}\n{yaml}")))
}

/// The leaf bits of a trace with these spans.
pub(crate) fn observe(set: &Arc<PolicySet>, spans: &[TestSpan]) -> LeafBits {
    let interests = Interests::new(["unrelated"], set.keys());
    let bound: BoundPolicy = set.bind(&interests);
    spans.iter().fold(0, |bits, span| {
        let batch = batch_of(span, &interests);
        bits | bound.observe(&batch, &batch.spans[0])
    })
}

/// A trace with the facts that policies can read.
#[derive(Debug, Clone)]
pub(crate) struct TestTrace {
    pub(crate) tenant: TenantId,
    pub(crate) trace_id: TraceId,
    pub(crate) bits: LeafBits,
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) span_count: u32,
    pub(crate) bytes: u64,
    pub(crate) error: bool,
}

impl Default for TestTrace {
    fn default() -> Self {
        Self {
            tenant: TenantId::default(),
            trace_id: TraceId([0xff; 16]),
            bits: 0,
            start: 1_000_000_000,
            end: 1_000_000_000,
            span_count: 1,
            bytes: 100,
            error: false,
        }
    }
}

impl TestTrace {
    /// A trace with these spans and this duration.
    pub(crate) fn of(set: &Arc<PolicySet>, spans: &[TestSpan], took_ms: u64) -> Self {
        let default = Self::default();
        Self {
            bits: observe(set, spans),
            end: default.start + took_ms * UnixNanos::PER_MILLI,
            span_count: u32::try_from(spans.len()).unwrap(),
            error: spans.iter().any(|span| span.status == StatusCode::Error),
            ..default
        }
    }

    pub(crate) fn facts(&self) -> TraceFacts<'_> {
        TraceFacts {
            tenant: &self.tenant,
            trace_id: self.trace_id,
            bits: self.bits,
            start: UnixNanos(self.start),
            end: UnixNanos(self.end),
            span_count: self.span_count,
            bytes: self.bytes,
            error: self.error,
            upstream: None,
            pressure: 0,
            keys: &[],
            budget: None,
            context_bytes: 0,
            contexts: None,
        }
    }
}

/// The decision with fresh limiters.
pub(crate) fn decide(set: &PolicySet, trace: &TestTrace) -> Decision {
    set.decide(&trace.facts(), &mut Limiters::new(set), UnixNanos(0))
}

/// True when the trace is kept with fresh limiters.
pub(crate) fn kept(set: &PolicySet, trace: &TestTrace) -> bool {
    decide(set, trace).verdict == Verdict::Keep
}

/// The n-th of a sequence of well mixed trace ids.
pub(crate) fn mixed_id(n: u64) -> TraceId {
    let low = u128::from(n + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
    TraceId((low ^ low.rotate_right(61)).to_be_bytes())
}
