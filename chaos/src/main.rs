//! The chaos runner: injects one fault after the other into a cluster of real nodes under load, then judges the nodes'
//! answers.

mod runner;

use std::process::ExitCode;

use clap::Parser;

use runner::cli::{Cli, Command};

fn main() -> ExitCode {
    let command = Cli::parse().command;
    let done = tokio::runtime::Runtime::new()
        .map_err(anyhow::Error::from)
        .and_then(|runtime| runtime.block_on(run(command)));
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether all promises were kept.
async fn run(command: Command) -> anyhow::Result<bool> {
    match command {
        Command::Run(arguments) => return runner::run(&arguments).await,
        Command::Neighbours(scenario) => println!("{:#.1?}", scenario.run().await?),
        Command::ManyTenants(scenario) => println!("{:#.1?}", scenario.run().await?),
    }
    Ok(true)
}
