//! Conversions of the doctor's answer between the JSON types and gRPC messages.

use crate::dto;
use crate::wire::proto;
use crate::wire::query::converted;

/// Converts findings in one direction.
macro_rules! findings {
    ($from:ident => $to:ident) => {
        impl From<$from::Finding> for $to::Finding {
            fn from(finding: $from::Finding) -> Self {
                Self {
                    check: finding.check,
                    severity: finding.severity,
                    service: finding.service,
                    peer: finding.peer,
                    spans: finding.spans,
                    message: finding.message,
                    fix: finding.fix,
                    examples: converted(finding.examples),
                    skew_ms: finding.skew_ms,
                }
            }
        }

        impl From<$from::FindingExample> for $to::FindingExample {
            fn from(example: $from::FindingExample) -> Self {
                Self {
                    trace_id: example.trace_id,
                    span_id: example.span_id,
                    other_trace_id: example.other_trace_id,
                }
            }
        }
    };
}

findings!(dto => proto);
findings!(proto => dto);

impl From<proto::DiagnoseResponse> for dto::DoctorResponse {
    fn from(answer: proto::DiagnoseResponse) -> Self {
        Self {
            examined_traces: answer.examined_traces,
            is_sample: answer.is_sample,
            findings: converted(answer.findings),
            hints: answer.hints,
            receipt: answer.receipt.unwrap_or_default().into(),
        }
    }
}
