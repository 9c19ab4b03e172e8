//! Removes misfiled fragments from the store. `storage/src/block/migrate/misfiled.rs` says how they came about.
//!
//! Queries read an archive with a head of the first format only after this node has checked it. Each node checks for itself, the
//! newest hour first, so a cluster that may not write to its store is safe too. The leader writes an archive with such
//! fragments again.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::ids::TenantId;
use spandrel_runtime::{Stage, Store, Unexamined};
use spandrel_storage::archive::{ArchiveError, ArchiveId, Catalogue, Filing, Head};
use tokio::sync::Notify;

use crate::cold::ColdNode;
use crate::cold::error::ColdError;
use crate::directory::HEALING_DRAFTS;
use crate::limits::DOWNLOAD_ID_BYTES;

#[derive(Default)]
pub(in crate::cold) struct Healing {
    /// Notified when the catalogue may have an archive that queries must not read.
    work: Notify,
    /// The tenants whose replaced archives are still in the store.
    unswept: Mutex<BTreeSet<TenantId>>,
}

impl ColdNode {
    /// Tells that the catalogue may have an unchecked archive.
    pub(in crate::cold) fn expect_checks(&self) {
        self.shared.cold.unchecked.set(Unexamined::ALL);
        self.healing.work.notify_one();
    }

    /// Waits for work, and does one round. An archive that fails does not hold up the others.
    pub(in crate::cold) async fn heal(&self) -> Result<(), ColdError> {
        self.healing.work.notified().await;
        let checked = self.check_archives().await;
        self.shared.cold.unchecked.set(None);
        let healed = checked.and(self.rewrite_misfiled().await);
        healed.inspect_err(|_| self.healing.work.notify_one())
    }

    async fn withheld(&self, wanted: Filing) -> Result<Vec<ArchiveId>, ColdError> {
        let withheld = self
            .with_catalogue(Catalogue::withheld)
            .await?
            .into_iter()
            .rev();
        Ok(withheld
            .filter(|(_, filing)| *filing == wanted)
            .map(|(id, _)| id)
            .collect())
    }

    async fn check_archives(&self) -> Result<(), ColdError> {
        let mut outcome = Ok(());
        for id in self.withheld(Filing::Unchecked).await? {
            self.shared.cold.unchecked.set(Some(id.bucket));
            let Some(head) = self
                .with_catalogue(move |catalogue| catalogue.head(&id))
                .await?
            else {
                continue;
            };
            match self.filing_of(&self.store()?, &head).await {
                Ok(filing) => {
                    self.with_catalogue(move |catalogue| {
                        catalogue.set_filing(&head.entry.id, filing)
                    })
                    .await?
                }
                Err(error) if error.is_about_one_object() => outcome = outcome.and(Err(error)),
                Err(error) => return Err(error),
            }
        }
        outcome
    }

    /// Reads the pages only if the summaries do not account for all traces and spans that the head counts.
    async fn filing_of(&self, store: &Store, head: &Arc<Head>) -> Result<Filing, ColdError> {
        let (mut traces, mut has_other_spans, mut next) = (0, false, 0);
        let last = head.parts.len().saturating_sub(1);
        while next <= last {
            let pieces = store
                .read(&head.summaries_request(next..=last, DOWNLOAD_ID_BYTES)?)
                .await?;
            let (head, first) = (Arc::clone(head), next);
            next += pieces.len();
            let count = move || {
                for (part, piece) in head.parts.iter().skip(first).zip(&pieces) {
                    let summaries = head.decode_summaries(piece)?;
                    traces += BTreeSet::from_iter(summaries.iter().map(|summary| summary.trace_id))
                        .len() as u64;
                    let spans: u64 = summaries
                        .iter()
                        .map(|summary| u64::from(summary.span_count))
                        .sum();
                    has_other_spans |= spans < u64::from(part.spans);
                }
                Ok::<_, ArchiveError>((traces, has_other_spans))
            };
            (traces, has_other_spans) = self.shared.block(Stage::Archive, count).await?;
        }
        let is_suspect = has_other_spans || traces < head.traces_of_parts();
        next = 0;
        while is_suspect && next <= last {
            let (_, is_misfiled, parts) = self
                .read_parts(store, head, next..=last, &Arc::default())
                .await?;
            if is_misfiled {
                return Ok(Filing::Misfiled);
            }
            next += parts;
        }
        Ok(Filing::Right)
    }

    async fn rewrite_misfiled(&self) -> Result<(), ColdError> {
        let (misfiled, mut outcome) = (self.withheld(Filing::Misfiled).await?, Ok(()));
        if misfiled.is_empty() && self.healing.unswept.lock().is_empty() {
            return Ok(());
        }
        if self.settings().is_read_only {
            return Err(ColdError::Later(
                "only the owner of the store can remove misfiled spans",
            ));
        }
        let _rewriting = self.rewriting.lock().await;
        for id in misfiled {
            outcome = outcome.and(self.rewrite_without_misfiled(id).await);
        }
        let unswept = self.healing.unswept.lock().clone();
        for tenant in unswept {
            self.delete_strays(&tenant).await?;
            self.healing.unswept.lock().remove(&tenant);
        }
        outcome
    }

    async fn rewrite_without_misfiled(&self, id: ArchiveId) -> Result<(), ColdError> {
        let own = self.store_of_leader().await?;
        let Some(head) = self
            .with_catalogue(move |catalogue| catalogue.head(&id))
            .await?
        else {
            return Ok(());
        };
        let (id, (free, reserve)) = (&head.entry.id, self.free_and_reserve());
        if free.saturating_sub(reserve) < 2 * head.entry.bytes {
            let reason = "the disk has no room to write an archive with misfiled spans again";
            return Err(ColdError::Node(reason.to_owned()));
        }
        let erased = self.shared.erased(&*self.newest_state().await?);
        let dir = Arc::<std::path::Path>::from(self.options.data_dir.join(HEALING_DRAFTS));
        let clear = || {
            let (disk, dir) = (Arc::clone(&self.shared.env.disk), Arc::clone(&dir));
            self.shared
                .block(Stage::Archive, move || disk.remove_dir_all(&dir))
        };
        clear().await?;
        self.healing.unswept.lock().insert(id.tenant.clone());
        let replaced = self
            .replace_archive(&own, &head, Arc::clone(&dir), &erased)
            .await;
        replaced.and(Ok(clear().await?))?;
        tracing::error!(bucket = id.bucket.0, tenant = %id.tenant, "removed misfiled spans, which this tenant could read, from an archive");
        Ok(())
    }
}
