//! Metrics of pages and of the repair of stored data.

use metrics::{counter, gauge};

/// Counts a shipment of pages to one follower.
pub(crate) fn pages_shipped(outcome: &'static str) {
    counter!("spandrel_page_shipments_total", "outcome" => outcome).increment(1);
}

/// Counts pages of primaries that this follower has stored.
pub(crate) fn pages_accepted(pages: u64) {
    counter!("spandrel_pages_received_total", "outcome" => "taken").increment(pages);
}

/// Counts a page of a primary that this follower refused, by reason. It builds the page itself.
pub(crate) fn page_refused(why: &'static str) {
    counter!("spandrel_pages_received_total", "outcome" => why).increment(1);
}

/// Counts spans that were read from blocks for a comparison.
pub(crate) fn spans_counted(spans: u64) {
    counter!("spandrel_inventory_spans_total").increment(spans);
}

/// Counts a bucket that was compared with all its other holders without finding missing spans.
pub(crate) fn bucket_compared() {
    counter!("spandrel_inventory_buckets_total").increment(1);
}

/// Counts spans that this node has taken in a repair or a move.
pub(crate) fn spans_copied(spans: u64) {
    counter!("spandrel_spans_copied_total").increment(spans);
}

/// Counts spans that this node lacked and fetched from another one.
pub(crate) fn spans_repaired(spans: u64) {
    counter!("spandrel_inventory_spans_mended_total").increment(spans);
}

/// Counts an unreadable page that was removed after its spans were fetched from other nodes.
pub(crate) fn page_replaced() {
    counter!("spandrel_inventory_pages_replaced_total").increment(1);
}

/// Counts a block that this node has removed, because a node with an emptier disk holds it now.
pub(crate) fn block_given() {
    counter!("spandrel_blocks_given_total").increment(1);
}

/// Reports for how long the hour that has waited longest has not been compared.
pub(crate) fn longest_unchecked(nanos: u64) {
    gauge!("spandrel_inventory_age_seconds").set(spandrel_runtime::seconds(nanos));
}
