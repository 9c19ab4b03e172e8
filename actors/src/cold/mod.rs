//! The cold tier: copies each finished hour to an object store, and later removes its blocks. `docs/operating/cold-tier.md` is the manual.
//!
//! Its one rule is: **a node removes a block only when archives cover it.** A tenant's shard in a block is covered if the
//! manifest in force has an archive with an equal tally whose objects are intact in the store, or if the tenant's retention allows
//! its deletion. Every step can be repeated, so a crash between any two costs only work.
//!
//! | module | does |
//! |---|---|
//! | `ownership` | checks that the cluster may change the store, and advances its revision |
//! | `mover`, `turns`, `coverage` | counts blocks, and decides what to archive and what to remove |
//! | `upload`, `manifests` | writes archives, and puts a manifest in force by compare-and-set |
//! | `removal` | removes blocks and their records of holders |
//! | `download`, `continued`, `restore` | keeps the catalogue current, and copies archives to the disk |
//! | `leader`, `expiry` | raises `moved_before`, and deletes expired archives |
//! | `saved`, `founding` | writes the settings to the store, and founds a cluster from them |
//! | `adoption`, `inventory`, `rehearsal` | takes a store over, or follows it without writing |
//! | `gaps`, `losses` | finds the archives that a store lacks, and mends or reports them |
//! | `erasure` | writes archives again without erased traces and misfiled fragments, and deletes the objects that no manifest names |
//! | `port`, `switch`, `work`, `peers`, `usage` | serves the commands of operators, over all nodes |
//!
//! The work runs in jobs and not in actors, because a node that stops must cancel a request to a slow store. Nothing here
//! holds a lock that ingest needs while it waits for the store.

mod adoption;
mod coverage;
mod download;
mod erasure;
mod error;
mod expiry;
mod founding;
mod gaps;
mod inventory;
mod leader;
mod losses;
mod manifests;
mod migrate;
mod mover;
mod ownership;
mod peers;
mod port;
mod rehearsal;
mod removal;
mod restore;
mod saved;
mod switch;
mod turns;
mod upload;
mod usage;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ractor::ActorRef;
use spandrel_model::credit::Credit;
use spandrel_model::ids::Bucket;
use spandrel_model::settings::{ClusterSetting, ColdTier};
use spandrel_pages::Pages;
use spandrel_raft::ClusterState;
use spandrel_runtime::{AssemblerMessage, ColdSettings, Shared, Stage, Unexamined};
use spandrel_storage::archive::{ArchiveError, Catalogue};

use crate::limits::{
    COLD_CREDIT_SHARE, COLD_CREDIT_WAIT_MS, COLD_LONGEST_RETRY_MS, COLD_RETRY_MS, COLD_ROUND_MS,
    COLD_WATCH_MS, FURTHER_OBJECTS_CREDIT_PERCENT,
};
use crate::membership::{Changes, Contact, Member};
use crate::options::NodeOptions;
use error::ColdError;
use ownership::OwnStore;

pub(crate) use erasure::pass::Progress;
pub(crate) use founding::Founding;
pub(crate) use peers::ColdServer;
pub(crate) use port::ColdPort;

/// A kind of background work. Each runs in a job of its own, so that none waits for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    Archiving,
    Downloading,
    Healing,
    Leading,
    Merging,
    Restoring,
    Verifying,
    Watching,
}

/// This node's part of the cold tier.
pub(crate) struct ColdNode {
    shared: Arc<Shared>,
    member: Member,
    changes: Changes,
    contact: Contact,
    pages: Pages,
    assemblers: Arc<[ActorRef<AssemblerMessage>]>,
    options: Arc<NodeOptions>,
    mover: mover::Mover,
    /// Held while the catalogue is changed.
    downloading: tokio::sync::Mutex<()>,
    /// The catalogue has the lists of continued traces of all its archives.
    has_lists: AtomicBool,
    /// Held while the store is adopted.
    adopting: tokio::sync::Mutex<()>,
    restoring: tokio::sync::Mutex<restore::Restored>,
    /// Held while archives are written again.
    rewriting: tokio::sync::Mutex<()>,
    healing: migrate::Healing,
    leading: Mutex<leader::Leading>,
    losses: losses::Losses,
    work: work::Work,
    /// The reason why the last round of an activity has failed.
    errors: Mutex<BTreeMap<Activity, String>>,
}

impl ColdNode {
    /// Opens the catalogue if the cluster has a store, and starts the jobs. They wait until it has one.
    pub(crate) async fn start(
        shared: Arc<Shared>,
        member: Member,
        (pages, assemblers): (Pages, Arc<[ActorRef<AssemblerMessage>]>),
        options: Arc<NodeOptions>,
    ) -> Arc<Self> {
        let node = Arc::new(Self {
            changes: Changes::new(&shared.env, &member),
            contact: Contact::new(member.settings.clone()),
            shared,
            member,
            pages,
            assemblers,
            options,
            mover: mover::Mover::default(),
            downloading: tokio::sync::Mutex::default(),
            has_lists: AtomicBool::new(false),
            adopting: tokio::sync::Mutex::default(),
            restoring: tokio::sync::Mutex::default(),
            rewriting: tokio::sync::Mutex::default(),
            healing: migrate::Healing::default(),
            leading: Mutex::default(),
            losses: losses::Losses::default(),
            work: work::Work::default(),
            errors: Mutex::default(),
        });
        if node.settings().tier.is_some() {
            node.recall_ahead().await;
            let shared = Arc::clone(&node.shared);
            let open = move || Ok(shared.cold.restored.open()?).and(shared.cold.catalogue.open());
            let opened = node.shared.block(Stage::Archive, open).await;
            node.note(Activity::Downloading, &opened.map_err(ColdError::from));
            node.shared.cold.unexamined.set(Unexamined::ALL);
            node.expect_checks();
        } else {
            // The command that names a store looks at it first.
            node.shared.cold.findings.end_look(true);
        }

        for activity in [
            Activity::Archiving,
            Activity::Downloading,
            Activity::Healing,
            Activity::Leading,
            Activity::Merging,
            Activity::Restoring,
            Activity::Verifying,
            Activity::Watching,
        ] {
            let job = Arc::clone(&node).repeat(activity);
            node.shared.spawn_job("cold tier", job);
        }
        node
    }

    /// Runs the rounds of an activity. After a failure the pause doubles.
    async fn repeat(self: Arc<Self>, activity: Activity) {
        let mut states = self.member.settings.watch();
        let has_store = |state: &Arc<ClusterState>| ColdTier::in_force(&**state).is_some();
        if states.wait_for(has_store).await.is_err() {
            return;
        }
        let mut retry_ms = COLD_RETRY_MS;
        loop {
            let settings = self.settings();
            let outcome = self.round(activity).await;
            self.note(activity, &outcome);
            let (pause_ms, next_retry_ms) = match outcome {
                Ok(()) if activity == Activity::Watching => (COLD_WATCH_MS, COLD_RETRY_MS),
                Ok(()) if activity == Activity::Healing => (0, COLD_RETRY_MS),
                Ok(()) => (COLD_ROUND_MS, COLD_RETRY_MS),
                Err(_) => (retry_ms, (2 * retry_ms).min(COLD_LONGEST_RETRY_MS)),
            };
            retry_ms = next_retry_ms;
            let pause = Duration::from_millis(pause_ms);
            // Queries wait for a new manifest, and another store or an adoption may end a failure.
            let has_changed = |state: &Arc<ClusterState>| {
                let now = self.shared.cold.settings(state);
                let store = |of: &ColdSettings| of.tier.clone().map(|tier| (tier.url, tier.owner));
                !Arc::ptr_eq(&settings, &now)
                    && (activity == Activity::Downloading || store(&settings) != store(&now))
            };
            let changed = tokio::time::timeout(pause, states.wait_for(has_changed));
            if changed.await.is_ok_and(|changed| changed.is_err()) {
                return;
            }
        }
    }

    fn round(self: &Arc<Self>, activity: Activity) -> BoxFuture<'_, Result<(), ColdError>> {
        match activity {
            Activity::Archiving => Box::pin(self.archive_due_blocks()),
            Activity::Downloading => Box::pin(async {
                // Searches wait for the lists, so these must not wait for a store that is down.
                let listed = self.add_lists().await;
                self.download().await.and(listed)?;
                self.add_lists().await
            }),
            Activity::Healing => Box::pin(self.heal()),
            Activity::Leading => Box::pin(self.lead()),
            Activity::Merging => Box::pin(self.merge_ids()),
            Activity::Restoring => Box::pin(self.restore(None)),
            Activity::Verifying => Box::pin(self.verify_due_hours()),
            Activity::Watching => Box::pin(self.watch_store()),
        }
    }

    /// Keeps the outcome of a round for the status, and logs its changes.
    fn note(&self, activity: Activity, outcome: &Result<(), ColdError>) {
        let mut errors = self.errors.lock();
        match outcome {
            Ok(()) if errors.remove(&activity).is_some() => {
                tracing::info!(?activity, "the cold tier works again");
            }
            Ok(()) | Err(ColdError::Later(_)) => {}
            Err(error) => {
                let error = error.to_string();
                if errors.insert(activity, error.clone()).as_ref() != Some(&error) {
                    tracing::warn!(
                        ?activity,
                        error,
                        "work for the cold tier has failed, and is tried again"
                    );
                }
            }
        }
    }

    fn state(&self) -> Arc<ClusterState> {
        self.member.settings.state()
    }

    /// The state with every change that the cluster had made before the call.
    async fn newest_state(&self) -> Result<Arc<ClusterState>, ColdError> {
        Ok(self.member.settings.linearizable().await?)
    }

    fn settings(&self) -> Arc<ColdSettings> {
        self.shared.cold.settings(&self.state())
    }

    fn current_bucket(&self) -> Bucket {
        Bucket::containing(self.shared.env.now(), self.shared.storage.bucket_nanos)
    }

    /// The length of a bucket, which is an hour outside tests.
    fn hour(&self) -> Duration {
        Duration::from_nanos(self.shared.storage.bucket_nanos)
    }

    /// Refuses a command that would write to the store of a rehearsal.
    fn check_writable(&self) -> Result<(), ColdError> {
        if self.settings().is_read_only {
            return Err(ColdError::ReadOnly);
        }
        Ok(())
    }

    /// Runs blocking work on the catalogue.
    async fn with_catalogue<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Catalogue) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<T, ColdError> {
        let shared = Arc::clone(&self.shared);
        let work = move || {
            shared.cold.catalogue.open()?;
            work(&shared.cold.catalogue)
        };
        Ok(self.shared.block(Stage::Archive, work).await?)
    }

    /// Takes memory credit, at most a quarter of the pool. It does not queue, because spans from clients come first.
    pub(crate) async fn credit(&self, bytes: u64) -> Result<Credit, ColdError> {
        let (pool, attempts) = (&self.shared.pool, COLD_CREDIT_WAIT_MS / COLD_RETRY_MS);
        for _ in 0..attempts {
            if let Some(credit) = pool.try_take(bytes.min(pool.capacity() / COLD_CREDIT_SHARE)) {
                return Ok(credit);
            }
            tokio::time::sleep(Duration::from_millis(COLD_RETRY_MS)).await;
        }
        Err(ColdError::Memory)
    }

    /// Takes credit for some objects that are in flight, and for what the work needs besides. Returns how many may be in
    /// flight at once. It waits only for the first one, so a node with little credit goes on with one at a time.
    async fn credit_for_objects(
        &self,
        objects: u64,
        bytes_each: u64,
        bytes_besides: u64,
    ) -> Result<(usize, Credit), ColdError> {
        let (pool, mut at_once) = (&self.shared.pool, 1);
        let mut credit = self.credit(bytes_besides + bytes_each).await?;
        while at_once < self.mover.objects_at_once()
            && (at_once as u64) < objects
            && credit.bytes() + bytes_each <= pool.capacity() / COLD_CREDIT_SHARE
            && pool.used() + bytes_each <= pool.capacity() / 100 * FURTHER_OBJECTS_CREDIT_PERCENT
            && let Some(more) = pool.try_take(bytes_each)
        {
            credit.join(more);
            at_once += 1;
        }
        Ok((at_once, credit))
    }
}
