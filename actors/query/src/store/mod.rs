//! The data of one tenant and range as one query sees it, wherever that lies. It is read in five ways:
//!
//! | module | gives |
//! |---|---|
//! | `traces` | the summaries and spans of traces whose ids are known |
//! | `candidates` | the traces that may match a search, in its order |
//! | `census` | all traces that may match, each once, mostly without reading spans |
//! | `scan` | all spans, each once, in columns or as whole traces |
//! | `names` | services, operations, keys and values |
//!
//! `live`, `blocks` and `archives` are the tiers under them. Loading is asynchronous and pays credit; everything else
//! blocks, and runs in the steps of a [`Task`]. Whatever a reader leaves out, it notes in the store.

mod allowance;
mod archives;
mod blocks;
mod candidates;
mod census;
mod continued;
mod divided;
mod live;
mod names;
mod port;
mod sample;
mod scan;
mod task;
mod traces;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_model::future::PortFuture;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::search::ColdReads;
use spandrel_model::tenancy::Erasure;
use spandrel_runtime::{RemovalMark, ScanPermit, Shared};
use tokio::time::Instant;

use self::archives::Archives;
use self::task::has_passed;
use crate::coverage::{Coverage, Fault, Gap, Starts, Times, overlap};
use crate::limits::{CREDIT_WAIT_PERCENT, QUERY_CREDIT_BYTES, SERIES_TRACE_REACH_NANOS};
use crate::paid;
use crate::plan::{Cells, NodePart};

pub(crate) use self::archives::parts::Loaded;
pub(crate) use self::blocks::summaries::judge_summary;
pub(crate) use self::candidates::planned::PlannedSearch;
pub(crate) use self::candidates::sampled::SampledCandidates;
pub(crate) use self::candidates::{Candidate, Candidates, Origin};
pub(crate) use self::census::TraceSink;
pub(crate) use self::divided::{LatestStarts, Purpose, WantedDivided};
pub(crate) use self::names::NameSink;
pub(crate) use self::port::CORRUPT_BLOCK;
pub(crate) use self::scan::{Effort, Scanned, SpanSelection, SpanSink, Weights, sums_know};
pub(crate) use self::task::{Task, stoppable};
pub(crate) use self::traces::first_keep::FirstKeep;
pub(crate) use self::traces::lookup::{FoundPart, TraceHead, TracePart, unknown_since};
pub(crate) use self::traces::pieces::PieceWriter;
pub(crate) use self::traces::reader::BLOCK_REMOVED;
pub(crate) use self::traces::summaries::Described;
pub(crate) use self::traces::whole::{WholeReader, WholeTrace};
pub(crate) use self::traces::{Located, Needs, loaded_together};

pub use self::port::QueryPort;

/// The work of one kind of query on a store.
pub(crate) trait Reading: Sync {
    type Value: Send;

    fn tenant(&self) -> &TenantId;
    fn range(&self) -> Times;
    /// Reads as far as the time allows. It is called again if data has moved under it.
    fn read<'a>(&'a self, store: &'a Arc<Store>) -> PortFuture<'a, Self::Value>;
}

/// The data that one holder is asked for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Share {
    /// The shards on its disk. Without any, it reads only archives.
    pub(crate) part: NodePart,
    /// For sums, which show no duplicates: the cells that no other node counts. Its steps then take turns with other scans.
    pub(crate) cells: Option<Cells>,
    /// It may use the bound for archives divided by this. With 0 it reads none.
    pub(crate) sharers: u32,
    /// The reads of the same query that count towards that bound.
    pub(crate) earlier: ColdReads,
    /// The node must have applied this index before it lists archives.
    pub(crate) applied_index: u64,
}

impl Share {
    pub(crate) fn of_part(part: NodePart) -> Self {
        Self {
            part,
            ..Self::default()
        }
    }

    pub(crate) fn of_cells(cells: Cells, sharers: u32, applied_index: u64) -> Self {
        Self {
            sharers,
            applied_index,
            part: cells.part(),
            cells: Some(cells),
            ..Self::default()
        }
    }
}

/// One attempt to read a [`Share`].
pub(crate) struct Store {
    pub(crate) shared: Arc<Shared>,
    pub(crate) tenant: TenantId,
    /// The range of the query.
    pub(crate) starts: Starts,
    pub(crate) port: QueryPort,
    share: Share,
    began: Instant,
    deadline: Instant,
    /// Locations in blocks are valid unless one was removed after this.
    opened_at: RemovalMark,
    /// A reader looks for the other spans of traces outside its snapshot, so any move can mislead it.
    is_sensitive: AtomicBool,
    /// Set once they are opened, if there are any.
    archives: OnceLock<Archives>,
    /// The tenant's place among the scans, while it is kept between steps.
    place: Mutex<Option<Arc<ScanPermit>>>,
    coverage: Mutex<Coverage>,
}

impl Store {
    fn new(port: &QueryPort, reading: &impl Reading, share: Share, deadline: Instant) -> Self {
        let (from, to) = reading.range();
        Self {
            shared: Arc::clone(&port.shared),
            tenant: reading.tenant().clone(),
            starts: from..=to.minus(1),
            port: port.clone(),
            share,
            began: Instant::now(),
            deadline,
            opened_at: port.shared.storage.removals.mark(),
            is_sensitive: AtomicBool::new(false),
            archives: OnceLock::new(),
            place: Mutex::default(),
            coverage: Mutex::default(),
        }
    }

    /// Notes that something is left out, anywhere in the range.
    pub(crate) fn note(&self, gap: Gap) {
        self.note_in(gap, &self.starts, None);
    }

    /// Notes that spans with these starts are left out. Outside the range, they can belong to any trace within it.
    pub(crate) fn note_in(&self, gap: Gap, starts: &Starts, shard: Option<ShardId>) {
        let starts = Some(starts).filter(|starts| overlap(starts, &self.starts));
        self.coverage
            .lock()
            .add(gap, starts.unwrap_or(&self.starts).clone(), shard);
    }

    /// Notes the gap that has ended some work, and returns any other fault.
    pub(crate) fn tolerate<T>(
        &self,
        done: Result<T, Fault>,
        starts: &Starts,
    ) -> Result<Option<T>, PortError> {
        match done {
            Ok(value) => return Ok(Some(value)),
            Err(Fault::Gap(gap)) => self.note_in(gap, starts, None),
            Err(Fault::Fatal(error)) => return Err(error),
        }
        Ok(None)
    }

    pub(crate) fn note_inspected(&self, spans: u64, bytes: u64) {
        let mut coverage = self.coverage.lock();
        coverage.spans += spans;
        coverage.bytes += bytes;
    }

    /// The instant at which so much of its time is used.
    pub(crate) fn after_percent(&self, percent: u32) -> Instant {
        let ms = self
            .deadline
            .saturating_duration_since(self.began)
            .as_millis()
            * u128::from(percent)
            / 100;
        self.began + Duration::from_millis(u64::try_from(ms).unwrap_or_default())
    }

    /// Waits for the credit of a search or a list.
    async fn credit(&self) -> Result<Credit, PortError> {
        let until = self.after_percent(CREDIT_WAIT_PERCENT);
        paid::admit(&self.shared, &self.tenant, QUERY_CREDIT_BYTES, until).await
    }

    /// Fails once the time is over, or spans need the memory of queries.
    pub(crate) fn check_time(&self) -> Result<(), Gap> {
        match self.archives.get() {
            _ if self.shared.reads.is_recalled() => Err(Gap::Memory),
            _ if !has_passed(self.deadline) => Ok(()),
            Some(_) if !self.is_local() => Err(Gap::ArchiveTime),
            _ => Err(Gap::Time),
        }
    }

    /// Whether it reads the memory and the disk of this node.
    pub(crate) fn is_local(&self) -> bool {
        !self.share.part.is_empty()
    }

    /// The cells that this node counts, if the query adds sums.
    pub(crate) fn cells(&self) -> Option<&Cells> {
        self.share.cells.as_ref()
    }

    /// Whether this node counts a cell.
    fn counts(&self, bucket: Bucket, shard: ShardId) -> bool {
        let cells = self.share.cells.as_ref();
        cells.is_none_or(|cells| cells.contains(bucket, shard))
    }

    pub(crate) fn shard(&self, trace_id: TraceId) -> ShardId {
        self.port.shard(&self.tenant, trace_id)
    }

    /// The traces that sums leave out: those that the coordinator has judged, and the erased ones while anything may have
    /// them. Their entries and their verdicts outlast their spans.
    pub(crate) fn left_out(&self, judged: &BTreeSet<TraceId>) -> BTreeSet<TraceId> {
        let (state, storage) = (
            Arc::clone(&self.port.cluster.borrow()),
            &self.shared.storage,
        );
        let erased = self.shared.erased(&state);
        let last_verdict = erased.last_at.plus(storage.recovery_window_nanos);
        if !Erasure::is_under_way(&*state) && storage.journal.covered_since() > last_verdict {
            return judged.clone();
        }
        judged | erased.of_tenant(&self.tenant)
    }

    /// The first bucket that the tenant keeps and that may have spans which start at this time or later.
    fn first_bucket(&self, from: UnixNanos) -> Bucket {
        let first = crate::plan::first_bucket(from, self.shared.storage.bucket_nanos);
        first.max(self.shared.hidden_before(&self.tenant))
    }

    /// Whether data has moved in a way that the readers cannot have followed.
    ///
    /// The archives have the spans of a removed block, and are read afterwards. So a result that merely lacks these
    /// stands, unless the removal may have caused a failure, or a new block may have answered for the old one.
    fn has_moved(&self, has_failed: bool) -> bool {
        let (storage, is_sensitive) = (
            &self.shared.storage,
            self.is_sensitive.load(Ordering::Relaxed),
        );
        let has_failed = has_failed || self.coverage.lock().is_damaged();
        let first = self.first_bucket(self.starts.start().minus(SERIES_TRACE_REACH_NANOS));
        let spoils = |bucket| {
            has_failed || (is_sensitive && bucket >= first) || storage.blocks.has_file(bucket)
        };
        let mut removed = storage.removals.since(self.opened_at).into_iter();
        self.is_local()
            && (removed.any(spoils) || self.archives.get().is_some_and(Archives::is_outdated))
    }
}
