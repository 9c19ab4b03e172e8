//! Binds the listeners of a node.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use tokio::net::TcpListener;

/// Listens on an address. `[::]` means all networks, so a kernel without IPv6 gets those of IPv4: one manifest then fits
/// every cluster.
pub(crate) async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Ok(listener) => Ok(listener),
        Err(error) => {
            let instead = without_ipv6(address, &error).ok_or(error)?;
            tracing::info!(%address, %instead, "this machine has no IPv6");
            TcpListener::bind(instead).await
        }
    }
}

fn without_ipv6(address: SocketAddr, error: &io::Error) -> Option<SocketAddr> {
    let lacks_ipv6 = Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT);
    (lacks_ipv6 && address.ip() == Ipv6Addr::UNSPECIFIED)
        .then(|| (Ipv4Addr::UNSPECIFIED, address.port()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_all_networks_fall_back_to_ipv4() {
        let instead = |address: &str, errno: Errno| {
            let error = io::Error::from_raw_os_error(errno.raw_os_error());
            without_ipv6(address.parse().unwrap(), &error)
        };
        let all = "0.0.0.0:3200".parse().ok();
        assert_eq!(instead("[::]:3200", Errno::AFNOSUPPORT), all);
        assert_eq!(instead("[::]:3200", Errno::ADDRINUSE), None);
        assert_eq!(instead("[::1]:3200", Errno::AFNOSUPPORT), None);
    }
}
