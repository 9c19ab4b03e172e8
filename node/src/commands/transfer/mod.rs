//! The commands for many traces at once: `spandrel export`, `spandrel import` and `spandrel erase`.

pub mod erase;
pub mod export;
pub mod import;
mod limits;
mod retry;
mod search;

use serde_json::json;
use spandrel_model::amount::counted;
use spandrel_model::ids::TraceId;

use crate::cli::ClientArgs;

/// The id under which nodes know the trace of a span. They give one of 8 bytes leading zeros.
fn trace_id(bytes: &[u8]) -> Option<TraceId> {
    let short = || bytes.try_into().map(u64::from_be_bytes).map(u128::from);
    let id = bytes
        .try_into()
        .map(u128::from_be_bytes)
        .or_else(|_| short());
    let id = id.ok().filter(|id| *id != 0)?;
    Some(TraceId(id.to_be_bytes()))
}

/// The amount that a command has moved.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    traces: u64,
    spans: u64,
}

impl std::fmt::Display for Totals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let traces = counted(self.traces, "trace", "traces");
        write!(f, "{traces} with {}", counted(self.spans, "span", "spans"))
    }
}

impl Totals {
    /// Prints the answer of a command.
    fn answer(self, client: &ClientArgs, text: &str) -> anyhow::Result<()> {
        let document = json!({"traces": self.traces.to_string(), "spans": self.spans.to_string()});
        super::answer(client, &document, text)
    }
}
