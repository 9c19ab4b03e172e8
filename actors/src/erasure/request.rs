//! Records the traces and names that an administrator erases, and shows the progress.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::amount::counted;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::limits::MAX_LISTED_TRACES;
use spandrel_model::services::{ListedNames, Minute};
use spandrel_model::settings::{
    ClusterSetting, ColdOrigin, ColdTier, Difference, Kind, StoredSettings, Update,
};
use spandrel_model::tenancy::{Author, ErasedList, Erasure, ErasureReport, ErasureView};
use spandrel_raft::ClusterState;
use spandrel_runtime::Shared;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use super::NameFinder;
use crate::limits::{MAX_ERASED_TEXTS, SHOWN_ERASED_NAMES};
use crate::membership::{Changes, unavailable};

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
        let state = self.state_for_erasure(tenant).await?;
        let traces = BTreeSet::from_iter(traces.iter().copied());
        let shared = &finder.shared;
        let new = Vec::from_iter(&traces - shared.erased(&state).of_tenant(tenant));
        let found = finder.find(tenant, &new).await;
        // Another request may have come meanwhile, and a trace must not count in two lists.
        let state = self.member.settings.state();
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
        let mut is_cut = false;
        if !list.traces.is_empty() {
            (list.names, is_cut) = found.listed(shared, &state, &list);
        }
        let erased = counted(traces.len(), "trace", "traces");
        self.store_list((shared, &state), author, &list, &erased)
            .await?;
        Ok(if is_cut { new.len() } else { found.unread })
    }

    /// Has the names that contain one of these texts replaced in all counts so far. This reaches the names of traces that
    /// are gone.
    pub(crate) async fn erase_names(
        &self,
        finder: &NameFinder,
        author: &Author,
        (tenant, texts): (&TenantId, &[String]),
        accepts_loss: bool,
    ) -> Result<(), PortError> {
        if !(1..=MAX_ERASED_TEXTS).contains(&texts.len()) || texts.iter().any(String::is_empty) {
            let message = format!("a request has from 1 to {MAX_ERASED_TEXTS} texts, none empty");
            return Err(PortError::invalid("names", message));
        }
        let state = self.state_for_erasure(tenant).await?;
        let mut list = ErasedList {
            tenant: tenant.clone(),
            at: self.env.now(),
            traces: Vec::new(),
            names: ListedNames::default(),
        };
        let room = list.room_for_names(&ErasedList::oldest_first(&*state));
        let names = finder.containing(tenant, texts, room).await;
        let names = names.ok_or_else(|| unavailable(&"this node lacks counts of other nodes"))?;
        if !(1..=room).contains(&names.len()) {
            let message = if names.is_empty() {
                format!(
                    "no name in the counts of tenant `{tenant}` contains that: give a part of one name or host, in its letter case"
                )
            } else {
                format!("more than {room} names contain that: give a longer part")
            };
            return Err(PortError::invalid("names", message));
        }
        let erased = counted(names.len(), "name", "names");
        if !accepts_loss {
            let first = names.iter().take(SHOWN_ERASED_NAMES);
            // Control characters separate the parts of an address.
            let first = Vec::from_iter(first.map(|name| {
                let name = String::from_utf8_lossy(name).replace(char::is_control, " ");
                name.trim().to_owned()
            }));
            let message = format!(
                "the counts of tenant `{tenant}` would lose {erased} for good, such as {first:?}; confirm it with --i-accept-loss"
            );
            return Err(PortError::new(ErrorClass::Invalid, "loss", message));
        }
        list.names = ListedNames::chosen(&names, Minute::containing(self.env.now()));
        let state = self.member.settings.state();
        self.store_list((&finder.shared, &state), author, &list, &erased)
            .await
    }

    async fn state_for_erasure(&self, tenant: &TenantId) -> Result<Arc<ClusterState>, PortError> {
        let state = self.member.settings.linearizable().await;
        let state = state.map_err(|error| unavailable(&error))?;
        state.check_tenant(tenant)?;
        if ColdOrigin::is_rehearsal(&*state) {
            let message = "the cluster was started with --read-only, so it cannot change its store: erase the traces in the cluster that owns the store";
            return Err(PortError::invalid("cold", message));
        }
        Ok(state)
    }

    /// Begins an erasure. `erased` describes the list for the record of changes.
    async fn store_list(
        &self,
        (shared, state): (&Shared, &ClusterState),
        author: &Author,
        list: &ErasedList,
        erased: &str,
    ) -> Result<(), PortError> {
        let mut updates = vec![Erasure::begin(state)?];
        if !list.traces.is_empty() || !list.names.is_empty() {
            for name in list.displaces(state)? {
                updates.push(Update::named::<ErasedList>(state, &name, None)?);
            }
            let name = format!("{:016x}", self.env.random_number());
            updates.push(Update::named(state, &name, Some(list))?);
        }
        let difference = Difference {
            setting: Kind::ERASURE.label.to_owned(),
            before: String::new(),
            after: format!("{erased} of tenant `{}`", list.tenant),
        };
        self.store_all(author, &updates, &difference).await?;
        shared.erased(&self.member.settings.state());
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
