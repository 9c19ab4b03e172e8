//! Settings of the cluster and of tenants, changed through the command line of a real node.

mod index_keys;
mod no_index;
mod tiers;
