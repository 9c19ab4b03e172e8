//! Puts the protocols and the server together, and serves the listeners until shutdown.

use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use spandrel_model::ports::{ClientKind, Connections};
use spandrel_model::tenancy::Right;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic_health::ServingStatus;

use crate::limits::DEFAULT_MAX_REQUEST_BYTES;
use crate::mcp;
use crate::native::{Addresses, Native};
use crate::operations::Backend;
use crate::otlp::{CorsOrigin, Exports};
use crate::server::access::{Guard, Routes};
use crate::server::connection::{Service, accept, fixed_places};
use crate::server::cross_site::{mark_foreign_names, refuse_cross_site};
use crate::server::ports::Ports;
use crate::server::public_path::{InvalidPath, PublicPath};
use crate::server::tls::ServerTls;
use crate::wire::grpc::{EXPORT_SERVICE, QUERY_SERVICE};
use crate::wire::proto;
use crate::{grpc, jaeger, native, otlp, tempo};

/// The sockets. The caller binds them, because it can name the flag of a port that is in use.
#[derive(Debug)]
pub struct Listeners {
    /// The native API, by HTTP/1.1 and h2c, with gRPC.
    pub http: TcpListener,
    /// OTLP, usually by gRPC.
    pub otlp_grpc: TcpListener,
    /// OTLP, usually by HTTP.
    pub otlp_http: TcpListener,
}

/// Limits and access rules of the listeners.
#[derive(Debug, Clone)]
pub struct ServeOptions {
    /// Limit on the size of an export request in bytes, compressed and decompressed.
    pub max_request_bytes: usize,
    /// Origins of web pages that may export to the port of OTLP/HTTP.
    pub cors_origins: Vec<CorsOrigin>,
    /// Host names accepted by the native API, in lower case. If empty, only names that look like DNS rebinding are
    /// refused.
    pub http_names: Vec<String>,
    /// The path under which a proxy shows the native API. The routes are served with and without it.
    pub http_path: Option<PublicPath>,
    /// The certificate of the listeners; `None` for plain text alone.
    pub tls: Option<Arc<ServerTls>>,
    /// Admits the connections of all listeners.
    pub connections: Arc<dyn Connections>,
}

impl Default for ServeOptions {
    fn default() -> Self {
        Self {
            max_request_bytes: DEFAULT_MAX_REQUEST_BYTES,
            cors_origins: Vec::new(),
            http_names: Vec::new(),
            http_path: None,
            tls: None,
            connections: fixed_places(),
        }
    }
}

/// Serving could not begin.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// A listener has no address.
    #[error("the address of a listener is unknown: {0}")]
    Address(#[from] std::io::Error),
    /// The embedded protobuf descriptors are invalid.
    #[error("grpc reflection cannot be set up: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// Serves until `shutdown` completes. Then it accepts no new connections and requests, lets open requests finish within
/// [`DRAIN_MS`](crate::limits::DRAIN_MS), and returns.
///
/// The future is boxed: otherwise every crate that awaits it compiles the servers again.
///
/// # Errors
/// [`ServeError`] if serving could not start.
pub fn serve(
    listeners: Listeners,
    ports: Ports,
    options: ServeOptions,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    async move {
        let http_address = listeners.http.local_addr()?;
        let addresses = Addresses {
            otlp_grpc: listeners.otlp_grpc.local_addr()?,
            otlp_http: listeners.otlp_http.local_addr()?,
        };
        let ports = Arc::new(ports);
        let http = queries(&ports, addresses, options.http_path.clone()).await?;
        let http = mark_foreign_names(http, &options.http_names);
        let http = refuse_cross_site(http, http_address, options.http_names.clone());
        let http = native::observed(http);
        let http = match options.http_path {
            Some(path) => path.serve_below(http),
            None => http,
        };
        let exports = Exports {
            ingest: Arc::clone(&ports.ingest),
            query: Arc::clone(&ports.query),
            max_request_bytes: options.max_request_bytes,
        };
        let otlp = exporters(&ports, exports, options.cors_origins).await?;
        let otlp = mark_foreign_names(otlp, &options.http_names);

        let (stop, stopped) = watch::channel(());
        let accept = |name, listener, router, clients| {
            let service = Service {
                router,
                tls: options.tls.clone(),
                clients,
                places: Arc::clone(&options.connections),
            };
            accept(name, listener, service, stopped.clone())
        };
        let serving = async {
            tokio::join!(
                accept("http", listeners.http, http, ClientKind::Query),
                accept(
                    "otlp_grpc",
                    listeners.otlp_grpc,
                    otlp.clone(),
                    ClientKind::Exporter
                ),
                accept("otlp_http", listeners.otlp_http, otlp, ClientKind::Exporter),
            )
        };
        let stopping = async {
            shutdown.await;
            tracing::info!("accepting no new requests, waiting for open ones");
            drop(stop);
        };
        tokio::join!(serving, stopping);
        Ok(())
    }
    .boxed()
}

/// The paths of the native API's port, with the right that each needs. Beside these, only gRPC's health and reflection are
/// served, to everyone.
#[must_use]
pub fn native_rights() -> Vec<(&'static str, Right)> {
    let others = tempo::routes().merge(jaeger::sampling::routes());
    [
        native::routes().rights(),
        others.rights(),
        grpc::routes().rights(),
        mcp::routes().rights(),
        jaeger::routes().rights(),
    ]
    .concat()
}

/// As [`native_rights`], for both OTLP ports.
#[must_use]
pub fn otlp_rights() -> Vec<(&'static str, Right)> {
    let exports = otlp::http_routes().merge(otlp::grpc_routes());
    [exports.rights(), jaeger::sampling::routes().rights()].concat()
}

/// Reads the setting of a node. The node serves its routes with and without the path, so the two must not overlap.
impl FromStr for PublicPath {
    type Err = InvalidPath;

    fn from_str(text: &str) -> Result<Self, InvalidPath> {
        let path = Self::checked(text).ok_or(InvalidPath {
            rule: "a short path of letters, digits and `-._~:@`, such as /traces",
        })?;
        let first = path.prefix().split('/').nth(1);
        let routes = native_rights();
        if routes.iter().any(|(own, _)| own.split('/').nth(1) == first) {
            return Err(InvalidPath {
                rule: "a path that does not begin like one of the node's own (/trace, /api, /v1 and others), such as /traces",
            });
        }
        Ok(path)
    }
}

fn guard(ports: &Ports) -> Guard {
    Guard {
        access: Arc::clone(&ports.access),
        refuse: |headers, error| error.answer(headers),
    }
}

/// The routes of the native API.
async fn queries(
    ports: &Arc<Ports>,
    addresses: Addresses,
    http_path: Option<PublicPath>,
) -> Result<Router, ServeError> {
    let guard = guard(ports);
    let backend = Backend::new(Arc::clone(ports));
    let native = Native {
        ports: Arc::clone(ports),
        addresses,
        http_path,
        backend: backend.clone(),
    };
    let http = native::routes()
        .into_router(&guard)
        .with_state(native.clone());
    let over_backend = |routes: Routes<_>| routes.into_router(&guard).with_state(backend.clone());
    let http = http.merge(over_backend(mcp::routes()));
    let tempo = tempo::routes()
        .into_router(&guard)
        .with_state(Arc::clone(ports));
    let foreign = tempo.merge(jaeger::router(ports, backend.slots.clone(), &guard));
    let http = native::with_fallbacks(http.merge(foreign), native);
    let http = with_grpc(http, QUERY_SERVICE, proto::DESCRIPTORS).await?;
    Ok(http
        .merge(over_backend(grpc::routes()))
        .merge(jaeger::sampling::router(Arc::clone(ports), &guard)))
}

/// The routes of both OTLP ports. Each takes OTLP/gRPC and OTLP/HTTP, because programs often mix up the ports.
async fn exporters(
    ports: &Arc<Ports>,
    exports: Exports,
    cors_origins: Vec<CorsOrigin>,
) -> Result<Router, ServeError> {
    let guard = guard(ports);
    let http = otlp::http_router(exports.clone(), Arc::clone(&ports.access), cors_origins);
    let both = http.merge(otlp::grpc_router(exports, &guard));
    let otlp = with_grpc(both, EXPORT_SERVICE, opentelemetry_proto::DESCRIPTORS).await?;
    Ok(otlp.merge(jaeger::sampling::router(Arc::clone(ports), &guard)))
}

/// Adds gRPC's health and reflection services for one service to the other routes.
async fn with_grpc(
    router: Router,
    service: &'static str,
    descriptors: &'static [u8],
) -> Result<Router, ServeError> {
    let (reporter, health) = tonic_health::server::health_reporter();
    reporter
        .set_service_status(service, ServingStatus::Serving)
        .await;
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(descriptors)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .with_service_name(service)
            .with_service_name("grpc.health.v1.Health")
    };
    Ok(router
        .route_service("/grpc.health.v1.Health/{rpc}", health)
        .route_service(
            "/grpc.reflection.v1.ServerReflection/{rpc}",
            reflection().build_v1()?,
        )
        .route_service(
            "/grpc.reflection.v1alpha.ServerReflection/{rpc}",
            reflection().build_v1alpha()?,
        ))
}
