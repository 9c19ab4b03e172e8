//! Traces of one span that have links to each other.

use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::span::{Link, SpanKind};
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, of_service};

use super::TestNode;

/// A trace whose span is a producer, and so can have consumers.
#[derive(Debug, Clone)]
pub struct Stage {
    pub number: u32,
    pub service: &'static str,
    pub targets: Vec<TraceId>,
    pub fails: bool,
}

pub fn healthy(number: u32, targets: &[u32]) -> Stage {
    Stage {
        number,
        service: "shop",
        targets: targets.iter().copied().map(stage_id).collect(),
        fails: false,
    }
}

pub fn failed(number: u32, targets: &[u32]) -> Stage {
    Stage {
        service: "mail",
        fails: true,
        ..healthy(number, targets)
    }
}

/// An id whose bits look random, as sampling expects.
pub fn stage_id(number: u32) -> TraceId {
    let spread = u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    TraceId(spread.to_be_bytes())
}

impl TestNode {
    pub async fn send_stages(&self, tenant: &TenantId, stages: impl IntoIterator<Item = Stage>) {
        let link = |target: &TraceId| Link {
            trace_id: target.0.to_vec(),
            span_id: vec![1; 8],
            ..Link::default()
        };
        let now = self.clock.now().0;
        let resources = stages.into_iter().map(|stage| {
            let span = Span {
                trace_id: stage_id(stage.number).0.to_vec(),
                span_id: vec![1; 8],
                name: "pass on".to_owned(),
                kind: SpanKind::Producer.into(),
                start_time_unix_nano: now - 5_000_001,
                end_time_unix_nano: now - 1,
                links: stage.targets.iter().map(link).collect(),
                status: stage.fails.then(|| Status {
                    code: 2,
                    ..Status::default()
                }),
                ..Span::default()
            };
            of_service(stage.service, [span])
        });
        let (bytes, ingest) = (Bytes::from(encoded(resources)), self.node.ingest());
        let sent = ingest.send(tenant, (bytes.len() as u64, || bytes), Duration::ZERO);
        let outcome = sent.await.unwrap();
        assert_eq!(outcome.rejected, 0, "{}", outcome.message);
    }
}
