//! The command line, and the arguments that several files of `commands` share.

mod credentials;
mod demo;
mod environment;
mod node;
mod query;
mod range;

use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use spandrel_model::amount::parse_period;

pub use credentials::{CredentialArgs, Secret};
pub use demo::DemoArgs;
pub use node::{
    AuthorityCommand, ClusterCommand, ConfigCommand, JoinArgs, NodeArgs, NodeCommand, RecoverArgs,
    StartArgs,
};
pub use query::{
    ConditionArgs, CountedKindChoice, FlowArgs, GroupChoice, KindChoice, MapArgs, NamesArgs,
    OrderChoice, QueryArgs, QueryCommand, RangeArgs, SearchArgs, StatisticsArgs, StatusChoice,
    TraceArgs,
};
pub use range::StartRange;
pub(crate) use range::{instant, name_default};

use crate::commands::{Command, TenantSource};

/// A self-hosted distributed tracing cluster in one binary.
#[derive(Debug, Parser)]
#[command(name = "spandrel", version, about, propagate_version = true)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
    /// Where its `--tenant` comes from.
    #[arg(skip)]
    pub tenant_source: TenantSource,
}

/// The address of a node with the default settings.
pub const DEFAULT_ADDR: &str = "http://127.0.0.1:3200";

/// How to reach a node, and how to answer.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    /// Address of a node
    #[arg(long, env = "SPANDREL_ADDR", default_value = DEFAULT_ADDR)]
    pub addr: String,
    /// The certificate authority and the token.
    #[command(flatten)]
    pub credentials: CredentialArgs,
    /// Tenant of the requests; a command for the whole cluster refuses the flag and ignores the variable
    #[arg(long, env = "SPANDREL_TENANT")]
    pub tenant: Option<String>,
    /// Longest wait, such as 10s
    #[arg(long, env = "SPANDREL_TIMEOUT", default_value = "10s", value_parser = parse_period)]
    pub timeout: Duration,
    /// Answer in JSON, for programs
    #[arg(long)]
    pub json: bool,
    /// When to use colours; auto means on a terminal
    #[arg(long, default_value = "auto", value_name = "WHEN")]
    pub color: ColourChoice,
}

/// When to colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ColourChoice {
    /// On a terminal, unless `NO_COLOR` is set.
    Auto,
    /// Also into a pipe.
    Always,
    /// Not at all.
    Never,
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    #[test]
    fn command_line_is_consistent() {
        super::Cli::command().debug_assert();
    }

    fn parse(arguments: &[&str]) -> Result<super::Command, clap::Error> {
        let all = ["spandrel"].iter().chain(arguments);
        super::Cli::try_parse_from(all).map(|cli| cli.command)
    }

    #[test]
    fn a_query_needs_a_text_or_a_condition() {
        assert!(parse(&["query", "--contains", "x"]).is_ok());
        assert!(parse(&["query", "-q", "{}"]).is_ok());
        assert!(parse(&["query", "--limit", "1"]).is_err());
    }

    #[test]
    fn join_takes_several_addresses_and_hides_the_token() {
        assert!(parse(&["node", "join"]).is_err());
        let arguments = [
            "node",
            "join",
            "a:1",
            "b:2",
            "--join-token",
            "s3cret",
            "--zone",
            "z",
        ];
        let command = parse(&arguments).unwrap();
        assert!(command.is_server());
        let shown = format!("{command:?}");
        assert!(
            shown.contains("b:2") && !shown.contains("s3cret"),
            "{shown}"
        );
        assert!(!parse(&["node", "remove", "3"]).unwrap().is_server());
        assert!(parse(&["node", "remove", "three"]).is_err());
        assert!(parse(&["token", "create"]).is_err(), "which token?");
        assert!(parse(&["token", "create", "--join"]).is_ok());
        assert!(parse(&["token", "create", "--join", "--role", "read"]).is_err());
        let read = ["token", "list", "--token", "s3cret"];
        assert!(!format!("{:?}", parse(&read).unwrap()).contains("s3cret"));
    }
}
