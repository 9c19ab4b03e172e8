//! The transport of the links: TLS over TCP in production, streams in memory in the simulation.

use std::future::Future;
use std::io;
use std::pin::Pin;

use async_trait::async_trait;
use ractor_cluster::{BoxRead, BoxWrite};

use super::tls::PeerCertificate;
use crate::ChannelBinding;

/// A connected stream.
pub struct LinkStream {
    /// The receiving half.
    pub reader: BoxRead,
    /// The sending half.
    pub writer: BoxWrite,
    /// Ties the proofs of the handshake to this connection.
    pub binding: ChannelBinding,
    /// The certificate of the other side, if the operator's authority has issued it.
    pub certificate: Option<PeerCertificate>,
    /// The other side's address, for people.
    pub peer: String,
}

impl std::fmt::Debug for LinkStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LinkStream")
            .field("peer", &self.peer)
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// The rest of accepting a connection (TLS). A separate future, so that it does not delay the next connection.
pub type Incoming = Pin<Box<dyn Future<Output = io::Result<LinkStream>> + Send>>;

/// Opens and accepts connections.
#[async_trait]
pub trait Streams: Send + Sync + 'static {
    /// Connects to `host:port` and, with the operator's certificates, verifies that the other side belongs to that host.
    ///
    /// # Errors
    /// If the connection or its verification fails.
    async fn dial(&self, address: &str) -> io::Result<LinkStream>;

    /// Accepts the next connection. Cancel-safe: dropping the future loses no connection.
    ///
    /// # Errors
    /// If no connection can be accepted at the moment; the caller tries again.
    async fn accept(&self) -> io::Result<Incoming>;
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::host_of;

    #[test]
    fn the_host_of_an_address() {
        for (address, host) in [
            ("node-1.example:7200", "node-1.example"),
            ("10.0.0.1:7200", "10.0.0.1"),
            ("[::1]:7200", "::1"),
            ("node-1", "node-1"),
        ] {
            assert_eq!(host_of(address), host);
        }
    }
}
