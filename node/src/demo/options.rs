//! The options of the generator.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use spandrel_api::client::Credentials;

use super::library::RESOURCES;

/// Least spans per request in a short run.
const LEAST_BATCH_SPANS: u32 = 16;

/// How spans are grouped into export requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    /// Whole traces, as from a collector that groups by trace.
    Trace,
    /// Each process sends its own spans every five seconds or when a batch is full. A trace arrives in many requests,
    /// out of order.
    Service,
}

/// The properties of the stream that do not depend on how it is sent.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Shape {
    /// Everything random follows from it.
    pub seed: u64,
    /// Spans of a full request.
    pub batch_spans: u32,
    /// How spans are grouped.
    pub grouping: Grouping,
    /// Share of the traces that fail, 0 to 1.
    pub errors: f64,
    /// The same before the payment service gets its faulty release.
    pub errors_before: f64,
    /// Share of the traces that take more than a second, 0 to 1.
    pub slow: f64,
    /// Whether the notifications that are traces of their own lack their links.
    pub breaks_propagation: bool,
    /// Share of the spans that have an attribute key twice, 0 to 1.
    pub repeated_keys: f64,
    /// Share of the spans that are held back for seconds, beside the few that always are.
    pub late_spans: f64,
    /// Nanoseconds between spans of this stream; `None` for no pace.
    pub nanos_per_span: Option<f64>,
    /// Whether each batch lists its traces and spans.
    pub record: bool,
}

/// A run of the generator.
#[derive(Debug, Clone, PartialEq)]
pub struct DemoOptions {
    /// The address of OTLP/gRPC.
    pub endpoint: String,
    /// The certificate authority and the token.
    pub credentials: Credentials,
    /// The tenant; `None` to send none.
    pub tenant: Option<String>,
    /// Whether to send although the tenant may have real spans.
    pub beside_real_spans: bool,
    /// Spans per second over all connections; 0 for as fast as they are acknowledged.
    pub rate: f64,
    /// With a rate, the age of the first traces. Traces of the past are sent at once.
    pub past: Duration,
    /// Duration of the run; `None` for no limit.
    pub duration: Option<Duration>,
    /// Number of spans to send; `None` for no limit.
    pub spans: Option<u64>,
    /// Spans of a full request.
    pub batch_spans: u32,
    /// Connections, each with one request at a time.
    pub connections: u32,
    /// Everything random follows from it.
    pub seed: u64,
    /// Share of the traces that fail, 0 to 1.
    pub errors: f64,
    /// The same before the payment service gets its faulty release.
    pub errors_before: f64,
    /// Share of the traces that take more than a second, 0 to 1.
    pub slow: f64,
    /// How spans are grouped.
    pub grouping: Grouping,
    /// Whether the notifications that are traces of their own lack their links.
    pub breaks_propagation: bool,
    /// Share of the spans that have an attribute key twice, 0 to 1.
    pub repeated_keys: f64,
    /// Share of the spans that are held back for seconds, beside the few that always are.
    pub late_spans: f64,
    /// The file to record acknowledged spans in.
    pub history: Option<PathBuf>,
    /// Whether to show progress on standard error.
    pub progress: bool,
}

impl DemoOptions {
    /// The traffic of `node start --demo`: 240 spans per second, grouped as SDKs send them, until stopped.
    #[must_use]
    pub fn for_a_node(endpoint: impl Into<String>, seed: u64) -> Self {
        Self {
            endpoint: endpoint.into(),
            credentials: Credentials::default(),
            tenant: None,
            beside_real_spans: false,
            rate: 240.0,
            past: Duration::ZERO,
            duration: None,
            spans: None,
            batch_spans: 512,
            connections: 2,
            seed,
            errors: 0.03,
            errors_before: 0.003,
            slow: 0.03,
            grouping: Grouping::Service,
            breaks_propagation: false,
            repeated_keys: 0.0,
            late_spans: 0.0,
            history: None,
            progress: false,
        }
    }

    /// The stream of each connection.
    pub(super) fn shape(&self) -> Shape {
        let nanos_per_span =
            (self.rate > 0.0).then(|| 1e9 * f64::from(self.connections.max(1)) / self.rate);
        Shape {
            seed: self.seed,
            batch_spans: self.batch_spans_of_a_run(),
            grouping: self.grouping,
            errors: self.errors,
            errors_before: self.errors_before,
            slow: self.slow,
            breaks_propagation: self.breaks_propagation,
            repeated_keys: self.repeated_keys,
            late_spans: self.late_spans,
            nanos_per_span,
            record: self.history.is_some(),
        }
    }

    /// Short runs have small requests. Every process fills its own request, so with full ones a run of 2,000 spans
    /// would need 40,000.
    fn batch_spans_of_a_run(&self) -> u32 {
        let processes = match self.grouping {
            Grouping::Trace => 1,
            Grouping::Service => RESOURCES as u64,
        };
        let share = |spans: u64| spans / u64::from(self.connections.max(1)) / processes;
        let most = self.spans.map_or(u64::MAX, share);
        let most = u32::try_from(most).unwrap_or(u32::MAX);
        self.batch_spans.min(most.max(LEAST_BATCH_SPANS)).max(1)
    }
}
