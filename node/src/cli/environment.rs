//! Reads the command line and the environment variables of its flags.

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches};

use super::{Cli, TenantSource};

/// A word that ends more commands, such as `show`, does not say which one was meant.
const MAX_SUGGESTED_COMMANDS: usize = 3;

impl Cli {
    /// Reads the command line, and ends the program with advice if it has a mistake.
    #[must_use]
    pub fn read() -> Self {
        let mut command = without_empty_variables(Cli::command());
        let matches = command.try_get_matches_from_mut(std::env::args_os());
        let matches = matches.unwrap_or_else(|error| with_whole_commands(error).exit());
        let cli = Self::from_arg_matches(&matches);
        Self {
            tenant_source: tenant_source(&matches),
            ..cli.unwrap_or_else(|error| error.format(&mut command).exit())
        }
    }
}

/// Suggests the commands that end with an unknown subcommand, such as `spandrel node start` for `spandrel start`.
fn with_whole_commands(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let program = Cli::command();
    let parents = program
        .get_subcommands()
        .filter(|parent| parent.find_subcommand(word).is_some());
    let meant = Vec::from_iter(parents.map(|parent| format!("spandrel {parent} {word}")));
    if (1..=MAX_SUGGESTED_COMMANDS).contains(&meant.len()) {
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::Strings(meant),
        );
    }
    error
}

fn tenant_source(matches: &ArgMatches) -> TenantSource {
    const TENANT: &str = "tenant";
    if let Some((_, matches)) = matches.subcommand() {
        return tenant_source(matches);
    }
    // Asking for the source of an argument that a command lacks is an error.
    let is_given = matches.ids().any(|id| id == TENANT);
    if is_given && matches.value_source(TENANT) == Some(ValueSource::EnvVariable) {
        TenantSource::Environment
    } else {
        TenantSource::Flag
    }
}

#[allow(clippy::disallowed_methods)] // this is the command line
/// A variable without a value counts as unset: Compose files define such ones for settings that are not used.
fn without_empty_variables(command: Command) -> Command {
    let is_empty = |arg: &Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.is_empty())
    };
    let command = command.mut_args(|arg| {
        if is_empty(&arg) {
            arg.env(Resettable::Reset)
        } else {
            arg
        }
    });
    command.mut_subcommands(without_empty_variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `spandrel start` suggested `tenant`.
    #[test]
    fn a_command_without_its_first_word_is_suggested() {
        for (word, meant) in [
            ("start", "'spandrel node start'"),
            ("status", "'spandrel node status'"),
            ("qeury", "'query'"),
        ] {
            let refused = Cli::command().try_get_matches_from(["spandrel", word]);
            let error = with_whole_commands(refused.unwrap_err());
            assert!(error.to_string().contains(meant), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
    }
}
