//! Holds the heads of archives on credit. That of a busy hour takes megabytes.

use std::ops::{Deref, Range};
use std::sync::{Arc, Weak};

use spandrel_model::credit::Credit;
use spandrel_model::ids::Bucket;
use spandrel_storage::archive::{ArchiveId, Filing, Head};

use super::{Archives, ListedArchive};
use crate::coverage::Gap;
use crate::limits::{MAX_OPENED_ARCHIVES, OPENED_HEADS_CREDIT_SHARE};
use crate::store::Store;
use crate::store::traces::TraceKey;

type HeadWithParts = (Arc<Head>, Vec<usize>);

/// A head with the credit for its memory.
#[derive(Debug)]
pub(crate) struct HeldHead {
    head: Arc<Head>,
    _credit: Credit,
}

impl Deref for HeldHead {
    type Target = Head;

    fn deref(&self) -> &Head {
        &self.head
    }
}

impl Archives {
    pub(crate) fn head(&self, id: &ArchiveId) -> Result<Arc<HeldHead>, Gap> {
        self.hold(self.shared.cold.catalogue.head(id)?.ok_or(Gap::Lagging)?)
    }

    /// Pays for a head, unless the query holds it already. Every read of an archive begins here.
    pub(super) fn hold(&self, head: Arc<Head>) -> Result<Arc<HeldHead>, Gap> {
        let (mut heads, hash) = (self.heads.lock(), head.entry.id.hash);
        if let Some(held) = heads.get(&hash).and_then(Weak::upgrade) {
            return Ok(held);
        }
        if self.shared.cold.catalogue.filing(&head)? != Filing::Right {
            return Err(Gap::Withheld);
        }
        let mut credit = self.shared.reads.pool.try_take(0).ok_or(Gap::Memory)?;
        if !credit.try_grow(head.entry.head_memory_bytes() as u64) {
            return Err(Gap::Memory);
        }
        let held = Arc::new(HeldHead {
            head,
            _credit: credit,
        });
        heads.insert(hash, Arc::downgrade(&held));
        Ok(held)
    }
}

impl Store {
    /// The heads and parts that may have a trace, for a look that ends at once. They take no credit, so only those of one
    /// trace are open at a time.
    pub(crate) fn archives_with(
        &self,
        trace: TraceKey,
        buckets: Range<Bucket>,
    ) -> Result<Vec<HeadWithParts>, Gap> {
        Ok(self
            .shared
            .cold
            .catalogue
            .locate_all(&self.tenant, &[trace], buckets)?
            .concat())
    }

    /// How many of the first archives are opened together; at least one.
    pub(crate) fn opened_together<'a>(
        &self,
        listed: impl Iterator<Item = &'a ListedArchive>,
    ) -> usize {
        let room = self.shared.pool.capacity() / OPENED_HEADS_CREDIT_SHARE;
        let fitting = listed.scan(room, |room, one| {
            *room = room.checked_sub(one.entry.head_memory_bytes() as u64)?;
            Some(())
        });
        fitting.take(MAX_OPENED_ARCHIVES).count().max(1)
    }

    /// Splits archives, in their order, into those that are opened together.
    pub(crate) fn batches<'a>(&self, mut listed: &'a [ListedArchive]) -> Vec<&'a [ListedArchive]> {
        std::iter::from_fn(|| listed.split_off(..self.opened_together(listed.iter()))).collect()
    }
}
