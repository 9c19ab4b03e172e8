//! Decides how far a search can use the search index. This choice changes its speed, never its results.

use spandrel_model::added_keys::is_standard;
use spandrel_model::search::TagCondition;
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::Shared;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::covers;

/// The use of the index by one search. It is fixed at the start, because the keys may change between rounds.
pub(super) struct IndexUse {
    /// New segments have terms for all conditions on spans.
    pub(super) is_covered: bool,
    /// The keys of the attributes that a matching span must have.
    keys: Vec<String>,
    /// These attributes, if the standard keys cover the search; otherwise none.
    standard_tags: Vec<TagCondition>,
}

impl IndexUse {
    pub(super) fn new(shared: &Shared, plan: &SearchPlan) -> Self {
        let (settings, mut tags) = (shared.settings.load(), plan.tags.clone());
        let keys = tags.iter().map(|tag| tag.key.clone()).collect();
        if !covers(plan, &is_standard) {
            tags.clear();
        }
        Self {
            is_covered: covers(plan, &|key| settings.is_indexed(key)),
            keys,
            standard_tags: tags,
        }
    }

    /// Whether the index of a block finds the candidates. If not, a scan of its columns does.
    pub(super) fn serves(&self, shared: &Shared, block: &BlockInfo) -> bool {
        let index = &shared.storage.index;
        self.is_covered && index.has_keys(block.bucket, block.block_id.into(), &self.keys)
    }

    /// Whether a summary that lacks a value of this key rules its trace out. Summaries list standard keys only from
    /// spans and resources, and a search that these keys do not cover finds them on events, links and scopes too.
    pub(super) fn narrows_by(&self, key: &str) -> bool {
        !is_standard(key) || !self.standard_tags.is_empty()
    }

    /// Whether a candidate is one that the index leaves out while it has the standard keys. Columns also find their
    /// values on events, links and scopes, and removing a key from the index must not change an answer.
    pub(super) fn rules_out(&self, summary: &TraceSummary) -> bool {
        !summary.truncated && self.standard_tags.iter().any(|tag| summary.lacks(tag))
    }
}
