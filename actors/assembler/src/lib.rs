//! The assembler of a shard is a consumer of the shard's log, like a Kafka Streams processor with a state store. The log has two
//! kinds of records: spans, and verdicts that keep or drop a trace. Every replica applies the same committed records in the
//! same order to a [`ShardState`], which has one entry for each trace that is still in progress. Only the primary decides: it
//! appends its verdicts to the log, and they take effect when it reads them back.
//!
//! | phase of an entry | what it waits for |
//! |---|---|
//! | `Unconfirmed` | a lookup of an earlier verdict in the journal, because the spans may be late |
//! | `Open` | the end of the trace, when the primary asks the policy |
//! | `Deciding` | the commit of the verdict; a drop then removes the entry |
//! | `Kept` | a page in a block, which removes the entry |
//! | `LateDropped` | a new verdict, because spans came after the drop; they may get the trace kept |
//!
//! The first record that an entry refers to is the consumer's offset ([`ShardState::low_water`]): a restart replays from
//! there, and the journal is not trimmed beyond it. The state is pure. Time and settings come in a [`Step`], work goes out as
//! [`Effects`], and the actor in `actors/shards` performs them.
//!
//! An entry holds facts about the trace, a row of 17 bytes per span to recognise duplicates, and the lsns of the
//! records that contain its spans. It never holds the bytes of spans: at full load they would use up any memory budget
//! within seconds, and a slice of a request keeps the whole request in memory. The pager, fetches by id and searches
//! read spans from the journal instead. That costs about 0.5 us of decompression per kept span.

#![allow(missing_docs)] // internal to the node; comments would repeat most names

mod collect;
mod continued;
mod counting;
mod decide;
mod delays;
mod dry_run;
mod early;
mod entry;
mod flows;
mod found;
pub mod limits;
mod listing;
mod paging;
mod reopened;
mod repeated_late_spans;
mod replicas;
mod settings;
mod shipped;
mod state;
mod symbols;
mod view;

pub use continued::EarlierPart;
pub use decide::Promotion;
pub use dry_run::{Comparison, DryRun, DryRunOptions, OperationCounts};
pub use entry::EntrySize;
pub use flows::{FlowNews, Link, LinkedKeep, Linking, Seed};
pub use found::{ResultFacts, Sampling};
pub use listing::{LiveTrace, PartialTrace};
pub use paging::{KeptTrace, PagedTrace, PagingBacklog, PagingScope};
pub use reopened::{History, Reach, Recount, Reopen};
pub use replicas::ResyncTrace;
pub use settings::CompiledSettings;
pub use shipped::{Behind, Differs, ShippedTrace};
pub use state::{
    Applied, EarlierVerdict, Effects, PriorVerdict, ShardOptions, ShardState, Step, VerdictHistory,
};
pub use view::{
    Depth, EntryView, HitLimits, LiveNames, MemoryHit, MemoryHits, PolicyName, ShardSearch,
    ShardSurvey, SurveyedEntries, SurveyedEntry, UnverifiedTrace,
};

#[cfg(test)]
mod filters_test;
#[cfg(test)]
mod flows_test;
#[cfg(test)]
mod regressions_test;
#[cfg(test)]
mod state_test;
#[cfg(test)]
mod test_shard;
#[cfg(test)]
mod tiers_test;
