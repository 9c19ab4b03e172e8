//! The certificate of the listeners for clients: reads its files, and reads them again when they change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use spandrel_api::ServerTls;
use tokio::signal::unix::{SignalKind, signal};

use crate::config::NodeStartOptions;
use crate::link_streams::{read, read_key};

/// Time between two looks at the files. Tools that renew certificates do it weeks ahead.
const RELOAD: Duration = Duration::from_secs(10);

/// The files of `--tls-cert` and `--tls-key`, and the certificate in use.
pub(crate) struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    /// The contents that were used or refused last.
    last: [Vec<u8>; 2],
    pub(crate) tls: Arc<ServerTls>,
}

impl CertificateFiles {
    /// Reads the files; `None` without the settings.
    ///
    /// # Errors
    /// A message with the file at fault.
    pub(crate) fn open(options: &NodeStartOptions) -> anyhow::Result<Option<Self>> {
        let (Some(certificate), Some(key)) = (&options.tls_cert, &options.tls_key) else {
            return Ok(None);
        };
        let last = contents(certificate, key)?;
        let tls = ServerTls::new(&last[0], &last[1], options.tls_optional);
        let tls = tls.context("TLS for clients (--tls-cert, --tls-key)")?;
        Ok(Some(Self {
            certificate: certificate.clone(),
            key: key.clone(),
            last,
            tls: Arc::new(tls),
        }))
    }

    /// Uses new certificates as soon as both files have changed, or at once after SIGHUP.
    pub(crate) async fn follow(mut self) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        loop {
            self.tls.report_expiry();
            let asked = async {
                match &mut hangup {
                    Some(hangup) => drop(hangup.recv().await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = tokio::time::sleep(RELOAD) => {}
                () = asked => {}
            }
            self.reload();
        }
    }

    fn reload(&mut self) {
        let found = match contents(&self.certificate, &self.key) {
            Ok(found) if found == self.last => return,
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "the old certificate stays in use"
                );
                return;
            }
        };
        match self.tls.replace(&found[0], &found[1]) {
            Ok(()) => tracing::info!("new connections of clients get the new certificate"),
            // One of the two files may be written later.
            Err(error) => tracing::warn!(%error, "the old certificate stays in use"),
        }
        self.last = found;
    }
}

fn contents(certificate: &Path, key: &Path) -> anyhow::Result<[Vec<u8>; 2]> {
    Ok([read(certificate.to_owned())?, read_key(key.to_owned())?])
}
