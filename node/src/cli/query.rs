//! The arguments of `spandrel query`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use spandrel_model::amount::parse_period;

use super::ClientArgs;

/// Spans of a trace that are drawn by default.
const DRAWN_SPANS: usize = 500;

/// `spandrel query`: a subcommand, or a text with its options.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    arg_required_else_help = true
)]
pub struct QueryArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Option<QueryCommand>,
    /// TraceQL such as '{ status = error }' or '{} | rate()', conditions such as 'region=south', a trace id, a service,
    /// an order id, or words of a message; optional beside a condition such as --service
    #[arg(required_unless_present = "ConditionArgs")]
    pub text: Vec<String>,
    /// Further conditions.
    #[command(flatten)]
    pub search: SearchArgs,
    /// Which traces come first
    #[arg(long, value_enum, default_value = "newest")]
    pub order: OrderChoice,
    /// Time between two samples of a series, such as 1m [default: a 240th of the range]
    #[arg(long, value_parser = parse_period)]
    pub step: Option<Duration>,
    /// Compute one value for each series, over the whole range; the table has the greatest first
    #[arg(long, conflicts_with = "step")]
    pub instant: bool,
}

/// The subcommands of `spandrel query`.
#[derive(Debug, Subcommand)]
pub enum QueryCommand {
    /// Find traces
    Search {
        /// The conditions.
        #[command(flatten)]
        search: SearchArgs,
        /// Which traces come first
        #[arg(long, value_enum, default_value = "newest")]
        order: OrderChoice,
    },
    /// Draw one trace
    Trace(TraceArgs),
    /// Draw the traces that links join with a trace, and the waits in queues between them
    Flow(FlowArgs),
    /// Keep a trace that is open or was dropped, while the journal holds its spans
    Promote {
        /// Its id, as for `query trace`
        trace_id: String,
        /// How to reach the node.
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show calls, errors and durations of all spans, counted before sampling
    Statistics(StatisticsArgs),
    /// Show the calls between services, queues, databases and outside hosts
    Map(MapArgs),
    /// List services
    Services(NamesArgs),
    /// List the operations of a service
    Operations {
        /// The service
        service: String,
        /// Which of them.
        #[command(flatten)]
        names: NamesArgs,
    },
    /// List attribute keys, or the values of one
    Tags {
        /// List the values of this key
        key: Option<String>,
        /// Which of them.
        #[command(flatten)]
        names: NamesArgs,
    },
    /// Show traces when they end
    Tail {
        /// The conditions.
        #[command(flatten)]
        search: SearchArgs,
        /// Time between two searches, such as 2s
        #[arg(long, default_value = "2s", value_parser = parse_period)]
        interval: Duration,
    },
}

/// Conditions on traces.
#[derive(Debug, Clone, Default, Args)]
pub struct ConditionArgs {
    /// TraceQL, such as '{ status = error }'; the other conditions join it by "and"
    #[arg(short, long, value_name = "TRACEQL")]
    pub query: Option<String>,
    /// A service that occurs in the trace; repeatable
    #[arg(long)]
    pub service: Vec<String>,
    /// Name of a span
    #[arg(long)]
    pub operation: Option<String>,
    /// Status of a span
    #[arg(long)]
    pub status: Option<StatusChoice>,
    /// Attribute of a span, as key=value, 'key!=value', 'key=~pattern' or 'key>=500'; `*` in a value is a wildcard;
    /// repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub tag: Vec<String>,
    /// Value of any attribute, such as an order id; repeatable
    #[arg(long)]
    pub value: Vec<String>,
    /// Key of an attribute that a span has; repeatable
    #[arg(long, value_name = "KEY")]
    pub exists: Vec<String>,
    /// Part of any name, value or message of a span, in any letter case; repeatable
    #[arg(long, value_name = "TEXT")]
    pub contains: Vec<String>,
    /// A trace to which a span has a link
    #[arg(long, value_name = "TRACE_ID")]
    pub linked_to: Option<String>,
    /// Kind of a span
    #[arg(long)]
    pub kind: Option<KindChoice>,
    /// Minimum duration of a span, such as 500ms
    #[arg(long, value_parser = parse_period)]
    pub min_span_duration: Option<Duration>,
    /// Maximum duration of a span
    #[arg(long, value_parser = parse_period)]
    pub max_span_duration: Option<Duration>,
    /// Minimum duration of the trace, such as 500ms
    #[arg(long, value_parser = parse_period)]
    pub min_duration: Option<Duration>,
    /// Maximum duration of the trace
    #[arg(long, value_parser = parse_period)]
    pub max_duration: Option<Duration>,
}

/// A search.
#[derive(Debug, Clone, Args)]
pub struct SearchArgs {
    /// The conditions.
    #[command(flatten)]
    pub conditions: ConditionArgs,
    /// When it started.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Maximum number of traces, 1 to 1000
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
    /// Maximum number of matching spans to show of each set, 0 to 100 [default: 3 with a query, otherwise 0]
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=100))]
    pub spans: Option<u32>,
    /// Continue an earlier search at the cursor that it printed
    #[arg(long)]
    pub cursor: Option<String>,
    /// Include dropped traces that the journal still holds
    #[arg(long)]
    pub include_dropped: bool,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// A time range.
#[derive(Debug, Clone, Args)]
pub struct RangeArgs {
    /// Earliest start, such as "2026-12-21 21:00" (UTC, as all times that are printed), 2026-12-21T21:00+01:00,
    /// "15m ago" or unix time [default: an hour before --to]
    #[arg(long, allow_hyphen_values = true)]
    pub from: Option<String>,
    /// Latest start, as --from [default: now]
    #[arg(long, allow_hyphen_values = true)]
    pub to: Option<String>,
    /// Earliest start as a time before now, such as 15m; also spelled --last
    #[arg(long, alias = "last", value_parser = parse_period, conflicts_with = "from")]
    pub since: Option<Duration>,
}

/// The order of traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OrderChoice {
    /// By start, the newest first.
    Newest,
    /// By duration, the longest first.
    Slowest,
}

/// A span's kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum KindChoice {
    /// Inside an application.
    Internal,
    /// The server's side of a call.
    Server,
    /// The client's side of a call.
    Client,
    /// Puts a message on a queue.
    Producer,
    /// Takes a message from a queue.
    Consumer,
}

/// A span's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StatusChoice {
    /// Failed.
    Error,
    /// Marked as successful.
    Ok,
    /// Without a status.
    Unset,
}

/// `spandrel query statistics`.
#[derive(Debug, Clone, Args)]
pub struct StatisticsArgs {
    /// Only spans of this service; repeatable
    #[arg(long)]
    pub service: Vec<String>,
    /// Only spans with this name
    #[arg(long)]
    pub operation: Option<String>,
    /// Only spans of this kind, where `entry` means one span for each request or message; repeatable
    #[arg(long, value_delimiter = ',')]
    pub kind: Vec<CountedKindChoice>,
    /// Split the row of a service by this field; repeatable
    #[arg(long, value_delimiter = ',', value_name = "FIELD")]
    pub by: Vec<GroupChoice>,
    /// The namespace and the environment.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// Maximum number of rows, 1 to 2000 [default: 200]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=2000))]
    pub limit: Option<u32>,
    /// The time range.
    #[command(flatten)]
    pub range: RangeArgs,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// The namespace and the environment of counted services.
#[derive(Debug, Clone, Args)]
pub struct ScopeArgs {
    /// Only services of this namespace, or `(none)`
    #[arg(long)]
    pub namespace: Option<String>,
    /// Only services of this environment, or `(none)`
    #[arg(long)]
    pub environment: Option<String>,
}

/// A kind of counted spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum CountedKindChoice {
    /// A request or message that a service handles.
    Entry,
    /// Inside an application.
    Internal,
    /// The server's side of a call.
    Server,
    /// The client's side of a call.
    Client,
    /// Puts a message on a queue.
    Producer,
    /// Takes a message from a queue.
    Consumer,
    /// Without a kind.
    Unspecified,
}

/// A field by which statistics are split.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum GroupChoice {
    /// The name of the span.
    Operation,
    /// Its kind.
    Kind,
    /// The `service.version` of its resource.
    Version,
    /// The namespace of the service.
    Namespace,
    /// The environment in which it is deployed.
    Environment,
}

/// `spandrel query map`.
#[derive(Debug, Clone, Args)]
pub struct MapArgs {
    /// Only the calls of this service, and those of its queues
    #[arg(long)]
    pub service: Option<String>,
    /// Tell services of one name apart by this field; repeatable
    #[arg(long, value_delimiter = ',', value_name = "FIELD", value_parser = ["namespace", "environment"])]
    pub by: Vec<String>,
    /// The namespace and the environment.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// The time range.
    #[command(flatten)]
    pub range: RangeArgs,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// The prefix, number and range of names to list.
#[derive(Debug, Clone, Args)]
pub struct NamesArgs {
    /// Only names with this prefix
    #[arg(long, default_value = "")]
    pub prefix: String,
    /// Maximum number of names
    #[arg(long)]
    pub limit: Option<u32>,
    /// The time range.
    #[command(flatten)]
    pub range: RangeArgs,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// `spandrel query flow`.
#[derive(Debug, Clone, Args)]
pub struct FlowArgs {
    /// The id of any of its traces, as for `query trace`
    pub trace_id: String,
    /// Maximum number of links to follow in each direction, 1 to 8 [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=8))]
    pub depth: Option<u32>,
    /// Maximum number of traces, the nearest first, 1 to 200 [default: 50]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=200))]
    pub limit: Option<u32>,
    /// Include later traces that were dropped, while the journal holds them
    #[arg(long)]
    pub include_dropped: bool,
    /// Do not fold long times between the traces
    #[arg(long)]
    pub true_scale: bool,
    /// Columns [default: those of the terminal, or 100]
    #[arg(long)]
    pub width: Option<usize>,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// `spandrel query trace`.
#[derive(Debug, Clone, Args)]
pub struct TraceArgs {
    /// Its id, or a text that contains it: a traceparent, a UUID or a line of a log
    pub trace_id: String,
    /// Show attributes, of spans and of their resources
    #[arg(long)]
    pub attributes: bool,
    /// Show events and links
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub events: bool,
    /// Maximum number of spans to draw
    #[arg(long, default_value_t = DRAWN_SPANS)]
    pub limit_spans: usize,
    /// Do not fold long times without a span, such as waits in queues
    #[arg(long)]
    pub true_scale: bool,
    /// Columns [default: those of the terminal, or 100]
    #[arg(long)]
    pub width: Option<usize>,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

impl TraceArgs {
    /// The arguments that draw a trace as it is drawn by default.
    #[must_use]
    pub fn of(trace_id: String, client: ClientArgs) -> Self {
        Self {
            trace_id,
            attributes: false,
            events: true,
            limit_spans: DRAWN_SPANS,
            true_scale: false,
            width: None,
            client,
        }
    }
}
