//! Takes the credit of a request before its bytes are in memory, and lets the request wait for it.
//!
//! A request that the node refuses may still be read, for its error spans. Whatever happens then, its response is the
//! refusal.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::ports::{ExportOutcome, Ingest, RefusedRequest};
use tokio::time::Instant;

use crate::limits::{MAX_CREDIT_WAIT_MS, MAX_REFUSED_READ_MS};
use crate::server::error::ApiError;

/// Takes credit for one request, and passes the request to the node.
pub(super) struct Admission<'a> {
    ingest: &'a dyn Ingest,
    tenant: TenantId,
    /// Until when the request may wait for credit; once it is refused, for its body too.
    until: Instant,
    /// The most time for reading a refused request.
    refused_read: Duration,
    /// When a refusal is sent at the latest, so that the client gets it and not the end of its deadline.
    refused_by: Instant,
    refused: Option<(PortError, Box<dyn RefusedRequest>)>,
}

impl<'a> Admission<'a> {
    /// For a request with this deadline. It waits for at most half of it: the rest is left to read and store it.
    pub(super) fn new(ingest: &'a dyn Ingest, tenant: TenantId, deadline: Duration) -> Self {
        let at_most = |time: Duration, millis| time.min(Duration::from_millis(millis));
        Self {
            ingest,
            tenant,
            until: Instant::now() + at_most(deadline / 2, MAX_CREDIT_WAIT_MS),
            refused_read: at_most(deadline / 4, MAX_REFUSED_READ_MS),
            refused_by: Instant::now() + deadline / 8 * 7,
            refused: None,
        }
    }

    /// Takes credit for the first `bytes` of a request.
    pub(super) async fn begin(&mut self, bytes: usize) -> Result<Credit, ApiError> {
        let (bytes, patience) = (bytes as u64, self.patience());
        match self.ingest.admit(&self.tenant, bytes, patience).await {
            Ok(credit) => Ok(credit),
            Err(refusal) => self.read_all_the_same(refusal, bytes).await,
        }
    }

    /// Takes credit for `more` bytes of a request that is in memory in part.
    pub(super) async fn expand(
        &mut self,
        credit: &mut Credit,
        more: usize,
    ) -> Result<(), ApiError> {
        let (more, held, patience) = (more as u64, credit.bytes(), self.patience());
        if let Some((refusal, request)) = &mut self.refused {
            let more = request.credit(more, held, patience).await;
            credit.join(more.ok_or_else(|| refusal.clone())?);
            return Ok(());
        }
        let expanded = self.ingest.expand(&self.tenant, credit, more, patience);
        if let Err(refusal) = expanded.await {
            *credit = self.read_all_the_same(refusal, held + more).await?;
        }
        Ok(())
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// The next chunk of the body; `None` at its end.
    pub(super) async fn next_chunk(&mut self, body: &mut Body) -> Result<Option<Bytes>, ApiError> {
        let Some((refusal, _)) = &mut self.refused else {
            return next_chunk(body).await;
        };
        let chunk = tokio::time::timeout_at(self.until, next_chunk(body)).await;
        chunk.map_err(|_| refusal.clone())?
    }

    /// Passes the request to the node: the result of reading it, as protobuf.
    pub(super) async fn export(
        self,
        read: Result<(Bytes, Credit), ApiError>,
    ) -> Result<ExportOutcome, ApiError> {
        match (self.refused, read) {
            (None, Ok((request, credit))) => {
                Ok(self.ingest.export(&self.tenant, request, credit).await?)
            }
            (None, Err(error)) => Err(error),
            (Some((refusal, refused)), Ok((request, credit))) => {
                let stored = refused.store_errors(request, credit);
                let told = tokio::time::timeout_at(self.refused_by, stored).await;
                Err(told.unwrap_or(refusal).into())
            }
            (Some((refusal, _)), Err(_)) => Err(refusal.into()),
        }
    }

    /// Takes credit for `bytes` of a refused request, if the node wants its error spans.
    async fn read_all_the_same(
        &mut self,
        refusal: PortError,
        bytes: u64,
    ) -> Result<Credit, ApiError> {
        let Some(mut request) = self.ingest.refused(&self.tenant, &refusal) else {
            return Err(refusal.into());
        };
        self.until = Instant::now() + self.refused_read;
        let Some(credit) = request.credit(bytes, 0, self.refused_read).await else {
            return Err(refusal.into());
        };
        self.refused = Some((refusal, request));
        Ok(credit)
    }

    fn patience(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }
}

async fn next_chunk(body: &mut Body) -> Result<Option<Bytes>, ApiError> {
    while let Some(frame) = body.frame().await {
        let broken = |error| ApiError::invalid("body", format!("the body broke off: {error}"));
        if let Ok(data) = frame.map_err(broken)?.into_data()
            && !data.is_empty()
        {
            return Ok(Some(data));
        }
    }
    Ok(None)
}
