//! The keys that this node proves and accepts on its links.
//!
//! The link secret is a setting, but a node needs the secret to get the settings. So a node that has none yet keeps the
//! secret in a file: after it has joined, or was made to follow a recovered cluster. The later generation counts.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use spandrel_link::{Credential, Key, Keys};
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::LinkSecret;
use spandrel_raft::ClusterState;
use spandrel_runtime::Clock;
use spandrel_storage::disk::Disk;
use tokio::sync::watch;

use super::token::valid_tokens;
use super::{JoinSecret, NodeStart};
use crate::options::NodeOptions;

const FILE: &str = "link.secret";

/// See the module.
pub(crate) struct Keyring {
    clock: Arc<dyn Clock>,
    /// The link secret that the node had at its start.
    known: Option<LinkSecret>,
    join_secret: Option<Key>,
    /// The join token that this node was started with.
    join_token: Option<Key>,
    settings: OnceLock<watch::Receiver<Arc<ClusterState>>>,
}

impl Keyring {
    pub(super) fn new(
        options: &NodeOptions,
        clock: &Arc<dyn Clock>,
        known: Option<LinkSecret>,
    ) -> Arc<Self> {
        let token = match &options.start {
            NodeStart::Join { token, .. } => token.as_ref(),
            NodeStart::Found | NodeStart::FromCold { .. } => None,
        };
        Arc::new(Self {
            clock: Arc::clone(clock),
            known,
            join_secret: options.join_secret.as_ref().map(JoinSecret::key),
            join_token: token.map(JoinSecret::key),
            settings: OnceLock::new(),
        })
    }

    /// From now on the keys follow the settings.
    pub(super) fn follow(&self, settings: watch::Receiver<Arc<ClusterState>>) {
        self.settings.get_or_init(|| settings);
    }

    fn state(&self) -> Option<Arc<ClusterState>> {
        Some(Arc::clone(&self.settings.get()?.borrow()))
    }

    /// The keys that all members share.
    fn shared(&self) -> Vec<Key> {
        let stored = self.state().and_then(|state| link_secret(&state));
        let secret = latest(self.known.clone(), stored).into_iter();
        let valid = secret.flat_map(|secret| [Some(secret.current), secret.previous]);
        let key = |bytes| Key {
            credential: Credential::LinkSecret,
            bytes,
        };
        valid.flatten().map(key).chain(self.join_secret).collect()
    }
}

impl Keys for Keyring {
    fn offered(&self, _: &str) -> Vec<Key> {
        self.shared().into_iter().chain(self.join_token).collect()
    }

    fn accepted(&self) -> Vec<Key> {
        let mut keys = self.shared();
        if let Some(state) = self.state() {
            keys.extend(valid_tokens(&state, self.clock.now()));
        }
        keys
    }
}

/// The link secret of a cluster; `None` before it is founded.
///
/// The members of an upgraded cluster have stored none, and must agree before they can talk. They derive generation 0
/// from the only secret that all of them have. It has just 64 bits, so the leader replaces it as soon as it can.
pub(super) fn link_secret(state: &ClusterState) -> Option<LinkSecret> {
    LinkSecret::in_force(state).or_else(|| {
        let text = format!("link secret {:016x}", state.routing_key);
        state.is_seeded().then(|| LinkSecret {
            generation: 0,
            current: Key::of_text(Credential::LinkSecret, &text).bytes,
            previous: None,
        })
    })
}

/// The secret of the later generation, or else the second.
pub(super) fn latest(first: Option<LinkSecret>, second: Option<LinkSecret>) -> Option<LinkSecret> {
    let both = first.into_iter().chain(second);
    both.max_by_key(|secret| secret.generation)
}

/// The link secret of a used directory, whose log ends in `state`. A node without a readable secret is refused by the
/// others, and told to join again.
pub(super) fn read(
    disk: &dyn Disk,
    data_dir: &Path,
    state: Option<&ClusterState>,
) -> Option<LinkSecret> {
    let bytes = disk.read(&data_dir.join(FILE)).unwrap_or_default();
    let kept = LinkSecret::read(str::from_utf8(&bytes).ok());
    latest(kept, state.and_then(link_secret))
}

pub(super) fn write(disk: &dyn Disk, data_dir: &Path, secret: &LinkSecret) -> io::Result<()> {
    disk.write_atomically(&data_dir.join(FILE), secret.print().as_bytes())
}

/// Keeps the link secret of a stopped node, whose log is about to be replaced by an empty log.
///
/// # Errors
/// When the disk fails.
pub fn keep_link_secret(disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
    let survey = spandrel_raft::survey(disk, &super::settings_dir(data_dir)).ok();
    let secret = read(disk, data_dir, survey.as_ref().map(|survey| &survey.state));
    secret.map_or(Ok(()), |secret| write(disk, data_dir, &secret))
}
