//! Decides how far a search can use the search index. This choice changes its speed, never its results.

use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search_plan::SearchPlan;
use spandrel_runtime::Shared;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::covers;

/// The use of the index by one search. It is fixed at the start, because the keys may change between rounds.
pub(super) struct IndexUse {
    /// New segments have terms for the condition that drives the search.
    pub(super) is_covered: bool,
    /// The keys of the attributes that a matching span must have.
    keys: Vec<String>,
}

impl IndexUse {
    pub(super) fn new(shared: &Shared, plan: &SearchPlan) -> Self {
        let settings = shared.settings.load();
        let required = plan.span().map(Predicate::required).unwrap_or_default();
        let tags = required.into_iter().filter_map(Test::implied_tag);
        Self {
            is_covered: covers(plan, &|key| settings.is_indexed(key)),
            keys: tags.map(|tag| tag.key).collect(),
        }
    }

    /// Whether the index of a block finds the candidates. If not, a scan of its columns does.
    pub(super) fn serves(&self, shared: &Shared, block: &BlockInfo) -> bool {
        let index = &shared.storage.index;
        self.is_covered && index.has_keys(block.bucket, block.block_id.into(), &self.keys)
    }
}
