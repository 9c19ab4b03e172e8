//! Reads certificates and private keys from the contents of PEM files, for the links and the listeners for clients.

use std::fmt::Display;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

/// A certificate or a key that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the {what} cannot be used: {reason}")]
pub struct UnusablePem {
    /// The certificate or key concerned.
    pub what: &'static str,
    /// The reason, for people.
    pub reason: String,
}

/// Reads all certificates of a file. `what` names them in errors.
///
/// # Errors
/// The file is malformed or has no certificate.
pub fn certificates(
    what: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, UnusablePem> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(unusable(what))?;
    if all.is_empty() {
        return Err(unusable(what)("there is none in the file"));
    }
    Ok(all)
}

/// Reads the first private key of a file. `what` names it in errors.
///
/// # Errors
/// The file is malformed or has no key.
pub fn private_key(what: &'static str, pem: &[u8]) -> Result<PrivateKeyDer<'static>, UnusablePem> {
    PrivateKeyDer::from_pem_slice(pem).map_err(unusable(what))
}

/// Makes an error the reason why a certificate or a key cannot be used.
pub fn unusable<E: Display>(what: &'static str) -> impl Fn(E) -> UnusablePem {
    move |error| UnusablePem {
        what,
        reason: error.to_string(),
    }
}
