//! Divides the files that a process may have open, so that clients cannot take those of storage and links.

use crate::limits::{
    LEAST_QUERY_CONNECTIONS, MOST_STORE_FILES, OTHER_FILES, OTHER_FILES_SHARE,
    QUERY_CONNECTIONS_SHARE, STORE_FILES_SHARE,
};

/// The open files of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileBudget {
    /// The limit of the process.
    pub limit: u64,
}

impl FileBudget {
    /// The lowest power of two that is enough.
    pub fn least(is_enough: impl Fn(Self) -> bool) -> Self {
        let mut budgets = (0..u64::BITS).map(|power| Self { limit: 1 << power });
        let found = budgets.find(|budget| is_enough(*budget));
        found.unwrap_or(Self { limit: u64::MAX })
    }

    /// The open files of blocks, and as many of the value index.
    pub fn store_files(self) -> usize {
        let share = usize::try_from(self.limit / STORE_FILES_SHARE);
        share.unwrap_or(usize::MAX).min(MOST_STORE_FILES)
    }

    /// The connections to the HTTP port.
    pub fn query_connections(self) -> u64 {
        (self.limit / QUERY_CONNECTIONS_SHARE).max(LEAST_QUERY_CONNECTIONS)
    }

    /// The connections to both OTLP ports: all that is left, and some even under a limit that leaves none.
    pub fn exporter_connections(self) -> u64 {
        let others = OTHER_FILES + self.limit / OTHER_FILES_SHARE;
        let reserved = 2 * self.store_files() as u64 + others + self.query_connections();
        let left = self.limit.saturating_sub(reserved);
        left.max(LEAST_QUERY_CONNECTIONS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The documents have these numbers.
    #[test]
    fn clients_leave_files_for_storage_and_links() {
        for (limit, exporters, queries) in [
            (1_024, 416, 64),
            (4_096, 3_072, 128),
            (65_536, 60_672, 2_048),
        ] {
            let budget = FileBudget { limit };
            assert_eq!(budget.exporter_connections(), exporters);
            assert_eq!(budget.query_connections(), queries);
            let stores = 2 * budget.store_files() as u64;
            assert!(exporters + queries + stores + OTHER_FILES <= limit);
        }
    }
}
