//! The hashes that rules store in the place of values.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use xxhash_rust::xxh3::xxh3_64;

use crate::ids::TenantId;

/// The two hashes, the weaker one first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HashKind {
    /// XXH3-64 with seed 0, as 16 hexadecimal digits. Anyone can test a guessed value.
    Plain,
    /// HMAC-SHA-256 with the tenant's key, as 32 hexadecimal digits.
    Keyed,
}

impl HashKind {
    pub(super) fn of(self, bytes: &[u8], key: &TenantKey) -> String {
        match self {
            Self::Plain => format!("{:016x}", xxh3_64(bytes)),
            Self::Keyed => key.hash(bytes),
        }
    }
}

/// The secret of a tenant for keyed hashes.
#[derive(Clone, Copy)]
pub struct TenantKey([u8; 64]);

impl TenantKey {
    /// The key of a tenant, from the secret of the cluster.
    #[must_use]
    pub fn new(secret: &[u8; 32], tenant: &TenantId) -> Self {
        let mut whole = [0; 64];
        whole[..32].copy_from_slice(secret);
        let own = authenticate(&whole, format!("attributes {tenant}").as_bytes());
        let mut key = [0; 64];
        key[..32].copy_from_slice(&own);
        Self(key)
    }

    /// The text that is stored in the place of another: 32 hexadecimal digits.
    #[must_use]
    pub fn hash(&self, text: &[u8]) -> String {
        let mut first_half = [0; 16];
        first_half.copy_from_slice(&authenticate(&self.0, text)[..16]);
        format!("{:032x}", u128::from_be_bytes(first_half))
    }
}

/// HMAC-SHA-256; shorter keys end in zeros.
fn authenticate(key: &[u8; 64], text: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new(key.into());
    mac.update(text);
    mac.finalize().into_bytes().into()
}
