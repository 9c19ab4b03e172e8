//! The settings with which a node starts.

use std::net::SocketAddr;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use spandrel_api::{CorsOrigin, PublicPath};
use spandrel_model::amount::{format_period, format_size};
use spandrel_model::tenancy::AccessSetting;

use super::NodeSettings;
use crate::host_port::HostPort;

/// The checked settings of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeStartOptions {
    /// Web interface, native API, gRPC and metrics.
    pub http_addr: SocketAddr,
    /// OTLP by gRPC.
    pub otlp_grpc_addr: SocketAddr,
    /// OTLP by HTTP.
    pub otlp_http_addr: SocketAddr,
    /// Between nodes.
    pub link_addr: SocketAddr,
    /// The link address as other nodes reach it.
    pub advertise_addr: HostPort,
    /// Directory with the TLS files for links between nodes; `None` for links without TLS.
    pub link_tls_dir: Option<PathBuf>,
    /// File with the secret that lets nodes join; `None` if only join tokens do.
    pub join_secret_file: Option<PathBuf>,
    /// Certificate for clients; `None` without TLS.
    pub tls_cert: Option<PathBuf>,
    /// Its private key; given exactly if the certificate is.
    pub tls_key: Option<PathBuf>,
    /// Whether clients on other machines may speak plain text all the same.
    pub tls_optional: bool,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Limit on anonymous memory in bytes.
    pub memory_bytes: u64,
    /// The most cores that the node plans with; `None` for all.
    pub cores: Option<NonZero<u16>>,
    /// Copies of each span in a new cluster.
    pub replication: u8,
    /// Shards of a new cluster.
    pub shards: u16,
    /// Policy file of a new cluster.
    pub policy: Option<PathBuf>,
    /// Keep every trace in a new cluster.
    pub keep_all: bool,
    /// Retention of a new cluster in seconds.
    pub retention_seconds: u64,
    /// The zone of this node; may be empty.
    pub zone: String,
    /// Which requests need a token in a new cluster.
    pub access: AccessSetting,
    /// Whether to refuse requests without a tenant.
    pub require_tenant: bool,
    /// Limit on the size of an OTLP request in bytes, compressed and decompressed.
    pub max_request_bytes: u64,
    /// Origins of web pages that may send traces.
    pub cors_origins: Vec<CorsOrigin>,
    /// Host names that the native API accepts; empty for any.
    pub http_names: Vec<String>,
    /// The path under which a proxy shows the native API.
    pub http_path: Option<PublicPath>,
    /// Send demonstration traffic.
    pub demo: bool,
    /// Milliseconds for which the journal keeps dropped traces.
    pub journal_recovery_window_ms: u64,
    /// Size of the journal in bytes above which the recovery window shrinks.
    pub journal_max_bytes: u64,
    /// Free disk space in bytes below which exports are refused; `None` for a value that depends on the size of the
    /// disk.
    pub disk_reserve_bytes: Option<u64>,
    /// Names of the cluster settings that were given explicitly. For an existing data directory the cluster's own
    /// values apply, and the node warns about these.
    pub given_seeds: Vec<&'static str>,
}

impl NodeStartOptions {
    /// The settings in the form of a file. Reading that file gives the same settings.
    #[must_use]
    pub fn as_settings(&self) -> NodeSettings {
        NodeSettings {
            http_addr: Some(self.http_addr),
            otlp_grpc_addr: Some(self.otlp_grpc_addr),
            otlp_http_addr: Some(self.otlp_http_addr),
            link_addr: Some(self.link_addr),
            advertise_addr: Some(self.advertise_addr.to_string()),
            link_tls_dir: self.link_tls_dir.clone(),
            join_secret_file: self.join_secret_file.clone(),
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
            tls_optional: Some(self.tls_optional),
            data_dir: Some(self.data_dir.clone()),
            memory: Some(format_size(self.memory_bytes)),
            cores: self.cores,
            replication: Some(self.replication),
            shards: Some(self.shards),
            policy: self.policy.clone(),
            keep_all: Some(self.keep_all),
            retention: Some(format_period(Duration::from_secs(self.retention_seconds))),
            zone: Some(self.zone.clone()),
            access: Some(self.access),
            require_tenant: Some(self.require_tenant),
            max_request_size: Some(format_size(self.max_request_bytes)),
            cors_origin: self.cors_origins.iter().map(ToString::to_string).collect(),
            http_name: self.http_names.clone(),
            http_path: self.http_path.as_ref().map(ToString::to_string),
            demo: Some(self.demo),
            journal_recovery_window: Some(format_period(Duration::from_millis(
                self.journal_recovery_window_ms,
            ))),
            journal_max_bytes: Some(format_size(self.journal_max_bytes)),
            disk_reserve: self.disk_reserve_bytes.map(format_size),
        }
    }
}
