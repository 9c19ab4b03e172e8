//! Says which attribute keys of a tenant the value indexes of the nodes have.

use std::collections::BTreeMap;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::tenancy::{KeyState, KeysView};
use spandrel_runtime::{Shared, wire};
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::peers::Peers;
use crate::limits::MAX_REPORTED_KEY_BYTES;

/// The keys in the whole cluster.
pub(super) async fn gather(shared: &Shared, peers: &Peers, tenant: &TenantId) -> KeysView {
    let request = Request::Keys(wire::UseRequest {
        tenant: tenant.to_string(),
    });
    let (answers, silent) = peers.ask_all(&request).await;
    let others = answers.into_iter().filter_map(|answer| match answer {
        Answer::Keys(keys) => Some(keys),
        _ => None,
    });
    let mut view = KeysView {
        silent,
        ..KeysView::default()
    };
    for node in others.chain([describe(shared, tenant)]) {
        view.indexed = view.indexed.max(node.indexed_count);
        view.beyond_limit = view.beyond_limit.max(node.beyond_limit_count);
        for (names, state) in [
            (node.indexed, KeyState::Indexed),
            (node.no_index, KeyState::NoIndex),
            (node.beyond_limit, KeyState::BeyondLimit),
        ] {
            for name in names {
                let known = view.keys.entry(name).or_insert(state);
                *known = state.max(*known);
            }
        }
    }
    view
}

/// The keys on this node: those of this hour, then those of the hour before, the most common first.
pub(super) fn describe(shared: &Shared, tenant: &TenantId) -> wire::TenantKeys {
    let values = &shared.storage.values;
    let hour = Bucket::containing(shared.env.now(), shared.storage.bucket_nanos);
    let hours = [hour, Bucket(hour.0.saturating_sub(1))].map(|hour| values.keys(hour));
    let (mut states, mut bytes) = (BTreeMap::new(), 0);
    for key in hours.iter().flatten().flat_map(|keys| keys.seen(tenant)) {
        if bytes < MAX_REPORTED_KEY_BYTES && !states.contains_key(&key.name) {
            bytes += key.name.len();
            states.insert(key.name, key.state);
        }
    }
    let names = |wanted: KeyState| {
        let keys = states.iter().filter(|(_, state)| **state == wanted);
        keys.map(|(name, _)| name.clone()).collect()
    };
    let [current, _] = hours;
    let counts = current.map(|keys| keys.counts(tenant)).unwrap_or_default();
    wire::TenantKeys {
        indexed: names(KeyState::Indexed),
        no_index: names(KeyState::NoIndex),
        beyond_limit: names(KeyState::BeyondLimit),
        indexed_count: counts.indexed,
        beyond_limit_count: counts.beyond_limit,
    }
}
