//! The secret that guards the links between nodes, and the tokens with which a new node gets it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::PortError;
use crate::ids::UnixNanos;
use crate::settings::{ClusterSetting, Kind, from_json, to_json};

/// The secret that members prove to each other. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSecret {
    /// Rises with each change. 0 is the secret of a cluster that has stored none.
    pub generation: u64,
    /// The secret.
    pub current: [u8; 32],
    /// The secret before, which is valid until all members have the current secret.
    pub previous: Option<[u8; 32]>,
}

impl fmt::Debug for LinkSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LinkSecret({})", self.generation)
    }
}

impl ClusterSetting for LinkSecret {
    const KIND: Kind = Kind::LINK_SECRET;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn describe(&self) -> String {
        String::new()
    }
}

/// A join token as the settings of the cluster store it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The SHA-256 of the token. It is the key that a joining node proves, and so a secret too.
    pub sha256: [u8; 32],
    /// When it was created.
    pub created: UnixNanos,
    /// When it expires.
    pub expires: UnixNanos,
}

impl ClusterSetting for JoinToken {
    const KIND: Kind = Kind::JOIN_TOKEN;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn describe(&self) -> String {
        "join".to_owned()
    }
}
