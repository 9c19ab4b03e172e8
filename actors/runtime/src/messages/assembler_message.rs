//! Messages to a shard's assembler actor.

use spandrel_assembler::{
    Behind, Depth, Differs, EarlierPart, EarlierVerdict, EntryView, History, KeptTrace, Linking,
    LiveNames, LiveTrace, MemoryHits, PagedTrace, PagingScope, PartialTrace, Promotion, Reopen,
    ResyncTrace, ShardSearch, ShardSurvey, ShippedTrace, SurveyedEntries,
};
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Bucket, Lsn, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::verdict::VerdictRecord;
use tokio::sync::oneshot;

use super::shard_commit::ShardCommit;
use crate::limits::MAX_MESSAGE_BYTES;

/// The role of this node for a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShardRole {
    /// The shard is on other nodes.
    None,
    /// Applies the verdicts of the primary.
    Follower,
    /// Decides traces.
    Primary,
}

/// Counts the changes of this node's role for a shard within one process. A verdict of an earlier generation is
/// ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Generation(u64);

impl Generation {
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A drop that the journal can bring back.
#[derive(Debug)]
pub struct CheckedDrop {
    pub record: VerdictRecord,
    /// The number of the shard's pages before the check.
    pub pages: u64,
}

impl CheckedDrop {
    /// The drop, unless the shard has written a page since: the trace may have been kept meanwhile, and have left.
    pub fn if_current(self, pages: u64) -> Option<VerdictRecord> {
        (self.pages == pages).then_some(self.record)
    }
}

/// Messages that carry spans also carry their credit; all others are small.
pub enum AssemblerMessage {
    /// An actor that the assembler calls has started.
    Connected,
    /// The journal has inherited the shard's history. The response follows once the entries are being looked up in it.
    Inherited(oneshot::Sender<()>),
    Committed(Vec<ShardCommit>),
    /// All records up to this one are committed, including replayed ones.
    CommittedUpTo(Lsn),
    /// A batch of lookups in the journal has ended.
    LookedUp(Box<LookedUp>),
    /// A batch of traces that may continue stored ones was looked up in blocks and archives.
    Checked(Vec<(TenantId, TraceId, EarlierPart)>),
    /// Looks up the traces of a tenant in a range that may continue stored ones, without waiting until they are idle.
    CheckNow(TenantId, (UnixNanos, UnixNanos), oneshot::Sender<()>),
    /// The earlier spans of some reopened traces were read.
    Reopened(Box<Histories>),
    Tick,
    /// The new role of this node, and its generation.
    Role(ShardRole, Generation),
    /// The last record that this node has taken before it left the shard. The journal may not have it yet.
    Left(Lsn),
    /// Discards the state of the shard; its records up to this one are committed. The response follows when no trace is
    /// left: kept traces are written to a block first.
    Reset(Lsn, oneshot::Sender<()>),
    /// Whether everything that records up to this term added to the bucket is in its block.
    Settled(Bucket, Term, oneshot::Sender<bool>),
    /// Whether a kept trace of the bucket waits for its page.
    WaitsForPage(Bucket, oneshot::Sender<bool>),
    /// The traces that a joining replica must know.
    TracesToResync(oneshot::Sender<Vec<ResyncTrace>>),
    /// The entry of a trace, and the last record whose verdicts are in effect.
    View(
        TenantId,
        TraceId,
        Depth,
        oneshot::Sender<(Option<EntryView>, Lsn)>,
    ),
    Search(Box<ShardSearch>, oneshot::Sender<MemoryHits>),
    Names(
        TenantId,
        (UnixNanos, UnixNanos),
        Depth,
        oneshot::Sender<LiveNames>,
    ),
    /// The entries that may match a survey.
    Survey(ShardSurvey, oneshot::Sender<SurveyedEntries>),
    /// The traces that are not dropped and may have spans that start in the range.
    LiveTraces(
        TenantId,
        (UnixNanos, UnixNanos),
        Depth,
        oneshot::Sender<Vec<LiveTrace>>,
    ),
    /// The last record that the shard has applied.
    Applied(oneshot::Sender<Lsn>),
    /// The traces whose entries lack earlier spans, or belong to an hour before this one.
    PartialTraces(TenantId, Bucket, Depth, oneshot::Sender<Vec<PartialTrace>>),
    /// Lists the oldest kept traces that wait for a page.
    KeptBacklog(PagingScope, oneshot::Sender<(Vec<(UnixNanos, u64)>, bool)>),
    /// Removes the traces that wait for a page and received their last span before this time.
    CollectKept(UnixNanos, PagingScope, oneshot::Sender<Vec<KeptTrace>>),
    /// Removes the traces of pages that the primary built, if their spans are the same here.
    CollectShipped(
        TenantId,
        Vec<ShippedTrace>,
        oneshot::Sender<Result<Vec<Result<KeptTrace, Differs>>, Behind>>,
    ),
    Paged(Vec<PagedTrace>),
    PagingFailed(Vec<PagedTrace>),
    /// A step towards keeping a trace for a user. The response has the number of the shard's pages so far.
    Promote(
        TenantId,
        TraceId,
        Option<Box<CheckedDrop>>,
        oneshot::Sender<(Promotion, u64)>,
    ),
    /// The same for a trace that is linked to a failed one.
    KeepLinked(
        TenantId,
        TraceId,
        Option<Box<CheckedDrop>>,
        oneshot::Sender<(Linking, u64)>,
    ),
    /// Decides traces early until about this many bytes are free.
    DecideEarly(u64),
    /// The response says that all earlier records are counted; with `settles`, the edges of open traces too.
    Counted {
        settles: bool,
        reply: oneshot::Sender<()>,
    },
}

impl ractor::Message for AssemblerMessage {}

/// Bounded because messages are moved several times on their way through a mailbox.
const _: () = assert!(size_of::<AssemblerMessage>() <= MAX_MESSAGE_BYTES);

/// The results of lookups of earlier verdicts.
#[derive(Debug, Default)]
pub struct LookedUp {
    /// Traces with their earlier verdict, if they have one.
    pub answers: Vec<(TenantId, TraceId, Option<EarlierVerdict>)>,
    /// Traces whose verdict could not be read from the disk.
    pub unreadable: Vec<(TenantId, TraceId)>,
}

/// The answers to some requests for histories.
#[derive(Debug)]
pub struct Histories {
    /// Each with the credit for its memory.
    pub read: Vec<(Reopen, History, Credit)>,
    /// The shard may begin its next batch.
    pub ends_batch: bool,
}
