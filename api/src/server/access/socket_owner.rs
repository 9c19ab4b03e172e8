//! Finds out whether a connection on loopback comes from the node's own Unix user. The kernel names the owner of a socket
//! (`man 7 sock_diag`). Where it does not, nobody counts as the owner, and everybody needs a token.

use std::io::Read;
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// Bytes of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// Bytes of `nlmsghdr` and `inet_diag_msg`, which ends in the owner and the inode.
const ANSWER_BYTES: usize = 88;

/// Marks the requests of a connection that [`is_own_user`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnUser;

/// Whether both ends of an accepted connection belong to the same user.
pub(crate) fn is_own_user(local: SocketAddr, peer: SocketAddr) -> bool {
    peer.ip().to_canonical().is_loopback()
        && owner(peer, local).is_some_and(|client| Some(client) == owner(local, peer))
}

/// The user id of the open socket at `address` that is connected to `other`.
fn owner(address: SocketAddr, other: SocketAddr) -> Option<[u8; 4]> {
    let protocol = Some(Protocol::from(NETLINK_SOCK_DIAG));
    let mut kernel = Socket::new(
        Domain::from(AF_NETLINK),
        Type::DGRAM.nonblocking(),
        protocol,
    )
    .ok()?;
    // The kernel has answered when this returns.
    kernel.send(&request(address, other)).ok()?;
    let mut answer = [0; ANSWER_BYTES];
    let bytes = kernel.read(&mut answer).ok()?;
    let is_found = bytes == ANSWER_BYTES && answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    // Without such a connection the kernel names a listener of the port. A closed socket has no inode, and looks like root's.
    let is_open = answer[17] != TCP_LISTEN && answer[84..] != [0; 4];
    answer[80..84]
        .try_into()
        .ok()
        .filter(|_| is_found && is_open)
}

fn request(address: SocketAddr, other: SocketAddr) -> Vec<u8> {
    let family = match address.ip().to_canonical() {
        IpAddr::V4(_) => 2,
        IpAddr::V6(_) => 10,
    };
    let octets = |socket: SocketAddr| match socket.ip().to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (no_sequence, any_state, any_interface, no_cookie) = ([0; 8], [0xFF; 4], [0; 4], [0xFF; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &no_sequence,
        &[family, IPPROTO_TCP, 0, 0],
        &any_state,
        &address.port().to_be_bytes(),
        &other.port().to_be_bytes(),
        &octets(address),
        &octets(other),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_socket_has_an_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let client = TcpStream::connect(local).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        assert!(is_own_user(local, peer));
        // As a listener for IPv6 and IPv4 sees them.
        let mapped = |at: SocketAddr| format!("[::ffff:127.0.0.1]:{}", at.port()).parse().unwrap();
        assert!(is_own_user(mapped(local), mapped(peer)));
        assert_eq!(owner(local, "127.0.0.1:1".parse().unwrap()), None);
        drop(client);
        assert_eq!(owner(peer, local), None);
    }
}
