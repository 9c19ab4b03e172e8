//! `spandrel export`.

mod directory;
mod json;
mod parquet;
mod search;

use std::ops::Range;
use std::path::PathBuf;

use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use spandrel_actors::archive_scan::ArchiveScan;
use spandrel_api::limits::DEFAULT_LOOKBACK_NANOS;
use spandrel_api::time::{format_second, now};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::otlp::visit_spans;
use spandrel_runtime::{ColdStores, Store, StoreAddress};
use tokio::sync::mpsc;

use self::directory::Directory;
use super::Totals;
use super::limits::QUEUED_PIECES;
use crate::cli::{ClientArgs, ConditionArgs, RangeArgs};
use crate::commands::{connect, query};
use crate::progress::ProgressLine;
use crate::store::ObjectStores;
use crate::user_path::user_path;
use crate::waterfall::escape;

/// `spandrel export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Directory for the files, which are named tenant=TENANT/date=DATE/NUMBER.parquet or .jsonl
    #[arg(long, value_name = "DIRECTORY", value_parser = user_path())]
    pub out: PathBuf,
    /// Format of the files
    #[arg(long, value_enum, default_value = "parquet")]
    pub format: Format,
    /// Read the archives in this store of the cold tier, without a node; takes only times and a tenant
    #[arg(long, value_name = "URL", conflicts_with_all = ["ConditionArgs", "include_dropped"])]
    pub store: Option<String>,
    /// The conditions.
    #[command(flatten)]
    pub conditions: ConditionArgs,
    /// When the traces started.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Include dropped traces that the journal still holds
    #[arg(long)]
    pub include_dropped: bool,
    /// How to reach the node.
    #[command(flatten)]
    pub client: ClientArgs,
}

/// The format of exported files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A row for each span, for SQL.
    Parquet,
    /// OTLP's JSON with a request on each line, which `spandrel import` reads.
    Otlp,
}

/// Writes the selected traces to files.
///
/// # Errors
/// Some of them cannot be read or written. No file is left then.
pub async fn run(args: ExportArgs) -> anyhow::Result<()> {
    let (from, to) = query::range(&args.range)?;
    let to = to.unwrap_or_else(now);
    let range = from.unwrap_or(to.minus(DEFAULT_LOOKBACK_NANOS))..to;
    ensure!(!range.is_empty(), "--from must be before --to");
    let (tenant, totals) = match &args.store {
        Some(url) => from_store(&args, url, range.clone()).await?,
        None => through_node(&args, range.clone()).await?,
    };
    let (from, to) = (format_second(range.start), format_second(range.end));
    let text = if totals.spans == 0 {
        format!("no traces of tenant `{tenant}` from {from} to {to}; nothing was written\n")
    } else {
        let place = escape(&directory::finished(&args.out, &tenant).to_string_lossy());
        format!("exported {totals} from {from} to {to} into {place}\n")
    };
    totals.answer(&args.client, &text)
}

async fn through_node(
    args: &ExportArgs,
    range: Range<UnixNanos>,
) -> anyhow::Result<(TenantId, Totals)> {
    let client = connect(&args.client).await?;
    let tenant = super::search::tenant_of(&client, &args.client).await?;
    let read = async |output: &mut Output| search::export(&client, args, range, output).await;
    let totals = write(args, &tenant, read).await?;
    Ok((tenant, totals))
}

async fn from_store(
    args: &ExportArgs,
    url: &str,
    range: Range<UnixNanos>,
) -> anyhow::Result<(TenantId, Totals)> {
    let tenant = args.client.tenant.as_deref().map(str::parse).transpose()?;
    let tenant: TenantId = tenant.unwrap_or_default();
    let store = Store(ObjectStores.open(StoreAddress::Url(url))?);
    let (mut has_strays, mut may_overcount) = (false, false);
    let read = async |output: &mut Output| {
        output.line.show("reading the heads of the archives");
        let mut scan = ArchiveScan::open(store, &tenant, range).await?;
        while let Some(pieces) = scan.next_page().await? {
            let (read, all) = scan.progress();
            for piece in pieces {
                output.totals.traces += u64::from(piece.is_new_trace);
                may_overcount |= piece.may_overcount;
                output.add(piece.start, piece.traces_data).await?;
            }
            output.show(&format!("{read} of {all} pages"));
        }
        has_strays = scan.has_strays();
        Ok(())
    };
    let totals = write(args, &tenant, read).await?;
    if has_strays {
        eprintln!(
            "note: spans that came hours after the rest of their trace may be selected by their own start, because some archives may not record that of the trace; an export through a node has such traces whole"
        );
    }
    if may_overcount {
        eprintln!(
            "note: archives do not record whether a sampler had a `hash_salt`; without one, spans that earlier samplers kept at a lower rate than others of their trace count too often by their `th`; an export from the cluster corrects that"
        );
    }
    Ok((tenant, totals))
}

/// The way from a source of traces to the files.
struct Output {
    pieces: mpsc::Sender<(UnixNanos, Bytes)>,
    totals: Totals,
    line: ProgressLine,
}

impl Output {
    /// Adds spans of a trace with this start.
    async fn add(&mut self, start: UnixNanos, traces_data: Bytes) -> anyhow::Result<()> {
        visit_spans(&traces_data, &mut |_, _| self.totals.spans += 1)?;
        let sent = self.pieces.send((start, traces_data)).await;
        sent.map_err(|_| anyhow!("the files cannot be written"))
    }

    fn show(&mut self, position: &str) {
        self.line.show(&format!("{}, {position}", self.totals));
    }
}

/// Writes everything that `read` adds, or nothing. Another thread compresses, so that answers are read meanwhile.
async fn write(
    args: &ExportArgs,
    tenant: &TenantId,
    read: impl AsyncFnOnce(&mut Output) -> anyhow::Result<()>,
) -> anyhow::Result<Totals> {
    let mut directory = Directory::begin(&args.out, tenant, args.format)?;
    let (pieces, mut queue) = mpsc::channel::<(UnixNanos, Bytes)>(QUEUED_PIECES);
    let writer = tokio::task::spawn_blocking(move || {
        while let Some((start, traces_data)) = queue.blocking_recv() {
            directory.write(start, traces_data)?;
        }
        anyhow::Ok(directory)
    });
    let mut output = Output {
        pieces,
        totals: Totals::default(),
        line: ProgressLine::new(),
    };
    let read = tokio::select! {
        read = read(&mut output) => read,
        Ok(()) = tokio::signal::ctrl_c() => Err(anyhow!("it was interrupted")),
    };
    let totals = output.totals;
    drop(output);
    // An error of the writer is the cause of the reader's.
    let written = writer.await?.and_then(|directory| read.map(|()| directory));
    if let Err(error) = written.and_then(Directory::finish) {
        bail!("the export has failed and left no files: {error:#}");
    }
    Ok(totals)
}
