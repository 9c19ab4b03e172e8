//! Reads manifests, heads and counts from the catalogue.

use std::ops::Range;
use std::sync::Arc;

use redb::{ReadTransaction, ReadableTable};
use spandrel_model::ids::{Bucket, TenantId};

use super::Catalogue;
use super::schema::{
    ARCHIVES, COUNTS, HEADS, HOURS, LACKING, VOCABULARIES, damaged, decode_archives, decode_census,
    decode_hour,
};
use crate::archive::Vocabulary;
use crate::archive::error::ArchiveError;
use crate::archive::head::Head;
use crate::archive::limits::LARGE_HEAD_BYTES;
use crate::archive::manifest::{ArchiveEntry, ArchiveId, Manifest};
use crate::block::{BlockError, Census};

impl Catalogue {
    /// The manifest of an hour with the number in its name; `None` if the catalogue has none.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn manifest(&self, bucket: Bucket) -> Result<Option<(u64, Manifest)>, ArchiveError> {
        self.reading(|_, transaction| {
            let tables = (
                transaction.open_table(HOURS)?,
                transaction.open_table(ARCHIVES)?,
            );
            manifest_in(&tables.0, &tables.1, bucket)
        })
    }

    /// Visits the archives of a tenant hour by hour, oldest first, until `visit` returns false. See
    /// [`shards_to_read`](crate::archive::shards_to_read) for those of one hour.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn visit_archives(
        &self,
        tenant: &TenantId,
        buckets: Range<Bucket>,
        visit: &mut dyn FnMut(Vec<ArchiveEntry>) -> bool,
    ) -> Result<(), ArchiveError> {
        if buckets.is_empty() {
            return Ok(());
        }
        self.reading(|_, transaction| {
            let keys = (tenant.as_str(), buckets.start.0)..(tenant.as_str(), buckets.end.0);
            for row in transaction.open_table(ARCHIVES)?.range(keys)? {
                let (key, row) = row?;
                if !visit(decode_archives(
                    row.value(),
                    (tenant, Bucket(key.value().1)),
                )?) {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Each tenant with archives, and its first hour.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn tenants(&self) -> Result<Vec<(TenantId, Bucket)>, ArchiveError> {
        self.reading(|_, transaction| {
            let (table, mut tenants) = (transaction.open_table(ARCHIVES)?, Vec::new());
            let mut last = String::new();
            while let Some(row) = table.range((last.as_str(), u32::MAX)..)?.next() {
                let key = row?.0;
                let (tenant, bucket) = key.value();
                if tenant <= last.as_str() {
                    return Err(damaged());
                }
                tenants.push((tenant.parse().map_err(|_| damaged())?, Bucket(bucket)));
                last = tenant.to_owned();
            }
            Ok(tenants)
        })
    }

    /// The head of an archive; `None` if it is not downloaded yet.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn head(&self, id: &ArchiveId) -> Result<Option<Arc<Head>>, ArchiveError> {
        self.reading(|_, transaction| self.head_in(transaction, id))
    }

    /// Whether the head and the ids of an archive are downloaded.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn has_head(&self, id: &ArchiveId) -> Result<bool, ArchiveError> {
        self.reading(|_, transaction| {
            let heads = transaction.open_table(HEADS)?;
            Ok(heads.get((id.bucket.0, id.hash))?.is_some())
        })
    }

    /// The vocabulary of an archive; `None` if it has no intact one.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn vocabulary(&self, id: &ArchiveId) -> Result<Option<Vocabulary>, ArchiveError> {
        self.reading(|_, transaction| {
            let row = transaction
                .open_table(VOCABULARIES)?
                .get_owned((id.bucket.0, id.hash))?;
            Ok(row.and_then(|row| Vocabulary::decode(row.value()).ok()))
        })
    }

    pub(super) fn head_in(
        &self,
        transaction: &ReadTransaction,
        id: &ArchiveId,
    ) -> Result<Option<Arc<Head>>, BlockError> {
        let cached = self.heads.lock().get(id.hash);
        let cached = cached.or_else(|| self.large_heads.lock().get(&id.hash)?.upgrade());
        if let Some(head) = cached.filter(|head| head.entry.id == *id) {
            return Ok(Some(head));
        }
        let Some(row) = transaction
            .open_table(HEADS)?
            .get_owned((id.bucket.0, id.hash))?
        else {
            return Ok(None);
        };
        let head = Head::decode(row.value()).ok();
        let head = Arc::new(
            head.filter(|head| head.entry.id == *id)
                .ok_or_else(damaged)?,
        );
        let bytes = head.entry.head_memory_bytes();
        if bytes >= LARGE_HEAD_BYTES {
            let mut large = self.large_heads.lock();
            large.retain(|_, head| head.strong_count() > 0);
            large.insert(id.hash, Arc::downgrade(&head));
        }
        self.heads.lock().insert(id.hash, Arc::clone(&head), bytes);
        Ok(Some(head))
    }

    /// The archives that a manifest lists and whose heads the catalogue lacks: those of one tenant, or of all.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn lacking(&self, tenant: Option<&TenantId>) -> Result<Vec<ArchiveId>, ArchiveError> {
        self.reading(|_, transaction| lacking_in(transaction, tenant))
    }

    /// The stored count of this node's block.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub fn census(&self, bucket: Bucket) -> Result<Option<Census>, ArchiveError> {
        self.reading(|_, transaction| {
            let row = transaction.open_table(COUNTS)?.get_owned(bucket.0)?;
            row.map(|row| decode_census(row.value())).transpose()
        })
    }
}

pub(super) fn manifest_in(
    hours: &impl ReadableTable<u32, &'static [u8]>,
    archives: &impl ReadableTable<(&'static str, u32), &'static [u8]>,
    bucket: Bucket,
) -> Result<Option<(u64, Manifest)>, BlockError> {
    let Some(row) = hours.get(bucket.0)? else {
        return Ok(None);
    };
    let ((hour, tenants), mut manifest) = (decode_hour(row.value())?, Manifest::empty(bucket));
    for tenant in tenants {
        let row = archives.get((tenant.as_str(), bucket.0))?;
        let entries = decode_archives(row.ok_or_else(damaged)?.value(), (&tenant, bucket))?;
        manifest.tenants.insert(tenant, entries);
    }
    Ok(Some((hour.manifest, manifest)))
}

pub(super) fn lacking_in(
    transaction: &ReadTransaction,
    tenant: Option<&TenantId>,
) -> Result<Vec<ArchiveId>, BlockError> {
    let table = transaction.open_table(LACKING)?;
    let rows = match tenant.map(TenantId::as_str) {
        Some(tenant) => table.range((tenant, 0, 0)..=(tenant, u32::MAX, u128::MAX))?,
        None => table.iter()?,
    };
    let id = |row: redb::Result<_>| {
        let (key, _): (redb::AccessGuard<'_, (&str, u32, u128)>, _) = row?;
        let (tenant, bucket, hash) = key.value();
        Ok(ArchiveId {
            tenant: tenant.parse().map_err(|_| damaged())?,
            bucket: Bucket(bucket),
            hash,
        })
    };
    rows.map(id).collect()
}
