//! Replaces the link secret without cutting off a member: first both secrets are valid, and once every member has the
//! new secret, the old secret ends. Open sessions go on.

use std::time::Duration;

use futures_util::future::join_all;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::NodeId;
use spandrel_model::settings::{ClusterSetting, Difference, Update};
use spandrel_model::tenancy::{Author, JoinToken, LinkSecret};
use spandrel_raft::ClusterState;
use tokio::time::{sleep, timeout};

use super::change::{Changes, unavailable};
use super::keyring::link_secret;
use super::message::{Answer, Request};
use crate::limits::{DESCRIBE_MS, JOIN_PAUSE_MS, ROTATION_RETRY_MS, ROTATION_WAIT_MS};

impl Changes {
    /// Replaces the link secret, and revokes all join tokens, because a removed node knows their keys.
    pub(crate) async fn replace_link_secret(&self, author: &Author) -> Result<(), PortError> {
        let state = self.state_of_all().await?;
        let tokens = JoinToken::all::<String>(&state).into_keys();
        let revoked = tokens.map(|id| Update::named::<JoinToken>(&state, &id, None));
        let mut updates = revoked.collect::<Result<Vec<_>, _>>()?;
        updates.push(self.successor(&state)?);
        let difference = Difference {
            setting: "link secret".to_owned(),
            before: String::new(),
            after: "replaced".to_owned(),
        };
        self.store_all(author, &updates, &difference).await?;
        self.end_previous_secret().await
    }

    /// Gives a new cluster its own secret, before any node can join.
    pub(super) async fn found_link_secret(&self) -> Result<(), PortError> {
        let state = self.member.settings.state();
        let first = LinkSecret {
            generation: 1,
            current: (self.env.secret)(),
            previous: None,
        };
        self.store_unrecorded(&[Update::new(&*state, &first)?])
            .await
    }

    /// While this node leads, it replaces the derived secret of an upgraded cluster, and ends a replacement that was
    /// interrupted.
    pub(crate) async fn settle_link_secret(self) {
        let is_unsettled = |state: &ClusterState| {
            LinkSecret::in_force(state).is_none_or(|secret| secret.previous.is_some())
        };
        let mut states = self.member.settings.watch();
        let mut has_warned = false;
        while states.wait_for(|state| is_unsettled(state)).await.is_ok() {
            sleep(Duration::from_millis(ROTATION_RETRY_MS)).await;
            let settings = &self.member.settings;
            if settings.leader() != Some(self.member.node()) || !is_unsettled(&settings.state()) {
                continue;
            }
            let settled = async {
                let state = self.state_of_all().await?;
                if LinkSecret::in_force(&state).is_none() {
                    self.store_unrecorded(&[self.successor(&state)?]).await?;
                }
                self.end_previous_secret().await
            };
            if let Err(error) = settled.await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(
                    reason = error.message,
                    "the earlier link secret stays valid for now"
                );
            }
        }
    }

    fn successor(&self, state: &ClusterState) -> Result<Update, PortError> {
        let old = link_secret(state).ok_or_else(|| unavailable(&"the cluster is being founded"))?;
        let new = LinkSecret {
            generation: old.generation + 1,
            current: (self.env.secret)(),
            previous: Some(old.current),
        };
        Update::new(state, &new)
    }

    async fn end_previous_secret(&self) -> Result<(), PortError> {
        let state = self.state_of_all().await?;
        let Some(both) = LinkSecret::in_force(&state).filter(|secret| secret.previous.is_some())
        else {
            return Ok(());
        };
        let alone = LinkSecret {
            generation: both.generation + 1,
            previous: None,
            ..both
        };
        self.store_unrecorded(&[Update::new(&state, &alone)?]).await
    }

    /// The newest settings, once every member has applied them.
    async fn state_of_all(&self) -> Result<ClusterState, PortError> {
        let state = self.member.settings.linearizable().await;
        let state = state.map_err(|error| unavailable(&error))?;
        let catches_up = async |node: NodeId| {
            while !matches!(
                self.member.ask(node, &Request::Describe, DESCRIBE_MS).await,
                Some(Answer::Described(known)) if known.applied_index >= state.applied_index
            ) {
                sleep(Duration::from_millis(JOIN_PAUSE_MS)).await;
            }
        };
        let mut others = Vec::from_iter(state.nodes.keys().copied());
        others.retain(|node| *node != self.member.node());
        let limit = Duration::from_millis(ROTATION_WAIT_MS);
        let asked = Vec::from_iter(others.iter().map(|node| timeout(limit, catches_up(*node))));
        let answers = join_all(asked).await;
        if let Some((silent, _)) = others
            .iter()
            .zip(answers)
            .find(|(_, answer)| answer.is_err())
        {
            let message = format!(
                "node {0} does not answer, and a new secret would lock it out: start it, or run `spandrel node remove {0}`",
                silent.0
            );
            return Err(PortError::new(ErrorClass::Invalid, "node_is_down", message));
        }
        Ok(ClusterState::clone(&state))
    }
}
