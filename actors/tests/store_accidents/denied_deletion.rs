//! Credentials that cannot delete are noticed before anything depends on them.

use std::sync::atomic::Ordering;

use spandrel_model::cold::Lacking;
use spandrel_model::tenancy::Author;

use crate::support::cold::{URL, turn_on};
use crate::takeover::production;

/// `cold on` accepted them, and the fault showed months later, when the first hour expired.
#[tokio::test(start_paused = true)]
async fn turning_the_tier_on_tries_a_deletion() {
    let (_cluster, node, store) = production().await;
    let (cold, author) = (node.node.cold(), Author::default());
    store.denies_deletion.store(true, Ordering::Relaxed);
    let refused = cold
        .turn_on(&author, Some(URL), None, Lacking::Refuse)
        .await;
    let message = refused.unwrap_err().message;
    assert!(message.contains("a deletion fails"), "{message}");
    store.denies_deletion.store(false, Ordering::Relaxed);
    turn_on(&node.node).await;
    node.node.stop().await;
}
