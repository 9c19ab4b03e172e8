//! A served fake, and requests to it.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use spandrel_api::{Listeners, Ports, ServeOptions, serve};
use spandrel_model::ids::TenantId;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::support::fake_cold::FakeCold;
use crate::support::fake_dry_runs::FakeDryRuns;
use crate::support::http_client::{Answer, send};
use crate::support::{Fake, bind};

/// A served fake.
pub struct Node {
    pub fake: Arc<Fake>,
    pub cold: Arc<FakeCold>,
    pub dry_runs: Arc<FakeDryRuns>,
    pub http: SocketAddr,
    pub otlp_grpc: SocketAddr,
    pub otlp_http: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    served: Option<JoinHandle<()>>,
}

impl Node {
    pub async fn start(fake: Fake) -> Self {
        Self::start_on(bind().await, fake).await
    }

    /// Starts a node on an existing listener for the native API.
    pub async fn start_on(http: TcpListener, fake: Fake) -> Self {
        Self::start_with(http, fake, ServeOptions::default()).await
    }

    pub async fn start_with(http: TcpListener, fake: Fake, options: ServeOptions) -> Self {
        let listeners = Listeners {
            http,
            otlp_grpc: bind().await,
            otlp_http: bind().await,
        };
        let (fake, cold) = (Arc::new(fake), Arc::new(FakeCold::default()));
        let dry_runs = Arc::new(FakeDryRuns::default());
        let ports = Ports {
            ingest: fake.clone(),
            query: fake.clone(),
            admin: fake.clone(),
            access: fake.access.clone(),
            tenants: fake.access.clone(),
            cold: cold.clone(),
            dry_runs: dry_runs.clone(),
            metrics: Arc::new(|| "spandrel_test 1\n".to_owned()),
        };
        let address = |listener: &TcpListener| listener.local_addr().unwrap();
        let (http, otlp_grpc, otlp_http) = (
            address(&listeners.http),
            address(&listeners.otlp_grpc),
            address(&listeners.otlp_http),
        );
        let (stop, stopped) = oneshot::channel::<()>();
        let served = tokio::spawn(async move {
            let shutdown = async { stopped.await.unwrap_or_default() };
            serve(listeners, ports, options, Box::pin(shutdown))
                .await
                .unwrap();
        });
        Self {
            fake,
            cold,
            dry_runs,
            http,
            otlp_grpc,
            otlp_http,
            stop: Some(stop),
            served: Some(served),
        }
    }

    /// Begins the shutdown. The handle completes when all requests are served.
    pub fn stop(&mut self) -> JoinHandle<()> {
        drop(self.stop.take());
        self.served.take().unwrap()
    }

    pub async fn get(&self, path: &str) -> Answer {
        send(Request::get(format!("http://{}{path}", self.http)), "")
            .await
            .unwrap()
    }

    pub async fn post(&self, path: &str, body: &str) -> Answer {
        let request = Request::post(format!("http://{}{path}", self.http))
            .header("content-type", "application/json");
        send(request, body.to_owned()).await.unwrap()
    }

    pub async fn export(&self, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
        let mut request = Request::post(format!("http://{}/v1/traces", self.otlp_http));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        send(request, body).await.unwrap()
    }

    pub fn exported(&self) -> Vec<(TenantId, Bytes)> {
        self.fake.exports.lock().clone()
    }
}
