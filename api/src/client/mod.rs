//! A typed client of one node: queries by gRPC, administration by HTTP, raw export by OTLP/gRPC, all over one HTTP/2
//! connection that reconnects by itself. Through a proxy that speaks only HTTP/1.1 it uses that, with gRPC-Web. A client
//! serves one address: exports need a second client for the OTLP/gRPC port.

mod access;
mod admin;
mod ask;
mod cluster;
mod cold;
mod connection;
mod doctor;
mod dry_run;
mod error;
mod export;
mod flow;
mod http1;
mod options;
mod query;
mod raw_codec;
mod series;
mod services;
mod tenants;
mod transport;

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

use crate::limits::{
    CONNECTION_WINDOW_BYTES, LEAST_CLIENT_MARGIN_MS, MAX_QUERY_TIMEOUT_MS, STREAM_WINDOW_BYTES,
};

use error::innermost;
use transport::Transport;

pub use crate::operations::CostParameters;
pub use doctor::DoctorParameters;
pub use error::ClientError;
pub use export::ExportReply;
pub use flow::FlowParameters;
pub use options::{
    ClientOptions, Credentials, MapParameters, NamesParameters, SearchOptions, SearchParameters,
    SeriesParameters, StatisticsParameters, address_flag,
};
pub use query::{OpenTrace, TraceReply, is_complete_up_to_cursor, keep_slowest};

/// The metadata key of the tenant.
const TENANT_KEY: &str = "x-scope-orgid";
/// The metadata key of the token.
const TOKEN_KEY: &str = "x-spandrel-token";
/// The client's name in `User-Agent`.
const AGENT: &str = concat!("spandrel/", env!("CARGO_PKG_VERSION"));

/// A connection to a node. Cheap to clone; clones share the connection.
#[derive(Clone)]
pub struct Client {
    transport: Transport,
    addr: String,
    tenant: Option<tonic::metadata::AsciiMetadataValue>,
    token: Option<tonic::metadata::AsciiMetadataValue>,
    timeout: Duration,
}

impl std::fmt::Debug for Client {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("addr", &self.addr)
            .field("tenant", &self.tenant)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Connects. All calls share the connection, which is opened again when it breaks.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for an address or a tenant that cannot be sent; [`ClientError::Connect`] when no server
    /// answers at the address within the time limit.
    pub async fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        Self::open(options, Credentials::default()).await
    }

    /// Connects with a token, or to a node whose certificate comes from an authority that the system does not know.
    ///
    /// # Errors
    /// As [`Self::connect`], and for a token that cannot be sent.
    pub async fn connect_with(
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        Self::open(options, credentials).await
    }

    /// Boxed: otherwise each crate that connects compiles the whole of hyper's client.
    fn open(
        options: ClientOptions,
        credentials: Credentials,
    ) -> BoxFuture<'static, Result<Self, ClientError>> {
        async move {
            let invalid = |field, value: &str, message: String| ClientError::Invalid {
                field,
                value: value.to_owned(),
                message,
            };
            let given = options.addr.trim();
            let addr = if given.contains("://") {
                given.to_owned()
            } else if given.starts_with(':') {
                format!("http://127.0.0.1{given}")
            } else {
                format!("http://{given}")
            };
            let tenant = match &options.tenant {
                None => None,
                Some(name) => Some(
                    name.parse::<spandrel_model::ids::TenantId>()
                        .map_err(|error| error.to_string())
                        .and_then(|_| name.parse().map_err(|_| "not a header value".to_owned()))
                        .map_err(|message| invalid("tenant", name, message))?,
                ),
            };
            let token = credentials.token.as_deref().map(|token| {
                let value: Result<tonic::metadata::AsciiMetadataValue, _> = token.parse();
                // The token itself must not appear in a message.
                value.map_err(|_| invalid("token", "...", "not a header value".to_owned()))
            });
            let token = token.transpose()?;
            let timeout = Duration::from_millis(options.timeout_ms.max(1));
            let mut endpoint = Endpoint::from_shared(addr.clone())
                .map_err(|error| invalid("addr", &options.addr, error.to_string()))?;
            if addr.starts_with("https://") {
                let tls = ClientTlsConfig::new();
                let tls = match &credentials.authority {
                    Some(pem) => tls.ca_certificate(Certificate::from_pem(pem)),
                    None => tls.with_native_roots(),
                };
                endpoint = endpoint
                    .tls_config(tls)
                    .map_err(|error| invalid("addr", &options.addr, innermost(&error)))?;
            }
            let endpoint = endpoint
                .user_agent(AGENT)
                .map_err(|error| invalid("addr", &options.addr, error.to_string()))?
                .connect_timeout(timeout)
                .tcp_nodelay(true)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
            let transport = Transport::open(&endpoint, credentials.authority.as_deref(), timeout)
                .await
                .map_err(|error| ClientError::connect(&addr, &*error))?;
            Ok(Self {
                transport,
                addr,
                tenant,
                token,
                timeout,
            })
        }
        .boxed()
    }

    /// The address in the form that the client uses.
    #[must_use]
    pub fn addr(&self) -> &str {
        &self.addr
    }

    fn timeout_ms(&self) -> u64 {
        u64::try_from(self.timeout.as_millis()).unwrap_or(u64::MAX)
    }

    /// The time limit that a node gets: shorter than the client's own, so that a partial result still arrives.
    fn query_timeout_ms(&self) -> u64 {
        let own = self.timeout_ms();
        let margin = (own / 10).max((own / 2).min(LEAST_CLIENT_MARGIN_MS));
        (own - margin).clamp(1, MAX_QUERY_TIMEOUT_MS)
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(self.timeout);
        if let Some(tenant) = &self.tenant {
            request.metadata_mut().insert(TENANT_KEY, tenant.clone());
        }
        if let Some(token) = &self.token {
            request.metadata_mut().insert(TOKEN_KEY, token.clone());
        }
        request
    }

    async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        tokio::time::timeout(self.timeout, call)
            .await
            .unwrap_or_else(|_| {
                Err(ClientError::Timeout {
                    addr: self.addr.clone(),
                    timeout_ms: self.timeout_ms(),
                })
            })
    }

    fn failure(&self, status: &tonic::Status) -> ClientError {
        ClientError::from_status(&self.addr, self.timeout_ms(), status)
    }

    fn protocol(&self, error: &dyn std::fmt::Display) -> ClientError {
        ClientError::Protocol {
            addr: self.addr.clone(),
            message: error.to_string(),
        }
    }
}
