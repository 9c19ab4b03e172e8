//! A quiet tenant, alternately alone and beside a noisy one.

use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use spandrel_model::policy::DEFAULT_POLICY;

use super::sender::Sender;
use crate::cluster_process::{ClusterOptions, ClusterProcess, Wiring};
use crate::examination::ensure_none;
use crate::limits::DECIDED_DEADLINE;
use crate::node_process::{MachineOptions, connect};
use crate::observe::{fetch_all, wait_until_decided};
use crate::oracle::{Fetched, Stage, judge_traces};

/// Seconds in which the noisy tenant spends its burst.
const BURST_SECONDS: u64 = 3;

/// The scenario.
#[derive(Debug, Clone, Args)]
pub struct Neighbours {
    /// Nodes; both tenants send to all of them
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=10))]
    pub nodes: u8,
    /// Spans a second of the quiet tenant
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub quiet: u64,
    /// Spans a second that the noisy tenant offers
    #[arg(long, default_value_t = 80_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub noisy: u64,
    /// Its limit in spans a second, or `unlimited`
    #[arg(long, default_value = "4000")]
    pub limit: String,
    /// Its reserve for the error spans of refused requests
    #[arg(long, default_value = "10%")]
    pub error_reserve: String,
    /// Seconds of each run
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(13..))]
    pub seconds: u64,
    /// Pairs of runs
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    pub rounds: u8,
}

/// Its figures.
#[derive(Debug, Default)]
pub struct NeighboursReport {
    /// The quiet tenant's p99 in each run alone, ascending.
    pub alone: Vec<Duration>,
    /// The same beside the noisy one.
    pub beside: Vec<Duration>,
    /// The highest rate that the noisy one got through in ten seconds after its burst.
    pub noisy_spans_per_second: u64,
    /// Its refused requests.
    pub noisy_refused: u64,
    /// The traces with an error of both. All of them were kept.
    pub kept_errors: usize,
    /// The traces with an error in the refused requests.
    pub refused_errors: usize,
    /// The refused traces with an error that are found all the same.
    pub refused_errors_found: usize,
}

impl Neighbours {
    /// Runs the scenario.
    ///
    /// # Errors
    /// When the quiet tenant is refused, a refusal has no retry hint, or an acknowledged trace with an error is not kept.
    pub async fn run(&self) -> anyhow::Result<NeighboursReport> {
        let cluster = self.start().await?;
        let mut quiet = sender(&cluster, "quiet", 8).await?;
        let mut noisy = sender(&cluster, "noisy", 100).await?;
        let (length, mut report) = (
            Duration::from_secs(self.seconds),
            NeighboursReport::default(),
        );
        for _ in 0..self.rounds {
            let alone = quiet.run(self.quiet, length).await?;
            let (beside, flood) =
                tokio::try_join!(quiet.run(self.quiet, length), noisy.run(self.noisy, length))?;
            ensure!(
                alone.refused + beside.refused == 0,
                "the quiet tenant was refused"
            );
            report.alone.push(alone.p99());
            report.beside.push(beside.p99());
            report.noisy_refused += flood.refused;
            let rates = (BURST_SECONDS..self.seconds).map(|from| flood.spans(from..from + 10) / 10);
            report.noisy_spans_per_second = rates.fold(report.noisy_spans_per_second, u64::max);
        }
        report.alone.sort_unstable();
        report.beside.sort_unstable();
        let client = connect(cluster.node(0).ports().http, Some("noisy")).await?;
        let refused = fetch_all(&client, &noisy.refused_errors).await?;
        report.refused_errors = refused.len();
        let found = refused.values().filter(|one| **one != Fetched::Absent);
        report.refused_errors_found = found.count();
        for (tenant, errors) in [("quiet", quiet.errors), ("noisy", noisy.errors)] {
            let client = connect(cluster.node(0).ports().http, Some(tenant)).await?;
            let found = fetch_all(&client, &errors).await?;
            wait_until_decided(&client, &found, DECIDED_DEADLINE).await?;
            let found = fetch_all(&client, &errors).await?;
            ensure_none(tenant, &judge_traces(&errors, &found, Stage::Decided))?;
            report.kept_errors += found.len();
        }
        Ok(report)
    }

    async fn start(&self) -> anyhow::Result<ClusterProcess> {
        let options = ClusterOptions {
            nodes: self.nodes.into(),
            seeds: &[],
            arguments: &[],
            policy: DEFAULT_POLICY,
            wiring: Wiring::Direct,
            machine: MachineOptions::default(),
        };
        let cluster = ClusterProcess::start(options).await?;
        let (limit, reserve) = (&self.limit, &self.error_reserve);
        let noisy = format!("{{spans_per_second: {limit}, burst: 10s, error_reserve: {reserve}}}");
        let file = format!("tenants: {{quiet: {{}}, noisy: {noisy}}}");
        // At each node: it answers once it knows the tenants.
        for place in 0..cluster.len() {
            let client = cluster.client(place).await?;
            client.create_tenant("quiet").await?;
        }
        cluster.client(0).await?.apply_limits(file, false).await?;
        Ok(cluster)
    }
}

async fn sender(cluster: &ClusterProcess, tenant: &str, traces: usize) -> anyhow::Result<Sender> {
    let mut exporters = Vec::new();
    for place in (0..cluster.len()).cycle().take(4 * cluster.len()) {
        exporters.push(connect(cluster.node(place).ports().otlp_grpc, Some(tenant)).await?);
    }
    Sender::new(exporters, traces as u64, traces)
}
