//! Records the traces that an administrator erases, and shows the progress.

use std::collections::BTreeSet;

use spandrel_model::amount::counted;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::limits::MAX_LISTED_TRACES;
use spandrel_model::settings::{
    ClusterSetting, ColdOrigin, ColdTier, Difference, Kind, StoredSettings, Update,
};
use spandrel_model::tenancy::{Author, ErasedList, Erasure, ErasureReport, ErasureView};
use spandrel_runtime::Shared;

use crate::tenants::{Changes, unavailable};

impl Changes {
    /// Returns once this node hides the traces.
    pub(crate) async fn erase(
        &self,
        shared: &Shared,
        author: &Author,
        (tenant, traces): (&TenantId, &[TraceId]),
    ) -> Result<(), PortError> {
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
        let list = ErasedList {
            tenant: tenant.clone(),
            at: self.env.now(),
            traces: Vec::from_iter(&traces - shared.erased(&state).of_tenant(tenant)),
        };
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
        Ok(())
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
