//! The commands. Each has a file with its arguments, its meaning of `--tenant` and its work, and is listed here.

pub mod access;
pub mod cluster;
pub mod cold;
pub mod config;
pub mod demo;
pub mod doctor;
mod dry_run;
pub mod explain;
pub mod index;
pub mod links;
mod misspelled;
pub mod node;
pub mod policy;
pub mod query;
mod recent_spans;
pub mod replication;
pub mod retention;
pub mod rules;
pub mod sampling;
mod scope;
mod setting;
pub mod sign_in;
mod tail;
pub mod tenant;
pub mod token;
pub mod transfer;

use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{CommandFactory, Subcommand};
use spandrel_api::client::{Client, ClientOptions, Credentials};
use spandrel_runtime::Clock;

use self::scope::{LISTS_ALL, Scope};
pub use self::scope::{TenantRefused, TenantSource};
use crate::cli::{self, Cli, ClientArgs, CredentialArgs, Secret};
use crate::local_token;

/// The commands.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant)] // a process has one
pub enum Command {
    /// Run a node, or show its state
    #[command(subcommand)]
    Node(cli::NodeCommand),
    /// Prepare a cluster of several nodes
    #[command(subcommand)]
    Cluster(cli::ClusterCommand),
    /// Find and show traces, or compute series from their spans
    Query(cli::QueryArgs),
    /// Name what has changed since an earlier period; exits with 3 for a change, and with 4 if it cannot judge
    Explain(explain::ExplainArgs),
    /// Find where traces lose their context; exits with 3 for findings, and with 4 if it cannot judge
    Doctor(doctor::DoctorArgs),
    /// Write traces to files of Parquet or OTLP
    Export(transfer::export::ExportArgs),
    /// Send the traces in files of OTLP, Tempo, Grafana, Jaeger or Zipkin, and keep them
    Import(transfer::import::ImportArgs),
    /// Remove traces from all nodes and from the cold store, for good
    Erase(transfer::erase::EraseArgs),
    /// Show, check and change what is kept
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Show, check and change the rules that drop, hash or shorten attributes
    #[command(subcommand)]
    Rules(rules::RulesCommand),
    /// Show and change the attribute keys of the search index, which is for keys with few values
    #[command(subcommand)]
    Index(index::IndexCommand),
    /// Show and change how long kept traces are stored
    #[command(subcommand)]
    Retention(retention::RetentionCommand),
    /// Show and change on how many nodes each span is stored
    #[command(subcommand)]
    Replication(replication::ReplicationCommand),
    /// Keep older traces in an object store
    #[command(subcommand)]
    Cold(cold::ColdCommand),
    /// Create, list and delete tenants, and show and change their limits
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Show and change how much the samplers of programs keep, for those that ask the cluster
    #[command(subcommand)]
    Sampling(sampling::SamplingCommand),
    /// Create, list and revoke the tokens of clients, and create those that let nodes join
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Show and change whether requests need a token
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Let a proxy sign people in, and give their groups tenants and roles
    #[command(subcommand)]
    SignIn(sign_in::SignInCommand),
    /// Show and change the links from a span to its logs and to other tools
    #[command(subcommand)]
    Links(links::LinksCommand),
    /// Show who changed which setting
    Audit(access::AuditArgs),
    /// Check settings
    #[command(subcommand)]
    Config(cli::ConfigCommand),
    /// Send the traffic of a made-up shop
    Demo(cli::DemoArgs),
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// Whether the command runs a node.
    #[must_use]
    pub fn is_server(&self) -> bool {
        self.node_args().is_some()
    }

    /// The settings of the node that it runs.
    pub(crate) fn node_args(&self) -> Option<&cli::NodeArgs> {
        match self {
            Self::Node(cli::NodeCommand::Start(args)) => Some(&args.node),
            Self::Node(cli::NodeCommand::Join(args)) => Some(&args.node),
            _ => None,
        }
    }

    /// No arm matches commands that it does not name, so that a new command must choose. All queries have a tenant.
    fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Query(_)
            | Self::Explain(_)
            | Self::Doctor(_)
            | Self::Export(_)
            | Self::Import(_)
            | Self::Erase(_)
            | Self::Demo(_)
            | Self::Cluster(cli::ClusterCommand::Ca(_))
            | Self::Config(_)
            | Self::Completions { .. } => Scope::AsGiven,
            Self::Policy(command) => command.scope(),
            Self::Rules(command) => command.scope(),
            Self::Index(command) => command.scope(),
            Self::Tenant(command) => command.scope(),
            Self::Sampling(command) => command.scope(),
            Self::Token(command) => command.scope(),
            Self::Node(command) => command.scope(),
            Self::Retention(command) => command.scope(),
            Self::Replication(command) => command.scope(),
            Self::Cold(command) => command.scope(),
            Self::Access(command) => command.scope(),
            Self::SignIn(command) => command.scope(),
            Self::Links(command) => command.scope(),
            Self::Cluster(cli::ClusterCommand::ReplaceSecret(client)) => {
                Scope::Cluster(scope::NO_TENANT, client)
            }
            Self::Audit(args) => Scope::Cluster(LISTS_ALL, &mut args.client),
        }
    }
}

/// Runs a command. If it starts a node, the node uses this clock.
///
/// # Errors
/// A human-readable message with advice.
pub async fn run(mut cli: Cli, clock: Arc<dyn Clock>) -> anyhow::Result<ExitCode> {
    if let Some(note) = cli.command.settle_tenant(cli.tenant_source)? {
        eprintln!("note: {note}");
    }
    let done = match cli.command {
        Command::Explain(args) => return explain::run(args).await,
        Command::Doctor(args) => return doctor::run(args).await,
        Command::Node(command) => node::run(command, clock).await,
        Command::Cluster(command) => cluster::run(command).await,
        Command::Query(command) => query::run(command).await,
        Command::Export(args) => transfer::export::run(args).await,
        Command::Import(args) => transfer::import::run(args).await,
        Command::Erase(args) => transfer::erase::run(args).await,
        Command::Tenant(command) => tenant::run(command).await,
        Command::Token(command) => token::run(command).await,
        Command::Sampling(command) => sampling::run(command).await,
        Command::Access(command) => access::run(command).await,
        Command::SignIn(command) => sign_in::run(command).await,
        Command::Links(command) => links::run(command).await,
        Command::Audit(args) => access::audit(args).await,
        Command::Policy(command) => policy::run(command).await,
        Command::Rules(command) => rules::run(command).await,
        Command::Index(command) => index::run(command).await,
        Command::Retention(command) => retention::run(command).await,
        Command::Replication(command) => replication::run(command).await,
        Command::Cold(command) => cold::run(command).await,
        Command::Config(command) => config::run(command),
        Command::Demo(args) => demo::run(args).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "spandrel", &mut script);
            Ok(crate::output::print(&String::from_utf8_lossy(&script))?)
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Connects to the node that the arguments name.
async fn connect(args: &ClientArgs) -> anyhow::Result<Client> {
    let (addr, credentials) = credentials(&args.credentials, &args.addr)?;
    let options = ClientOptions {
        addr,
        tenant: args.tenant.clone(),
        timeout_ms: u64::try_from(args.timeout.as_millis()).unwrap_or(u64::MAX),
    };
    Ok(Client::connect_with(options, credentials).await?)
}

/// The credentials for the node at `addr`, and the address at which to use them. A given token comes before the local
/// token of that node.
fn credentials(args: &CredentialArgs, addr: &str) -> anyhow::Result<(String, Credentials)> {
    let authority = args.ca.as_deref().map(|file| {
        let text = crate::text_file::read(file);
        text.with_context(|| format!("--ca {}", file.display()))
    });
    let mut credentials = Credentials::default();
    credentials.authority = authority.transpose()?.map(String::into_bytes);
    let given = args.token.as_ref().map(|Secret(token)| token.clone());
    credentials.token = given.filter(|token| !token.is_empty());
    if credentials.token.is_none()
        && let Some(local) = local_token::find(args.data_dir.as_deref(), addr)
    {
        credentials.token = Some(local.token);
        return Ok((local.addr, credentials));
    }
    Ok((addr.to_owned(), credentials))
}

/// Prints the answer of a command: the document with `--json`, and otherwise the text.
fn answer(args: &ClientArgs, document: &impl serde::Serialize, text: &str) -> anyhow::Result<()> {
    if args.json {
        return print_json(document);
    }
    Ok(crate::output::print(text)?)
}

/// Prints a JSON document.
fn print_json<T: serde::Serialize>(value: &T) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(value).context("rendering json")?;
    Ok(crate::output::print(&format!("{text}\n"))?)
}
