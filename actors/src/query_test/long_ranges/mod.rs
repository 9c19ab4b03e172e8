//! Queries over more data than one request reads.

mod cold_columns;
mod many_archives;
mod out_of_time;
mod series_cached;
mod series_sampled;
mod series_summed;
mod survey_sampled;

use spandrel_model::tenancy::{Author, Consent};

use super::cluster::support::TestNode;
use super::cluster::tenant;

/// Sets `cold_requests` or `cold_bytes`.
async fn set_bound(node: &TestNode, name: &str, value: u64) {
    let limit = [(name.to_owned(), value.to_string())];
    let (tenants, author, tenant) = (node.node.tenants(), Author::default(), tenant());
    let set = tenants.set_limits(&author, &tenant, &limit, &[], Consent::Change);
    set.await.unwrap();
}
