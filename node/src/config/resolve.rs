//! Fills in the defaults of a node's settings, and checks them. Errors name the setting.

use std::net::SocketAddr;
use std::path::PathBuf;

use spandrel_api::{CorsOrigin, InvalidPath, PublicPath};
use spandrel_model::amount::format_size;
use spandrel_model::amount::{parse_period_ms, parse_size};
use spandrel_runtime::budget::memory::MemoryBudget;
use spandrel_runtime::limits::{DEFAULT_MEMORY_BYTES, MIN_MEMORY_BYTES};

use super::{ConfigError, NodeSettings, NodeStartOptions};
use crate::host_port::HostPort;
use crate::small_disk::MIN_JOURNAL_BYTES;

impl NodeSettings {
    /// Fills in the defaults and checks all settings.
    ///
    /// # Errors
    /// [`ConfigError::Value`] with the setting and its rule.
    pub fn resolve(self) -> Result<NodeStartOptions, ConfigError> {
        let given_seeds = self.given_seeds();
        let local = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let link_addr = self.link_addr.unwrap_or(local(7200));
        let options = NodeStartOptions {
            http_addr: self.http_addr.unwrap_or(local(3200)),
            otlp_grpc_addr: self.otlp_grpc_addr.unwrap_or(local(4317)),
            otlp_http_addr: self.otlp_http_addr.unwrap_or(local(4318)),
            link_addr,
            advertise_addr: match &self.advertise_addr {
                Some(text) => HostPort::parse(text).ok_or_else(|| {
                    invalid(
                        "advertise_addr",
                        "host:port, such as 10.0.0.1:7200 or node-1.example:7200",
                        text,
                    )
                })?,
                None => HostPort::from(link_addr),
            },
            link_tls_dir: self.link_tls_dir,
            join_secret_file: self.join_secret_file,
            tls_cert: self.tls_cert,
            tls_key: self.tls_key,
            tls_optional: self.tls_optional.unwrap_or(false),
            data_dir: self
                .data_dir
                .unwrap_or_else(|| PathBuf::from("./spandrel-data")),
            memory_bytes: match &self.memory {
                Some(text) => bytes("memory", text)?,
                None => DEFAULT_MEMORY_BYTES,
            },
            cores: self.cores,
            replication: self.replication.unwrap_or(3),
            shards: self.shards.unwrap_or(64),
            policy: self.policy,
            keep_all: self.keep_all.unwrap_or(false),
            retention_seconds: period_ms("retention", self.retention.as_deref().unwrap_or("7d"))?
                / 1_000,
            zone: self.zone.unwrap_or_default(),
            access: self.access.unwrap_or_default(),
            require_tenant: self.require_tenant.unwrap_or(false),
            max_request_bytes: bytes(
                "max_request_size",
                self.max_request_size.as_deref().unwrap_or("64MiB"),
            )?,
            cors_origins: self
                .cors_origin
                .iter()
                .map(|text| origin(text))
                .collect::<Result<_, _>>()?,
            http_names: self
                .http_name
                .iter()
                .map(|text| host_name(text))
                .collect::<Result<_, _>>()?,
            http_path: self.http_path.as_deref().map(http_path).transpose()?,
            demo: self.demo.unwrap_or(false),
            journal_recovery_window_ms: period_ms(
                "journal_recovery_window",
                self.journal_recovery_window.as_deref().unwrap_or("1h"),
            )?,
            journal_max_bytes: bytes(
                "journal_max_bytes",
                self.journal_max_bytes.as_deref().unwrap_or("10GiB"),
            )?,
            disk_reserve_bytes: self
                .disk_reserve
                .as_deref()
                .map(|text| bytes("disk_reserve", text))
                .transpose()?,
            given_seeds,
        };
        options.check()?;
        Ok(options)
    }

    fn given_seeds(&self) -> Vec<&'static str> {
        let given = [
            ("replication", self.replication.is_some()),
            ("shards", self.shards.is_some()),
            ("policy", self.policy.is_some()),
            ("keep-all", self.keep_all.is_some()),
            ("retention", self.retention.is_some()),
            ("access", self.access.is_some()),
        ];
        given
            .into_iter()
            .filter(|(_, given)| *given)
            .map(|(name, _)| name)
            .collect()
    }
}

impl NodeStartOptions {
    fn check(&self) -> Result<(), ConfigError> {
        let refuse = |field, rule, value: String| Err(invalid(field, rule, &value));
        if self.memory_bytes < MIN_MEMORY_BYTES {
            return refuse("memory", "at least 368MiB", format_size(self.memory_bytes));
        }
        let memory = MemoryBudget::within(self.memory_bytes);
        // Earlier releases had the growth of the caches as credit, and their settings must stay valid.
        let most_bytes = memory.credit_bytes + memory.growth_bytes();
        if !(1 << 10..=most_bytes).contains(&self.max_request_bytes) {
            return refuse(
                "max_request_size",
                "at least 1KiB, and 304MiB below the memory",
                format_size(self.max_request_bytes),
            );
        }
        if !(1..=4096).contains(&self.shards) || !self.shards.is_power_of_two() {
            return refuse(
                "shards",
                "a power of two from 1 to 4096",
                self.shards.to_string(),
            );
        }
        if !(1..=7).contains(&self.replication) {
            return refuse("replication", "1 to 7", self.replication.to_string());
        }
        if self.journal_max_bytes < MIN_JOURNAL_BYTES {
            return refuse(
                "journal_max_bytes",
                "at least 64MiB",
                format_size(self.journal_max_bytes),
            );
        }
        match (&self.tls_cert, &self.tls_key) {
            (Some(certificate), None) => {
                let given = certificate.display().to_string();
                return refuse("tls_cert", "given together with tls_key", given);
            }
            (None, Some(key)) => {
                let given = key.display().to_string();
                return refuse("tls_key", "given together with tls_cert", given);
            }
            _ => {}
        }
        if self.keep_all && self.policy.is_some() {
            return refuse(
                "keep_all",
                "absent when a policy file is given",
                "true".to_owned(),
            );
        }
        let label = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if self.zone.len() > 64 || !self.zone.chars().all(label) {
            return refuse(
                "zone",
                "up to 64 characters of [A-Za-z0-9_.-]",
                self.zone.clone(),
            );
        }
        let addresses = [
            ("http_addr", self.http_addr),
            ("otlp_grpc_addr", self.otlp_grpc_addr),
            ("otlp_http_addr", self.otlp_http_addr),
            ("link_addr", self.link_addr),
        ];
        for (at, (field, address)) in addresses.iter().enumerate() {
            let taken = addresses.iter().take(at).any(|(_, other)| other == address);
            if taken && address.port() != 0 {
                return refuse(
                    field,
                    "an address that no other listener has",
                    address.to_string(),
                );
            }
        }
        Ok(())
    }
}

fn invalid(field: &'static str, rule: &'static str, value: &str) -> ConfigError {
    let value = value.to_owned();
    ConfigError::Value { field, rule, value }
}

fn bytes(field: &'static str, text: &str) -> Result<u64, ConfigError> {
    parse_size(text).map_err(|error| invalid(field, error.rule, text))
}

fn period_ms(field: &'static str, text: &str) -> Result<u64, ConfigError> {
    parse_period_ms(text).map_err(|error| invalid(field, error.rule, text))
}

fn host_name(text: &str) -> Result<String, ConfigError> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if text.is_empty() || !text.chars().all(is_name) {
        let rule = "a host name without scheme and port, such as traces.example";
        return Err(invalid("http_name", rule, text));
    }
    Ok(text.to_ascii_lowercase())
}

fn http_path(text: &str) -> Result<PublicPath, ConfigError> {
    text.parse()
        .map_err(|InvalidPath { rule }| invalid("http_path", rule, text))
}

fn origin(text: &str) -> Result<CorsOrigin, ConfigError> {
    let rule = "`*`, or a scheme and a host without a path, such as https://shop.example";
    text.parse().map_err(|_| invalid("cors_origin", rule, text))
}
