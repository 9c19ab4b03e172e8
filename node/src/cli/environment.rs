//! Reads the command line and the environment variables of its flags.

use clap::builder::Resettable;
use clap::{Arg, Command, CommandFactory, FromArgMatches};

use super::Cli;

impl Cli {
    /// Reads the command line, and ends the program with advice if it has a mistake.
    #[must_use]
    pub fn read() -> Self {
        let mut command = without_empty_variables(Cli::command());
        let matches = command.get_matches_mut();
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit())
    }
}

#[allow(clippy::disallowed_methods)] // this is the command line
/// A variable without a value counts as unset: Compose files define such ones for settings that are not used.
fn without_empty_variables(command: Command) -> Command {
    let is_empty = |arg: &Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.is_empty())
    };
    let command = command.mut_args(|arg| match is_empty(&arg) {
        true => arg.env(Resettable::Reset),
        false => arg,
    });
    command.mut_subcommands(without_empty_variables)
}
