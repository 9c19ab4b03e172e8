//! Raw export by OTLP/gRPC: sends the bytes of a request unchanged.

use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use tonic::codegen::http::uri::PathAndQuery;

use super::raw_codec::RawCodec;
use super::{Client, ClientError};
use crate::dto::DemoResponse;
use crate::wire::grpc::EXPORT_PATH;

/// The outcome of an acknowledged export.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportReply {
    /// Spans that the node rejected because they are invalid.
    pub rejected_spans: u64,
    /// The human-readable reason; empty without one.
    pub message: String,
}

impl Client {
    /// Whether the tenant has spans other than those of `spandrel demo`; `None` if the node could not find out. The
    /// client's address must be an OTLP port.
    ///
    /// # Errors
    /// As every call.
    pub async fn has_real_spans(&self) -> Result<Option<bool>, ClientError> {
        let answer: DemoResponse = self.get_of_tenant("/v1/demo").await?;
        Ok(answer.has_real_spans)
    }

    /// Sends the bytes of one `ExportTraceServiceRequest`. The client's address must be an OTLP/gRPC port.
    ///
    /// # Errors
    /// [`ClientError::Refused`] with [`ClientError::retry_after_ms`] when the node is overloaded, and as every call.
    pub async fn export(&self, request: Bytes) -> Result<ExportReply, ClientError> {
        let mut grpc = tonic::client::Grpc::new(self.transport.clone());
        let path = PathAndQuery::from_static(EXPORT_PATH);
        let call = async {
            grpc.ready()
                .await
                .map_err(|error| ClientError::connect(&self.addr, &*error))?;
            grpc.unary(self.request(request), path, RawCodec)
                .await
                .map_err(|status| self.failure(&status))
        };
        let reply = self.in_time(call).await?.into_inner();
        let reply = ExportTraceServiceResponse::decode(reply)
            .map_err(|error| self.protocol(&error))?
            .partial_success
            .unwrap_or_default();
        Ok(ExportReply {
            rejected_spans: u64::try_from(reply.rejected_spans).unwrap_or(0),
            message: reply.error_message,
        })
    }
}
