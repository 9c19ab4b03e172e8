//! Analyses of whole traces. They run off the network threads, read one piece of the trace at a time, and are limited
//! in number.

use std::any::Any;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ports::TraceReader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::budget::{Budget, in_time};
use crate::analysis::spans::UnreadableSpans;
use crate::limits::{
    ANALYSIS_WAIT_MS, DEFAULT_QUERY_TIMEOUT_MS, DEFAULT_RETRY_MS, MAX_ANALYSES, MAX_LONG_ANALYSES,
};

/// Limits the number of concurrent analyses.
#[derive(Debug, Clone)]
pub(crate) struct AnalysisSlots {
    all: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

impl Default for AnalysisSlots {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(MAX_ANALYSES)),
            long: Arc::new(Semaphore::new(MAX_LONG_ANALYSES)),
        }
    }
}

/// The state of an analysis, with its slot. Blocking work keeps the slot when the client disconnects, because it
/// continues. As a response, it keeps the slot until it is written.
#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct Analysis<S> {
    gathered: S,
    #[serde(skip)]
    slot: OwnedSemaphorePermit,
}

impl<S: JsonSchema> JsonSchema for Analysis<S> {
    fn schema_name() -> Cow<'static, str> {
        S::schema_name()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        S::json_schema(schemas)
    }
}

impl AnalysisSlots {
    /// Waits for a free slot.
    pub(crate) async fn begin<S: Send + 'static>(
        &self,
        gathered: S,
    ) -> Result<Analysis<S>, PortError> {
        let slot = Arc::clone(&self.all).acquire_owned();
        match tokio::time::timeout(Duration::from_millis(ANALYSIS_WAIT_MS), slot).await {
            Ok(Ok(slot)) => Ok(Analysis { gathered, slot }),
            _ => Err(busy()),
        }
    }

    /// Waits for the turn of an analysis that reads many traces. It takes its slot afterwards.
    pub(super) async fn long_turn(&self, wait: Budget) -> Result<OwnedSemaphorePermit, PortError> {
        let turn = Arc::clone(&self.long).acquire_owned();
        let turn = tokio::time::timeout_at(wait.deadline(), turn).await;
        turn.ok().and_then(Result::ok).ok_or_else(busy)
    }
}

fn busy() -> PortError {
    let message = "too many traces are being analysed; try again in a moment";
    PortError::unavailable("busy", message, DEFAULT_RETRY_MS)
}

impl<S: Send + 'static> Analysis<S> {
    /// Passes each piece of the trace to `gather`.
    pub(crate) async fn read(
        mut self,
        reader: &mut dyn TraceReader,
        gather: fn(&mut S, Bytes) -> Result<(), PortError>,
    ) -> Result<Self, PortError> {
        while let Some(piece) = in_time(DEFAULT_QUERY_TIMEOUT_MS, reader.next()).await? {
            self = offloaded(move || {
                gather(&mut self.gathered, piece)?;
                Ok(self)
            })
            .await?;
        }
        Ok(self)
    }

    pub(super) fn state(&self) -> &S {
        &self.gathered
    }

    /// Replaces the state on this thread.
    pub(crate) fn map<T>(self, work: impl FnOnce(S) -> T) -> Analysis<T> {
        Analysis {
            gathered: work(self.gathered),
            slot: self.slot,
        }
    }

    /// Replaces the state.
    pub(crate) async fn then<T: Send + 'static>(
        self,
        work: impl FnOnce(S) -> T + Send + 'static,
    ) -> Result<Analysis<T>, PortError> {
        offloaded(move || Ok(self.map(work))).await
    }

    /// Changes the state.
    pub(super) async fn step(
        self,
        work: impl FnOnce(&mut S) + Send + 'static,
    ) -> Result<Self, PortError> {
        let changed = |mut state| {
            work(&mut state);
            state
        };
        self.then(changed).await
    }

    /// Computes the result.
    pub(crate) async fn finish<T: Send + 'static>(
        self,
        answer: impl FnOnce(S) -> T + Send + 'static,
    ) -> Result<T, PortError> {
        Ok(self.then(answer).await?.gathered)
    }
}

/// Runs work that takes a while off the network threads.
pub(crate) async fn offloaded<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PortError> + Send + 'static,
) -> Result<T, PortError> {
    // One type for all work: otherwise tokio's code for a task would be compiled for each caller.
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(move || Box::new(work()));
    let done = tokio::task::spawn_blocking(work).await.ok();
    match done.and_then(|result| result.downcast().ok()) {
        Some(result) => *result,
        None => Err(PortError::internal("computing the answer failed")),
    }
}

impl From<UnreadableSpans> for PortError {
    fn from(error: UnreadableSpans) -> Self {
        Self::new(ErrorClass::Corrupt, "corrupt", error.to_string())
    }
}
