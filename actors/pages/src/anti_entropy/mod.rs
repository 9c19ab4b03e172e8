//! Anti-entropy: compares the blocks of this node with those of the other holders, and fetches the spans that this node
//! lacks.
//!
//! Once a day, on `node repair` and on `node leave`, each node counts the spans in the blocks of closed buckets, which reads and
//! verifies every page. It compares the counts with those of the other nodes that should hold the same data. If a slice
//! differs, it requests the traces in the slice, and fetches those of which the other node has at least as many spans.
//! The other node does the same, so both end with all spans. No node deletes spans because another one lacks them: they
//! may be the last copy.
//!
//! - The hour that has been unchecked for longest comes first, so each has its turn even if a round takes more than a day.
//! - Two nodes are compared only if both hold every term of the shard in the bucket: a block does not record the term
//!   of a span.
//! - An unreadable page is removed only after all spans of its traces are on other pages of this node. Earlier, the
//!   node would report a trace as absent instead of unreadable.
//! - Summaries, locators and the index are not compared: they are derived from the pages or checked when read.
//! - If both nodes lack spans, the one with fewer spans fetches first, the other one at the next comparison. A bucket
//!   that got spans is compared again, and is not sealed meanwhile.
//! - A bucket with more than `MAX_INVENTORY_SLICES` slices is not compared, which is logged.

mod checked;
mod comparer;
mod inventory_cache;
mod peer;
mod server;

pub(crate) use comparer::{Comparer, ComparerArguments, ComparerMessage};
pub(crate) use inventory_cache::InventoryCache;
pub(crate) use peer::{PeerError, call, count_doubtful, start_comparisons};
pub(crate) use server::{InventoryServer, start_comparison};
