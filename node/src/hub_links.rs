//! Creates the links of a node in production: a Hub that listens on the link address.

use std::sync::Arc;

use async_trait::async_trait;
use rand::Rng;
use spandrel_link::{
    Credential, Hub, HubOptions, Key, Keys, Link, LinkFactory, LinkIdentity, LinkStartError,
    NodeIdentity, PeerHandler,
};

use crate::config::NodeStartOptions;
use crate::link_streams::listen;
use crate::local_token;

/// Creates links from the settings of a node.
pub struct HubLinks {
    /// The settings of the node.
    pub options: NodeStartOptions,
    /// The node's local token.
    pub local_token: String,
    /// Stops the process if an actor of the Hub has panicked.
    pub halt: Arc<dyn Fn(&str) + Send + Sync>,
}

#[async_trait]
impl LinkFactory for HubLinks {
    async fn start(
        &self,
        identity: LinkIdentity,
        keys: Arc<dyn Keys>,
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
            keys: Arc::new(WithLocalTokens {
                keys,
                own: Key::of_text(Credential::LocalToken, &self.local_token),
                is_joining: identity.node.is_none(),
            }),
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

/// Lets a Unix user join their own nodes on one machine without typing a token.
struct WithLocalTokens {
    keys: Arc<dyn Keys>,
    own: Key,
    is_joining: bool,
}

impl Keys for WithLocalTokens {
    fn offered(&self, address: &str) -> Vec<Key> {
        let mut keys = self.keys.offered(address);
        if self.is_joining {
            let token = local_token::of_member(address);
            keys.extend(token.map(|token| Key::of_text(Credential::LocalToken, &token)));
        }
        keys
    }

    fn accepted(&self) -> Vec<Key> {
        let mut keys = self.keys.accepted();
        keys.push(self.own);
        keys
    }
}

fn seed() -> [u8; 32] {
    #[allow(clippy::disallowed_methods)] // session secrets need the random numbers of the system
    let mut random = rand::rng();
    let mut seed = [0; 32];
    random.fill_bytes(&mut seed);
    seed
}
