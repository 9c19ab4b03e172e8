//! `spandrel import`.

mod files;
mod known;
mod report;
mod sender;
mod whereabouts;

use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use spandrel_api::client::Client;
use tokio::sync::mpsc;

use self::files::Item;
use self::report::Report;
use self::sender::Sender;
use super::limits::{IMPORT_PATIENCE, QUEUED_PIECES};
use super::retry::Retries;
use crate::cli::{ClientArgs, Secret};
use crate::commands::connect;
use crate::output::remark;
use crate::user_path::user_path;

/// `spandrel import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// JSON of OTLP, Tempo, Grafana, Jaeger or Zipkin, also gzipped; a directory with such files; or - for standard input
    #[arg(required = true, value_name = "FILE", value_parser = user_path())]
    pub files: Vec<PathBuf>,
    /// Address of OTLP/gRPC [default: the host of --addr, with the port that the node names]
    #[arg(long)]
    pub endpoint: Option<String>,
    /// A token that may send, if --token may only read
    #[arg(
        long,
        env = "SPANDREL_SEND_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true
    )]
    pub send_token: Option<Secret>,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// Sends the spans of the files, and promotes their traces.
///
/// # Errors
/// The node cannot be used, or spans were left out. All others are imported in the second case.
pub async fn run(args: ImportArgs) -> anyhow::Result<()> {
    let files = files::list(&args.files)?;
    let (queries, exports) = clients(&args).await?;
    let retries = Retries::new(args.client.timeout.max(IMPORT_PATIENCE));
    let mut sender = Sender::new(queries, exports, retries);
    let (items, mut queue) = mpsc::channel(QUEUED_PIECES);
    let reader = tokio::task::spawn_blocking(move || files::read(&files, &items));
    let mut report = Report::default();
    let sent = send_all(&mut queue, &mut sender, &mut report).await;
    let totals = sender.totals();
    report.end();
    if let Err(error) = sent {
        bail!(
            "the import has stopped after {totals}: {}",
            crate::waterfall::escape(&format!("{error:#}"))
        );
    }
    reader.await?;
    totals.answer(&args.client, &format!("imported {totals}\n"))?;
    let notes = sender.whereabouts.notes(&args.client);
    remark("note", &notes);
    report.outcome(totals)
}

/// The client that promotes and the one that sends. Both are tried first, so that no span is sent that cannot be kept.
async fn clients(args: &ImportArgs) -> anyhow::Result<(Client, Client)> {
    let queries = connect(&args.client).await?;
    let session = queries.session().await;
    let session = session
        .context("an import promotes its traces, for which --token must be allowed to read")?;
    let tenant = args.client.tenant.clone().or(session.tenant);
    let mut sending = ClientArgs {
        addr: match &args.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => with_port(queries.addr(), session.otlp_grpc_port),
        },
        // The node then refuses a token of another tenant.
        tenant: Some(tenant.context("name the tenant with --tenant")?),
        ..args.client.clone()
    };
    sending.credentials.token = args.send_token.clone().or(sending.credentials.token);
    let exports = connect(&sending).await;
    let exports = exports.context("name the node's address for OTLP/gRPC with --endpoint")?;
    match exports.export(bytes::Bytes::new()).await {
        Err(error) if !error.is_retryable() => {
            let (addr, error) = (exports.addr(), anyhow::Error::from(error));
            bail!(
                "spans cannot be sent to {addr}: {error:#}. Sending takes the address of OTLP/gRPC in --endpoint, and an admin token or --send-token"
            )
        }
        _ => Ok((queries, exports)),
    }
}

/// The scheme and host of an address, with another port.
fn with_port(addr: &str, port: u16) -> String {
    let (scheme, rest) = addr.split_once("://").unwrap_or(("http", addr));
    let authority = rest.split('/').next().unwrap_or_default();
    let host = authority.rsplit_once(':');
    let host = host.filter(|(_, port)| !port.ends_with(']'));
    format!(
        "{scheme}://{}:{port}",
        host.map_or(authority, |(host, _)| host)
    )
}

async fn send_all(
    queue: &mut mpsc::Receiver<Item>,
    sender: &mut Sender,
    report: &mut Report,
) -> anyhow::Result<()> {
    loop {
        let item = match sender.promotion_due() {
            Some(due) => tokio::time::timeout_at(due, queue.recv()).await,
            None => Ok(queue.recv().await),
        };
        match item {
            Ok(Some(Item::Request(request))) => sender.send(request, report).await?,
            Ok(Some(Item::Loss(file, loss))) => report.loss(&file, &loss),
            Ok(Some(Item::Unreadable(message))) => report.unreadable(message),
            Ok(Some(Item::Empty(file))) => report.warn(format!("{file} has no spans")),
            Ok(None) => return sender.promote(report).await,
            Err(_) => sender.promote(report).await?,
        }
        report.show(sender.totals());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_is_on_the_host_of_the_node() {
        for (addr, expected) in [
            ("http://127.0.0.1:3200", "http://127.0.0.1:4317"),
            (
                "https://tools.example/traces:1",
                "https://tools.example:4317",
            ),
            ("http://[::1]:3200/", "http://[::1]:4317"),
            ("http://[::1]", "http://[::1]:4317"),
        ] {
            assert_eq!(with_port(addr, 4317), expected);
        }
    }
}
