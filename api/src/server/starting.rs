//! Serves the port of the native API while the node starts. A start can last as long as a majority of the cluster is
//! away, and clients must get a response meanwhile.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use spandrel_model::error::PortError;
use spandrel_model::ports::ClientKind;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::limits::DEFAULT_RETRY_MS;
use crate::server::connection::{Service, accept_until_stopped, fixed_places};
use crate::server::error::ApiError;
use crate::server::tls::ServerTls;

/// A human-readable text about what the node waits for.
type Reason = Arc<dyn Fn() -> String + Send + Sync>;

/// Serves the port of the native API until `started` completes, and returns its output. `/healthz` reports that the
/// process runs, `/ready` why it is not ready, and every other path that the node is unavailable. Afterwards the
/// listener is free for [`serve`](crate::serve).
pub async fn serve_until_started<T>(
    http: &TcpListener,
    tls: Option<Arc<ServerTls>>,
    reason: Reason,
    started: impl Future<Output = T>,
) -> T {
    let router = Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/ready", get(ready))
        .fallback(unavailable)
        .with_state(reason);
    let (stop, stopped) = watch::channel(());
    let starting = async {
        let started = started.await;
        drop(stop);
        started
    };
    let service = Service {
        router,
        tls,
        clients: ClientKind::Query,
        places: fixed_places(),
    };
    let answering = accept_until_stopped("http", http, service, stopped);
    let (started, mut connections) = tokio::join!(starting, answering);
    // Each connection ends after its current response. The node need not wait for that.
    connections.detach_all();
    started
}

async fn ready(State(reason): State<Reason>) -> Response {
    let text = format!("not ready: {}\n", reason());
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn unavailable(State(reason): State<Reason>, request: Request) -> Response {
    let error = ApiError::from(PortError::unavailable(
        "starting",
        reason(),
        DEFAULT_RETRY_MS,
    ));
    error.answer(request.headers())
}
