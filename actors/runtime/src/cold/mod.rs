//! The parts of the cold tier that the mover and the queries share: its settings, its store, the node's catalogue, the
//! restored archives, and the cache of pieces.

mod findings;
mod piece_cache;
mod read_only;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::{
    ClusterSetting, ColdDay, ColdOrigin, ColdRevision, ColdTier, OwnRevisions,
};
use spandrel_raft::ClusterState;
use spandrel_storage::archive::limits::HEAD_CACHE_BYTES;
use spandrel_storage::archive::{Catalogue, CatalogueHour, Request, RestoredObjects};
use tokio::sync::{Semaphore, watch};

use crate::budget::memory::{Cache, MemoryBudget};
use crate::env::Env;
use crate::env::cold_store::{StoreAddress, StoreError};
use crate::limits::{SMALL_QUERY_REQUESTS, SMALL_REQUEST_BYTES, SMALL_REQUESTS_PER_REQUEST};
use crate::settings::derived::Derived;
use crate::shared::Shared;
use crate::status::stage::Stage;
use crate::storage::unexamined::Unexamined;
use findings::Findings;
use piece_cache::PieceCache;
use read_only::ReadOnlyStore;
use store::Store;

type Hours = Arc<BTreeMap<Bucket, CatalogueHour>>;

/// The settings of the cold tier at one instant.
#[derive(Debug, Default)]
pub struct ColdSettings {
    /// `None` if the cluster never had a store.
    pub tier: Option<ColdTier>,
    /// The store is that of another cluster, and is never changed.
    pub is_read_only: bool,
    /// The cluster has begun to adopt the store, and does not know all its hours yet.
    pub is_adopting: bool,
    /// `None` until all members know revisions.
    pub revisions: Option<OwnRevisions>,
    /// The number in the name of each hour's manifest.
    pub manifests: BTreeMap<Bucket, u64>,
    /// The last result of [`Archives::lagging`], with the hours of the catalogue that it was for.
    lagging: Mutex<Option<(Hours, Arc<[Bucket]>)>>,
}

impl ColdSettings {
    /// The newest revision that the cluster has recorded.
    #[must_use]
    pub fn revision(&self) -> Option<ColdRevision> {
        self.revisions.as_ref().map(|own| own.newest)
    }

    /// Whether a store with this newest revision is ahead. An adoption accepts any revision that it has overtaken.
    #[must_use]
    pub fn is_behind(&self, stored: ColdRevision) -> bool {
        let is_overtaken = self
            .revision()
            .is_some_and(|own| stored.number < own.number);
        !(self.is_adopting && is_overtaken) && stored.is_ahead_of(self.revisions.as_ref())
    }

    /// Queries read the archives of earlier buckets.
    #[must_use]
    pub fn moved_before(&self) -> Bucket {
        self.tier
            .as_ref()
            .map_or(Bucket(0), |tier| tier.moved_before)
    }
}

/// A node's access to the archives.
pub struct Archives {
    pub catalogue: Catalogue,
    pub restored: RestoredObjects,
    pub pieces: PieceCache,
    pub findings: Findings,
    /// The archives whose lists of continued traces the catalogue lacks.
    pub unexamined: Unexamined,
    /// The archives that are being checked for misfiled fragments.
    pub unchecked: Unexamined,
    /// This process has begun no archive of this hour or a later one. It rises only under the lock for writing blocks.
    pub begun_before: AtomicU32,
    env: Env,
    /// The directory of the store that has no URL.
    own_store: PathBuf,
    /// The directory with the manifests of a rehearsal.
    own_manifests: PathBuf,
    settings: Derived<ColdSettings>,
    /// The store that was opened last, with its URL. It keeps its connections.
    open: Mutex<Option<(Option<String>, Store)>>,
    query_requests: Semaphore,
    /// Changes after each download for the catalogue; true if that has failed.
    download_fails: watch::Sender<bool>,
}

impl Archives {
    pub(crate) fn new(env: &Env, data_dir: &Path, memory: MemoryBudget) -> Self {
        let dir = data_dir.join("cold");
        let head_bytes = memory.grown(Cache::ArchiveHeads, HEAD_CACHE_BYTES);
        Self {
            catalogue: Catalogue::new(Arc::clone(&env.disk), &dir, head_bytes),
            restored: RestoredObjects::new(Arc::clone(&env.disk), &dir.join("restored")),
            pieces: PieceCache::new(memory),
            findings: Findings::default(),
            unexamined: Unexamined::default(),
            unchecked: Unexamined::default(),
            begun_before: AtomicU32::new(0),
            env: env.clone(),
            own_store: dir.join("store"),
            own_manifests: dir.join("hours"),
            settings: Derived::default(),
            open: Mutex::default(),
            query_requests: Semaphore::new(SMALL_QUERY_REQUESTS),
            download_fails: watch::Sender::new(false),
        }
    }

    /// The settings in a state, or in a later one that this node has seen.
    pub fn settings(&self, state: &ClusterState) -> Arc<ColdSettings> {
        self.settings.get(state, |state| {
            let days = ColdDay::all::<u32>(state).into_values();
            let tier = ColdTier::in_force(state);
            ColdSettings {
                is_adopting: tier
                    .as_ref()
                    .is_some_and(|tier| tier.owner != state.cluster_id),
                revisions: OwnRevisions::in_force(state),
                tier,
                is_read_only: ColdOrigin::is_rehearsal(state),
                manifests: days.flat_map(|day| day.0).collect(),
                lagging: Mutex::default(),
            }
        })
    }

    /// Whether the node may delete its own data by the retentions in a state: not while it is behind its store.
    pub fn allows_expiry(&self, state: &ClusterState) -> bool {
        self.findings.allows_expiry(&self.settings(state))
    }

    /// Opens the store with the URL of a [`ColdTier`]. The store of a rehearsal refuses changes: a node has asked for
    /// [`Self::settings`] before it starts any work, and a rehearsal is one from its founding on.
    pub fn store(&self, url: Option<&str>) -> Result<Store, StoreError> {
        let mut open = self.open.lock();
        if let Some((_, store)) = open.as_ref().filter(|(known, _)| known.as_deref() == url) {
            return Ok(store.clone());
        }
        let address = url.map_or(StoreAddress::Directory(&self.own_store), StoreAddress::Url);
        let mut store = Store(self.env.stores.open(address)?);
        if self.settings.last().is_read_only {
            store = Store(Arc::new(ReadOnlyStore {
                store: store.0,
                env: self.env.clone(),
                dir: self.own_manifests.clone(),
            }));
        }
        *open = Some((url.map(str::to_owned), store.clone()));
        Ok(store)
    }

    /// The URL of a store for people.
    pub fn shown_url(&self, url: Option<&str>) -> String {
        let own = || {
            let path = std::path::absolute(&self.own_store);
            format!(
                "file://{}",
                path.as_ref().unwrap_or(&self.own_store).display()
            )
        };
        url.map_or_else(own, str::to_owned)
    }

    /// The hours whose manifests the catalogue lacks, ascending.
    pub fn lagging(&self, settings: &ColdSettings) -> Arc<[Bucket]> {
        let (hours, mut last) = (self.catalogue.hours(), settings.lagging.lock());
        if let Some((_, lagging)) = last.as_ref().filter(|(of, _)| Arc::ptr_eq(of, &hours)) {
            return Arc::clone(lagging);
        }
        let differs = |(bucket, number): &(&Bucket, &u64)| {
            hours.get(bucket).map(|hour| hour.manifest) != Some(**number)
        };
        let lagging = settings.manifests.iter().filter(differs);
        let lagging: Arc<[Bucket]> = lagging.map(|(bucket, _)| *bucket).collect();
        *last = Some((hours, Arc::clone(&lagging)));
        lagging
    }

    /// The settings for a query, and the moved hours whose manifests the catalogue still lacks. Waits for these at most
    /// for `patience`, and not at all while downloads fail.
    pub async fn catch_up(
        &self,
        state: &ClusterState,
        patience: Duration,
    ) -> (Arc<ColdSettings>, Vec<Bucket>) {
        let deadline = tokio::time::Instant::now() + patience;
        let mut download_fails = self.download_fails.subscribe();
        loop {
            let (fails, settings) = (*download_fails.borrow_and_update(), self.settings(state));
            let mut lagging = self.lagging(&settings).to_vec();
            lagging.retain(|bucket| *bucket < settings.moved_before());
            if lagging.is_empty()
                || fails
                || tokio::time::timeout_at(deadline, download_fails.changed())
                    .await
                    .is_err()
            {
                return (settings, lagging);
            }
        }
    }

    /// Wakes the queries that wait for the catalogue.
    pub fn report_download(&self, has_failed: bool) {
        self.download_fails.send_replace(has_failed);
    }
}

/// The verified pieces of a request.
#[derive(Debug)]
pub struct ReadPieces {
    pub pieces: Vec<Bytes>,
    /// They come from a restored copy, and have cost no request.
    pub is_restored: bool,
}

impl Shared {
    /// The newest moved hour of a tenant whose traces the catalogue may not know, because a download has failed or is still
    /// to come. A trace that it does not find may then be archived nevertheless.
    pub fn last_unknown_hour(&self, tenant: &TenantId) -> Option<Bucket> {
        let (cold, settings) = (&self.cold, self.cold.settings.last());
        let moved = self.hidden_before(tenant)..settings.moved_before();
        if moved.is_empty() {
            return None;
        }
        let Ok(lacking) = cold.catalogue.lacking(Some(tenant)) else {
            return Some(Bucket(moved.end.0 - 1));
        };
        let (known, lagging) = (cold.catalogue.hours(), cold.lagging(&settings));
        // Each move replaces manifests. For the moment of their download, the block or the earlier manifest stands in.
        let has_stand_in = |hour: &Bucket| {
            !*cold.download_fails.borrow()
                && (known.contains_key(hour) || self.storage.blocks.has_file(*hour))
        };
        let unknown = lagging.iter().copied().filter(|hour| !has_stand_in(hour));
        let unknown = unknown.chain(lacking.iter().map(|id| id.bucket));
        unknown.filter(|hour| moved.contains(hour)).max()
    }

    /// Reads pieces of an archive for a query: from a restored copy, or else with one request to the store.
    pub async fn read_archive(
        self: &Arc<Self>,
        tier: &ColdTier,
        request: &Request,
    ) -> Result<ReadPieces, StoreError> {
        if self.cold.restored.contains(&request.object) {
            let (shared, wanted) = (Arc::clone(self), request.clone());
            let read = move || shared.cold.restored.read(&wanted);
            if let Some(pieces) = self.block(Stage::Query, read).await {
                let is_restored = true;
                return Ok(ReadPieces {
                    pieces,
                    is_restored,
                });
            }
        }
        let store = self.cold.store(tier.url.as_deref())?;
        let permits = match request.bytes() {
            0..=SMALL_REQUEST_BYTES => 1,
            _ => SMALL_REQUESTS_PER_REQUEST,
        };
        let _permits = self.cold.query_requests.acquire_many(permits).await;
        let read = store.read(request).await;
        if let Err(StoreError::NotFound(_) | StoreError::WrongBytes(_)) = read {
            self.cold.findings.suspect(&request.object);
        }
        Ok(ReadPieces {
            pieces: read?,
            is_restored: false,
        })
    }
}
