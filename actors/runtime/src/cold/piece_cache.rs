//! The cache of the pieces of archives that queries have read from the store.

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_storage::archive::Request;
use spandrel_storage::byte_cache::ByteCache;
use xxhash_rust::xxh3::xxh3_128;

use crate::budget::memory::{Cache, MemoryBudget};
use crate::limits::{COLD_CACHE_BYTES, MAX_CACHED_PIECE_BYTES, MAX_CACHED_REQUEST_BYTES};

/// The memory of an entry of the cache besides its piece.
const CACHE_ENTRY_BYTES: usize = 256;

/// The hash of an object's name, and the offset of a piece in it. Objects are named by their content, so an entry is never
/// outdated.
type PieceKey = (u128, u64);

/// One cache for the queries that a node coordinates and those that it serves for other nodes.
pub struct PieceCache(Mutex<ByteCache<PieceKey, Bytes>>);

impl PieceCache {
    pub(super) fn new(memory: MemoryBudget) -> Self {
        let bytes = memory.grown(Cache::ArchivePieces, COLD_CACHE_BYTES);
        Self(Mutex::new(ByteCache::new(bytes)))
    }

    /// Forgets all pieces, so that the next query reads the store.
    pub fn clear(&self) {
        self.0.lock().retain(|_| false);
    }

    /// The pieces of a request, if the cache has them all.
    pub fn get(&self, request: &Request) -> Option<Vec<Bytes>> {
        let (object, mut cache) = (xxh3_128(request.object.as_bytes()), self.0.lock());
        let mut offset = request.range.start;
        let pieces = (0..request.piece_count()).map(|_| {
            let piece = cache.get((object, offset))?;
            offset += piece.len() as u64;
            Some(piece)
        });
        let pieces: Option<Vec<Bytes>> = pieces.collect();
        pieces.filter(|_| offset == request.range.end)
    }

    /// Keeps the pieces of a request, unless it is large.
    pub fn keep(&self, request: &Request, pieces: &[Bytes]) {
        let most = match pieces {
            [_] => MAX_CACHED_PIECE_BYTES,
            _ => MAX_CACHED_REQUEST_BYTES,
        };
        if request.bytes() > most {
            return;
        }
        let (object, mut offset) = (xxh3_128(request.object.as_bytes()), request.range.start);
        for piece in pieces {
            // A slice would keep the whole response in memory.
            let (copy, bytes) = (Bytes::copy_from_slice(piece), piece.len());
            let mut cache = self.0.lock();
            cache.insert((object, offset), copy, bytes + CACHE_ENTRY_BYTES);
            offset += bytes as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{DEFAULT_MEMORY_BYTES, MIB};

    #[test]
    fn a_node_with_more_memory_keeps_more_pieces() {
        let kept = [DEFAULT_MEMORY_BYTES, 4_096 * MIB].map(|memory_bytes| {
            let mut cache = PieceCache::new(MemoryBudget::within(memory_bytes))
                .0
                .into_inner();
            (0..40).for_each(|object| cache.insert((object, 0), Bytes::new(), 1 << 20));
            (0..40).filter_map(|object| cache.get((object, 0))).count()
        });
        assert_eq!(kept, [16, 40]);
    }
}
