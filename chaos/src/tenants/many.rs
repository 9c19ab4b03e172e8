//! A node with the most tenants that a cluster can have, each with limits of its own.

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use spandrel_model::limits::MAX_TENANTS;

use super::sender::Sender;
use crate::node_process::{NodeProcess, connect};

/// The smallest bound of memory that a node accepts.
const MEMORY_MIB: u64 = 368;

/// The scenario.
#[derive(Debug, Clone, Args)]
pub struct Many {
    /// Tenants that send, each over a connection of its own
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..10_000))]
    pub active: u16,
    /// Spans a second of all together; every trace is kept
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub rate: u64,
    /// Seconds for which they send
    #[arg(long, default_value_t = 120)]
    pub seconds: u64,
}

/// Its figures.
#[derive(Debug)]
pub struct ManyReport {
    /// Acknowledged spans.
    pub spans: u64,
    /// The 99th percentile of the exports.
    pub p99: Duration,
    /// The most anonymous memory of the node.
    pub memory_mib: u64,
    /// The time from `kill -9` until the node is ready.
    pub restart: Duration,
}

impl Many {
    /// Runs the scenario.
    ///
    /// # Errors
    /// When a request is refused, memory passes its bound, or a tenant is missing after the restart.
    pub async fn run(&self) -> anyhow::Result<ManyReport> {
        let memory = format!("--memory={MEMORY_MIB}MiB");
        let mut node = NodeProcess::start(&[&memory, "--keep-all"], None).await?;
        let tenants = (1..MAX_TENANTS).map(|number| {
            format!(
                "  t{number}: {{spans_per_second: 5000, retention: {}d}}\n",
                1 + number % 30
            )
        });
        let file = format!("tenants:\n{}", tenants.collect::<String>());
        node.client().await?.apply_limits(file, false).await?;
        let mut exporters = Vec::new();
        for number in 1..=self.active {
            exporters.push(connect(node.ports().otlp_grpc, Some(&format!("t{number}"))).await?);
        }
        let mut sender = Sender::new(exporters, 1, 8)?;
        let mut sending = std::pin::pin!(sender.run(self.rate, Duration::from_secs(self.seconds)));
        let mut memory_mib = 0;
        let answers = loop {
            memory_mib = memory_mib.max(node.anonymous_bytes()? >> 20);
            if let Ok(done) = tokio::time::timeout(Duration::from_millis(50), &mut sending).await {
                break done?;
            }
        };
        ensure!(
            answers.refused == 0,
            "{} requests were refused",
            answers.refused
        );
        ensure!(memory_mib <= MEMORY_MIB, "the node took {memory_mib} MiB");
        node.kill()?;
        let killed = Instant::now();
        node.restart().await?;
        let restart = killed.elapsed();
        let known = node.client().await?.tenants().await?.len();
        ensure!(known == MAX_TENANTS, "{known} tenants after the restart");
        Ok(ManyReport {
            spans: answers.spans(0..u64::MAX),
            p99: answers.p99(),
            memory_mib,
            restart,
        })
    }
}
