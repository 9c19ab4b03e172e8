//! The listener for links between nodes, and its TLS files.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Context;
use spandrel_link::{LinkPem, LinkTls, TcpStreams};
use spandrel_model::pem::UnusablePem;

use crate::authority::{AUTHORITY_FILE, CERTIFICATE_FILE, KEY_FILE};
use crate::config::NodeStartOptions;
use crate::key_file::{self, EncryptedKey};
use crate::listener;

/// Largest TLS file in bytes. A chain of certificates has some KiB.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The directory of `--link-tls-dir` cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LinkFilesError {
    /// A file cannot be read.
    #[error("reading {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The key needs a passphrase.
    #[error(transparent)]
    Encrypted(#[from] EncryptedKey),
    /// The content of the files is invalid.
    #[error("in {}", dir.display())]
    Content {
        /// The directory.
        dir: PathBuf,
        /// The error.
        source: UnusablePem,
    },
}

/// Reads `ca.pem`, `node.pem` and `node.key` from a directory that `spandrel cluster ca issue` has written.
///
/// # Errors
/// [`LinkFilesError`] with the file or the error in its content.
pub fn load_tls(dir: &Path) -> Result<LinkTls, LinkFilesError> {
    let pem = LinkPem {
        authority: read(dir.join(AUTHORITY_FILE))?,
        certificate: read(dir.join(CERTIFICATE_FILE))?,
        key: read_key(dir.join(KEY_FILE))?,
    };
    LinkTls::new(&pem).map_err(|source| LinkFilesError::Content {
        dir: dir.to_owned(),
        source,
    })
}

/// Reads the files of `--link-tls-dir`; `None` without the setting.
pub(crate) fn configured_tls(options: &NodeStartOptions) -> anyhow::Result<Option<LinkTls>> {
    let tls = options.link_tls_dir.as_deref().map(load_tls).transpose();
    tls.context("TLS between nodes (--link-tls-dir)")
}

/// Listens on the link address.
///
/// # Errors
/// The address is in use, or the files are invalid. The message names the flag to change.
pub async fn listen(options: &NodeStartOptions) -> anyhow::Result<TcpStreams> {
    let addr = options.link_addr;
    let tls = match configured_tls(options)? {
        Some(tls) => tls,
        None => LinkTls::without_authority()?,
    };
    if options.advertise_addr.is_unspecified() {
        tracing::warn!(
            advertised = %options.advertise_addr,
            flag = "--advertise-addr",
            "no other node can reach this one: it advertises no address of this machine"
        );
    }
    let listener = listener::bind(addr).await.with_context(|| {
        format!("cannot listen on {addr}: choose another address with --link-addr")
    })?;
    Ok(TcpStreams::new(listener, tls))
}

pub(crate) fn read_key(path: PathBuf) -> Result<Vec<u8>, LinkFilesError> {
    let pem = read(path.clone())?;
    key_file::check(&path, &pem)?;
    Ok(pem)
}

pub(crate) fn read(path: PathBuf) -> Result<Vec<u8>, LinkFilesError> {
    let mut bytes = Vec::new();
    let opened = std::fs::File::open(&path);
    let all = opened.and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    let within = all.and_then(|read| match u64::try_from(read) {
        Ok(read) if read <= MAX_FILE_BYTES => Ok(()),
        _ => Err(io::Error::other(format!(
            "it has over {MAX_FILE_BYTES} bytes"
        ))),
    });
    match within {
        Ok(()) => Ok(bytes),
        Err(source) => Err(LinkFilesError::Read { path, source }),
    }
}
