//! Removes spans that a fragment from another node has twice. Queries rely on a fragment having each span once, but an early
//! block may have joined a fragment with a copy of it that has come back.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use crate::page::{EncodedPage, PageError, PageReader, PlacedFragment};

/// The page with each span once in its fragment; `None` if it is like that already. It rebuilds the spans only of
/// fragments that have a span id twice.
pub(super) fn without_repeats(page: &EncodedPage) -> Result<Option<EncodedPage>, PageError> {
    let mut reader = PageReader::open(&page.bytes)?;
    let (mut suspects, mut kept) = (Vec::new(), Vec::new());
    for fragment in &page.fragments {
        let mut ids = reader.ids_of(fragment)?;
        ids.sort_unstable();
        if ids.is_sorted_by(|one, next| one < next) {
            kept.push(*fragment);
        } else {
            suspects.push(fragment);
        }
    }
    if suspects.is_empty() {
        return Ok(None);
    }
    let mut hashes = vec![Vec::new(); suspects.len()];
    reader.visit_all(&suspects, &mut |at, span| {
        if let Some(hashes) = hashes.get_mut(at) {
            hashes.push(xxh3_64(span.span));
        }
    })?;
    for (fragment, hashes) in suspects.into_iter().zip(hashes) {
        let (rows, mut seen) = ((fragment.first_row..).zip(hashes), BTreeSet::new());
        let firsts = rows.filter(|(_, hash)| seen.insert(*hash));
        kept.extend(firsts.map(|(first_row, _)| PlacedFragment {
            first_row,
            rows: 1,
            ..*fragment
        }));
    }
    let rows: u32 = kept.iter().map(|fragment| fragment.rows).sum();
    let rebuilt = (rows < page.span_count).then(|| page.only(&kept));
    rebuilt.transpose()
}
