//! Creates the links of a node in production: a Hub that listens on the link address.

use std::sync::Arc;

use async_trait::async_trait;
use rand::Rng;
use spandrel_link::{
    Hub, HubOptions, Link, LinkFactory, LinkIdentity, LinkStartError, NodeIdentity, PeerHandler,
};

use crate::config::NodeStartOptions;
use crate::link_streams::listen;

/// Creates links from the settings of a node.
pub struct HubLinks {
    /// The settings of the node.
    pub options: NodeStartOptions,
    /// Stops the process if an actor of the Hub has panicked.
    pub halt: Arc<dyn Fn(&str) + Send + Sync>,
}

#[async_trait]
impl LinkFactory for HubLinks {
    async fn start(
        &self,
        identity: LinkIdentity,
        handler: Arc<dyn PeerHandler>,
    ) -> Result<Arc<dyn Link>, LinkStartError> {
        let streams = listen(&self.options)
            .await
            .map_err(|error| LinkStartError {
                reason: format!("{error:#}"),
            })?;
        let options = HubOptions {
            identity: identity.node.map(|node| NodeIdentity {
                cluster_id: identity.cluster_id,
                node,
            }),
            boot: identity.boot,
            advertised: self.options.advertise_addr.to_string(),
            streams: Arc::new(streams),
            seed: seed(),
            halt: Arc::clone(&self.halt),
        };
        let hub = Hub::start(options, handler)
            .await
            .map_err(|error| LinkStartError {
                reason: error.to_string(),
            })?;
        Ok(Arc::new(hub))
    }
}

fn seed() -> [u8; 32] {
    #[allow(clippy::disallowed_methods)] // session secrets need the random numbers of the system
    let mut random = rand::rng();
    let mut seed = [0; 32];
    random.fill_bytes(&mut seed);
    seed
}
