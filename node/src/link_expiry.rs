//! Reports when the certificates of the links expire. Open sessions outlive them, so nothing fails before a node restarts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use metrics::{describe_gauge, gauge};
use spandrel_model::ids::UnixNanos;
use spandrel_model::pem::certificates;
use spandrel_runtime::Clock;

use crate::authority::{AUTHORITY_FILE, CERTIFICATE_FILE};
use crate::config::NodeStartOptions;
use crate::link_streams::read;

const METRIC: &str = "spandrel_link_certificate_expiry_seconds";
/// Time between two updates of the metric, and between two errors in the log.
const INTERVAL: Duration = Duration::from_secs(60);

/// The ends of the certificates with which this process has started, in seconds since the Unix epoch.
pub(crate) struct LinkExpiry {
    node: i64,
    authority: i64,
}

impl LinkExpiry {
    /// Reads the files of `--link-tls-dir`; `None` without the setting, or if the links will refuse the files anyway.
    pub(crate) fn read(options: &NodeStartOptions) -> Option<Self> {
        let dir = options.link_tls_dir.as_deref()?;
        let ends = || {
            anyhow::Ok(Self {
                node: first_end(dir.join(CERTIFICATE_FILE))?,
                authority: first_end(dir.join(AUTHORITY_FILE))?,
            })
        };
        let unknown = |error: &anyhow::Error| {
            let error = format!("{error:#}");
            tracing::warn!(
                error,
                "the expiry of the certificates of the links is unknown"
            );
        };
        ends().inspect_err(unknown).ok()
    }

    /// Fails if the node's certificate has expired.
    pub(crate) fn check(&self, now: UnixNanos) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.node >= seconds(now),
            "the certificate in --link-tls-dir has expired, so other nodes refuse new connections: issue a new one with `spandrel cluster ca issue`, and restart this node with it"
        );
        Ok(())
    }

    /// Keeps the metric current for as long as the process runs.
    #[allow(clippy::cast_precision_loss)] // seconds
    pub(crate) async fn report(self, clock: Arc<dyn Clock>) {
        describe_gauge!(
            METRIC,
            "Time until a certificate of the links between nodes expires"
        );
        loop {
            let now = clock.now();
            for (certificate, end) in [("node", self.node), ("authority", self.authority)] {
                gauge!(METRIC, "certificate" => certificate)
                    .set(end.saturating_sub(seconds(now)) as f64);
            }
            if let Err(error) = self.check(now) {
                tracing::error!("{error}");
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

fn seconds(time: UnixNanos) -> i64 {
    i64::try_from(time.0 / UnixNanos::PER_SECOND).unwrap_or(i64::MAX)
}

/// The earliest end of the certificates in a file, which may be a chain or have several authorities.
fn first_end(path: PathBuf) -> anyhow::Result<i64> {
    let mut first = i64::MAX;
    for certificate in certificates("certificate", &read(path.clone())?)? {
        let parsed = x509_parser::parse_x509_certificate(&certificate);
        let (_, parsed) = parsed.with_context(|| path.display().to_string())?;
        first = first.min(parsed.validity().not_after.timestamp());
    }
    Ok(first)
}
