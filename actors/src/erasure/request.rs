//! Records the traces that an administrator erases, and shows the progress.

use std::collections::BTreeSet;

use spandrel_model::amount::counted;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::limits::MAX_LISTED_TRACES;
use spandrel_model::services::ListedNames;
use spandrel_model::settings::{
    ClusterSetting, ColdOrigin, ColdTier, Difference, Kind, StoredSettings, Update,
};
use spandrel_model::tenancy::{Author, ErasedList, Erasure, ErasureReport, ErasureView};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use super::NameFinder;
use crate::tenants::{Changes, unavailable};

impl Changes {
    /// Returns once this node hides the traces. The result is the number of those whose names may stay in the counts.
    pub(crate) async fn erase(
        &self,
        finder: &NameFinder,
        author: &Author,
        (tenant, traces): (&TenantId, &[TraceId]),
    ) -> Result<usize, PortError> {
        if !(1..=MAX_LISTED_TRACES).contains(&traces.len()) {
            let message = format!("a request erases from 1 to {MAX_LISTED_TRACES} traces");
            return Err(PortError::invalid("traceIds", message));
        }
        let settings = &self.member.settings;
        let state = settings
            .linearizable()
            .await
            .map_err(|error| unavailable(&error))?;
        state.check_tenant(tenant)?;
        if ColdOrigin::is_rehearsal(&*state) {
            let message = "the cluster was started with --read-only, so it cannot change its store: erase the traces in the cluster that owns the store";
            return Err(PortError::invalid("cold", message));
        }
        let traces = BTreeSet::from_iter(traces.iter().copied());
        let shared = &finder.shared;
        let new = Vec::from_iter(&traces - shared.erased(&state).of_tenant(tenant));
        let found = finder.find(tenant, &new).await;
        // Another request may have come meanwhile, and a trace must not count in two lists.
        let state = settings.state();
        let mut list = ErasedList {
            tenant: tenant.clone(),
            at: self.env.now(),
            traces: Vec::from_iter(&traces - shared.erased(&state).of_tenant(tenant)),
            names: ListedNames::default(),
        };
        if !list.traces.is_empty() && list.traces != new {
            let message = "another request has erased some of these traces just now".to_owned();
            return Err(PortError::unavailable(
                "erasure",
                message,
                PRESSURE_RETRY_MS,
            ));
        }
        list.names = found.listed(shared, &state, &list);
        let mut updates = vec![Erasure::begin(&*state)?];
        if !list.traces.is_empty() {
            for name in list.displaces(&*state)? {
                updates.push(Update::named::<ErasedList>(&*state, &name, None)?);
            }
            let name = format!("{:016x}", self.env.random_number());
            updates.push(Update::named(&*state, &name, Some(&list))?);
        }
        let difference = Difference {
            setting: Kind::ERASURE.label.to_owned(),
            before: String::new(),
            after: format!(
                "{} of tenant `{tenant}`",
                counted(traces.len(), "trace", "traces")
            ),
        };
        self.store_all(author, &updates, &difference).await?;
        shared.erased(&settings.state());
        Ok(found.unread)
    }

    pub(crate) fn erasure_view(&self) -> ErasureView {
        let (state, peers) = (
            self.member.settings.state(),
            self.member.link.peers().borrow().clone(),
        );
        let nodes = state.nodes.keys().map(|node| {
            let is_reached =
                *node == self.member.node() || peers.get(node).is_some_and(|peer| peer.connected);
            (*node, (ErasureReport::of_node(&*state, *node), is_reached))
        });
        ErasureView {
            is_under_way: Erasure::is_under_way(&*state),
            nodes: nodes.collect(),
            store: ColdTier::in_force(&*state)
                .map(|_| ErasureReport::of(&*state, ErasureReport::STORE)),
        }
    }
}
