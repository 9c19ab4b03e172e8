//! Keeps the catalogue current: downloads the manifests that the settings name, and the heads and ids of their archives.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use spandrel_model::ids::Bucket;
use spandrel_runtime::{Stage, Store, StoreError, Unexamined};
use spandrel_storage::archive::limits::MAX_DOCUMENT_BYTES;
use spandrel_storage::archive::{ArchiveEntry, Head, Manifest, names};

use super::ColdNode;
use super::error::ColdError;
use crate::limits::{DOWNLOAD_ID_BYTES, DOWNLOADS_AT_ONCE, MERGE_CREDIT_BYTES};

impl ColdNode {
    /// One round. A missing or damaged object does not hold up the others; the first such error is returned.
    pub(super) async fn download(&self) -> Result<(), ColdError> {
        let outcome = self.download_all().await;
        let has_failed = !matches!(outcome, Ok(()) | Err(ColdError::Later(_)));
        self.shared.cold.report_download(has_failed);
        outcome
    }

    /// [`Self::download`] for work that goes on without a missing or damaged object. The status and the queries name that.
    pub(super) async fn download_readable(&self) -> Result<(), ColdError> {
        match self.download().await {
            Err(error) if error.is_about_one_object() => Ok(()),
            outcome => outcome,
        }
    }

    async fn download_all(&self) -> Result<(), ColdError> {
        self.with_catalogue(|_| Ok(())).await?;
        let (settings, cold) = (self.settings(), &self.shared.cold);
        let (hours, lagging) = (cold.catalogue.hours(), cold.lagging(&settings));
        let gone = hours
            .keys()
            .filter(|bucket| !settings.manifests.contains_key(bucket));
        let buckets: Vec<Bucket> = lagging.iter().rev().chain(gone).copied().collect();
        let mut first_error = None;
        for bucket in buckets {
            match self.download_hour(bucket).await {
                Err(error) if error.is_about_one_object() => {
                    first_error = first_error.or(Some(error))
                }
                outcome => outcome?,
            }
        }
        let lacking = self.download_lacking().await;
        first_error.map_or(lacking, Err)
    }

    /// One round that moves the ids of new archives into the files of the catalogue. Lookups find them meanwhile too.
    pub(super) async fn merge_ids(&self) -> Result<(), ColdError> {
        let catalogue = &self.shared.cold.catalogue;
        while catalogue.is_directory_due() {
            let (shared, _credit) = (
                Arc::clone(&self.shared),
                self.credit(MERGE_CREDIT_BYTES).await?,
            );
            let step = move || {
                shared.cold.catalogue.open()?;
                shared.cold.catalogue.update_directory()
            };
            if !self.shared.in_background(Stage::Archive, step).await? {
                break;
            }
        }
        Ok(())
    }

    /// The manifest in force, with the number in its name. An hour without one has an empty manifest.
    pub(super) async fn manifest(
        &self,
        bucket: Bucket,
    ) -> Result<(Option<u64>, Manifest), ColdError> {
        self.download_hour(bucket).await?;
        let known = self.with_catalogue(move |catalogue| catalogue.manifest(bucket));
        Ok(match known.await? {
            Some((number, manifest)) => (Some(number), manifest),
            None => (None, Manifest::empty(bucket)),
        })
    }

    /// The store for reading, which need not be the cluster's own.
    pub(super) fn store(&self) -> Result<Store, ColdError> {
        let settings = self.settings();
        let tier = settings.tier.as_ref().ok_or(ColdError::Off)?;
        Ok(self.shared.cold.store(tier.url.as_deref())?)
    }

    async fn download_hour(&self, bucket: Bucket) -> Result<(), ColdError> {
        let _downloading = self.downloading.lock().await;
        let hours = self
            .with_catalogue(|catalogue| Ok(catalogue.hours()))
            .await?;
        let in_force = || self.settings().manifests.get(&bucket).copied();
        let wanted = in_force();
        if wanted == hours.get(&bucket).map(|hour| hour.manifest) {
            return Ok(());
        }
        let Some(number) = wanted else {
            return self
                .with_catalogue(move |catalogue| catalogue.set_hour(bucket, None))
                .await;
        };
        let (store, name) = (self.store()?, names::manifest(bucket, number));
        let decode = |bytes: &[u8]| Manifest::decode(bytes, bucket);
        let manifest = match store.get_decoded(&name, MAX_DOCUMENT_BYTES, decode).await {
            Ok(manifest) => manifest?,
            Err(StoreError::NotFound(_)) if self.has_replaced(bucket, number).await => {
                return Err(ColdError::Later("a manifest was replaced meanwhile"));
            }
            Err(error) => return Err(error.into()),
        };
        // The catalogue notes the archives that fail as lacking.
        self.download_heads(&store, manifest.archives().collect())
            .await?;
        self.with_catalogue(move |catalogue| catalogue.set_hour(bucket, Some((number, &manifest))))
            .await?;
        self.shared.cold.report_download(false);
        Ok(())
    }

    /// Whether the cluster has another manifest for an hour by now.
    async fn has_replaced(&self, bucket: Bucket, number: u64) -> bool {
        self.newest_state().await.is_ok_and(|state| {
            self.shared.cold.settings(&state).manifests.get(&bucket) != Some(&number)
        })
    }

    async fn download_lacking(&self) -> Result<(), ColdError> {
        let _downloading = self.downloading.lock().await;
        let lacking = self.with_catalogue(|catalogue| {
            let mut entries = Vec::new();
            for id in catalogue.lacking(None)? {
                let hour = id.bucket..Bucket(id.bucket.0.saturating_add(1));
                catalogue.visit_archives(&id.tenant, hour, &mut |archives| {
                    entries.extend(archives.into_iter().filter(|entry| entry.id == id));
                    true
                })?;
            }
            Ok(entries)
        });
        let lacking = lacking.await?;
        if lacking.is_empty() {
            return Ok(());
        }
        let failed = self
            .download_heads(&self.store()?, lacking.iter().collect())
            .await?;
        failed.map_or(Ok(()), Err)
    }

    /// Downloads the heads that the catalogue lacks. Returns the first error about a single object.
    async fn download_heads(
        &self,
        store: &Store,
        archives: Vec<&ArchiveEntry>,
    ) -> Result<Option<ColdError>, ColdError> {
        let mut first_error = None;
        for archives in archives.chunks(DOWNLOADS_AT_ONCE) {
            let downloads = archives
                .iter()
                .map(|entry| self.download_head(store, entry));
            for outcome in join_all(downloads.collect::<Vec<_>>()).await {
                match outcome {
                    Err(error) if error.is_about_one_object() => {
                        first_error = first_error.or(Some(error))
                    }
                    outcome => outcome?,
                }
            }
        }
        Ok(first_error)
    }

    async fn download_head(&self, store: &Store, entry: &ArchiveEntry) -> Result<(), ColdError> {
        let id = entry.id.clone();
        if self
            .with_catalogue(move |catalogue| catalogue.has_head(&id))
            .await?
        {
            return Ok(());
        }
        let bytes = store
            .get_verified(&names::head(&entry.id), entry.head_bytes)
            .await?;
        let head = Arc::new(Head::decode(&bytes)?);
        if head.entry != *entry {
            return Err(StoreError::WrongBytes(names::head(&entry.id)).into());
        }
        if head.continued_request().is_some() {
            self.download_list(store, &head).await?;
        } else if head.vocabulary_request().is_none() {
            self.shared.cold.unexamined.set(Unexamined::ALL);
            self.has_lists.store(false, Ordering::Relaxed);
        }
        let mut next = head.id_groups(0, DOWNLOAD_ID_BYTES)?;
        while let Some(groups) = next {
            let pieces = store.read(&groups.request).await?;
            next = head.id_groups(groups.first + pieces.len() as u64, DOWNLOAD_ID_BYTES)?;
            let (head, last) = (Arc::clone(&head), next.is_none().then(|| bytes.clone()));
            self.with_catalogue(move |catalogue| {
                catalogue.add_ids(&head, (groups.first, &pieces), last.as_deref())
            })
            .await?;
        }
        self.has_lists
            .fetch_and(head.vocabulary_request().is_some(), Ordering::Relaxed);
        if head.needs_check {
            self.expect_checks();
        }
        Ok(())
    }

    /// The head of an archive that a manifest lists. It is downloaded if the catalogue lacks it.
    pub(super) async fn head(
        &self,
        store: &Store,
        entry: &ArchiveEntry,
    ) -> Result<Arc<Head>, ColdError> {
        let _downloading = self.downloading.lock().await;
        self.download_head(store, entry).await?;
        let id = entry.id.clone();
        let head = self.with_catalogue(move |catalogue| catalogue.head(&id));
        head.await?
            .ok_or(ColdError::Later("the catalogue was begun again"))
    }
}
