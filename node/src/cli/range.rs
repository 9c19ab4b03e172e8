//! The options that choose a range of time.

use std::time::Duration;

use clap::{Arg, Args};
use spandrel_api::time::{now, parse_time};
use spandrel_model::amount::parse_period;
use spandrel_model::ids::UnixNanos;

/// A range of starts.
#[derive(Debug, Clone, Copy, Args)]
pub struct StartRange {
    /// Earliest start, such as "2026-12-21 21:00" (UTC), "15m ago" or unix time
    #[arg(long, allow_hyphen_values = true, value_parser = instant)]
    pub from: Option<UnixNanos>,
    /// Latest start, as --from
    #[arg(long, allow_hyphen_values = true, value_parser = instant)]
    pub to: Option<UnixNanos>,
    /// Length of the range; also spelled --since
    #[arg(long, alias = "since", value_name = "PERIOD", value_parser = parse_period, conflicts_with = "from")]
    pub last: Option<Duration>,
}

/// Adds a command's own default to the help of a shared option. The node applies the default.
pub(crate) fn name_default(option: &'static str, default: &'static str) -> impl Fn(Arg) -> Arg {
    move |argument| match argument.get_help() {
        Some(help) if argument.get_id() == option => {
            let help = format!("{help} [default: {default}]");
            argument.help(help)
        }
        _ => argument,
    }
}

pub(crate) fn instant(text: &str) -> Result<UnixNanos, String> {
    parse_time(text, now()).map_err(|error| format!("it {error}"))
}
