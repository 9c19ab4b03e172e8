//! Finds the local token of the node that a command talks to.

use std::path::{Path, PathBuf};

use super::destination::Destination;
use super::{LocalNode, own_network, user_nodes};

/// The default data directory, and that of the Debian package.
const USUAL_DIRECTORIES: [&str; 2] = ["./spandrel-data", "/var/lib/spandrel"];

/// A local token, and the address of its node.
pub(crate) struct Found {
    pub(crate) addr: String,
    pub(crate) token: String,
}

/// The token of the node that listens at `addr`, if this user can read it: in the directory that the command names, in
/// the usual ones, or in those of the user's other nodes.
pub(crate) fn find(named: Option<&Path>, addr: &str) -> Option<Found> {
    // A named directory may be that of a container which publishes its ports.
    let named = named.and_then(LocalNode::running_on);
    let is_named = named.is_some();
    let nodes: Vec<LocalNode> = named.into_iter().chain(own_nodes()).collect();
    if nodes.is_empty() {
        return None;
    }
    let destination = Destination::on_this_machine(addr)?;
    let found = nodes.into_iter().find_map(|node| {
        Some(Found {
            addr: destination.at(&node.listeners)?,
            token: node.token,
        })
    });
    if is_named && found.is_none() {
        eprintln!(
            "note: the token of the data directory is not sent, because its node does not listen at {addr}"
        );
    }
    found
}

/// The token of the node whose links are at `address`, if this user can read it.
pub(crate) fn of_member(address: &str) -> Option<String> {
    let port = address.rsplit(':').next();
    // The token is never sent, so it does no harm to try it on another machine that has the same port.
    let has_port = |node: &LocalNode| {
        node.links
            .iter()
            .any(|link| link.rsplit(':').next() == port)
    };
    let nodes = own_nodes().filter(has_port);
    let best = nodes.max_by_key(|node| node.links.iter().any(|link| link == address));
    best.map(|node| node.token)
}

/// The nodes in the usual directories and those of this user, as far as they run in this network.
fn own_nodes() -> impl Iterator<Item = LocalNode> {
    let directories = USUAL_DIRECTORIES.into_iter().map(PathBuf::from);
    let directories = directories.chain(user_nodes::links());
    let network = own_network();
    let nodes = directories.filter_map(|directory| LocalNode::running_on(&directory));
    nodes.filter(move |node| node.network == network)
}
