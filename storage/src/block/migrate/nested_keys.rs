//! Tells the summaries of 0.2 that lack no values from those that may.
//!
//! 0.2 did not list the standard keys of events, links and scopes, but few programs set them there. Without this check,
//! the index would have no standard key in any hour of 0.2.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::added_keys::is_standard;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::query::Scope;
use spandrel_model::summary::TraceSummary;

use crate::block::digests::visit_listed_keys;
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::read::page_numbers;
use crate::block::store::{BlockInfo, BlockStore};

impl BlockStore {
    /// Clears `omits_nested` in summaries of a bucket, for each tenant whose lists of keys show that there was nothing to
    /// omit. It reads no page.
    pub fn rule_out_nested_keys(&self, bucket: Bucket, summaries: &mut [Arc<TraceSummary>]) {
        let omitting = summaries.iter_mut().filter(|one| one.omits_nested);
        let mut tenants: BTreeMap<TenantId, Vec<&mut Arc<TraceSummary>>> = BTreeMap::new();
        for summary in omitting {
            let of_tenant = tenants.entry(summary.tenant.clone());
            of_tenant.or_default().push(summary);
        }
        for (tenant, summaries) in tenants {
            // A summary covers the spans of its trace in earlier blocks too.
            let first: Option<UnixNanos> = summaries.iter().map(|one| one.start).min();
            let is_free = |block: &BlockInfo| {
                block.bucket > bucket
                    || Some(block.max_start) < first
                    || self
                        .lacks_nested_keys(block.bucket, &tenant)
                        .unwrap_or(false)
            };
            if self.buckets().is_ok_and(|all| all.iter().all(is_free)) {
                for summary in summaries {
                    Arc::make_mut(summary).omits_nested = false;
                }
            }
        }
    }

    fn lacks_nested_keys(&self, bucket: Bucket, tenant: &TenantId) -> Result<bool, BlockError> {
        panic_as_damage(|| {
            let view = self.view(bucket)?;
            let Some(tenant) = view.tenant(tenant)? else {
                return Ok(true);
            };
            let (mut unlisted, mut has_one) = (page_numbers(&view, tenant)?, false);
            visit_listed_keys(&view, tenant, &mut unlisted, &mut |scope, key| {
                has_one |= !matches!(scope, Scope::Span | Scope::Resource) && is_standard(key);
            })?;
            Ok(unlisted.is_empty() && !has_one)
        })
    }
}
