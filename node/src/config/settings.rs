//! The settings of a node as flags, environment and file give them.

use std::net::SocketAddr;
use std::num::NonZero;
use std::path::{Path, PathBuf};

use clap::builder::BoolishValueParser;
use serde::{Deserialize, Serialize};
use spandrel_model::tenancy::AccessSetting;
use spandrel_model::yaml::error_message;

use super::ConfigError;
use crate::host_port::{deserialize_listener, parse_listener};
use crate::text_file::read_yaml;
use crate::user_path::{self, user_path};

/// The settings as given; each may be absent. The command line (`--http-addr`), the environment (`SPANDREL_HTTP_ADDR`)
/// and the file (`http_addr:`) use the same names.
#[derive(Debug, Clone, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSettings {
    /// Listener for the web interface, queries, administration and metrics [default: 127.0.0.1:3200]
    #[arg(long, env = "SPANDREL_HTTP_ADDR", value_name = "ADDRESS", value_parser = parse_listener)]
    #[serde(deserialize_with = "deserialize_listener")]
    pub http_addr: Option<SocketAddr>,
    /// Listener for spans by OTLP/gRPC; it takes OTLP/HTTP too [default: 127.0.0.1:4317]
    #[arg(long, env = "SPANDREL_OTLP_GRPC_ADDR", value_name = "ADDRESS", value_parser = parse_listener)]
    #[serde(deserialize_with = "deserialize_listener")]
    pub otlp_grpc_addr: Option<SocketAddr>,
    /// Listener for spans by OTLP/HTTP; it takes OTLP/gRPC too [default: 127.0.0.1:4318]
    #[arg(long, env = "SPANDREL_OTLP_HTTP_ADDR", value_name = "ADDRESS", value_parser = parse_listener)]
    #[serde(deserialize_with = "deserialize_listener")]
    pub otlp_http_addr: Option<SocketAddr>,
    /// Listener for other nodes [default: 127.0.0.1:7200]
    #[arg(long, env = "SPANDREL_LINK_ADDR", value_name = "ADDRESS", value_parser = parse_listener)]
    #[serde(deserialize_with = "deserialize_listener")]
    pub link_addr: Option<SocketAddr>,
    /// The host:port at which other nodes reach this node; a name is resolved at each connection [default: the link
    /// address]
    #[arg(long, env = "SPANDREL_ADVERTISE_ADDR", value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Directory with ca.pem, node.pem and node.key that nodes must also show each other, as `spandrel cluster ca issue`
    /// writes them [default: none; links are encrypted anyway]
    #[arg(long, env = "SPANDREL_LINK_TLS_DIR", value_name = "DIRECTORY", value_parser = user_path())]
    #[serde(deserialize_with = "user_path::deserialize")]
    pub link_tls_dir: Option<PathBuf>,
    /// File with a secret of at least 32 characters that all nodes share; it admits a node as a join token does, and a
    /// new node then waits for a member without a deadline [default: none]
    #[arg(long, env = "SPANDREL_JOIN_SECRET_FILE", value_name = "FILE", value_parser = user_path())]
    #[serde(deserialize_with = "user_path::deserialize")]
    pub join_secret_file: Option<PathBuf>,
    /// Certificate for clients, a PEM file with any intermediate certificates; clients on other machines then have to
    /// use https:// [default: no TLS]
    #[arg(long, env = "SPANDREL_TLS_CERT", value_name = "FILE", value_parser = user_path())]
    #[serde(deserialize_with = "user_path::deserialize")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's private key, a PEM file
    #[arg(long, env = "SPANDREL_TLS_KEY", value_name = "FILE", value_parser = user_path())]
    #[serde(deserialize_with = "user_path::deserialize")]
    pub tls_key: Option<PathBuf>,
    /// Let clients on other machines speak plain text too, until all of them use https://
    #[arg(
        long, env = "SPANDREL_TLS_OPTIONAL", num_args = 0..=1, default_missing_value = "true",
        value_name = "BOOL", value_parser = BoolishValueParser::new()
    )]
    pub tls_optional: Option<bool>,
    /// Data directory, for one process and not on a network file system [default: ./spandrel-data]
    #[arg(long, env = "SPANDREL_DATA_DIR", value_name = "DIRECTORY", value_parser = user_path())]
    #[serde(deserialize_with = "user_path::deserialize")]
    pub data_dir: Option<PathBuf>,
    /// Bound of the process's anonymous memory, such as 2GiB and at least 368MiB [default: half of the container's
    /// limit, at least 480MiB]
    #[arg(long, env = "SPANDREL_MEMORY", value_name = "SIZE")]
    pub memory: Option<String>,
    /// Cores that the node plans with: for its threads, the width of queries, and the pace of background work [default:
    /// all that the process may use]
    #[arg(long, env = "SPANDREL_CORES", value_name = "CORES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores: Option<NonZero<u16>>,
    /// Replicas of each span, 1 to 7 and at most one a node; for a new cluster only [default: 3]
    #[arg(long, env = "SPANDREL_REPLICATION", value_name = "COPIES")]
    pub replication: Option<u8>,
    /// Number of shards, a power of two from 1 to 4096; for a new cluster only [default: 64]
    #[arg(long, env = "SPANDREL_SHARDS", value_name = "SHARDS")]
    pub shards: Option<u16>,
    /// Sampling policy file; for a new cluster only [default: keep errors, slow traces and a share of the rest]
    #[arg(long, env = "SPANDREL_POLICY", value_name = "FILE", value_parser = user_path())]
    #[serde(deserialize_with = "user_path::deserialize")]
    pub policy: Option<PathBuf>,
    /// Keep every trace; for a new cluster only
    #[arg(
        long, env = "SPANDREL_KEEP_ALL", num_args = 0..=1, default_missing_value = "true",
        value_name = "BOOL", value_parser = BoolishValueParser::new()
    )]
    pub keep_all: Option<bool>,
    /// How long kept traces are stored, such as 7d or 36h; for a new cluster only [default: 7d]
    #[arg(long, env = "SPANDREL_RETENTION", value_name = "PERIOD")]
    pub retention: Option<String>,
    /// Zone of this node; replicas are spread over zones, and metrics have it as a label
    #[arg(long, env = "SPANDREL_ZONE", value_name = "NAME")]
    pub zone: Option<String>,
    /// Which requests need a token, as in `spandrel access set`; for a new cluster only [default: owner]
    #[arg(long, env = "SPANDREL_ACCESS", value_name = "MODE")]
    pub access: Option<AccessSetting>,
    /// Refuse requests that name no tenant, instead of using the tenant `default`
    #[arg(
        long, env = "SPANDREL_REQUIRE_TENANT", num_args = 0..=1, default_missing_value = "true",
        value_name = "BOOL", value_parser = BoolishValueParser::new()
    )]
    pub require_tenant: Option<bool>,
    /// Largest OTLP request, compressed and decompressed [default: 64MiB]
    #[arg(long, env = "SPANDREL_MAX_REQUEST_SIZE", value_name = "SIZE")]
    pub max_request_size: Option<String>,
    /// Origin of web pages that may send traces by OTLP/HTTP: scheme and host, with * for a part or for all; repeatable
    /// [default: none]
    #[arg(
        long,
        env = "SPANDREL_CORS_ORIGIN",
        value_delimiter = ',',
        value_name = "ORIGIN"
    )]
    pub cors_origin: Vec<String>,
    /// Host name that --http-addr answers to, such as traces.example; repeatable. Other names, except localhost and IP
    /// addresses, are then refused, so that pages of other sites cannot read traces [default: any name]
    #[arg(
        long,
        env = "SPANDREL_HTTP_NAME",
        value_delimiter = ',',
        value_name = "NAME"
    )]
    pub http_name: Vec<String>,
    /// The path under which a proxy shows --http-addr, such as /traces; needed if the proxy does not remove it
    #[arg(long, env = "SPANDREL_HTTP_PATH", value_name = "PATH")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_path: Option<String>,
    /// Send the traffic of a made-up shop to this node
    #[arg(
        long, env = "SPANDREL_DEMO", num_args = 0..=1, default_missing_value = "true",
        value_name = "BOOL", value_parser = BoolishValueParser::new()
    )]
    pub demo: Option<bool>,
    /// How long a dropped trace can still be fetched and kept [default: 1h]
    #[arg(long, env = "SPANDREL_JOURNAL_RECOVERY_WINDOW", value_name = "PERIOD")]
    pub journal_recovery_window: Option<String>,
    /// Size of the journal, at least 64MiB, at which the recovery window shrinks [default: 10GiB, less on a small disk]
    #[arg(long, env = "SPANDREL_JOURNAL_MAX_BYTES", value_name = "SIZE")]
    pub journal_max_bytes: Option<String>,
    /// Free disk space below which the node refuses spans [default: 5 % of the disk, at least 2GiB; less on a small
    /// disk]
    #[arg(long, env = "SPANDREL_DISK_RESERVE", value_name = "SIZE")]
    pub disk_reserve: Option<String>,
}

impl NodeSettings {
    /// Reads a YAML file.
    ///
    /// # Errors
    /// [`ConfigError`] with the file, and with line and field for invalid or unknown ones.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let shown = path.display().to_string();
        let yaml = read_yaml(path).map_err(|error| ConfigError::Read {
            path: shown.clone(),
            message: error.to_string(),
        })?;
        if yaml.trim().is_empty() {
            return Ok(Self::default());
        }
        serde_saphyr::from_str(&yaml).map_err(|error| ConfigError::Parse {
            path: shown,
            message: error_message(&error),
        })
    }

    /// These settings, with absent ones taken from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            http_addr: self.http_addr.or(other.http_addr),
            otlp_grpc_addr: self.otlp_grpc_addr.or(other.otlp_grpc_addr),
            otlp_http_addr: self.otlp_http_addr.or(other.otlp_http_addr),
            link_addr: self.link_addr.or(other.link_addr),
            advertise_addr: self.advertise_addr.or(other.advertise_addr),
            link_tls_dir: self.link_tls_dir.or(other.link_tls_dir),
            join_secret_file: self.join_secret_file.or(other.join_secret_file),
            tls_cert: self.tls_cert.or(other.tls_cert),
            tls_key: self.tls_key.or(other.tls_key),
            tls_optional: self.tls_optional.or(other.tls_optional),
            data_dir: self.data_dir.or(other.data_dir),
            memory: self.memory.or(other.memory),
            cores: self.cores.or(other.cores),
            replication: self.replication.or(other.replication),
            shards: self.shards.or(other.shards),
            policy: self.policy.or(other.policy),
            keep_all: self.keep_all.or(other.keep_all),
            retention: self.retention.or(other.retention),
            zone: self.zone.or(other.zone),
            access: self.access.or(other.access),
            require_tenant: self.require_tenant.or(other.require_tenant),
            max_request_size: self.max_request_size.or(other.max_request_size),
            cors_origin: first_not_empty(self.cors_origin, other.cors_origin),
            http_name: first_not_empty(self.http_name, other.http_name),
            http_path: self.http_path.or(other.http_path),
            demo: self.demo.or(other.demo),
            journal_recovery_window: self
                .journal_recovery_window
                .or(other.journal_recovery_window),
            journal_max_bytes: self.journal_max_bytes.or(other.journal_max_bytes),
            disk_reserve: self.disk_reserve.or(other.disk_reserve),
        }
    }
}

fn first_not_empty(given: Vec<String>, others: Vec<String>) -> Vec<String> {
    if given.is_empty() { others } else { given }
}
