//! The local token: an admin token that is new at each start and valid on this node only. Its readers are the owners of
//! the data, so nobody is locked out of a node by its access mode.
//!
//! Scripts read it from `local.token` in the data directory. Commands read `local.json`, which also says where the node
//! listens, and which the node keeps locked while it does: they send the token nowhere else. A node that joins
//! proves that it knows the token.

mod destination;
mod search;
mod user_nodes;

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use socket2::SockRef;
use spandrel_model::tenancy::LOCAL_TOKEN_PREFIX;
use tokio::net::TcpListener;

use crate::config::NodeStartOptions;

pub(crate) use search::{find, of_member};

const TOKEN_FILE: &str = "local.token";
const NODE_FILE: &str = "local.json";
/// Bytes to read of [`NODE_FILE`], which has some hundred.
const MAX_NODE_FILE_BYTES: u64 = 4_096;

/// The content of [`NODE_FILE`].
#[derive(Serialize, Deserialize)]
struct LocalNode {
    token: String,
    /// The addresses of its listeners.
    listeners: Vec<SocketAddr>,
    /// The address of its links, and the address that it advertises for them.
    #[serde(default)]
    links: Vec<String>,
    /// The network in which these addresses are those of the node: see [`own_network`].
    network: String,
}

/// The token of this node. Commands find it until this value is dropped.
pub(crate) struct LocalToken {
    token: String,
    _locked: File,
    link: Option<PathBuf>,
}

impl LocalToken {
    /// Writes a new token, readable for the owner of the directory only.
    ///
    /// # Errors
    /// The files cannot be written.
    pub(crate) fn create(
        options: &NodeStartOptions,
        listeners: &[&TcpListener],
        random: [u8; 32],
    ) -> anyhow::Result<Self> {
        let data_dir = &options.data_dir;
        user_nodes::forget_stopped();
        let node = LocalNode {
            token: format!("{LOCAL_TOKEN_PREFIX}{}", const_hex::encode(random)),
            listeners: addresses(listeners).context("the address of a listener is unknown")?,
            links: vec![
                options.link_addr.to_string(),
                options.advertise_addr.to_string(),
            ],
            network: own_network(),
        };
        let write = |name: &str, text: &str| {
            let path = data_dir.join(name);
            let written = write_locked(&path, text);
            written.with_context(|| format!("{} cannot be written", path.display()))
        };
        write(TOKEN_FILE, &node.token)?;
        let locked = write(NODE_FILE, &serde_json::to_string(&node)?)?;
        Ok(Self {
            token: node.token,
            link: user_nodes::note(data_dir, &locked),
            _locked: locked,
        })
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }
}

impl Drop for LocalToken {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            // The next node that starts removes a link that stays.
            let _ = std::fs::remove_file(link);
        }
    }
}

impl LocalNode {
    /// The node that runs on a directory. `None` if there is none, or if it belongs to another user.
    fn running_on(data_dir: &Path) -> Option<Self> {
        let file = File::open(data_dir.join(NODE_FILE)).ok()?;
        let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        let node = serde_json::from_reader(file.take(MAX_NODE_FILE_BYTES));
        node.ok().filter(|_| is_running)
    }
}

fn addresses(listeners: &[&TcpListener]) -> io::Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    for listener in listeners {
        let address = listener.local_addr()?;
        addresses.push(address);
        let is_all_of_ipv6 = address.is_ipv6() && address.ip().is_unspecified();
        if is_all_of_ipv6 && !SockRef::from(*listener).only_v6()? {
            addresses.push((Ipv4Addr::UNSPECIFIED, address.port()).into());
        }
    }
    Ok(addresses)
}

/// Tells machines and containers apart that share a directory. It is the same for all outside of Linux.
fn own_network() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let namespace = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{} {}", boot.trim(), namespace.display())
}

/// Replaces a file with one for its owner only, which is complete and locked before it has its name.
fn write_locked(path: &Path, text: &str) -> io::Result<File> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    // An old file may have other permissions.
    match std::fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    file.lock()?;
    writeln!(file, "{text}")?;
    std::fs::rename(&new, path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn each_start_writes_another_token_for_the_owner_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let settings = crate::config::NodeSettings {
            data_dir: Some(path.to_owned()),
            ..Default::default()
        };
        let options = settings.resolve().unwrap();
        let running = || LocalNode::running_on(path).map(|node| node.token);
        let mut tokens = Vec::new();
        for random in [[1; 32], [2; 32]] {
            assert_eq!(running(), None);
            let local = LocalToken::create(&options, &[], random).unwrap();
            assert_eq!(running().as_deref(), Some(local.token()));
            let for_scripts = std::fs::read_to_string(path.join(TOKEN_FILE)).unwrap();
            assert_eq!(for_scripts.trim(), local.token());
            tokens.push(for_scripts);
        }
        assert_ne!(tokens[0], tokens[1]);
        for name in [TOKEN_FILE, NODE_FILE] {
            let mode = path.join(name).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
    }
}
