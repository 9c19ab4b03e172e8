//! Streams traces as one answer, with about one piece of one trace in memory at a time.
//!
//! A trace that cannot be opened is named at the end of the answer. A failure within a trace aborts the answer, so that
//! the client cannot mistake it for a complete one.

use std::collections::VecDeque;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::ports::{TraceAnswer, TraceReader};

use super::answer::Lacks;
use super::question::Source;
use super::skeleton::{ShownIds, Skeleton};
use super::trace_json::TraceJson;
use crate::analysis::budget::Budget;
use crate::analysis::cuts::Cuts;
use crate::analysis::distinct::DistinctReader;
use crate::analysis::read::{LookupError, lookup, what_lacks, why_unread};
use crate::analysis::slots::offloaded;
use crate::limits::MAX_OUTLINE_SPANS;
use crate::server::error::ApiError;
use crate::wire::otlp_json::RenderedTraces;

/// The form of an answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// Jaeger's own JSON. Its spans have distinct ids, unless they are asked for as they are stored.
    V1 { is_raw: bool },
    /// OTLP's JSON, with the spans of all traces in one list.
    V3,
}

/// An answer that is being sent.
pub(super) struct TraceStream {
    source: Source,
    form: Form,
    budget: Budget,
    waiting: VecDeque<TraceId>,
    open: Option<OpenTrace>,
    opened: usize,
    lacks: Lacks,
    /// The reason why the first trace that is left out could not be opened.
    first_error: Option<ApiError>,
    otlp: RenderedTraces,
}

struct OpenTrace {
    id: TraceId,
    unread: Option<&'static str>,
    cuts: Cuts,
    /// The pieces that are in memory. The reader has the others.
    held: VecDeque<Bytes>,
    reader: Option<Box<dyn TraceReader>>,
    /// The writer of v1.
    json: Option<TraceJson>,
}

impl TraceStream {
    /// An answer with these traces, which already lacks something.
    pub(super) fn new(
        source: Source,
        form: Form,
        budget: Budget,
        traces: Vec<TraceId>,
        lacks: Lacks,
    ) -> Self {
        Self {
            source,
            form,
            budget,
            waiting: traces.into(),
            open: None,
            opened: 0,
            lacks,
            first_error: None,
            otlp: RenderedTraces::default(),
        }
    }

    /// Opens the first trace, so that a failure of all traces can still be reported with a status. `accepts_absence`
    /// says whether it is no failure that they do not exist.
    pub(super) async fn respond(mut self, accepts_absence: bool) -> Result<Response, ApiError> {
        let start = match self.form {
            Form::V1 { .. } => r#"{"data":["#,
            Form::V3 => r#"{"result":{"resourceSpans":["#,
        };
        let first = self.open_next().await;
        let is_failure = |error: &ApiError| !accepts_absence || error.code != tonic::Code::NotFound;
        if let Some(error) = self
            .first_error
            .take()
            .filter(|error| first.is_none() && is_failure(error))
        {
            return Err(error);
        }
        let start = Bytes::from([start, &first.unwrap_or_default()].concat());
        let rest = stream::try_unfold(Some(self), async |state| {
            let Some(mut answer) = state else {
                return Ok::<_, PortError>(None);
            };
            Ok(Some(match answer.next().await? {
                Some(bytes) => (bytes, Some(answer)),
                None => (answer.end().into(), None),
            }))
        });
        let rest = rest.inspect_err(|error| {
            tracing::warn!(code = error.code, message = %error.message, "reading a trace failed, aborting the response");
        });
        let body = Body::from_stream(stream::iter([Ok(start)]).chain(rest));
        Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
    }

    /// The next part of the traces; `None` after the last one.
    async fn next(&mut self) -> Result<Option<Bytes>, PortError> {
        let Some(mut trace) = self.open.take() else {
            return Ok(self.open_next().await.map(Bytes::from));
        };
        let piece = match (trace.held.pop_front(), &mut trace.reader) {
            (None, Some(reader)) => reader.next().await?,
            (held, _) => held,
        };
        let Some(piece) = piece else {
            if let Some(lack) = what_lacks(trace.unread, &trace.cuts.names()) {
                self.lacks.add(Some(trace.id), lack);
            }
            return Ok(Some(
                trace.json.map(TraceJson::end).unwrap_or_default().into(),
            ));
        };
        let mut otlp = std::mem::take(&mut self.otlp);
        let write = move || {
            trace.cuts.add(&piece);
            let json = match &mut trace.json {
                Some(json) => json.piece(piece)?,
                None => otlp.piece(&piece),
            };
            Ok((json, Some(trace), otlp))
        };
        let json;
        (json, self.open, self.otlp) = offloaded(write).await?;
        Ok(Some(json.into()))
    }

    /// Opens the next trace that can be opened, and returns the JSON before its spans.
    async fn open_next(&mut self) -> Option<String> {
        while let Some(id) = self.waiting.pop_front() {
            if self.budget.is_over() && (self.opened > 0 || self.first_error.is_some()) {
                self.lacks
                    .add_unread(1 + std::mem::take(&mut self.waiting).len());
                break;
            }
            match open(&self.source, self.form, id).await {
                Ok(trace) => {
                    let comma = if self.opened > 0 { "," } else { "" };
                    let start = trace
                        .json
                        .as_ref()
                        .map(|_| [comma, &TraceJson::start(id)].concat());
                    self.open = Some(trace);
                    self.opened += 1;
                    return Some(start.unwrap_or_default());
                }
                Err(error) => {
                    let error = ApiError::from(error);
                    self.lacks.add(Some(id), error.detail.message.clone());
                    // A missing trace must not hide that another could not be read.
                    self.first_error
                        .take_if(|first| first.code == tonic::Code::NotFound);
                    self.first_error.get_or_insert(error);
                }
            }
        }
        None
    }

    fn end(self) -> String {
        match (self.form, self.lacks.warnings()) {
            (Form::V1 { .. }, _) => format!(
                r#"],"total":0,"limit":0,"offset":0,"errors":{}}}"#,
                self.lacks.errors()
            ),
            (Form::V3, Some(warnings)) => format!(r#"]}},"warnings":{warnings}}}"#),
            (Form::V3, None) => "]}}".to_owned(),
        }
    }
}

async fn open(source: &Source, form: Form, id: TraceId) -> Result<OpenTrace, LookupError> {
    let fetch = || lookup(source.query.as_ref(), &source.tenant, id);
    let TraceAnswer {
        missing, reader, ..
    } = fetch().await?;
    let mut trace = OpenTrace {
        id,
        unread: why_unread(&missing),
        cuts: Cuts::default(),
        held: VecDeque::new(),
        reader: None,
        json: None,
    };
    let Form::V1 { is_raw } = form else {
        trace.reader = Some(reader);
        return Ok(trace);
    };
    let prepare = move |skeleton: Skeleton| {
        let ids = if is_raw {
            ShownIds::default()
        } else {
            skeleton.distinct_ids()
        };
        (
            ids,
            skeleton.cuts.clone(),
            skeleton.is_too_large(),
            skeleton.into_pieces(),
        )
    };
    let (ids, cuts, is_too_large, pieces) = Skeleton::read(&source.slots, reader, prepare).await?;
    match pieces {
        Some(pieces) => trace.held = pieces.into(),
        None => {
            let again = fetch().await?;
            trace.unread = why_unread(&again.missing);
            trace.reader = Some(Box::new(DistinctReader::new(again.reader)));
        }
    }
    let mut warnings = Vec::from_iter(what_lacks(trace.unread, &cuts.names()));
    trace.cuts = cuts;
    if is_too_large && !is_raw {
        warnings.push(format!(
            "spans after the first {MAX_OUTLINE_SPANS} may share their ids"
        ));
    }
    trace.json = Some(TraceJson::new(ids, warnings));
    Ok(trace)
}
