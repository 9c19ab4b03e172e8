//! Finds the places of a request at which a credential may stand, without reading the request's structure.

use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};

use super::commands::PROGRAMS;
use super::names::{ENDING_BYTES, Place, secret_named};
use super::shapes::SHAPES;
use super::text::{after_any, is_in_name, run};

/// Each name that `names.rs` and `text.rs` know contains one of these stems, in any letter case.
const STEMS: [&str; 13] = [
    "auth",
    "bearer",
    "cookie",
    "credential",
    "identified",
    "jwt",
    "key",
    "pass",
    "pwd",
    "secret",
    "sess",
    "sig",
    "token",
];
/// Further words that these files know, in this letter case only.
const PHRASES: [&str; 6] = [
    "code=",
    "code%",
    "header value",
    "_verifier",
    "_assertion",
    "honeycomb",
];
/// The search uses SIMD only if it need not ignore case, so it reads lowercase copies of this many bytes.
const CHUNK_BYTES: usize = 4096;
/// The bytes that a chunk shares with the next chunk: more than any stem has.
const OVERLAP_BYTES: usize = 16;

/// The endings of the secret names with `sess`. As whole stems they would slow the search down by a third.
const SESSION_IDS: [&str; 4] = ["id", "ion-id", "ion_id", "ionid"];

static STEM_SEARCH: LazyLock<AhoCorasick> = LazyLock::new(|| search_for(STEMS));
/// A search of its own, because one search for all words meets so many false matches that it takes twice as long.
static SHAPE_SEARCH: LazyLock<AhoCorasick> = LazyLock::new(|| {
    let prefixes = SHAPES.iter().map(|shape| shape.prefix);
    let programs = PROGRAMS.iter().map(|program| program.name);
    search_for(prefixes.chain(PHRASES).chain(programs))
});

#[allow(clippy::expect_used)] // building fails only for billions of states
fn search_for(words: impl IntoIterator<Item = &'static str>) -> AhoCorasick {
    let mut builder = AhoCorasick::builder();
    let search = builder.match_kind(MatchKind::LeftmostFirst).build(words);
    search.expect("the words are few")
}

/// One bit for each byte of a request. It is set for each `@` behind a word with a colon, and for the last letter of each stem that
/// may be part of a secret name, of each prefix of a token, of each phrase and of each program.
pub(super) struct Candidates(Vec<u64>);

impl Candidates {
    pub(super) fn of(request: &[u8]) -> Self {
        let mut words = vec![0; request.len().div_ceil(64)];
        let mut set = |offset: usize| words[offset / 64] |= 1 << (offset % 64);
        // A fifth of all spans has this byte in an id or a time.
        for at in memchr::memchr_iter(b'@', request) {
            let before = request[..at].iter().rev();
            let mut user = before.take_while(|byte| **byte > b' ' && **byte != b'@');
            if user.any(|byte| *byte == b':') {
                set(at);
            }
        }
        for word in SHAPE_SEARCH.find_iter(request) {
            // `mysql` is the value of `db.system` too. In an array the byte `\n` begins the next argument.
            let is_program = word.pattern().as_usize() >= SHAPES.len() + PHRASES.len();
            let ends = [" ", "\n", "\"", "'", "\\", ".exe"];
            if !is_program || after_any(&request[word.end()..], &ends).is_some() {
                set(word.end() - 1);
            }
        }
        let mut buffer = [0; CHUNK_BYTES + OVERLAP_BYTES];
        for start in (0..request.len()).step_by(CHUNK_BYTES) {
            let chunk = &request[start..request.len().min(start + buffer.len())];
            let lowercase = &mut buffer[..chunk.len()];
            lowercase.copy_from_slice(chunk);
            lowercase.make_ascii_lowercase();
            for stem in STEM_SEARCH.find_iter(&*lowercase) {
                let end = start + stem.end();
                let is_candidate = match &lowercase[stem.range()] {
                    b"auth" | b"key" => may_be_secret(request, end),
                    b"sess" => after_any(&request[end..], &SESSION_IDS).is_some(),
                    _ => true,
                };
                if is_candidate {
                    set(end - 1);
                }
            }
        }
        Self(words)
    }

    /// The offset of the first candidate in a range of the request.
    pub(super) fn first(&self, range: Range<usize>) -> Option<usize> {
        let mut offset = range.start;
        while offset < range.end {
            let later_bits = self.0.get(offset / 64)? >> (offset % 64);
            if later_bits != 0 {
                let found = offset + later_bits.trailing_zeros() as usize;
                return (found < range.end).then_some(found);
            }
            offset = (offset / 64 + 1) * 64;
        }
        None
    }
}

/// Judges the name around an offset. `auth-service` and `message.key` are in so many spans that walking all of these
/// spans would cost more than the search.
fn may_be_secret(request: &[u8], offset: usize) -> bool {
    let after = &request[offset..request.len().min(offset + ENDING_BYTES)];
    let end = offset + run(after, is_in_name);
    // The bytes before a name only add letters, and a name that ends in `token` has a candidate anyway.
    let ending = &request[end.saturating_sub(ENDING_BYTES)..end];
    // `key` alone may be a secret parameter.
    matches!(after, [b'=' | b'%', ..] | [b' ', b'=', ..])
        || secret_named(ending, Place::Call).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stem_is_found_across_the_border_of_two_chunks() {
        for stem in STEMS {
            for start in CHUNK_BYTES - OVERLAP_BYTES..=CHUNK_BYTES {
                let after = if stem == "sess" { "ID=" } else { "=" };
                let request = " ".repeat(start) + &stem.to_uppercase() + after;
                let (candidates, last) =
                    (Candidates::of(request.as_bytes()), start + stem.len() - 1);
                assert_eq!(candidates.first(0..request.len()), Some(last));
                assert_eq!(candidates.first(0..last), None);
            }
        }
    }
}
