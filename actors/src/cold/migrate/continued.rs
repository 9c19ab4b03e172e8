//! Gives the catalogue the list of the traces that each archive continues.
//!
//! An archive of 0.2 has none, so each node derives it once. Only one part of a divided trace has its root. So it is enough
//! to look for the traces without one in the other archives.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spandrel_model::ids::Bucket;
use spandrel_runtime::Store;
use spandrel_storage::archive::{ArchiveError, Catalogue, Head, decode_continued};
use spandrel_storage::block::ContinuedTrace;
use tokio::time::Instant;

use crate::cold::ColdNode;
use crate::cold::error::ColdError;
use crate::limits::{DOWNLOAD_ID_BYTES, LISTING_MS};

impl ColdNode {
    /// Adds some of the lists that the catalogue lacks, the newest first.
    pub(in crate::cold) async fn add_lists(&self) -> Result<(), ColdError> {
        if self.has_lists.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let added = self
            .add_lists_until(Instant::now() + Duration::from_millis(LISTING_MS))
            .await;
        self.has_lists
            .fetch_and(matches!(added, Ok(true)), Ordering::Relaxed);
        added.map(drop)
    }

    /// Returns false if some are left.
    async fn add_lists_until(&self, until: Instant) -> Result<bool, ColdError> {
        let unlisted = self.with_catalogue(Catalogue::unlisted).await;
        // Queries meet a catalogue that cannot be read by themselves.
        let mut unlisted = unlisted.inspect_err(|_| self.shared.cold.unexamined.set(None))?;
        unlisted.sort_by_key(|id| id.bucket);
        while let Some(id) = unlisted.pop() {
            self.shared.cold.unexamined.set(Some(id.bucket));
            if Instant::now() >= until {
                return Ok(false);
            }
            let Some(head) = self
                .with_catalogue(move |catalogue| catalogue.head(&id))
                .await?
            else {
                continue;
            };
            match self.download_list(&self.store()?, &head).await {
                // The verification of the store reports it.
                Err(error) if error.is_about_one_object() => {
                    tracing::debug!(%error, "the continued traces of an archive are not listed")
                }
                listed => listed?,
            }
        }
        self.shared.cold.unexamined.set(None);
        Ok(true)
    }

    pub(in crate::cold) async fn download_list(
        &self,
        store: &Store,
        head: &Arc<Head>,
    ) -> Result<(), ColdError> {
        let (traces, id) = (self.list_of(store, head).await?, head.entry.id.clone());
        self.with_catalogue(move |catalogue| catalogue.set_continued(&id, &traces))
            .await
    }

    /// The traces that an archive continues.
    pub(in crate::cold) async fn list_of(
        &self,
        store: &Store,
        head: &Arc<Head>,
    ) -> Result<Vec<ContinuedTrace>, ColdError> {
        match head.continued_request() {
            Some(request) => Ok(decode_continued(&store.read(&request).await?.concat())?),
            None if head.vocabulary_request().is_some() => Ok(Vec::new()),
            None => self.derive_list(store, head).await,
        }
    }

    async fn derive_list(
        &self,
        store: &Store,
        head: &Arc<Head>,
    ) -> Result<Vec<ContinuedTrace>, ColdError> {
        let (mut traces, mut next) = (Vec::new(), 0);
        while next < head.parts.len() {
            let request = head.summaries_request(next..=head.parts.len() - 1, DOWNLOAD_ID_BYTES)?;
            let (pieces, head) = (store.read(&request).await?, Arc::clone(head));
            next += request.piece_count();
            let divided = self.with_catalogue(move |catalogue| {
                let lists = pieces
                    .iter()
                    .map(|piece| divided_in(catalogue, &head, piece));
                lists.collect::<Result<Vec<_>, _>>()
            });
            traces.extend(divided.await?.concat());
        }
        Ok(traces)
    }
}

/// The traces without a root among the summaries of a part that another archive has too.
fn divided_in(
    catalogue: &Catalogue,
    head: &Head,
    piece: &bytes::Bytes,
) -> Result<Vec<ContinuedTrace>, ArchiveError> {
    let (id, mut summaries) = (&head.entry.id, head.decode_summaries(piece)?);
    summaries.retain(|summary| !summary.has_root());
    let keys = Vec::from_iter(summaries.iter().map(|one| (one.shard, one.trace_id)));
    let found = catalogue.locate_all(&id.tenant, &keys, Bucket(0)..Bucket(u32::MAX))?;
    let divided = summaries
        .iter()
        .zip(found)
        .filter(|(_, found)| found.iter().any(|(other, _)| other.entry.id != *id));
    let divided = divided.map(|(one, _)| ContinuedTrace {
        shard: one.shard,
        trace_id: one.trace_id,
        start: one.start,
        // An upgrade changes no weight.
        probability: 0,
        is_divided: true,
        is_reweighed: false,
    });
    Ok(divided.collect())
}
