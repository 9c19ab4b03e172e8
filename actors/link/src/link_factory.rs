//! How a node gets its links.

use std::sync::Arc;

use async_trait::async_trait;
use spandrel_model::ids::NodeId;

use crate::{Keys, Link, PeerHandler};

/// The node that opens links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkIdentity {
    /// The cluster; 0 while the node joins.
    pub cluster_id: u64,
    /// The node; `None` while it joins. Such links carry only [`Link::call_address`] and need not listen.
    pub node: Option<NodeId>,
    /// Counts the starts of the data directory.
    pub boot: u64,
}

/// The links cannot be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct LinkStartError {
    /// For people, with the address concerned.
    pub reason: String,
}

/// Opens the links of a node: over sockets in production, in memory in tests.
#[async_trait]
pub trait LinkFactory: Send + Sync {
    /// Opens the links. After [`Link::close`] returned, the listening address is free again.
    ///
    /// # Errors
    /// [`LinkStartError`], for example if the address is in use.
    async fn start(
        &self,
        identity: LinkIdentity,
        keys: Arc<dyn Keys>,
        handler: Arc<dyn PeerHandler>,
    ) -> Result<Arc<dyn Link>, LinkStartError>;
}
