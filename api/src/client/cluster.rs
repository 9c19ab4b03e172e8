//! Changes to the cluster's members by HTTP, which a node accepts from its own machine, or with an admin token.

use http::Method;

use super::{Client, ClientError};
use crate::dto::{ClusterResponse, DoneResponse, JoinTokenResponse, RemoveNodeRequest};

impl Client {
    /// The cluster as the node sees it.
    ///
    /// # Errors
    /// As every call.
    pub async fn cluster(&self) -> Result<ClusterResponse, ClientError> {
        self.get("/v1/cluster").await
    }

    /// Drains the node: it hands over its shards and gets no new ones.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when no other node is up or fewer nodes than replicas would stay, and as every call.
    pub async fn leave_node(&self) -> Result<(), ClientError> {
        self.leave_node_with(false).await
    }

    /// As [`Self::leave_node`]. With `accepts_loss`, fewer nodes than replicas may stay.
    ///
    /// # Errors
    /// As [`Self::leave_node`].
    pub async fn leave_node_with(&self, accepts_loss: bool) -> Result<(), ClientError> {
        let route = format!("/v1/admin/nodes/leave?acceptLoss={accepts_loss}");
        let DoneResponse {} = self.call::<(), _>(Method::POST, &route, None).await?;
        Ok(())
    }

    /// Removes a node from the cluster for good.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when the node is up, when a shard still names it, or when it has the only copy of some
    /// older data and `accept_loss` is false; and as every call.
    pub async fn remove_node(&self, node: u64, accept_loss: bool) -> Result<(), ClientError> {
        let body = RemoveNodeRequest {
            node: node.to_string(),
            accept_loss,
        };
        self.change("/v1/admin/nodes/remove", &body).await
    }

    /// Makes the node check at once which older data it has to copy.
    ///
    /// # Errors
    /// As every call.
    pub async fn repair_node(&self) -> Result<(), ClientError> {
        let DoneResponse {} = self
            .call::<(), _>(Method::POST, "/v1/admin/nodes/repair", None)
            .await?;
        Ok(())
    }

    /// Gives up the traces of the node's missing or destroyed blocks that no other node has.
    ///
    /// # Errors
    /// As every call.
    pub async fn give_up_lost_blocks(&self) -> Result<(), ClientError> {
        let DoneResponse {} = self
            .call::<(), _>(Method::POST, "/v1/admin/nodes/accept-loss", None)
            .await?;
        Ok(())
    }

    /// Replaces the secret that guards the links between nodes, and revokes all join tokens.
    ///
    /// # Errors
    /// As every call; refused while a member does not answer.
    pub async fn replace_link_secret(&self) -> Result<(), ClientError> {
        let DoneResponse {} = self
            .call::<(), _>(Method::POST, "/v1/admin/nodes/replace-secret", None)
            .await?;
        Ok(())
    }

    /// Creates a token that lets nodes join for a day.
    ///
    /// # Errors
    /// As every call.
    pub async fn create_join_token(&self) -> Result<JoinTokenResponse, ClientError> {
        self.call::<(), _>(Method::POST, "/v1/admin/tokens/join", None)
            .await
    }
}
