//! `POST /v1/sampling/try`.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, PollNext, StreamExt};
use spandrel_model::amount::parse_period;
use spandrel_model::settings::{ClusterSetting, PolicyFile, invalid};
use spandrel_model::tenancy::Permit;
use spandrel_model::text_file::{check_yaml, without_byte_order_mark};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::trial::Trial;
use crate::dto::{DRY_RUN_LINES, DryRunLine, DryRunRequest};
use crate::limits::DEFAULT_DRY_RUN_MS;
use crate::native::admin::read_json;
use crate::native::{Native, Question, json_response, to_json};
use crate::server::error::ApiError;

/// Tells nginx to pass each line on at once.
const NO_BUFFERING: (HeaderName, &str) = (HeaderName::from_static("x-accel-buffering"), "no");

pub(in crate::native) async fn try_policy(
    State(native): State<Native>,
    Extension(permit): Extension<Permit>,
    Question(tenant, parameters): Question,
    request: Request,
) -> Result<Response, ApiError> {
    parameters.finish()?;
    let wants_lines = wants_lines(request.headers());
    let body: DryRunRequest = read_json(request).await?;
    let last = period(body.last.as_deref())?;
    // A file with many regular expressions takes a while to compile, and every reader may send one.
    let read = move |yaml: String| {
        let yaml = without_byte_order_mark(yaml);
        check_yaml(&yaml).map_err(invalid::<PolicyFile>)?;
        let file = PolicyFile::parse(&yaml);
        file.map(|file| Trial::new(tenant, permit.tenant.is_none(), &file.policies, last))
    };
    let analysis = native.backend.slots.begin(body.yaml).await?;
    let trial = analysis.finish(read).await??;
    if wants_lines {
        return Ok(lines(native, trial));
    }
    let answer = trial.run(&native.ports, &|_| ()).await?;
    Ok(json_response(&answer))
}

fn wants_lines(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT).iter();
    let mut types = values.flat_map(|value| value.to_str().unwrap_or_default().split([',', ';']));
    types.any(|name| name.trim().eq_ignore_ascii_case(DRY_RUN_LINES))
}

fn period(last: Option<&str>) -> Result<Duration, ApiError> {
    let wrong = |rule| ApiError::invalid("last", format!("`last` must be {rule}"));
    match last.map(parse_period) {
        None => Ok(Duration::from_millis(DEFAULT_DRY_RUN_MS)),
        Some(Ok(Duration::ZERO)) => Err(wrong("above zero")),
        Some(Ok(period)) => Ok(period),
        Some(Err(error)) => Err(wrong(error.rule)),
    }
}

/// A response whose body runs the trial, so that the work ends with the connection.
fn lines(native: Native, trial: Trial) -> Response {
    let (sender, progress) = mpsc::channel(1);
    let last = stream::once(async move {
        // A client that reads slowly misses some progress.
        let progress = move |done| drop(sender.try_send(DryRunLine::Progress(done)));
        match trial.run(&native.ports, &progress).await {
            Ok(answer) => DryRunLine::Answer(Box::new(answer)),
            Err(error) => DryRunLine::Error(ApiError::from(error).detail),
        }
    });
    let progress_first = |(): &mut ()| PollNext::Left;
    let lines = stream::select_with_strategy(ReceiverStream::new(progress), last, progress_first);
    let lines = lines.scan(false, |has_ended, line| {
        let is_last = !matches!(line, DryRunLine::Progress(_));
        ready((!std::mem::replace(has_ended, is_last)).then_some(line))
    });
    let text = lines.map(|line| {
        let mut text = to_json(&line).unwrap_or_default();
        text.push(b'\n');
        Ok::<_, Infallible>(text)
    });
    let headers = [(CONTENT_TYPE, DRY_RUN_LINES), NO_BUFFERING];
    (headers, Body::from_stream(text)).into_response()
}
