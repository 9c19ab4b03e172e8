//! Runs the program from its command line to its exit code. The caller provides the clock: `examples/shifted_clock.rs`
//! runs the same program with another one.

use std::num::NonZero;
use std::process::ExitCode;
use std::sync::Arc;

use spandrel_runtime::Clock;
use tracing_subscriber::EnvFilter;

use crate::cli::Cli;
use crate::{commands, private};

/// Runs the command line of this process. If it starts a node, the node uses this clock.
pub fn run(clock: Arc<dyn Clock>) -> ExitCode {
    private::create_private_files();
    let cli = Cli::read();
    log_to_stderr();
    match runtime(&cli)
        .map_err(anyhow::Error::from)
        .and_then(|runtime| runtime.block_on(commands::run(cli, clock)))
    {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Threads for blocking work (disk, long computations): the minimum, and the number per processor. More threads would
/// not be faster, and each keeps some freed memory in its cache. Further work waits.
const LEAST_BLOCKING_THREADS: usize = 32;
const BLOCKING_THREADS_PER_PROCESSOR: usize = 2;

/// A node has a worker for each of its cores, and plans with their number (`Env::cores`). A client uses one thread, so that the load generator leaves the others to the server.
fn runtime(cli: &Cli) -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = if cli.command.is_server() {
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    };
    let mut processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    if let Some(cores) = cli.command.node_args().and_then(commands::config::cores) {
        processors = processors.min(cores.get().into());
        builder.worker_threads(processors);
    }
    let threads = processors * BLOCKING_THREADS_PER_PROCESSOR;
    builder
        .max_blocking_threads(threads.max(LEAST_BLOCKING_THREADS))
        .enable_all()
        .build()
}

/// Hides the actor ids that ractor adds to log lines, and openraft's message at the shutdown of each node that it no
/// longer handles calls. The retries of object_store are hidden too, because their final error is reported.
const DEFAULT_LOG: &str =
    "info,object_store=warn,openraft=error,openraft::raft::raft_inner=off,ractor=warn,tantivy=warn";

/// The log level of ractor_cluster. Its debug lines contain the bytes of each message, including spans, and the links
/// log their own sessions.
const TRANSPORT_LOG: &str = "ractor_cluster=error";

/// Logs to standard error, at level `info` unless `SPANDREL_LOG` sets another one.
fn log_to_stderr() {
    let filter =
        EnvFilter::try_from_env("SPANDREL_LOG").unwrap_or_else(|_| EnvFilter::new(DEFAULT_LOG));
    let filter = match TRANSPORT_LOG.parse() {
        Ok(limit) => filter.add_directive(limit),
        Err(_) => filter,
    };
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    subscriber
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
        .init();
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_node_has_the_cores_of_its_flag_or_its_file_and_no_more_than_the_machine() {
        let workers = |flags: &[&str]| {
            let words = ["spandrel", "node", "start"].iter().chain(flags);
            let cli = Cli::try_parse_from(words).ok()?;
            Some(runtime(&cli).unwrap().metrics().num_workers())
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "cores: 1").unwrap();
        let all = std::thread::available_parallelism().unwrap().get();
        assert_eq!(workers(&["--cores", "1"]), Some(1));
        assert_eq!(
            workers(&["--config", file.path().to_str().unwrap()]),
            Some(1)
        );
        assert_eq!(workers(&["--cores", "60000"]), Some(all));
        assert_eq!(workers(&["--cores", "0"]), None);
    }
}
