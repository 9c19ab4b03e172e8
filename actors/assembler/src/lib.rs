//! The assembler of a shard collects the spans of each trace, decides whether to keep or drop the trace, and holds its
//! entry until its spans are in a page of a block. The state is pure; the actor around it (in `actors/shards`) performs
//! the effects.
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
mod late_keeps;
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

pub use continued::{EarlierPart, MissedDrop, may_continue_drop, may_follow_drop};
pub use decide::Promotion;
pub use dry_run::{Comparison, DryRun, DryRunOptions, OperationCounts};
pub use entry::EntrySize;
pub use flows::{FlowNews, Link, LinkedKeep, Linking, Seed};
pub use found::{ResultFacts, Sampling};
pub use listing::{LiveTrace, PartialTrace, PartialTraces};
pub use paging::{KeptTrace, PagedTrace, PagingBacklog, PagingScope};
pub use reopened::{History, Reach, Recount, Reopen};
pub use replicas::ResyncTrace;
pub use settings::CompiledSettings;
pub use shipped::{Behind, Differs, ShippedTrace};
pub use state::{
    Applied, EarlierVerdict, Effects, PriorVerdict, Recall, ShardOptions, ShardState, Step,
    VerdictHistory,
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
