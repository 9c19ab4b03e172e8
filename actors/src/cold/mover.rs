//! The mover goes through the blocks of this node, oldest first. It counts each, archives what no archive covers, and
//! removes the block once its hour has moved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::Bucket;
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{Stage, StoreError};
use spandrel_storage::archive::{ArchiveError, ArchiveId, ArchiveSource};
use spandrel_storage::block::{BlockError, BlockInfo, BlockVersion, Census};
use tokio::time::Instant;

use super::ColdNode;
use super::coverage::{Coverage, Spans};
use super::error::ColdError;
use super::turns::due_shards;
use super::work::Progress;
use crate::limits::{COLD_RETRY_MS, MOVE_ATTEMPTS, OBJECTS_AT_ONCE, UPLOAD_STALL_MS};

/// The state of the mover.
#[derive(Default)]
pub(super) struct Mover {
    /// Held while a block is handled.
    turn: tokio::sync::Mutex<()>,
    /// The number of moves that an operator waits for. Nothing pauses meanwhile.
    urgent: AtomicUsize,
    blocks: Mutex<BTreeMap<Bucket, KnownBlock>>,
    upload: Mutex<Option<Upload>>,
    /// How often [`OBJECTS_AT_ONCE`] is halved. On a slow line, objects miss their deadlines together but not alone.
    halvings: AtomicU32,
}

/// The shards of an hour that this node is archiving.
struct Upload {
    bucket: Bucket,
    shards: ShardSet,
    advanced_at: Instant,
}

/// The mover's findings about a block.
#[derive(Debug, Clone)]
struct KnownBlock {
    /// The findings hold while this is unchanged.
    basis: Basis,
    /// The shards that no archive covers, and since when there are some.
    waiting: ShardSet,
    since: Instant,
    /// The reason why it cannot be archived.
    fault: Option<String>,
    /// The time of this node's last archives of it.
    archived_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Basis {
    version: BlockVersion,
    manifest: Option<u64>,
    /// Retentions end by the hour, and a fault may have gone.
    now: Bucket,
    is_vouched: bool,
}

/// A block while it is handled.
struct BlockJob<'a> {
    block: &'a BlockInfo,
    /// Read once: an hour that moves meanwhile must not lose its block unverified.
    is_moved: bool,
    census: Census,
    coverage: Coverage,
    /// The archives that were just read back.
    intact: BTreeSet<ArchiveId>,
}

impl BlockJob<'_> {
    fn is_removable(&self) -> bool {
        self.is_moved && self.coverage.is_complete()
    }
}

/// The shards that a pass over the blocks archives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// The shards of which this node is the first holder.
    Own,
    /// Also the shards that the nodes before it have left for too long, and are not archiving.
    Overdue,
    /// All, because an operator waits.
    Urgent,
}

impl Mover {
    /// Returns when the block that is being handled is done.
    pub(super) async fn await_turn(&self) {
        drop(self.turn.lock().await);
    }

    fn is_urgent(&self) -> bool {
        self.urgent.load(Ordering::Relaxed) > 0
    }

    /// The shards of an hour whose upload makes progress.
    pub(super) fn shards_in_upload(&self, bucket: Bucket) -> ShardSet {
        let (upload, stall) = (self.upload.lock(), Duration::from_millis(UPLOAD_STALL_MS));
        let is_meant = |one: &&Upload| one.bucket == bucket && one.advanced_at.elapsed() < stall;
        let upload = upload.as_ref().filter(is_meant);
        upload
            .map(|upload| upload.shards.clone())
            .unwrap_or_default()
    }

    /// The most objects in flight.
    pub(super) fn objects_at_once(&self) -> usize {
        OBJECTS_AT_ONCE >> self.halvings.load(Ordering::Relaxed)
    }

    /// Goes back to one object at a time when the store fails, and doubles them with each block that succeeds.
    fn follow_store(&self, outcome: &Result<(), ColdError>) {
        let halvings = match outcome {
            Ok(()) => self.halvings.load(Ordering::Relaxed).saturating_sub(1),
            Err(ColdError::Store(StoreError::Failed(_))) => OBJECTS_AT_ONCE.ilog2(),
            Err(_) => return,
        };
        self.halvings.store(halvings, Ordering::Relaxed);
    }

    /// Whether archives were found to cover a block in this state.
    pub(super) fn is_covered(&self, block: &BlockInfo) -> bool {
        self.blocks.lock().get(&block.bucket).is_some_and(|known| {
            known.basis.version == block.version()
                && known.waiting.is_empty()
                && known.fault.is_none()
        })
    }

    fn fault(&self) -> Option<String> {
        let blocks = self.blocks.lock();
        blocks.values().find_map(|known| known.fault.clone())
    }

    fn remember(
        &self,
        bucket: Bucket,
        basis: Basis,
        lacking: &Spans,
        fault: Option<String>,
    ) -> KnownBlock {
        let mut blocks = self.blocks.lock();
        let before = blocks.get(&bucket);
        let waited = before.filter(|before| !before.waiting.is_empty());
        let known = KnownBlock {
            basis,
            waiting: lacking
                .values()
                .flat_map(|shards| shards.keys().copied())
                .collect(),
            since: waited.map_or_else(Instant::now, |before| before.since),
            fault,
            archived_at: before.and_then(|before| before.archived_at),
        };
        blocks.insert(bucket, known.clone());
        known
    }

    /// Begins the turns again. After an outage of the store all nodes would otherwise archive the same hours at once.
    fn restart_turns(&self) {
        for known in self.blocks.lock().values_mut() {
            known.since = Instant::now();
        }
    }
}

impl ColdNode {
    /// One round in the background, over the sealed blocks of past hours.
    pub(super) async fn archive_due_blocks(self: &Arc<Self>) -> Result<(), ColdError> {
        if !self
            .settings()
            .tier
            .as_ref()
            .is_some_and(|tier| tier.is_enabled)
        {
            self.mover.blocks.lock().clear();
            return Ok(());
        }
        let mut blocks = self.blocks().await?;
        let has_block = |bucket: &Bucket| blocks.iter().any(|block| block.bucket == *bucket);
        self.mover
            .blocks
            .lock()
            .retain(|bucket, _| has_block(bucket));
        blocks.retain(|block| block.sealed && block.bucket < self.current_bucket());
        // A fault of one hour must not hold up the later ones.
        let mut first_error = None;
        for pass in [Pass::Own, Pass::Overdue] {
            for block in &blocks {
                match self.handle_block(block, pass).await {
                    Ok(()) => {}
                    Err(error) if error.is_about_one_object() && !self.is_store_failing().await => {
                        first_error.get_or_insert(error);
                    }
                    Err(error) => {
                        if matches!(
                            error,
                            ColdError::Store(_)
                                | ColdError::NoOwner
                                | ColdError::DamagedOwner(_)
                                | ColdError::Behind
                        ) {
                            self.mover.restart_turns();
                        }
                        return Err(error);
                    }
                }
            }
        }
        self.release_moved_hours().await?;
        let fault = first_error.or(self.mover.fault().map(ColdError::Node));
        fault.map_or(Ok(()), Err)
    }

    async fn is_store_failing(&self) -> bool {
        self.own_store().await.is_err()
    }

    /// Moves the blocks of all moved hours at once, sealed or not; with `all`, it archives the other blocks too. On
    /// success, the store has every trace that this node had kept in these hours before the call.
    pub(super) async fn move_now(
        self: &Arc<Self>,
        all: bool,
        progress: &Progress,
    ) -> Result<(), ColdError> {
        self.mover.urgent.fetch_add(1, Ordering::Relaxed);
        let moved = self.move_blocks(all, progress).await;
        self.mover.urgent.fetch_sub(1, Ordering::Relaxed);
        moved
    }

    async fn move_blocks(
        self: &Arc<Self>,
        all: bool,
        progress: &Progress,
    ) -> Result<(), ColdError> {
        // A full disk may fail the flush, and the move is what makes room.
        let flushed = self.pages.flush().await;
        let mut first_error = flushed.err().map(|error| {
            ColdError::Node(format!(
                "kept traces could not be written to their block: {error}"
            ))
        });
        let mut blocks = self.blocks().await?;
        blocks.retain(|block| all || block.bucket < self.settings().moved_before());
        progress.begin(blocks.iter().map(|block| block.bytes).sum());
        for block in &blocks {
            if block.unopenable.is_none()
                && let Err(error) = self.move_block(block.bucket).await
            {
                // Later hours may be archived already, so that they can go although the store is full.
                if self.is_store_failing().await {
                    return Err(error);
                }
                first_error.get_or_insert(error);
            }
            progress.advance(block.bytes);
        }
        self.release_moved_hours().await?;
        for block in self.blocks().await? {
            let known = self.mover.blocks.lock().get(&block.bucket).cloned();
            let unopenable = block
                .unopenable
                .as_ref()
                .map(|reason| self.fault(block.bucket, reason));
            let fault = unopenable.or(known.and_then(|known| known.fault));
            let was_asked = blocks.iter().any(|asked| asked.bucket == block.bucket);
            first_error = first_error.or(fault.filter(|_| was_asked).map(ColdError::Node));
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Tries again if the block of a past hour has changed: the sweeper may just have sealed it. It also does if a block has
    /// stayed without gaining spans, as one does while a copy looks at its hour.
    pub(super) async fn move_block(self: &Arc<Self>, bucket: Bucket) -> Result<(), ColdError> {
        let (mut outcome, mut spans) = (Ok(()), 0);
        for attempt in 0..MOVE_ATTEMPTS {
            let Some(block) = self.shared.storage.blocks.block(bucket)? else {
                return Ok(());
            };
            if attempt > 0 {
                let can_go = bucket < self.settings().moved_before()
                    && (bucket < self.current_bucket() || block.spans == spans);
                if outcome.is_ok() && !can_go {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(COLD_RETRY_MS)).await;
            }
            spans = block.spans;
            outcome = self.handle_block(&block, Pass::Urgent).await;
            if !matches!(outcome, Ok(()) | Err(ColdError::Later(_))) {
                break;
            }
        }
        outcome
    }

    pub(super) async fn blocks(&self) -> Result<Vec<BlockInfo>, ColdError> {
        let blocks = Arc::clone(&self.shared.storage.blocks);
        Ok(self.shared.env.block(move || blocks.buckets()).await?)
    }

    /// Does what is due for a block. If the block itself fails, that is remembered and no error.
    async fn handle_block(
        self: &Arc<Self>,
        block: &BlockInfo,
        pass: Pass,
    ) -> Result<(), ColdError> {
        let _turn = self.mover.turn.lock().await;
        let (bucket, basis) = (block.bucket, self.basis(block.bucket, block.version()));
        // An earlier pass has moved it. Its saved count would still lead to reading all its archives.
        if !self.shared.storage.blocks.has_file(bucket) {
            return Ok(());
        }
        let known = self.mover.blocks.lock().get(&bucket).cloned();
        if let Some(known) = known.filter(|known| known.basis == basis && pass != Pass::Urgent) {
            let is_moved = bucket < self.settings().moved_before();
            let is_covered = known.waiting.is_empty() && known.fault.is_none();
            let is_removable = is_moved && is_covered && !self.is_being_copied(bucket);
            if !is_removable && self.due(bucket, &known, pass).is_empty() {
                return Ok(());
            }
        }
        let outcome = self.archive_and_remove(block, pass).await;
        *self.mover.upload.lock() = None;
        self.mover.follow_store(&outcome);
        match outcome {
            // It has expired, or another pass has moved it.
            Err(ColdError::Archive(ArchiveError::Block(BlockError::NoBlock { .. }))) => Ok(()),
            Err(ColdError::Archive(ArchiveError::Block(error))) => {
                let fault = Some(self.fault(bucket, &error));
                self.mover.remember(bucket, basis, &Spans::new(), fault);
                Ok(())
            }
            outcome => outcome,
        }
    }

    async fn archive_and_remove(
        self: &Arc<Self>,
        block: &BlockInfo,
        pass: Pass,
    ) -> Result<(), ColdError> {
        let bucket = block.bucket;
        let (census, source) = self.census_of(block).await?;
        let (coverage, known) = self.assess(bucket, &census).await?;
        let mut job = BlockJob {
            block,
            is_moved: self.is_moved(bucket),
            census,
            coverage,
            intact: BTreeSet::new(),
        };
        if job.is_removable() || pass == Pass::Urgent {
            self.verify_job(&mut job).await?;
        }
        // Every holder finds a broken archive at the same time, and none may wait with a block that looks covered.
        let due = if pass == Pass::Urgent || known.waiting.is_empty() {
            ShardSet::all(self.state().shards)
        } else if pass == Pass::Overdue {
            self.left_by_others(bucket, &self.due(bucket, &known, pass))
                .await
        } else {
            self.due(bucket, &known, pass)
        };
        if !only(&job.coverage.lacking, &due).is_empty() {
            self.archive_shards(&mut job, &due, source).await?;
        }
        if job.coverage.damaged.is_some() {
            // The archives on which a damaged block relied may have proved broken.
            self.remember(
                self.basis(bucket, job.census.version),
                bucket,
                &job.coverage,
            );
        }
        if pass == Pass::Urgent && !job.coverage.lacking.is_empty() {
            return Err(ColdError::Later(
                "the archives of an hour have changed meanwhile",
            ));
        }
        if job.is_removable() && self.is_moved(bucket) {
            self.remove_block(bucket, job.census.version).await?;
        }
        Ok(())
    }

    /// The saved count of a block if it still holds, or else a new one with the block that was counted.
    async fn census_of(
        &self,
        block: &BlockInfo,
    ) -> Result<(Census, Option<Arc<ArchiveSource>>), ColdError> {
        let bucket = block.bucket;
        let saved = self.with_catalogue(move |catalogue| catalogue.census(bucket));
        let holds =
            |census: &Census| census.version == block.version() && census.damaged.is_empty();
        if let Some(census) = saved.await?.filter(holds) {
            return Ok((census, None));
        }
        let source = self.freeze(block).await?;
        Ok((self.count(&source).await?, Some(source)))
    }

    /// Archives the spans of some shards that no archive covers.
    async fn archive_shards(
        &self,
        job: &mut BlockJob<'_>,
        shards: &ShardSet,
        counted: Option<Arc<ArchiveSource>>,
    ) -> Result<(), ColdError> {
        let bucket = job.block.bucket;
        if !job.is_moved {
            self.check_room(job.block)?;
        }
        *self.mover.upload.lock() = Some(Upload {
            bucket,
            shards: shards.clone(),
            advanced_at: Instant::now(),
        });
        let source = self.source_of(job.block, counted).await?;
        if source.block.version() != job.census.version {
            job.census = self.count(&source).await?;
            (job.coverage, _) = self.assess(bucket, &job.census).await?;
        }
        let (store, spans) = (self.own_store().await?, only(&job.coverage.lacking, shards));
        self.archive(&store, &source, spans, &mut job.intact)
            .await?;
        (job.coverage, _) = self.assess(bucket, &job.census).await?;
        if let Some(known) = self.mover.blocks.lock().get_mut(&bucket) {
            known.archived_at = Some(Instant::now());
        }
        if job.is_removable() {
            // A cluster that has taken the store over during the upload may not know of these archives.
            self.verify_job(job).await?;
        }
        Ok(())
    }

    async fn verify_job(&self, job: &mut BlockJob<'_>) -> Result<(), ColdError> {
        let store = self.own_store().await?.store;
        self.verify(&store, &job.census, &mut job.coverage, &mut job.intact)
            .await
    }

    /// The block to archive. The runs that it was counted with may be older than the index is now.
    async fn source_of(
        &self,
        block: &BlockInfo,
        counted: Option<Arc<ArchiveSource>>,
    ) -> Result<Arc<ArchiveSource>, ColdError> {
        match counted {
            Some(source) if self.mover.is_urgent() => Ok(source),
            _ => self.freeze(block).await,
        }
    }

    fn is_moved(&self, bucket: Bucket) -> bool {
        let settings = self.settings();
        let tier = settings.tier.as_ref();
        tier.is_some_and(|tier| tier.is_enabled && bucket < tier.moved_before)
    }

    fn basis(&self, bucket: Bucket, version: BlockVersion) -> Basis {
        Basis {
            version,
            manifest: self.settings().manifests.get(&bucket).copied(),
            now: self.current_bucket(),
            is_vouched: self.is_vouched(&self.state(), bucket),
        }
    }

    /// Compares a count with the manifest, and remembers the result.
    async fn assess(
        &self,
        bucket: Bucket,
        census: &Census,
    ) -> Result<(Coverage, KnownBlock), ColdError> {
        let basis = self.basis(bucket, census.version);
        let coverage = self.coverage(bucket, census).await?;
        let known = self.remember(basis, bucket, &coverage);
        Ok((coverage, known))
    }

    fn remember(&self, basis: Basis, bucket: Bucket, coverage: &Coverage) -> KnownBlock {
        let fault = coverage.damaged.as_ref().map(|tenant| {
            let reason = format!("a page of tenant `{tenant}` is damaged. The block stays until it expires, unless another node has these spans");
            self.fault(bucket, &reason)
        });
        self.mover.remember(bucket, basis, &coverage.lacking, fault)
    }

    /// Refuses a second copy of a block on this node's own disk if that would come near the reserve.
    fn check_room(&self, block: &BlockInfo) -> Result<(), ColdError> {
        if self
            .settings()
            .tier
            .as_ref()
            .is_some_and(|tier| tier.url.is_some())
        {
            return Ok(());
        }
        let (free, reserve) = self.free_and_reserve();
        if free.saturating_sub(2 * reserve) >= block.bytes {
            return Ok(());
        }
        let reason = "the store lies in the data directory, whose disk has no room for a second copy of an hour. Hours are archived only when they move: name a store on another disk, or shorten `--after`";
        Err(ColdError::Node(reason.to_owned()))
    }

    fn fault(&self, bucket: Bucket, reason: &dyn std::fmt::Display) -> String {
        format!(
            "the block of bucket {} cannot be archived: {reason}",
            bucket.0
        )
    }

    /// The waiting shards of a block whose turn has come.
    fn due(&self, bucket: Bucket, known: &KnownBlock, pass: Pass) -> ShardSet {
        let version = known.basis.version;
        let indexed = self
            .shared
            .storage
            .values
            .coverage(bucket, version.block_id);
        // An archive keeps the value index that it gets, so it waits a while for an index that is being built.
        let lacks_index =
            indexed.up_to < version.last_page && known.since.elapsed() < 6 * self.hour();
        let is_fresh = known
            .archived_at
            .is_some_and(|at| at.elapsed() < self.hour());
        if lacks_index || is_fresh {
            return ShardSet::default();
        }
        let waited = match pass {
            Pass::Own => Duration::ZERO,
            Pass::Overdue | Pass::Urgent => known.since.elapsed(),
        };
        let of = (self.shared.node, bucket);
        due_shards(&self.state(), of, &known.waiting, (waited, self.hour()))
    }

    /// Runs a blocking step of the mover: within the budget of background work, unless an operator waits.
    pub(super) async fn paced<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let value = if self.mover.is_urgent() {
            self.shared.block(Stage::Archive, step).await
        } else {
            self.shared.in_background(Stage::Archive, step).await
        };
        if let Some(upload) = self.mover.upload.lock().as_mut() {
            upload.advanced_at = Instant::now();
        }
        value
    }
}

/// The spans in some shards.
fn only(spans: &Spans, shards: &ShardSet) -> Spans {
    let mut spans = spans.clone();
    spans.retain(|_, tallies| {
        tallies.retain(|shard, _| shards.contains(*shard));
        !tallies.is_empty()
    });
    spans
}
