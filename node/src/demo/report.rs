//! The results of a run.

use std::fmt;

use serde::Serialize;
use spandrel_model::amount::counted;

/// The final report of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DemoReport {
    /// Traces made.
    pub traces: u64,
    /// Spans in sent requests, without repetitions.
    pub sent_spans: u64,
    /// Acknowledged spans, without rejected ones.
    pub acknowledged_spans: u64,
    /// Spans that the server rejected as invalid.
    pub rejected_spans: u64,
    /// Spans that were abandoned after the last attempt.
    pub abandoned_spans: u64,
    /// Requests that were acknowledged.
    pub requests: u64,
    /// Attempts that were refused or not answered.
    pub refused_attempts: u64,
    /// Attempts after the first.
    pub retries: u64,
    /// Wall time in seconds.
    pub seconds: f64,
    /// Acknowledged spans per second.
    pub spans_per_second: f64,
    /// Acknowledged bytes per second.
    pub bytes_per_second: f64,
    /// Mean size of a span in bytes, including its share of the resources.
    pub bytes_per_span: f64,
    /// Mean spans of a trace.
    pub spans_per_trace: f64,
    /// Latency of acknowledged requests in milliseconds. With a rate, it starts when the request was due.
    pub latency_ms: LatencyReport,
    /// Processor time of this process per span in microseconds, including sending. Meaningless inside a node.
    pub cpu_micros_per_span: f64,
    /// The message of the last refusal; empty without one.
    pub last_refusal: String,
    /// Example traces.
    pub examples: Vec<ExampleReport>,
}

/// Milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct LatencyReport {
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The maximum.
    pub max: f64,
}

/// An example trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExampleReport {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// `failed`, `slow`, `linked` or `late span`.
    pub kind: String,
}

impl fmt::Display for DemoReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "spans       {} sent, {} acknowledged, {} rejected, {} given up",
            self.sent_spans, self.acknowledged_spans, self.rejected_spans, self.abandoned_spans
        )?;
        writeln!(
            f,
            "traces      {} ({:.2} spans a trace, {:.0} bytes a span)",
            self.traces, self.spans_per_trace, self.bytes_per_span
        )?;
        writeln!(
            f,
            "throughput  {:.0} spans/s, {:.1} MB/s over {:.1} s",
            self.spans_per_second,
            self.bytes_per_second / 1e6,
            self.seconds
        )?;
        let latency = &self.latency_ms;
        writeln!(
            f,
            "latency     p50 {:.1} ms, p90 {:.1} ms, p99 {:.1} ms, max {:.1} ms of {}",
            latency.p50,
            latency.p90,
            latency.p99,
            latency.max,
            counted(self.requests, "request", "requests")
        )?;
        writeln!(
            f,
            "refused     {}, {}",
            counted(self.refused_attempts, "attempt", "attempts"),
            counted(self.retries, "retry", "retries")
        )?;
        if !self.last_refusal.is_empty() {
            writeln!(
                f,
                "            the last: {}",
                crate::waterfall::escape(&self.last_refusal)
            )?;
        }
        writeln!(
            f,
            "generator   {:.2} µs of processor time a span",
            self.cpu_micros_per_span
        )?;
        if self.acknowledged_spans > 0 {
            for example in &self.examples {
                writeln!(
                    f,
                    "try         spandrel query trace {}   ({})",
                    example.trace_id, example.kind
                )?;
            }
        }
        Ok(())
    }
}
