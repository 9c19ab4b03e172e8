//! Packs several short texts into one name of a row: the scope of a service, or the address of the other end of an edge.

use super::keys::{OTHER, UNKNOWN};

const SEPARATOR: u8 = 0x1f;
/// Bytes at which the parts are cut. A name has room for one scope, or for two addresses.
const SCOPE_BYTES: [usize; 2] = [120, 120];
const ADDRESS_BYTES: [usize; 3] = [32, 84, 5];

/// Appends the namespace and the environment of a service. Without both, its scope is empty.
#[inline]
pub fn put_scope(out: &mut Vec<u8>, parts: [&[u8]; 2]) {
    if !(parts[0].is_empty() && parts[1].is_empty()) {
        put(out, parts, SCOPE_BYTES);
    }
}

/// Appends a messaging system or a namespace of Kubernetes, a host and a port.
#[inline]
pub fn put_address(out: &mut Vec<u8>, parts: [&[u8]; 3]) {
    put(out, parts, ADDRESS_BYTES);
}

fn put<const N: usize>(out: &mut Vec<u8>, parts: [&[u8]; N], most_bytes: [usize; N]) {
    for at in 0..N {
        let part = &parts[at][..parts[at].len().min(most_bytes[at])];
        if part.contains(&SEPARATOR) {
            out.extend(part.iter().filter(|byte| **byte != SEPARATOR));
        } else if !part.is_empty() {
            out.extend_from_slice(part);
        }
        out.push(SEPARATOR);
    }
}

/// The first parts of a name. If the name is lost or unknown, so is each part.
#[must_use]
pub fn parts_of<const N: usize>(name: &[u8]) -> [&[u8]; N] {
    if is_unknown(name) {
        return [name; N];
    }
    let mut parts = name.split(|byte| *byte == SEPARATOR);
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

/// Whether a name may stand for any other.
pub(super) fn is_unknown(name: &[u8]) -> bool {
    name == OTHER.as_bytes() || name == UNKNOWN.as_bytes()
}
