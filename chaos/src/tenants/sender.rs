//! The clients of one tenant: they send at a fixed rate, whatever the answers are.

use std::time::Duration;

use anyhow::ensure;
use spandrel_api::client::Client;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::history::History;
use crate::load::now;
use crate::workload::{Padding, Workload, WorkloadOptions};

/// Most requests without an answer. With as many, the sender falls behind its rate.
const MAX_IN_FLIGHT: usize = 600;

pub(super) struct Sender {
    /// They get the requests in turn.
    exporters: Vec<Client>,
    workload: Workload,
    /// The acknowledged traces with an error.
    pub(super) errors: History,
    /// The error spans of refused requests.
    pub(super) refused_errors: History,
}

/// The answers of one run.
#[derive(Default)]
pub(super) struct Answers {
    /// The acknowledged requests: when each was sent, its latency, and its spans.
    acknowledged: Vec<(Duration, Duration, u64)>,
    pub(super) refused: u64,
}

impl Sender {
    /// A sender of requests with this many traces, of 5 spans and 4 KB on average.
    pub(super) fn new(exporters: Vec<Client>, seed: u64, traces: usize) -> anyhow::Result<Self> {
        let options = WorkloadOptions {
            traces_per_request: traces,
            errors: 0.01,
            slow: 0.0,
            late: 0.0,
            duplicates: 0.0,
            padding: Padding::Repeated {
                attributes: 8,
                bytes: 80,
            },
            ..WorkloadOptions::mixed(now()?)
        };
        Ok(Self {
            exporters,
            workload: Workload::new(seed, options),
            errors: History::default(),
            refused_errors: History::default(),
        })
    }

    /// Offers `rate` spans a second. Refused requests are not sent again.
    pub(super) async fn run(&mut self, rate: u64, length: Duration) -> anyhow::Result<Answers> {
        let (start, mut requests, mut done) = (Instant::now(), JoinSet::new(), Vec::new());
        let mut offered = 0;
        for exporter in self.exporters.iter().cycle() {
            tokio::time::sleep_until(start + Duration::from_micros(offered * 1_000_000 / rate))
                .await;
            if requests.len() >= MAX_IN_FLIGHT {
                done.extend(requests.join_next().await.transpose()?);
            }
            if start.elapsed() >= length {
                break;
            }
            let mut export = self.workload.next_export();
            offered += export.spans.len() as u64;
            let exporter = exporter.clone();
            requests.spawn(async move {
                let sent = Instant::now();
                let answer = exporter.export(std::mem::take(&mut export.bytes)).await;
                (answer.map(|_| (sent - start, sent.elapsed())), export)
            });
        }
        let mut answers = Answers::default();
        for (answer, mut export) in done.into_iter().chain(requests.join_all().await) {
            match answer {
                Ok((sent, latency)) => {
                    answers
                        .acknowledged
                        .push((sent, latency, export.spans.len() as u64));
                    let failed = export.spans.iter().filter(|span| span.error);
                    let failed: Vec<_> = failed.map(|span| span.trace).collect();
                    export.spans.retain(|span| failed.contains(&span.trace));
                    self.errors.sent(&export);
                    self.errors.acknowledged(&export);
                }
                Err(error) => {
                    ensure!(error.retry_after_ms().is_some(), "no retry hint: {error}");
                    answers.refused += 1;
                    export.spans.retain(|span| span.error);
                    self.refused_errors.sent(&export);
                }
            }
        }
        Ok(answers)
    }
}

impl Answers {
    pub(super) fn p99(&self) -> Duration {
        let mut latencies: Vec<Duration> = self.acknowledged.iter().map(|one| one.1).collect();
        latencies.sort_unstable();
        let place = latencies.len() * 99 / 100;
        latencies.get(place).copied().unwrap_or_default()
    }

    /// The acknowledged spans of the requests that were sent in these seconds.
    pub(super) fn spans(&self, seconds: std::ops::Range<u64>) -> u64 {
        let all = self.acknowledged.iter();
        let within = all.filter(|(sent, ..)| seconds.contains(&sent.as_secs()));
        within.map(|(.., spans)| spans).sum()
    }
}
