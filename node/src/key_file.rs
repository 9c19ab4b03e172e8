//! Recognises private keys that need a passphrase. The TLS library reports them as missing or as bad base64.

use std::path::{Path, PathBuf};

/// What marks an encrypted key: the label of PKCS #8 (RFC 7468, section 11), and the header of OpenSSL's older form (RFC
/// 1421, 4.6.1.1).
const MARKS: [&str; 2] = ["-----BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];

/// A private key is encrypted.
#[derive(Debug, thiserror::Error)]
#[error(
    "the private key in {} is encrypted, and Spandrel asks for no passphrase: decrypt it with `openssl pkey -in FILE -out NEW_FILE`",
    path.display()
)]
pub struct EncryptedKey {
    path: PathBuf,
}

/// Refuses the content of a PEM file if its key is encrypted.
pub(crate) fn check(path: &Path, pem: &[u8]) -> Result<(), EncryptedKey> {
    let text = String::from_utf8_lossy(pem);
    if MARKS.iter().any(|mark| text.contains(mark)) {
        let path = path.to_owned();
        return Err(EncryptedKey { path });
    }
    Ok(())
}
