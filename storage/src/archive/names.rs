//! The names of the objects in a store.

use jiff::Timestamp;
use jiff::tz::Offset;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::ColdRevision;

use super::manifest::ArchiveId;

/// The object with the id of the cluster that may write to the store.
pub const OWNER: &str = "owner";
/// The object with the settings that a new cluster needs.
pub const SETTINGS: &str = "settings";
/// The folder of all manifests.
pub const MANIFESTS: &str = "hours";
/// The folder with an object for each of the last revisions.
pub const REVISIONS: &str = "revisions";
const HEAD: &str = "head";

/// The object that shows that the store has reached a revision.
#[must_use]
pub fn revision(of: ColdRevision) -> String {
    format!(
        "{REVISIONS}/{}-{:016x}-{:016x}",
        of.number, of.cluster, of.tag
    )
}

/// The revision whose object has this name; `None` for every other object.
#[must_use]
pub fn revision_of_object(name: &str) -> Option<ColdRevision> {
    let mut parts = file_name(name).split('-');
    let mut next = |radix| u64::from_str_radix(parts.next()?, radix).ok();
    let found = ColdRevision {
        number: next(10)?,
        cluster: next(16)?,
        tag: next(16)?,
    };
    (revision(found) == name).then_some(found)
}

/// The folder of a tenant. The prefix is needed because `..` is a legal tenant.
#[must_use]
pub fn tenant_folder(tenant: &TenantId) -> String {
    format!("t={tenant}")
}

/// The folder with a tenant's archives of the day of a bucket.
#[must_use]
pub fn day_folder(tenant: &TenantId, bucket: Bucket) -> String {
    format!("{}/{}", tenant_folder(tenant), day(bucket))
}

/// The date of a bucket. Tests have buckets shorter than an hour, whose numbers lie beyond the calendar.
#[must_use]
pub fn day(bucket: Bucket) -> String {
    match Timestamp::from_second(i64::from(bucket.0) * 3_600) {
        Ok(start) => Offset::UTC.to_datetime(start).date().to_string(),
        Err(_) => format!("day-{}", bucket.0 / 24),
    }
}

/// The manifest of a bucket with this random number.
#[must_use]
pub fn manifest(bucket: Bucket, number: u64) -> String {
    format!("{MANIFESTS}/{}/{}-{number:016x}", day(bucket), bucket.0)
}

/// The bucket of the manifest with this name; `None` for every other object.
#[must_use]
pub fn bucket_of_manifest(name: &str) -> Option<Bucket> {
    let (bucket, number) = file_name(name).split_once('-')?;
    let bucket = Bucket(bucket.parse().ok()?);
    (manifest(bucket, u64::from_str_radix(number, 16).ok()?) == name).then_some(bucket)
}

/// The tenant whose folder has this name; `None` for every other folder.
#[must_use]
pub fn tenant_of_folder(folder: &str) -> Option<TenantId> {
    folder.strip_prefix("t=")?.parse().ok()
}

/// The head of an archive.
#[must_use]
pub fn head(id: &ArchiveId) -> String {
    object(&id.tenant, id.bucket, id.hash, &HEAD)
}

/// An object of an archive: the head, or the one with this number in the body.
pub(super) fn object(
    tenant: &TenantId,
    bucket: Bucket,
    hash: u128,
    ending: &dyn std::fmt::Display,
) -> String {
    let folder = day_folder(tenant, bucket);
    format!("{folder}/{}-{hash:032x}.{ending}", bucket.0)
}

/// The last component of a name.
#[must_use]
pub fn file_name(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(_, file)| file)
}

/// The bucket and the hash in the name of an archive's object.
#[must_use]
pub fn bucket_and_hash(name: &str) -> Option<(Bucket, u128)> {
    let (stem, _) = file_name(name).split_once('.')?;
    let (bucket, hash) = stem.split_once('-')?;
    let hash = u128::from_str_radix(hash, 16)
        .ok()
        .filter(|_| hash.len() == 32)?;
    Some((Bucket(bucket.parse().ok()?), hash))
}

/// The archive whose head has this name; `None` for every other object.
#[must_use]
pub fn archive_of_head(name: &str) -> Option<ArchiveId> {
    let (tenant, _) = name.strip_prefix("t=")?.split_once('/')?;
    let (bucket, hash) = bucket_and_hash(name)?;
    let id = ArchiveId {
        tenant: tenant.parse().ok()?,
        bucket,
        hash,
    };
    (head(&id) == name).then_some(id)
}

/// Whether bytes are the content of the archive's object with this name.
#[must_use]
pub fn is_content(name: &str, bytes: &[u8]) -> bool {
    bucket_and_hash(name).is_some_and(|(_, hash)| hash == xxhash_rust::xxh3::xxh3_128(bytes))
}
