//! The arguments of `spandrel demo`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use spandrel_model::amount::parse_period;

use super::CredentialArgs;
use crate::demo::Grouping;
use crate::user_path::user_path;

/// `spandrel demo`.
#[derive(Debug, Clone, Args)]
pub struct DemoArgs {
    /// Address of OTLP/gRPC
    #[arg(
        long,
        env = "SPANDREL_DEMO_ENDPOINT",
        default_value = "http://127.0.0.1:4317"
    )]
    pub endpoint: String,
    /// The certificate authority and the token.
    #[command(flatten)]
    pub credentials: CredentialArgs,
    /// Tenant to send as
    #[arg(long, env = "SPANDREL_TENANT")]
    pub tenant: Option<String>,
    /// Send even if the tenant has spans of other services
    #[arg(long)]
    pub beside_real_spans: bool,
    /// Spans per second; 0: as fast as they are acknowledged
    #[arg(long, default_value_t = 1_000.0)]
    pub rate: f64,
    /// When to stop, such as 30s
    #[arg(long, value_parser = parse_period)]
    pub duration: Option<Duration>,
    /// After how many spans to stop
    #[arg(long)]
    pub spans: Option<u64>,
    /// Spans of a full request
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub batch: u32,
    /// Number of connections
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub connections: u32,
    /// Seed of all random choices [default: a new one each time]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Share of the traces that fail, 0 to 1
    #[arg(long, default_value_t = 0.02)]
    pub errors: f64,
    /// Share of the traces that take more than a second, 0 to 1
    #[arg(long, default_value_t = 0.02)]
    pub slow: f64,
    /// Whether a request holds whole traces, or the spans of one process
    #[arg(long, default_value = "service")]
    pub grouping: Grouping,
    /// Let notification-service lose the context of some messages, for `spandrel doctor` to find
    #[arg(long)]
    pub break_propagation: bool,
    /// Share of the spans that have an attribute key twice, as some clients send them, 0 to 1
    #[arg(long, value_name = "FRACTION", default_value_t = 0.0)]
    pub repeated_keys: f64,
    /// Share of the spans that are sent 2 to 20 seconds after the rest of their trace, 0 to 1
    #[arg(long, value_name = "FRACTION", default_value_t = 0.0)]
    pub late_spans: f64,
    /// Write a line of JSON for each acknowledged request to this file
    #[arg(long, value_name = "FILE", value_parser = user_path())]
    pub history: Option<PathBuf>,
    /// Report in JSON
    #[arg(long)]
    pub json: bool,
}
