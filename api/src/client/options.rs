//! The options of a client.

use std::net::SocketAddr;
use std::time::Duration;

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{KindFilter, Scoping};

/// How to reach a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientOptions {
    /// `http://host:port`, or `host:port`; a port alone, such as `:3200`, means this machine. Behind a proxy it may
    /// have a path: `https://tools.example/traces`.
    pub addr: String,
    /// The tenant; with `None` the server uses `default`.
    pub tenant: Option<String>,
    /// Time limit of connecting and of each call, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            addr: "http://127.0.0.1:3200".to_owned(),
            tenant: None,
            timeout_ms: 10_000,
        }
    }
}

/// The authority that a client trusts, and the token that it sends.
#[derive(Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Credentials {
    /// The authority of the node's certificate: the contents of a PEM file. `None` for the authorities of the system.
    pub authority: Option<Vec<u8>>,
    /// A token of `spandrel token create`.
    pub token: Option<String>,
}

impl std::fmt::Debug for Credentials {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The flag that points a command at this listener; empty for the port that commands use by default. `flag` is `--addr`
/// (native API, 3200) or, for the demonstration traffic, `--endpoint` (OTLP/gRPC, 4317).
#[must_use]
pub fn address_flag(flag: &str, listener: SocketAddr) -> String {
    let port = if flag == "--addr" { 3200 } else { 4317 };
    if listener == SocketAddr::from(([127, 0, 0, 1], port)) {
        String::new()
    } else {
        format!(" {flag} http://{listener}")
    }
}

/// Conditions of a search. The default finds the newest 20 traces of the last hour.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SearchParameters {
    /// Services that must all occur in the trace.
    pub services: Vec<String>,
    /// The span's name.
    pub operation: Option<String>,
    /// The span's status.
    pub status: Option<StatusCode>,
    /// `key=value`, `key!=value`, `key=~pattern` or a comparison such as `key>=500` each. `*` in a value is a wildcard.
    pub tags: Vec<String>,
    /// Least duration of the trace in milliseconds, inclusive.
    pub min_duration_ms: Option<f64>,
    /// Greatest duration of the trace in milliseconds, inclusive.
    pub max_duration_ms: Option<f64>,
    /// Earliest start, inclusive; `None` is an hour before `to`.
    pub from: Option<UnixNanos>,
    /// Latest start, exclusive; `None` is now.
    pub to: Option<UnixNanos>,
    /// Most traces, 1 to 1,000; `None` is 20.
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Whether to include dropped traces that the node still has.
    pub include_dropped: bool,
}

/// Conditions that [`SearchParameters`] does not have, and the order and the details of the results.
#[derive(Debug, Clone, PartialEq, Default)]
#[non_exhaustive]
pub struct SearchOptions {
    /// Texts that some attribute of the span must have, whatever its key.
    pub values: Vec<String>,
    /// Keys of attributes that the span must have.
    pub existing_keys: Vec<String>,
    /// The span's kind.
    pub kind: Option<SpanKind>,
    /// Least duration of the span in milliseconds, inclusive.
    pub min_span_duration_ms: Option<f64>,
    /// Greatest duration of the span in milliseconds, inclusive.
    pub max_span_duration_ms: Option<f64>,
    /// Return the slowest traces instead of the newest.
    pub slowest_first: bool,
    /// TraceQL, which the other conditions join by "and".
    pub query: Option<String>,
    /// Texts that must each be a part of the span's name, status message, events or attributes, in any letter case.
    pub contains: Vec<String>,
    /// The id of a trace to which the span must have a link.
    pub linked_to: Option<String>,
    /// Most spans that a result shows of each set, 0 to 100; `None` is 3 with a query, and otherwise 0.
    pub spans_per_set: Option<u32>,
    /// Spare the node the further searches that explain a small result.
    pub without_hints: bool,
}

/// The times of a query for series. The default is the last hour in 240 steps.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct SeriesParameters {
    /// Start of the range; `None` is an hour before `to`.
    pub from: Option<UnixNanos>,
    /// Its end; `None` is now.
    pub to: Option<UnixNanos>,
    /// Time between two samples; `None` is a 240th of the range, at least a second.
    pub step: Option<Duration>,
    /// One sample for the whole range.
    pub instant: bool,
    /// Most exemplars of the whole answer; `None` is 100.
    pub exemplars: Option<u32>,
}

/// The spans and the grouping of statistics. The default counts all spans of the last hour by service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct StatisticsParameters {
    /// Start of the range; `None` is an hour before `to`.
    pub from: Option<UnixNanos>,
    /// Its end; `None` is now.
    pub to: Option<UnixNanos>,
    /// Spans of any of these services; empty for all.
    pub services: Vec<String>,
    /// Spans that meet any of these conditions; empty for all.
    pub kinds: Vec<KindFilter>,
    /// Spans with this name.
    pub operation: Option<String>,
    /// One series for each name of spans.
    pub by_operation: bool,
    /// One series for each kind.
    pub by_kind: bool,
    /// One series for each `service.version`.
    pub by_version: bool,
    /// The namespaces and environments that are selected or told apart.
    pub scoping: Scoping,
    /// Adds the course of each series in steps of these whole minutes, at most 240 of them.
    pub step: Option<Duration>,
    /// Most series, 1 to 2,000; `None` is 200.
    pub limit: Option<u32>,
}

/// The part of the map to read. The default is the whole map of the last hour.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct MapParameters {
    /// Start of the range; `None` is an hour before `to`.
    pub from: Option<UnixNanos>,
    /// Its end; `None` is now.
    pub to: Option<UnixNanos>,
    /// Only the edges of this service, and those of its queues.
    pub service: Option<String>,
    /// The namespaces and environments that are selected or told apart.
    pub scoping: Scoping,
}

/// The range and prefix of the names to list. The default lists those of the last hour.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NamesParameters {
    /// Earliest trace start, inclusive; `None` is an hour before `to`.
    pub from: Option<UnixNanos>,
    /// Latest trace start, exclusive; `None` is now.
    pub to: Option<UnixNanos>,
    /// Most names; `None` is 1,000.
    pub limit: Option<u32>,
    /// Only names with this prefix.
    pub prefix: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_flag_is_given_for_other_ports_only() {
        for (flag, listener, expected) in [
            ("--addr", "127.0.0.1:3200", ""),
            ("--addr", "127.0.0.1:3201", " --addr http://127.0.0.1:3201"),
            ("--addr", "10.0.0.1:3200", " --addr http://10.0.0.1:3200"),
            ("--endpoint", "127.0.0.1:4317", ""),
            ("--endpoint", "[::1]:4317", " --endpoint http://[::1]:4317"),
        ] {
            assert_eq!(address_flag(flag, listener.parse().unwrap()), expected);
        }
    }
}
