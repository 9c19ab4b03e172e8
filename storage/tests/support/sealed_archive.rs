//! The oracle for heads and manifests of archives with any content and a valid checksum.

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_storage::archive::{Head, Manifest};
use spandrel_storage::values::{Lookup, ValueHasher};

/// The input with its checksum must be refused or decoded, and every request of a decoded head must lie in an object.
pub fn check_any(input: &[u8]) {
    let bytes = [input, &xxhash_rust::xxh3::xxh3_64(input).to_le_bytes()].concat();
    if let Ok(manifest) = Manifest::decode(&bytes, Bucket(499_000)) {
        assert_eq!(
            manifest.totals().archives,
            manifest.archives().count() as u64
        );
    }
    let Ok(head) = Head::decode(&bytes) else {
        return;
    };
    let (hasher, all) = (ValueHasher::new(&TenantId::default()), 0..=head.parts.len());
    let values = head.value_requests(&Lookup::under_any_key(hasher, vec![vec![0, u64::MAX]]));
    let ids = head.id_groups(0, u64::MAX).ok().flatten();
    let pages = head.page_request(all.clone(), u64::MAX).into_iter();
    let requests = pages
        .chain(head.summaries_request(all, u64::MAX))
        .chain(
            values
                .into_iter()
                .flat_map(|requests| requests.into_values()),
        )
        .chain(ids.map(|ids| ids.request));
    for request in requests {
        let mut objects = head.objects();
        assert!(
            objects
                .any(|object| object.name == request.object && request.range.end <= object.bytes)
        );
    }
}
