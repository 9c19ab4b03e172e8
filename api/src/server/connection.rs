//! Accepts the connections that the node has a place for, serves them with limits, and drains them at shutdown.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Version};
use axum::response::Response;
use futures_util::future::{BoxFuture, select};
use futures_util::{FutureExt, TryFutureExt};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use socket2::{SockRef, TcpKeepalive};
use spandrel_model::credit::CreditPool;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ports::{ClientKind, ConnectionPlace, Connections};
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::io::InspectReader;

use crate::limits::{
    ACCEPT_PAUSE_MS, CONNECTION_WINDOW_BYTES, DRAIN_MS, FIRST_BYTES_PAUSE_MS,
    FIRST_BYTES_TIMEOUT_MS, FRAME_BYTES, HEADER_TIMEOUT_MS, HTTP1_BUFFER_BYTES, KEEPALIVE_MS,
    KEEPALIVE_TIMEOUT_MS, MAX_CONCURRENT_STREAMS, MAX_CONNECTIONS, MAX_HEADER_BYTES, MAX_HEADERS,
    MAX_QUERY_HEADER_BYTES, NARROW_FRAME_BYTES, NARROW_HTTP1_BUFFER_BYTES, NARROW_WINDOW_BYTES,
    SENT_FRAME_BYTES, SMALL_REQUEST_BYTES, STREAM_WINDOW_BYTES, TCP_KEEPALIVE_S, WIDE_CONNECTIONS,
};
use crate::server::access::{OwnUser, is_own_user};
use crate::server::drain_body::DrainedBody;
use crate::server::error::ApiError;
use crate::server::grpc_web;
use crate::server::stall::{Answer, Upload, WatchedStreams, unless_stalled};
use crate::server::telemetry;
use crate::server::tls::{HANDSHAKE, ServerTls};
use crate::wire::grpc::HTTP2_PREFACE;

/// The largest chunk in bytes that the body of a request yields. Handlers find it in the extensions of the request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LargestChunk(pub(crate) usize);

/// The client's address. The listener adds it to each request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer(pub(crate) SocketAddr);

/// Marks requests that came over TLS.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Encrypted;

/// The routes and the certificate of a listener, which speaks HTTP/1.1 and HTTP/2 with prior knowledge.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) router: Router,
    pub(crate) tls: Option<Arc<ServerTls>>,
    pub(crate) clients: ClientKind,
    pub(crate) places: Arc<dyn Connections>,
}

/// A fixed number of places, for a listener without a node.
#[derive(Debug)]
struct FixedPlaces(Arc<CreditPool>);

pub(crate) fn fixed_places() -> Arc<dyn Connections> {
    Arc::new(FixedPlaces(CreditPool::new(MAX_CONNECTIONS)))
}

impl Connections for FixedPlaces {
    fn place(&self, _: ClientKind) -> Option<ConnectionPlace> {
        Some(ConnectionPlace {
            keeps_buffers: true,
            held: vec![self.0.try_take(1)?],
        })
    }
}

/// Serves connections until the sender of `stopped` is dropped, then waits for open requests.
pub(crate) async fn accept(
    name: &'static str,
    listener: TcpListener,
    service: Service,
    stopped: watch::Receiver<()>,
) {
    let mut connections = accept_until_stopped(name, &listener, service, stopped).await;
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(Duration::from_millis(DRAIN_MS), drained)
        .await
        .is_err()
    {
        tracing::warn!(
            listener = name,
            "requests did not finish in time, closing their connections"
        );
        connections.shutdown().await;
    }
}

/// Serves connections until the sender of `stopped` is dropped. Returns the open connections, which end after their
/// current requests. The listener stays bound.
pub(crate) fn accept_until_stopped<'a>(
    name: &'static str,
    listener: &'a TcpListener,
    service: Service,
    mut stopped: watch::Receiver<()>,
) -> BoxFuture<'a, JoinSet<()>> {
    async move {
        let open = Arc::new(AtomicUsize::new(0));
        let mut connections = JoinSet::new();
        loop {
            let (accepted, place) = tokio::select! {
                biased;
                _ = stopped.changed() => return connections,
                next = next_connection(name, listener, &service) => next,
            };
            while connections.try_join_next().is_some() {}
            let wide = open.fetch_add(1, Ordering::Relaxed) < WIDE_CONNECTIONS;
            let counted = ConnectionGuard {
                name,
                open: Arc::clone(&open),
            };
            telemetry::connections(name, 1.0);
            let (service, stopped) = (service.clone(), stopped.clone());
            connections.spawn(async move {
                let windows = match (wide, place.keeps_buffers) {
                    (true, _) => &WIDE,
                    (false, true) => &NARROW,
                    (false, false) => &SMALL,
                };
                let _held = (place, counted);
                serve_connection(service, windows, accepted, stopped).await;
            });
        }
    }
    .boxed()
}

/// Accepts a connection, and waits for its place. Meanwhile further clients wait in the queue of the kernel.
async fn next_connection(
    name: &'static str,
    listener: &TcpListener,
    service: &Service,
) -> ((TcpStream, SocketAddr), ConnectionPlace) {
    let pause = Duration::from_millis(ACCEPT_PAUSE_MS);
    let mut has_warned = false;
    let accepted = loop {
        match listener.accept().await {
            Ok(accepted) => break accepted,
            Err(_) if has_warned => {}
            Err(error) => tracing::warn!(listener = name, %error, "accepting a connection failed"),
        }
        has_warned = true;
        tokio::time::sleep(pause).await;
    };
    loop {
        if let Some(place) = service.places.place(service.clients) {
            return (accepted, place);
        }
        tokio::time::sleep(pause).await;
    }
}

struct ConnectionGuard {
    name: &'static str,
    open: Arc<AtomicUsize>,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
        telemetry::connections(self.name, -1.0);
    }
}

/// The sizes of a connection in bytes. The first three are those of HTTP/2.
struct Windows {
    stream: u32,
    connection: u32,
    frame: u32,
    http1_buffer: usize,
    /// The connection ends after a larger request, because the server library never shrinks its buffers.
    request: usize,
}

const WIDE: Windows = Windows {
    stream: STREAM_WINDOW_BYTES,
    connection: CONNECTION_WINDOW_BYTES,
    frame: FRAME_BYTES,
    http1_buffer: HTTP1_BUFFER_BYTES,
    request: usize::MAX,
};

const NARROW: Windows = Windows {
    stream: NARROW_WINDOW_BYTES,
    connection: NARROW_WINDOW_BYTES,
    frame: NARROW_FRAME_BYTES,
    http1_buffer: NARROW_HTTP1_BUFFER_BYTES,
    request: usize::MAX,
};

const SMALL: Windows = Windows {
    request: SMALL_REQUEST_BYTES,
    ..NARROW
};

/// Counts the bytes that a connection has received since its last response.
#[derive(Default)]
struct Received {
    bytes: AtomicUsize,
    too_many: Notify,
}

impl Received {
    fn add(&self, bytes: usize, most: usize) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > most {
            self.too_many.notify_one();
        }
    }
}

fn builder(windows: &Windows, service: &Service) -> Builder<WatchedStreams> {
    // The credit of a connection with small buffers does not cover a long address.
    let header_bytes = match (service.clients, windows.request) {
        (ClientKind::Query, usize::MAX) => MAX_QUERY_HEADER_BYTES,
        _ => MAX_HEADER_BYTES,
    };
    let mut builder = Builder::new(WatchedStreams(Arc::clone(&service.places)));
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(HEADER_TIMEOUT_MS))
        .max_headers(MAX_HEADERS)
        .max_buf_size(windows.http1_buffer.max(header_bytes as usize));
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(windows.stream)
        .initial_connection_window_size(windows.connection)
        .max_frame_size(windows.frame)
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(header_bytes)
        .keep_alive_interval(Duration::from_millis(KEEPALIVE_MS))
        .keep_alive_timeout(Duration::from_millis(KEEPALIVE_TIMEOUT_MS));
    builder
}

async fn serve_connection(
    service: Service,
    windows: &'static Windows,
    (stream, peer): (TcpStream, SocketAddr),
    mut stopped: watch::Receiver<()>,
) {
    // Responses are small and the client waits for them: send them without Nagle's delay.
    let _ = stream.set_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(TCP_KEEPALIVE_S));
    let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
    let unsent_bytes = u32::try_from(SENT_FRAME_BYTES).unwrap_or(u32::MAX);
    let _ = SockRef::from(&stream).set_tcp_notsent_lowat(unsent_bytes);
    let is_own = matches!(service.clients, ClientKind::Query)
        && stream
            .local_addr()
            .is_ok_and(|local| is_own_user(local, peer));
    let opened = tokio::select! {
        opened = open(&service, stream, peer) => opened,
        _ = stopped.changed() => None,
    };
    let Some((stream, router)) = opened else {
        return;
    };
    let is_encrypted = matches!(stream, Either::Right(_));
    let received = Arc::new(Received::default());
    let counted = Arc::clone(&received);
    let stream = InspectReader::new(stream, move |read: &[u8]| {
        counted.add(read.len(), windows.request)
    });
    let answered = Arc::clone(&received);
    let answer = service_fn(move |request: Request<Incoming>| {
        let mut request = DrainedBody::wrap(request).map(Upload::new).map(Body::new);
        let chunk = match request.version() {
            Version::HTTP_2 => windows.frame as usize,
            _ => HTTP1_BUFFER_BYTES,
        };
        request.extensions_mut().insert(Peer(peer));
        request.extensions_mut().insert(LargestChunk(chunk));
        if is_own {
            request.extensions_mut().insert(OwnUser);
        }
        if is_encrypted {
            request.extensions_mut().insert(Encrypted);
        }
        let answered = Arc::clone(&answered);
        let response = grpc_web::route(router.clone(), request);
        let response = response.map_ok(|response| response.map(Answer::new));
        response.inspect(move |_| answered.bytes.store(0, Ordering::Relaxed))
    });
    let builder = builder(windows, &service);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), answer));
    let (stop, too_many) = (pin!(stopped.changed()), pin!(received.too_many.notified()));
    let served = async {
        tokio::select! {
            ended = connection.as_mut() => ended,
            _ = select(stop, too_many) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    if let Some(Err(error)) = unless_stalled(service.places, served).await {
        tracing::debug!(%peer, %error, "connection failed");
    }
}

/// A connection as plain text, or inside TLS.
type Stream = Either<TcpStream, BufReader<TlsStream<TcpStream>>>;

/// Waits for the first bytes of a connection, completes a handshake, and returns the routes that the client may use.
async fn open(service: &Service, stream: TcpStream, peer: SocketAddr) -> Option<(Stream, Router)> {
    let router = service.router.clone();
    match (first_bytes(&stream).await?, &service.tls) {
        (FirstBytes::Tls, Some(tls)) => Some((Either::Right(tls.accept(stream).await?), router)),
        (FirstBytes::Tls, None) => {
            tracing::debug!(%peer, "the client speaks TLS, which --tls-cert would enable");
            None
        }
        (FirstBytes::Plain, Some(tls)) if !tls.allows_plain(peer.ip()) => {
            Some((Either::Left(stream), Router::new().fallback(refuse_plain)))
        }
        (FirstBytes::Plain, _) => Some((Either::Left(stream), router)),
    }
}

/// Answers a client that speaks plain text where TLS is required.
async fn refuse_plain(request: Request<Body>) -> Response {
    let message = "this port speaks TLS: use https://";
    let error = ApiError::from(PortError::new(ErrorClass::Invalid, "tls_required", message));
    error.answer(request.headers())
}

enum FirstBytes {
    Plain,
    Tls,
}

/// Waits until the client has sent enough to tell TLS, HTTP/1 and HTTP/2 from each other; `None` when it does not in
/// time. The server library has no time limit for this.
async fn first_bytes(stream: &TcpStream) -> Option<FirstBytes> {
    let spoken = async {
        let mut start = [0; HTTP2_PREFACE.len()];
        loop {
            let length = stream.peek(&mut start).await.unwrap_or(0);
            let said = start.get(..length).unwrap_or_default();
            if said.first()? == &HANDSHAKE {
                return Some(FirstBytes::Tls);
            }
            if length == start.len() || !HTTP2_PREFACE.starts_with(said) {
                return Some(FirstBytes::Plain);
            }
            tokio::time::sleep(Duration::from_millis(FIRST_BYTES_PAUSE_MS)).await;
        }
    };
    let limit = Duration::from_millis(FIRST_BYTES_TIMEOUT_MS);
    tokio::time::timeout(limit, spoken).await.ok()?
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A listener for a router without routes, and a connection to it, on a paused clock.
    async fn connected() -> (watch::Sender<()>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (stop, stopped) = watch::channel(());
        let service = Service {
            router: Router::new(),
            tls: None,
            clients: ClientKind::Query,
            places: fixed_places(),
        };
        tokio::spawn(accept("test", listener, service, stopped));
        (stop, TcpStream::connect(addr).await.unwrap())
    }

    /// SDKs export every few seconds on one connection. Closing it while idle makes the next export fail.
    #[tokio::test(start_paused = true)]
    async fn idle_connections_stay_open_between_exports() {
        let (_stop, mut stream) = connected().await;
        let mut answer = [0; 1_024];
        for _ in 0..3 {
            stream
                .write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
                .await
                .unwrap();
            let length = stream.read(&mut answer).await.unwrap();
            assert!(answer[..length].starts_with(b"HTTP/1.1 404"));
            tokio::time::sleep(Duration::from_secs(75)).await;
        }
    }

    #[tokio::test]
    async fn a_connection_with_small_buffers_ends_after_answering_a_large_request() {
        let echo = async |body: bytes::Bytes| {
            // An export waits for the journal.
            tokio::task::yield_now().await;
            format!("<{}>", body.len())
        };
        let service = Service {
            router: Router::new().fallback(echo),
            tls: None,
            clients: ClientKind::Exporter,
            places: fixed_places(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap());
        let mut stream = stream.await.unwrap();
        let (_stop, stopped) = watch::channel(());
        let accepted = listener.accept().await.unwrap();
        tokio::spawn(serve_connection(service, &SMALL, accepted, stopped));
        for bytes in [10_000, 10_000, 10_000, 300_000] {
            let body = "x".repeat(bytes);
            let request =
                format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n{body}");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut answer = String::new();
            while !answer.ends_with(&format!("<{bytes}>")) {
                answer.push(stream.read_u8().await.unwrap().into());
            }
            let says_close = answer.contains("connection: close");
            assert_eq!(says_close, bytes > SMALL_REQUEST_BYTES, "{answer}");
        }
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }

    /// A client on another machine gets an answer that says what to do.
    #[tokio::test]
    async fn plain_text_is_refused_to_other_machines_where_tls_is_required() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(["a".to_owned()]).unwrap();
        let certificate = certificate.self_signed(&key).unwrap().pem();
        let key = key.serialize_pem();
        for (client, is_optional, status) in [
            ("10.0.0.9:7", false, "400"),
            ("10.0.0.9:7", true, "404"),
            ("127.0.0.1:7", false, "404"),
            ("[::ffff:127.0.0.1]:7", false, "404"),
        ] {
            let tls = ServerTls::new(certificate.as_bytes(), key.as_bytes(), is_optional);
            let service = Service {
                router: Router::new(),
                tls: Some(Arc::new(tls.unwrap())),
                clients: ClientKind::Query,
                places: fixed_places(),
            };
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let stream = TcpStream::connect(listener.local_addr().unwrap());
            let mut stream = stream.await.unwrap();
            let accepted = listener.accept().await.unwrap().0;
            let (_stop, stopped) = watch::channel(());
            let from = client.parse().unwrap();
            tokio::spawn(serve_connection(service, &WIDE, (accepted, from), stopped));
            let request = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
            stream.write_all(request).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {status}")),
                "{answer}"
            );
            assert_eq!(answer.contains("use https://"), status == "400");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_without_data_are_closed() {
        for said in [&b""[..], b"PRI * HT"] {
            let (_stop, mut stream) = connected().await;
            stream.write_all(said).await.unwrap();
            let begun = tokio::time::Instant::now();
            // The server closes the connection, or resets it if it left bytes unread.
            assert_eq!(stream.read(&mut [0; 9]).await.unwrap_or(0), 0);
            assert!(begun.elapsed() < Duration::from_secs(11), "{said:?}");
        }
    }
}
