//! Asks each question by HTTP and by gRPC, and checks that both give the same answer.

use std::net::SocketAddr;

use bytes::{Buf, Bytes};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::encoding;
use serde_json::Value;

use super::schema::{comparable, decode};

pub(super) const SECOND: u64 = 1_000_000_000;

/// A field of a gRPC request.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    Text(u32, &'a str),
    Number(u32, u64),
    /// An entry of a map.
    Entry(u32, &'a str, &'a str),
}

use Field::{Entry, Number, Text};

fn encode(fields: &[Field<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    for field in fields {
        match *field {
            Text(number, text) => encoding::string::encode(number, &text.to_owned(), &mut out),
            Number(number, value) => encoding::uint64::encode(number, &value, &mut out),
            Entry(number, key, value) => {
                encoding::bytes::encode(number, &encode(&[Text(1, key), Text(2, value)]), &mut out);
            }
        }
    }
    out
}

pub(super) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// A data source of one tenant, with the time range of a dashboard in unix seconds.
#[derive(Clone, Copy)]
pub(super) struct Grafana {
    pub(super) addr: SocketAddr,
    pub(super) tenant: &'static str,
    pub(super) start: u64,
    pub(super) end: u64,
}

impl Grafana {
    /// The status, the headers and trailers, and the body.
    async fn send(&self, path: &str, grpc: Option<Vec<u8>>) -> (u16, HeaderMap, Bytes) {
        let client = Client::builder(TokioExecutor::new())
            .http2_only(grpc.is_some())
            .build_http();
        let request = Request::builder().uri(format!("http://{}{path}", self.addr));
        let request = match grpc {
            Some(_) => request
                .method("POST")
                .header("content-type", "application/grpc"),
            None => request.header("accept", "application/json"),
        };
        let body = Full::new(Bytes::from(grpc.unwrap_or_default()));
        let request = request.header("x-scope-orgid", self.tenant).body(body);
        let (mut head, body) = client.request(request.unwrap()).await.unwrap().into_parts();
        let body = body.collect().await.unwrap();
        head.headers
            .extend(body.trailers().cloned().unwrap_or_default());
        (head.status.as_u16(), head.headers, body.to_bytes())
    }

    pub(super) async fn get(&self, path: &str) -> (u16, String) {
        let (status, _, body) = self.send(path, None).await;
        (status, String::from_utf8(body.into()).unwrap())
    }

    pub(super) async fn json(&self, path: &str) -> Value {
        let (status, body) = self.get(path).await;
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// The messages of a stream, or the code of its error.
    pub(super) async fn stream(
        &self,
        method: &str,
        request: &[Field<'_>],
    ) -> Result<Vec<Value>, u32> {
        let request = encode(request);
        let length = u32::try_from(request.len()).unwrap().to_be_bytes();
        let frame = [&[0], &length[..], &request].concat();
        let path = format!("/tempopb.StreamingQuerier/{method}");
        let (_, headers, mut body) = self.send(&path, Some(frame)).await;
        let mut messages = Vec::new();
        while body.has_remaining() {
            assert_eq!(body.get_u8(), 0);
            let length = body.get_u32() as usize;
            messages.push(decode(method, &body.split_to(length)));
        }
        match headers["grpc-status"].to_str().unwrap().parse().unwrap() {
            0 => Ok(messages),
            code => Err(code),
        }
    }

    /// The JSON of `path` with the time range, which a stream of one message must equal.
    pub(super) async fn both(&self, path: &str, method: &str, request: &[Field<'_>]) -> Value {
        let json = self
            .json(&format!("{path}&start={}&end={}", self.start, self.end))
            .await;
        let streamed = self.stream(method, request).await.unwrap();
        let streamed: Vec<Value> = streamed.iter().map(comparable).collect();
        assert_eq!(streamed, [comparable(&json)], "{path}");
        assert_eq!(
            json["metrics"]["completedJobs"], json["metrics"]["totalJobs"],
            "{path}"
        );
        json
    }

    pub(super) async fn search(&self, q: &str, limit: u64, spss: u64) -> Vec<Value> {
        let path = format!("/api/search?q={}&limit={limit}&spss={spss}", escaped(q));
        let request = [
            Text(8, q),
            Number(5, self.start),
            Number(6, self.end),
            Number(4, limit),
            Number(9, spss),
        ];
        list(&self.both(&path, "Search", &request).await["traces"])
    }

    /// `step` is in seconds.
    pub(super) async fn range(&self, q: &str, step: u64) -> Vec<Value> {
        let path = format!(
            "/api/metrics/query_range?q={}&step={step}s&exemplars=100",
            escaped(q)
        );
        let [start, end] = self.nanos();
        let request = [
            Text(1, q),
            start,
            end,
            Number(4, step * SECOND),
            Number(16, 100),
        ];
        list(&self.both(&path, "MetricsQueryRange", &request).await["series"])
    }

    pub(super) async fn instant(&self, q: &str) -> Vec<Value> {
        let path = format!("/api/metrics/query?q={}", escaped(q));
        let [start, end] = self.nanos();
        list(
            &self
                .both(&path, "MetricsQueryInstant", &[Text(1, q), start, end])
                .await["series"],
        )
    }

    fn nanos(&self) -> [Field<'static>; 2] {
        [Number(2, self.start * SECOND), Number(3, self.end * SECOND)]
    }

    /// The response of version 1 or 2.
    pub(super) async fn tags(&self, version: u8, scope: &str, q: &str) -> Value {
        let (api, method) =
            [("/api", "SearchTags"), ("/api/v2", "SearchTagsV2")][usize::from(version - 1)];
        let path = format!(
            "{api}/search/tags?limit=5000&scope={scope}&q={}",
            escaped(q)
        );
        let request = [
            Text(1, scope),
            Text(2, q),
            Number(3, self.start),
            Number(4, self.end),
            Number(5, 5_000),
        ];
        self.both(&path, method, &request).await
    }

    /// The values of version 1, or those of version 2 as `type value`.
    pub(super) async fn values(&self, version: u8, tag: &str, q: &str) -> Vec<String> {
        let (api, method) = [
            ("/api", "SearchTagValues"),
            ("/api/v2", "SearchTagValuesV2"),
        ][usize::from(version - 1)];
        let path = format!(
            "{api}/search/tag/{0}/values?limit=5000&q={1}&tag={0}",
            escaped(tag),
            escaped(q)
        );
        let request = [
            Text(1, tag),
            Text(2, q),
            Number(4, self.start),
            Number(5, self.end),
            Number(6, 5_000),
        ];
        let values = list(&self.both(&path, method, &request).await["tagValues"]);
        let shown = |value: &Value| match version {
            1 => text(value),
            _ => format!("{} {}", text(&value["type"]), text(&value["value"])),
        };
        values.iter().map(shown).collect()
    }
}

pub(super) fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

pub(super) fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Attributes or labels as `a=1 b=x`, sorted.
pub(super) fn pairs(attributes: &Value) -> String {
    let pair = |pair: &Value| {
        let value = pair["value"].as_object().unwrap().values().next().unwrap();
        format!("{}={}", text(&pair["key"]), text(value))
    };
    let mut pairs: Vec<String> = list(attributes).iter().map(pair).collect();
    pairs.sort();
    pairs.join(" ")
}
