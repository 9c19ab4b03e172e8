//! Streams over TCP, with TLS.

use std::io;

use async_trait::async_trait;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use super::streams::{Incoming, LinkStream, Streams, host_of};
use super::tls::{LinkTls, PeerCertificate};
use crate::limits::{LINK_READ_BYTES, LINK_WRITE_BYTES};
use crate::protocol::hello::ask_protocol;

/// The label of RFC 9266.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// Streams over TCP, with one listener.
#[derive(Debug)]
pub struct TcpStreams {
    listener: TcpListener,
    tls: LinkTls,
}

impl TcpStreams {
    /// Takes a listener that is bound to the link address.
    #[must_use]
    pub fn new(listener: TcpListener, tls: LinkTls) -> Self {
        Self { listener, tls }
    }
}

#[async_trait]
impl Streams for TcpStreams {
    async fn dial(&self, address: &str) -> io::Result<LinkStream> {
        let socket = buffered(TcpStream::connect(address).await?)?;
        let name = if self.tls.has_authority {
            ServerName::try_from(host_of(address).to_owned()).map_err(io::Error::other)?
        } else {
            socket.get_ref().peer_addr()?.ip().into()
        };
        match self.tls.connector.connect(name, socket).await {
            Ok(stream) => link_stream(stream.into(), &self.tls, address.to_owned()),
            // TLS itself has failed, so the other side speaks it.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
            // Protocols below 7 may be in the clear. A node must learn that before it upgrades its directory.
            Err(error) => {
                let other = ask_protocol(&mut TcpStream::connect(address).await?).await;
                Err(other.map_or(error, io::Error::other))
            }
        }
    }

    async fn accept(&self) -> io::Result<Incoming> {
        let (socket, peer) = self.listener.accept().await?;
        let tls = self.tls.clone();
        Ok(Box::pin(async move {
            let stream = tls.acceptor.accept(buffered(socket)?).await;
            let stream = stream.map_err(|error| io::Error::other(format!("{peer}: {error}")))?;
            link_stream(stream.into(), &tls, peer.to_string())
        }))
    }
}

fn buffered(socket: TcpStream) -> io::Result<BufReader<TcpStream>> {
    socket.set_nodelay(true)?;
    Ok(BufReader::with_capacity(LINK_READ_BYTES, socket))
}

fn link_stream(
    mut stream: TlsStream<BufReader<TcpStream>>,
    tls: &LinkTls,
    peer: String,
) -> io::Result<LinkStream> {
    let binding = match &mut stream {
        TlsStream::Client(client) => {
            let (_, connection) = client.get_mut();
            connection.set_buffer_limit(Some(LINK_WRITE_BYTES));
            connection.export_keying_material([0; 32], BINDING_LABEL, None)
        }
        TlsStream::Server(server) => {
            let (_, connection) = server.get_mut();
            connection.set_buffer_limit(Some(LINK_WRITE_BYTES));
            connection.export_keying_material([0; 32], BINDING_LABEL, None)
        }
    };
    let shown = stream.get_ref().1.peer_certificates();
    let verified = shown.and_then(<[_]>::first).filter(|_| tls.has_authority);
    let certificate = verified.map(PeerCertificate::new);
    let (reader, writer) = tokio::io::split(stream);
    Ok(LinkStream {
        reader: Box::new(reader),
        writer: Box::new(writer),
        binding: binding.map_err(io::Error::other)?,
        certificate,
        peer,
    })
}
