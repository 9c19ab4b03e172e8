//! Reads the parameters of Tempo's HTTP routes, and answers in JSON.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::response::Response;
use prost::Message;
use serde::Serialize;
use spandrel_model::amount::{format_size, parse_period};
use spandrel_model::error::PortError;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_RESULT_SPANS;

use super::listing::Listing;
use super::question::{Range, Source};
use super::search::{Search, SearchQuestion};
use super::{PlainError, columns, legacy, metrics, tags, values};
use crate::input::parameters::Parameters;
use crate::input::time::{ms_to_nanos, now, parse_time};
use crate::limits::MAX_TEMPO_ANSWER_BYTES;
use crate::server::compression::JsonAnswer;
use crate::server::ports::Ports;
use crate::wire::proto::tempo::SearchResponse;

type Reply = Result<Response, PlainError>;

/// A request to one of the routes.
pub(super) struct Asked {
    source: Source,
    parameters: Parameters,
    answer: JsonAnswer,
}

impl FromRequestParts<Arc<Ports>> for Asked {
    type Rejection = PlainError;

    async fn from_request_parts(
        request: &mut Parts,
        ports: &Arc<Ports>,
    ) -> Result<Self, PlainError> {
        Ok(Self {
            source: Source::new(ports, &request.headers)?,
            parameters: Parameters::parse(request.uri.query())?,
            answer: JsonAnswer::to(request),
        })
    }
}

impl Asked {
    /// A parameter, unless it is absent or empty.
    fn text(&mut self, name: &str) -> Result<Option<String>, PortError> {
        Ok(self.parameters.one(name)?.filter(|text| !text.is_empty()))
    }

    fn query(&mut self) -> Result<String, PortError> {
        let text = self.text("q")?.or(self.text("query")?);
        Ok(text.unwrap_or_default())
    }

    fn count(&mut self, name: &str) -> Result<Option<u32>, PortError> {
        let wrong = |error| PortError::invalid(name, format!("`{name}` is no count: {error}"));
        let text = self.text(name)?;
        text.map(|text| text.parse().map_err(wrong)).transpose()
    }

    /// Unix time in any unit, or a date.
    fn time(&mut self, name: &str) -> Result<Option<UnixNanos>, PortError> {
        let read = |text: String| match text.parse::<u32>() {
            Ok(seconds) => Ok(UnixNanos(u64::from(seconds) * UnixNanos::PER_SECOND)),
            Err(_) => parse_time(&text, now())
                .map_err(|error| PortError::invalid(name, format!("`{name}` {error}"))),
        };
        self.text(name)?.map(read).transpose()
    }

    /// A period such as `1m30s`, in nanoseconds.
    fn period(&mut self, name: &str) -> Result<Option<u64>, PortError> {
        self.text(name)?.map(|text| period(name, &text)).transpose()
    }

    /// A period, or seconds without a unit; 0 if it is not given.
    fn step(&mut self) -> Result<u64, PortError> {
        let Some(text) = self.text("step")? else {
            return Ok(0);
        };
        let seconds = text.parse::<f64>().ok();
        let nanos = seconds.and_then(|seconds| ms_to_nanos(seconds * 1_000.0));
        nanos.map_or_else(|| period("step", &text), Ok)
    }

    fn range(&mut self) -> Result<Range, PortError> {
        Range::new(
            self.time("start")?,
            self.time("end")?,
            self.period("since")?,
        )
    }

    fn listing(&mut self) -> Result<Listing, PortError> {
        let (q, range, limit) = (self.query()?, self.range()?, self.count("limit")?);
        Listing::new(self.source.clone(), &q, range, limit.unwrap_or(0))
    }

    fn search(&mut self) -> Result<Search, PortError> {
        let (q, tags) = (self.query()?, self.text("tags")?.unwrap_or_default());
        let (start, end) = (self.time("start")?, self.time("end")?);
        let question = SearchQuestion {
            q,
            tags: legacy::parse_pairs(&tags)?,
            min_duration: self.period("minDuration")?,
            max_duration: self.period("maxDuration")?.filter(|max| *max > 0),
            range: Range::new(start, end, self.period("since")?)?,
            limit: self.count("limit")?.unwrap_or(0),
            spans_per_set: match self.count("spss")? {
                // As many as there can be.
                Some(0) => u32::try_from(MAX_RESULT_SPANS).unwrap_or(u32::MAX),
                given => given.unwrap_or(0),
            },
        };
        if question.q.is_empty() && tags.is_empty() && start.or(end).is_none() {
            // Tempo's oldest clients send tags as parameters. To ignore these would find the wrong traces.
            let unknown = std::mem::take(&mut self.parameters).finish();
            unknown.map_err(|mut error| {
                error.message.push_str(": conditions go into `q` or `tags`");
                error
            })?;
        }
        Search::new(self.source.clone(), &question)
    }

    /// Writes the JSON off the network threads, since it can have many megabytes.
    async fn reply(self, body: impl Serialize + Send + 'static) -> Reply {
        let answer = self.answer;
        let write = move || serde_json::to_vec(&body).map(|json| answer.response(json));
        let written = tokio::task::spawn_blocking(write).await;
        let response = written.ok().and_then(Result::ok);
        Ok(response.ok_or_else(|| PortError::internal("an answer could not be written"))?)
    }
}

fn period(name: &str, text: &str) -> Result<u64, PortError> {
    if text == "0" {
        return Ok(0);
    }
    let period = parse_period(text)
        .map_err(|invalid| PortError::invalid(name, format!("`{name}` {invalid}")))?;
    Ok(u64::try_from(period.as_nanos()).unwrap_or(u64::MAX))
}

pub(super) async fn search(mut asked: Asked) -> Reply {
    let mut search = asked.search()?;
    let (mut whole, mut bytes) = (SearchResponse::default(), 0);
    while let Some(page) = search.next_page().await? {
        bytes += page.encoded_len();
        if bytes > MAX_TEMPO_ANSWER_BYTES {
            let most = format_size(MAX_TEMPO_ANSWER_BYTES as u64);
            let message = format!(
                "the traces that were found have more than {most}: lower `limit` or `spss`, select fewer fields, or use streaming"
            );
            return Err(PortError::invalid("limit", message).into());
        }
        whole.traces.extend(page.traces);
        whole.metrics = page.metrics;
    }
    columns::unify(&mut whole.traces);
    asked.reply(whole).await
}

pub(super) async fn range(mut asked: Asked) -> Reply {
    let (q, range, step) = (asked.query()?, asked.range()?, asked.step()?);
    let exemplars = asked.count("exemplars")?.unwrap_or(0);
    let response = metrics::range(&asked.source, &q, range, step, exemplars).await?;
    asked.reply(response).await
}

pub(super) async fn instant(mut asked: Asked) -> Reply {
    let (q, range) = (asked.query()?, asked.range()?);
    let response = metrics::instant(&asked.source, &q, range).await?;
    asked.reply(response).await
}

pub(super) async fn tags_v1(mut asked: Asked) -> Reply {
    let scope = asked.text("scope")?.unwrap_or_default();
    let response = tags::tags_v1(asked.listing()?, &scope).await?;
    asked.reply(response).await
}

pub(super) async fn tags_v2(mut asked: Asked) -> Reply {
    let scope = asked.text("scope")?.unwrap_or_default();
    let response = tags::tags_v2(asked.listing()?, &scope).await?;
    asked.reply(response).await
}

pub(super) async fn values_v1(Path(path): Path<String>, mut asked: Asked) -> Reply {
    let response = values::values_v1(asked.listing()?, tag_in(&path)?).await?;
    asked.reply(response).await
}

pub(super) async fn values_v2(Path(path): Path<String>, mut asked: Asked) -> Reply {
    let response = values::values_v2(asked.listing()?, tag_in(&path)?).await?;
    asked.reply(response).await
}

fn tag_in(path: &str) -> Result<&str, PortError> {
    let tag = path.strip_suffix("/values");
    tag.ok_or_else(|| PortError::invalid("path", "the path must end with /values"))
}
