//! The settings that limit a node at present, each with a value that would do. The status, the log and a gauge report them.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::gauge;
use parking_lot::Mutex;
use spandrel_model::amount::format_size;
use spandrel_model::ports::ReachedBound;
use tokio::time::Instant;

use crate::budget::files::FileBudget;
use crate::budget::memory::MemoryBudget;
use crate::limits::BOUND_SHOWN_MS;

/// What a node is short of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    Credit,
    BlockFilters,
    Journal,
    ExporterConnections,
    QueryConnections,
}

impl Shortage {
    const ALL: [Self; 5] = [
        Self::Credit,
        Self::BlockFilters,
        Self::Journal,
        Self::ExporterConnections,
        Self::QueryConnections,
    ];

    /// Its name in JSON and in metrics, and what users notice.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Credit => ("credit", "traces are decided early, or exports are refused"),
            Self::BlockFilters => (
                "block_filters",
                "the filters of older blocks do not fit in memory, which slows lookups of traces",
            ),
            Self::Journal => ("journal", "the journal holds less than the recovery window"),
            Self::ExporterConnections => (
                "exporter_connections",
                "the OTLP ports are full, so new connections wait",
            ),
            Self::QueryConnections => (
                "query_connections",
                "the HTTP port is full, so new connections wait",
            ),
        }
    }
}

/// A setting that bounds a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Setting {
    Memory,
    JournalBytes,
    OpenFiles,
}

/// The value of a setting that would end a shortage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enough(Setting, u64);

impl Enough {
    pub fn memory(budget: MemoryBudget) -> Self {
        Self(Setting::Memory, round_up(budget.total_bytes()))
    }

    pub fn journal(bytes: u64) -> Self {
        Self(Setting::JournalBytes, round_up(bytes))
    }

    pub fn files(budget: FileBudget) -> Self {
        Self(Setting::OpenFiles, budget.limit)
    }

    fn describe(self, shortage: Shortage) -> ReachedBound {
        let (setting, enough) = match self {
            Self(Setting::Memory, bytes) => ("--memory", format_size(bytes)),
            Self(Setting::JournalBytes, bytes) => ("--journal-max-bytes", format_size(bytes)),
            Self(Setting::OpenFiles, files) => ("ulimit -n", files.to_string()),
        };
        let (name, effect) = shortage.words();
        ReachedBound {
            shortage: name.to_owned(),
            effect: effect.to_owned(),
            setting: setting.to_owned(),
            enough,
        }
    }
}

/// Rounds up by less than a quarter, to one of four sizes between two powers of two.
fn round_up(bytes: u64) -> u64 {
    let step = 1 << bytes.max(4).ilog2() >> 2;
    bytes.checked_next_multiple_of(step).unwrap_or(bytes)
}

/// The bounds that a node has reached in the last [`BOUND_SHOWN_MS`].
#[derive(Debug, Default)]
pub struct Bounds(Mutex<BTreeMap<(Shortage, Setting), Reached>>);

#[derive(Debug)]
struct Reached {
    /// The value in the last line of the log. None was higher since.
    enough: Enough,
    logged_at: Instant,
    noted_at: Instant,
}

const SHOWN: Duration = Duration::from_millis(BOUND_SHOWN_MS);

impl Bounds {
    /// Notes a shortage. The log gets a line if it is new, needs a higher value, or has lasted for [`BOUND_SHOWN_MS`].
    pub fn note(&self, shortage: Shortage, enough: Enough) {
        let (now, key, mut all) = (Instant::now(), (shortage, enough.0), self.0.lock());
        if let Some(known) = all.get_mut(&key)
            && enough.1 <= known.enough.1
            && now < known.logged_at + SHOWN
        {
            known.noted_at = now;
            return;
        }
        let reached = Reached {
            enough,
            logged_at: now,
            noted_at: now,
        };
        all.insert(key, reached);
        drop(all);
        let bound = enough.describe(shortage);
        tracing::warn!(shortage = bound.shortage, "{bound}");
    }

    pub fn current(&self) -> Vec<ReachedBound> {
        let mut all = self.0.lock();
        all.retain(|_, reached| reached.noted_at.elapsed() < SHOWN);
        let all = all.iter();
        all.map(|((shortage, _), reached)| reached.enough.describe(*shortage))
            .collect()
    }

    /// Sets the gauge of each shortage.
    pub fn report(&self) {
        let current = self.current();
        for (name, _) in Shortage::ALL.map(Shortage::words) {
            let is_reached = current.iter().any(|bound| bound.shortage == name);
            gauge!("spandrel_bound_reached", "shortage" => name).set(f64::from(is_reached));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_bound_shows_its_highest_recent_value_until_the_shortage_is_over() {
        let bounds = Bounds::default();
        let shown = || Vec::from_iter(bounds.current().iter().map(ToString::to_string));
        let line = |size| {
            format!(
                "the journal holds less than the recovery window: restart the node with `--journal-max-bytes {size}`"
            )
        };
        for gibibytes in [11, 19, 12] {
            bounds.note(Shortage::Journal, Enough::journal(gibibytes << 30));
        }
        assert_eq!(shown(), [line("20GiB")]);

        tokio::time::advance(SHOWN).await;
        bounds.note(Shortage::Journal, Enough::journal(12 << 30));
        assert_eq!(shown(), [line("12GiB")]);

        tokio::time::advance(SHOWN).await;
        assert_eq!(bounds.current(), []);
    }
}
