//! Reads a page from its chunks.

use std::cell::RefCell;

use bytes::Bytes;
use parking_lot::Mutex;
use redb::ReadableTable;
use spandrel_model::ids::Bucket;

use crate::block::error::{BlockError, corrupt};
use crate::block::limits::CHUNK_BYTES;
use crate::block::schema::resource_key;
use crate::byte_cache::ByteCache;
use crate::page::{ContextHash, CorruptPage, PageBytes, PageError, PagePart, Unpacked};

/// The chunks of one page, read on demand.
pub(crate) struct StoredPage<'a, T> {
    pub(crate) chunks: T,
    pub(crate) tenant: u16,
    pub(crate) page: u64,
    /// The cache for decompressed parts, if any.
    pub(crate) cache: Option<PageCache<'a>>,
    /// The chunk that was read last, with its number. Most columns are smaller, and neighbours are read together.
    pub(crate) last: RefCell<Option<(usize, Bytes)>>,
}

/// Decompressed parts of pages by block id, page and part. Pages never change and their numbers are never reused, so
/// cached entries cannot be stale.
#[derive(Debug)]
pub(crate) struct ColumnCache(Mutex<ByteCache<(u64, u64, PagePart), Unpacked>>);

impl ColumnCache {
    pub(crate) fn new(capacity_bytes: usize) -> Self {
        Self(Mutex::new(ByteCache::new(capacity_bytes)))
    }

    /// Removes the entries of a deleted block.
    pub(crate) fn remove_block(&self, block_id: u64) {
        self.0.lock().retain(|(block, ..)| *block != block_id);
    }
}

/// The column cache for the pages of one block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageCache<'a> {
    pub(crate) columns: &'a ColumnCache,
    pub(crate) block_id: u64,
}

fn short() -> PageError {
    PageError::Corrupt(CorruptPage { part: "length" })
}

/// Reads bytes that are stored in chunks of one size. `last` is the chunk that was fetched last, with its number.
pub(crate) fn read_chunks(
    (offset, len): (usize, usize),
    chunk_bytes: usize,
    last: &mut Option<(usize, Bytes)>,
    fetch: impl Fn(usize) -> Result<Option<Bytes>, PageError>,
) -> Result<Bytes, PageError> {
    let (mut pieces, mut read) = (Vec::new(), 0);
    while read < len {
        let (number, at) = ((offset + read) / chunk_bytes, (offset + read) % chunk_bytes);
        if last.as_ref().is_none_or(|(known, _)| *known != number) {
            *last = fetch(number)?.map(|chunk| (number, chunk));
        }
        let (_, chunk) = last
            .as_ref()
            .filter(|it| at < it.1.len())
            .ok_or_else(short)?;
        let piece = chunk.slice(at..at + (len - read).min(chunk.len() - at));
        if piece.len() == len {
            return Ok(piece);
        }
        read += piece.len();
        pieces.push(piece);
    }
    Ok(pieces.concat().into())
}

impl<T: ReadableTable<(u16, u64, u32), &'static [u8]>> PageBytes for StoredPage<'_, T> {
    fn read(&self, offset: usize, len: usize) -> Result<Bytes, PageError> {
        let fetch = |number| {
            let number = u32::try_from(number).map_err(|_| short())?;
            let chunk = self
                .chunks
                .get((self.tenant, self.page, number))
                .map_err(|error| PageError::Source(Box::new(redb::Error::from(error))))?;
            Ok(chunk.map(|chunk| Bytes::copy_from_slice(chunk.value())))
        };
        read_chunks(
            (offset, len),
            CHUNK_BYTES,
            &mut self.last.borrow_mut(),
            fetch,
        )
    }

    fn cached(&self, part: PagePart) -> Option<Unpacked> {
        let cache = self.cache?;
        cache
            .columns
            .0
            .lock()
            .get((cache.block_id, self.page, part))
    }

    fn keep(&self, part: PagePart, unpacked: &Unpacked) {
        if let Some(cache) = self.cache {
            let key = (cache.block_id, self.page, part);
            let bytes = unpacked.memory_bytes();
            cache.columns.0.lock().insert(key, unpacked.clone(), bytes);
        }
    }
}

/// Removes the chunks of a page. The explicit check protects other pages if a damaged tree returns their rows.
pub(crate) fn remove_chunks(
    chunks: &mut redb::Table<'_, (u16, u64, u32), &'static [u8]>,
    (tenant, page): (u16, u64),
) -> Result<(), BlockError> {
    let chunks_of_page = (tenant, page, 0)..=(tenant, page, u32::MAX);
    Ok(chunks.retain_in(chunks_of_page.clone(), |key, _| {
        !chunks_of_page.contains(&key)
    })?)
}

/// A resource and scope, verified by its hash.
pub(crate) fn read_resource(
    resources: &impl ReadableTable<&'static [u8; 18], &'static [u8]>,
    tenant: u16,
    hash: ContextHash,
) -> Result<Vec<u8>, BlockError> {
    let row = resources.get(&resource_key(tenant, hash))?;
    let row = row.ok_or_else(|| corrupt("missing resource"))?;
    if ContextHash::of(row.value()) == hash {
        Ok(row.value().to_vec())
    } else {
        Err(corrupt("hash of a resource"))
    }
}

/// [`read_resource`] for the readers of pages.
pub(crate) fn contexts_in(
    resources: &impl ReadableTable<&'static [u8; 18], &'static [u8]>,
    tenant: u16,
) -> impl Fn(ContextHash) -> Result<Bytes, PageError> {
    move |hash| match read_resource(resources, tenant, hash) {
        Ok(bytes) => Ok(bytes.into()),
        Err(BlockError::Corrupt { part }) => Err(CorruptPage { part }.into()),
        Err(error) => Err(PageError::Source(error.into())),
    }
}

/// Adds the page to an error.
pub(crate) fn page_error(bucket: Bucket, page: u64) -> impl Fn(PageError) -> BlockError {
    move |source| BlockError::Page {
        bucket,
        page,
        source,
    }
}
