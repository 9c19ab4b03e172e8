//! The text of access tokens. The cluster stores only its hash.

use sha2::{Digest, Sha256};
use spandrel_model::tenancy::{Role, TOKEN_PREFIX};

/// A new token.
pub(super) fn new_token(role: Role, random: [u8; 32]) -> String {
    format!("{TOKEN_PREFIX}{role}-{}", hexadecimal(&random))
}

/// Whether a text looks like a token, valid or not.
pub(super) fn is_token(text: &str) -> bool {
    text.starts_with(TOKEN_PREFIX)
}

/// The SHA-256 of a token, in hexadecimal digits.
pub(super) fn digest(token: &str) -> String {
    hexadecimal(&Sha256::digest(token.as_bytes()))
}

pub(super) fn hexadecimal(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from_digit(u32::from(value), 16).unwrap_or('0');
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(digit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_have_a_prefix_and_64_digits() {
        let token = new_token(Role::Ingest, [0xa7; 32]);
        assert_eq!(token, format!("spandrel-ingest-{}", "a7".repeat(32)));
        let of_abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(digest("abc"), of_abc);
    }
}
