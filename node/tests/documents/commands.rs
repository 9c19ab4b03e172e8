//! The manual's reference of commands is that of the program.

use clap::{Arg, Args, Command, CommandFactory};
use spandrel_node::cli::{Cli, ClientArgs, ConditionArgs, NodeArgs, RangeArgs, SearchArgs};

use super::links::anchor;
use super::{UPDATE, assert_current};

#[test]
fn the_reference_of_commands_is_current() {
    assert_current("docs/reference/commands.md", &reference());
}

/// Options that several commands take, which the page lists once.
struct SharedOptions {
    title: &'static str,
    lines: Vec<String>,
}

impl SharedOptions {
    fn of<A: Args>(title: &'static str) -> Self {
        let lines = argument_lines(&A::augment_args(Command::new("")));
        Self { title, lines }
    }
}

fn reference() -> String {
    // A set stands before the sets that it contains.
    let shared = [
        SharedOptions::of::<NodeArgs>("Node settings"),
        SharedOptions::of::<SearchArgs>("Search options"),
        SharedOptions::of::<ConditionArgs>("Conditions"),
        SharedOptions::of::<RangeArgs>("Time range"),
        SharedOptions::of::<ClientArgs>("Client options"),
    ];
    let mut page = format!(
        "# Commands\n\n<!-- Generated from the help texts by `{UPDATE}`. -->\n\
         This page lists every command of `spandrel`, with the texts of `--help`. \
         An option that names an environment variable can be set by that variable too.\n"
    );
    for command in visible(&Cli::command()) {
        page += &format!("\n## {}\n", command.get_name());
        page += &entries("spandrel", command, &shared);
    }
    for (at, options) in shared.iter().enumerate() {
        let (links, lines) = without_shared(options.lines.clone(), &shared[at + 1..]);
        page += &format!("\n## {}\n- {}\n", options.title, lines.join("\n- "));
        if !links.is_empty() {
            page += &format!("-{links}\n");
        }
    }
    page
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|one| !one.is_hide_set())
}

/// The list entry of a command, or those of its subcommands.
fn entries(parents: &str, command: &Command, shared: &[SharedOptions]) -> String {
    let name = format!("{parents} {}", command.get_name());
    let below: String = visible(command)
        .map(|one| entries(&name, one, shared))
        .collect();
    if command.has_subcommands() && command.get_positionals().next().is_none() {
        return below;
    }
    let about = command.get_about().expect("a command has a help text");
    let (links, lines) = without_shared(argument_lines(command), shared);
    let values = command.get_positionals().filter(|one| !one.is_hide_set());
    let usage: Vec<_> = [name].into_iter().chain(values.map(spelling)).collect();
    let choices = required_choices(command);
    let mut entry = format!("- **`{}`**: {about}.{choices}{links}\n", usage.join(" "));
    for line in lines {
        entry += &format!("  - {line}\n");
    }
    entry + &below
}

/// A sentence for each group of arguments of which one must be given.
fn required_choices(command: &Command) -> String {
    // An argument that names its group joins it only when the command is built.
    let mut command = command.clone();
    command.build();
    let required = command.get_groups().filter(|one| one.is_required_set());
    let sentences = required.map(|group| {
        let members = command.get_arguments();
        let members = members.filter(|one| group.get_args().any(|id| id == one.get_id()));
        let members: Vec<_> = members.map(|one| format!("`{}`", spelling(one))).collect();
        format!(" One of {} is required.", members.join(" and "))
    });
    sentences.collect()
}

/// Takes the shared options out of the lines, and returns a sentence that links to them.
fn without_shared(mut lines: Vec<String>, shared: &[SharedOptions]) -> (String, Vec<String>) {
    let mut links = Vec::new();
    for SharedOptions { title, lines: set } in shared {
        if set.iter().all(|line| lines.contains(line)) {
            lines.retain(|line| !set.contains(line));
            links.push(format!("[{}](#{})", title.to_lowercase(), anchor(title)));
        }
    }
    if links.is_empty() {
        return (String::new(), lines);
    }
    (format!(" See {}.", links.join(" and ")), lines)
}

fn argument_lines(command: &Command) -> Vec<String> {
    let arguments = command.get_arguments().filter(|one| !one.is_hide_set());
    arguments.map(argument_line).collect()
}

/// An argument as it is typed, with brackets around a value that may be left out.
fn spelling(argument: &Arg) -> String {
    let value = &argument.get_value_names().expect("clap derives a name")[0];
    let repeats = matches!(argument.get_action(), clap::ArgAction::Append);
    match argument.get_long() {
        None if repeats => format!("{value}..."),
        None if argument.is_required_set() => value.to_string(),
        None => format!("[{value}]"),
        Some(long) if needs_value(argument) => format!("--{long} {value}"),
        Some(long) if argument.get_action().takes_values() => format!("--{long} [{value}]"),
        Some(long) => format!("--{long}"),
    }
}

fn needs_value(argument: &Arg) -> bool {
    let is_optional = argument.get_num_args().is_some_and(|n| n.min_values() == 0);
    argument.get_action().takes_values() && !is_optional
}

fn argument_line(argument: &Arg) -> String {
    let mut line = format!("`{}`", spelling(argument));
    if let Some(short) = argument.get_short() {
        line += &format!(", `-{short}`");
    }
    if let Some(variable) = argument.get_env() {
        line += &format!(", `{}`", variable.display());
    }
    line += &format!(": {}", argument.get_help().expect("a help text"));
    let choices = argument.get_possible_values();
    let choices = choices.iter().filter(|one| !one.is_hide_set());
    let choices: Vec<_> = choices.map(|one| one.get_name()).collect();
    if needs_value(argument) && !choices.is_empty() {
        line += &format!(" [one of: {}]", choices.join(", "));
    }
    if let Some(default) = argument.get_default_values().iter().find(|v| !v.is_empty()) {
        line += &format!(" [default: {}]", default.display());
    }
    if argument.is_required_set() && !argument.is_positional() {
        line += " [required]";
    }
    line
}
