//! Two libraries that both read the caller's header, such as Go's `otelhttp` and `otelgin`, give one request two server spans with
//! the same parent. This finds which of them ran inside the other.

use std::cmp::Reverse;

use xxhash_rust::xxh3::xxh3_64;

/// Longer siblings among which a server looks for the one around it. A client may send all its requests under one parent.
const MAX_COMPARED: usize = 256;

/// A server span that has a parent and a time.
#[derive(Debug, Clone, Copy)]
pub struct Server {
    /// Its place in the caller's list.
    pub place: u32,
    /// Its id.
    pub id: u64,
    /// The id of its parent, and a number for its service.
    pub family: (u64, u32),
    /// See [`Self::library_of`].
    pub library: u16,
    /// See [`Self::short_time`].
    pub start: u32,
    /// Its duration.
    pub nanos: u64,
}

#[allow(clippy::cast_possible_truncation)] // only the low bits are wanted
impl Server {
    /// A hash of an `InstrumentationScope` message.
    #[must_use]
    pub fn library_of(scope: &[u8]) -> u16 {
        xxh3_64(scope) as u16
    }

    /// The low bits of a time in microseconds. Only the difference between two of them means something.
    #[inline]
    #[must_use]
    pub fn short_time(nanos: u64) -> u32 {
        (nanos / 1_000) as u32
    }

    fn sees_start_of(&self, other: &Self) -> bool {
        u64::from(other.start.wrapping_sub(self.start)) <= self.nanos / 1_000
    }
}

/// Calls `nest` with each server that lies inside a sibling, and with that sibling. The library of the longest is the outer one.
/// Spans of one library are separate requests.
pub fn nest_servers(
    servers: impl Iterator<Item = Server> + Clone,
    mut nest: impl FnMut(&Server, &Server),
) {
    let mut libraries = servers.clone().map(|it| it.library);
    if libraries
        .next()
        .is_none_or(|first| libraries.all(|other| other == first))
    {
        return;
    }
    let mut servers = Vec::from_iter(servers);
    servers.sort_unstable_by_key(|it| (it.family, Reverse(it.nanos), it.start, it.id, it.library));
    for siblings in servers.chunk_by(|one, other| one.family == other.family) {
        let is_outer = |it: &Server| it.library == siblings[0].library;
        for (at, inner) in siblings.iter().enumerate().filter(|(_, it)| !is_outer(it)) {
            let mut longer = siblings[..at].iter().rev().take(MAX_COMPARED);
            if let Some(outer) = longer.find(|it| is_outer(it) && it.sees_start_of(inner)) {
                nest(inner, outer);
            }
        }
    }
}
