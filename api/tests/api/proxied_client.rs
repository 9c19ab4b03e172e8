//! The client behind a proxy that speaks HTTP/1.1 to the node, and so drops the trailers of gRPC. Through such a proxy
//! every call failed with `h2 protocol error`.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use spandrel_api::client::{
    Client, ClientError, ClientOptions, Credentials, NamesParameters, SearchParameters,
};
use spandrel_model::tenancy::AccessMode;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_util::either::Either;

use crate::support::{BROKEN, Fake, GONE, KEPT, Node, bind, piece, send};

/// The protocol that the proxy speaks to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Front {
    Plain,
    Tls,
    TlsWithHttp2,
}

/// Serves a port of a node under a path.
struct Proxy {
    url: String,
    authority: String,
    /// Tokens in requests outside of the path.
    strayed: Arc<Mutex<Vec<String>>>,
}

#[derive(Clone)]
struct Forwarder {
    node: SocketAddr,
    prefix: &'static str,
    strayed: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    async fn start(front: Front, prefix: &'static str, node: SocketAddr) -> Self {
        let listener = bind().await;
        let scheme = if front == Front::Plain {
            "http"
        } else {
            "https"
        };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (tls, authority) = acceptor(front);
        let strayed = Arc::default();
        let forwarder = Forwarder {
            node,
            prefix,
            strayed: Arc::clone(&strayed),
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(front, tls.clone(), stream, forwarder.clone()));
            }
        });
        Self {
            url,
            authority,
            strayed,
        }
    }

    async fn client(&self, path: &str, token: Option<&str>) -> Client {
        let options = ClientOptions {
            addr: format!("{}{path}", self.url),
            ..ClientOptions::default()
        };
        let mut credentials = Credentials::default();
        credentials.authority = Some(self.authority.clone().into_bytes());
        credentials.token = token.map(str::to_owned);
        Client::connect_with(options, credentials).await.unwrap()
    }
}

fn acceptor(front: Front) -> (TlsAcceptor, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = made.signing_key.serialize_der().try_into().unwrap();
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = match front {
        Front::TlsWithHttp2 => vec![b"h2".to_vec()],
        Front::Plain | Front::Tls => vec![b"http/1.1".to_vec()],
    };
    (Arc::new(config).into(), made.cert.pem())
}

async fn serve(front: Front, tls: TlsAcceptor, stream: TcpStream, forwarder: Forwarder) {
    let mut stream = match front {
        Front::Plain => Either::Left(stream),
        _ => match tls.accept(stream).await {
            Ok(stream) => Either::Right(stream),
            Err(_) => return,
        },
    };
    let service = service_fn(move |request| forwarder.clone().forward(request));
    if front == Front::TlsWithHttp2 {
        let server = http2::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection(TokioIo::new(stream), service).await;
        return;
    }
    let served = http1::Builder::new().serve_connection(TokioIo::new(&mut stream), service);
    if served.without_shutdown().await.is_err() {
        // As nginx answers the first bytes of HTTP/2.
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        let _ = stream.shutdown().await;
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    }
}

impl Forwarder {
    async fn forward(self, from: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let own = |status| {
            let page = Full::from("<html>the proxy's own page</html>");
            Ok(Response::builder().status(status).body(page).unwrap())
        };
        let (head, body) = from.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let target = head.uri.path_and_query().unwrap().as_str();
        let Some(path) = target.strip_prefix(self.prefix) else {
            let token = head.headers.get("x-spandrel-token");
            let token = token.map(|token| token.to_str().unwrap().to_owned());
            self.strayed.lock().extend(token);
            return own(StatusCode::NOT_FOUND);
        };
        let mut request = Request::builder()
            .method(head.method)
            .uri(format!("http://{}{path}", self.node));
        *request.headers_mut().unwrap() = head.headers;
        let Some(answer) = send(request, body).await.ok() else {
            return own(StatusCode::BAD_GATEWAY);
        };
        let mut response = Response::new(Full::new(answer.body));
        *response.status_mut() = answer.status;
        *response.headers_mut() = answer.headers;
        response.headers_mut().remove("transfer-encoding");
        Ok(response)
    }
}

#[tokio::test]
async fn every_kind_of_call_passes_a_proxy() {
    let node = Node::start(Fake::default()).await;
    let direct = crate::client::client(&node).await;
    for front in [Front::Plain, Front::Tls, Front::TlsWithHttp2] {
        for (prefix, path) in [("", ""), ("/traces", "/traces"), ("/a/b", "/a/b/")] {
            let proxy = Proxy::start(front, prefix, node.http).await;
            let client = proxy.client(path, None).await;
            let trace = client.trace(KEPT).await.unwrap();
            assert_eq!(trace, direct.trace(KEPT).await.unwrap(), "{front:?}");
            let found = client.search(&SearchParameters::default()).await.unwrap();
            assert_eq!(found.traces.len(), 1);
            let names = client.services(&NamesParameters::default()).await.unwrap();
            assert_eq!(names.services, ["a name"]);
            assert_eq!(client.status().await.unwrap().node, "7");
            client.create_tenant("team").await.unwrap();
            // One error comes before the first message, the other after it.
            for id in [GONE, BROKEN] {
                let error = client.trace(id).await.unwrap_err();
                assert_eq!(error, direct.trace(id).await.unwrap_err(), "{front:?}");
            }

            let before = node.exported().len();
            let proxy = Proxy::start(front, prefix, node.otlp_grpc).await;
            let exporter = proxy.client(path, None).await;
            exporter.export(piece("span")).await.unwrap();
            assert_eq!(node.exported().len(), before + 1);
        }
    }
}

#[tokio::test]
async fn grpc_web_needs_the_same_rights_and_is_refused_to_other_sites() {
    let node = crate::access::node(AccessMode::Always).await;
    let proxy = Proxy::start(Front::Plain, "/traces", node.http).await;
    for (token, code) in [(None, "token_required"), (Some("ingest-shop"), "refused")] {
        let refused = proxy.client("/traces", token).await.trace(KEPT).await;
        assert_eq!(refused.unwrap_err().refusal().unwrap().code, code);
    }
    let reader = proxy.client("/traces", Some("read-all")).await;
    reader.trace(KEPT).await.unwrap();
    assert!(proxy.strayed.lock().is_empty());

    let url = format!("http://{}/spandrel.v1.QueryService/PromoteTrace", node.http);
    let request = Request::post(url)
        .header("content-type", "application/grpc-web+proto")
        .header("x-spandrel-token", "read-all")
        .header("sec-fetch-site", "cross-site");
    let answer = send(request, vec![0; 5]).await.unwrap();
    assert_eq!(answer.header("grpc-status"), "7", "permission denied");
}

#[tokio::test]
async fn answers_of_the_proxy_itself_come_with_advice() {
    let mut node = Node::start(Fake::default()).await;
    let proxy = Proxy::start(Front::Plain, "/traces", node.http).await;
    let errors = async |client: Client| {
        let query = client.trace(KEPT).await.unwrap_err();
        [query, client.status().await.unwrap_err()]
    };
    for error in errors(proxy.client("/other", None).await).await {
        let text = error.to_string();
        assert!(text.contains("404") && text.contains("path"), "{text}");
    }
    node.stop().await.unwrap();
    for error in errors(proxy.client("/traces", None).await).await {
        assert!(matches!(error, ClientError::Connect { .. }), "{error:?}");
        assert!(error.to_string().contains("502"), "{error}");
    }
}

/// Addresses are copied from the browser, or from the settings of an exporter.
#[tokio::test]
async fn without_a_proxy_the_path_of_an_address_is_ignored() {
    let node = Node::start(Fake::default()).await;
    let connect = async |addr: String| {
        let options = ClientOptions {
            addr,
            ..ClientOptions::default()
        };
        Client::connect(options).await.unwrap()
    };
    let client = connect(format!("http://{}/trace/{KEPT}?a=b", node.http)).await;
    client.trace(KEPT).await.unwrap();
    client.status().await.unwrap();
    let exporter = connect(format!("http://{}/v1/traces", node.otlp_http)).await;
    exporter.export(piece("span")).await.unwrap();
}
