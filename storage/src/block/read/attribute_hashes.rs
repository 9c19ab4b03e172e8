//! Reads the attributes of pages for the value index.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use redb::{ReadOnlyTable, ReadableTable};
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::otlp::visit_context_attributes;

use super::stored_page;
use super::stored_page::{page_error, read_resource};
use crate::block::error::{BlockError, KeyOrder, corrupt, panic_as_damage};
use crate::block::file::View;
use crate::block::limits::SMALL_PAGE_SPANS;
use crate::block::schema::{PAGES, RESOURCES, TENANTS};
use crate::block::store::BlockStore;
use crate::page::{ContextHash, PageError, PageReader, read_context};
use crate::values::{HashedPages, IndexPolicy, KeyChooser, PageHashes, PageValues, ValueHasher};

impl BlockStore {
    /// The hashes of all attributes on the spans and resources of the pages after `after`, for the value index. It
    /// stops behind the page that reaches `most_spans`. Damaged pages have no hashes, and those with too many neither.
    ///
    /// `policy` gives the settings of a tenant, and `keys` chooses the keys that are indexed under them.
    ///
    /// # Errors
    /// When the block cannot be read.
    pub fn attribute_hashes(
        &self,
        bucket: Bucket,
        after: u64,
        most_spans: u64,
        policy: &dyn Fn(&TenantId) -> IndexPolicy,
        mut keys: KeyChooser,
    ) -> Result<HashedPages, BlockError> {
        panic_as_damage(|| {
            let view = self.view(bucket)?;
            let (mut policies, mut waiting) = (Vec::new(), all_pages(&view)?);
            waiting.retain(|(page, ..)| *page > after);
            let owners = BTreeSet::from_iter(waiting.iter().map(|(_, tenant, _)| *tenant));
            let mut order = KeyOrder::of_table("tenants");
            for row in view.table(TENANTS)?.iter()? {
                let (name, number) = row?;
                order.check(name.value().to_owned(), true)?;
                let tenant: TenantId = name.value().parse().map_err(|_| corrupt("tenant"))?;
                let number = number.value();
                if owners.contains(&number) {
                    policies.push((number, ValueHasher::new(&tenant), policy(&tenant)));
                }
            }
            waiting.sort_unstable();
            let mut tenants = BTreeMap::new();
            for (number, hasher, policy) in &policies {
                tenants.insert(*number, TenantHasher::new(&view, *number, *hasher, policy)?);
            }
            let mut hashed = HashedPages {
                after,
                up_to: view.meta()?.last_page,
                ..HashedPages::default()
            };
            for (page, tenant, spans) in waiting {
                if hashed.spans >= most_spans {
                    hashed.up_to = hashed.pages.last().map_or(after, |page| page.page);
                    break;
                }
                hashed.spans += spans.max(SMALL_PAGE_SPANS);
                let hasher = tenants.get_mut(&tenant).ok_or_else(|| corrupt("tenant"))?;
                let hashes = match hasher.hashes_of(&view, (bucket, page), &mut keys) {
                    Err(error) if is_damaged_page(&error) => {
                        tracing::error!(%error, "searches for values always read a damaged page");
                        None
                    }
                    hashes => hashes?,
                };
                hashed.pages.push(PageHashes { page, hashes });
            }
            hashed.omissions = keys.finish();
            Ok(hashed)
        })
    }

    /// The pages of a block.
    ///
    /// # Errors
    /// When the block cannot be read, or a page is missing in its list.
    pub fn pages(&self, bucket: Bucket) -> Result<BTreeSet<u64>, BlockError> {
        panic_as_damage(|| {
            let pages = all_pages(&self.view(bucket)?)?;
            Ok(pages.into_iter().map(|(page, ..)| page).collect())
        })
    }
}

/// Each page with its tenant and its number of spans. Only the whole list shows that none is missing; the index would rule
/// out the values of such a page.
fn all_pages(view: &View) -> Result<Vec<(u64, u16, u64)>, BlockError> {
    let (mut pages, mut order) = (Vec::new(), KeyOrder::of_table("list of pages"));
    for row in view.table(PAGES)?.iter()? {
        let (key, row) = row?;
        let (tenant, page) = key.value();
        order.check((tenant, page), true)?;
        pages.push((page, tenant, u64::from(row.value().0)));
    }
    let spans: u64 = pages.iter().map(|(.., spans)| spans).sum();
    if spans != view.meta()?.spans {
        return Err(corrupt("list of pages"));
    }
    Ok(pages)
}

/// Hashes the pages of one tenant; the hashes of resources are kept, because most pages have the same ones.
struct TenantHasher<'p> {
    number: u16,
    hasher: ValueHasher,
    policy: &'p IndexPolicy,
    resources: ReadOnlyTable<&'static [u8; 18], &'static [u8]>,
    known: BTreeMap<ContextHash, PageValues<'p>>,
    /// Number of hashes that the tenant may still add.
    room: Option<u64>,
}

impl<'p> TenantHasher<'p> {
    fn new(
        view: &View,
        number: u16,
        hasher: ValueHasher,
        policy: &'p IndexPolicy,
    ) -> Result<Self, BlockError> {
        Ok(Self {
            number,
            hasher,
            policy,
            resources: view.table(RESOURCES)?,
            known: BTreeMap::new(),
            room: policy.room,
        })
    }

    /// The hashes of a page; `None` when they are too many.
    fn hashes_of(
        &mut self,
        view: &View,
        (bucket, page): (Bucket, u64),
        keys: &mut KeyChooser,
    ) -> Result<Option<Vec<u64>>, BlockError> {
        if self.room == Some(0) {
            return Ok(None);
        }
        let mut values = self.values_of(view, bucket, page)?;
        keys.choose((self.hasher, self.policy), page, &mut values);
        let mut hashes = values.into_hashes();
        if let Some((room, hashes)) = self.room.as_mut().zip(hashes.as_mut()) {
            // As the index counts them.
            hashes.sort_unstable();
            hashes.dedup();
            *room = room.saturating_sub(hashes.len() as u64);
        }
        Ok(hashes)
    }

    fn values_of(
        &mut self,
        view: &View,
        bucket: Bucket,
        page: u64,
    ) -> Result<PageValues<'p>, BlockError> {
        let source = stored_page(view, self.number, page)?;
        let failed = page_error(bucket, page);
        let mut reader = PageReader::open(&source).map_err(&failed)?;
        let rules = &self.policy.rules;
        let mut values = PageValues::new(self.hasher, rules);
        // Only a limit needs to know which keys are frequent.
        let spans = self.policy.most_keys.map(|_| reader.spans_by_column());
        let spans = spans.transpose().map_err(&failed)?.unwrap_or_default();
        let read = reader.attribute_hashes(&spans, &mut values);
        read.map_err(&failed)?;
        for context in reader.context_hashes().map_err(&failed)? {
            let known = match self.known.entry(context) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let stored = read_resource(&self.resources, self.number, context)?;
                    let context = read_context(&stored).ok_or_else(|| corrupt("resource"))?;
                    let mut values = PageValues::new(self.hasher, rules);
                    // The rest of a malformed resource cannot be interpreted.
                    let _ = visit_context_attributes(&context, &mut |key, value| {
                        values.add_attribute(key, value);
                    });
                    unknown.insert(values)
                }
            };
            values.add_context(known);
        }
        Ok(values)
    }
}

/// True when only this page is damaged; the others can still be read.
fn is_damaged_page(error: &BlockError) -> bool {
    let source = match error {
        BlockError::Page { source, .. } => source,
        other => return matches!(other, BlockError::Corrupt { .. }),
    };
    matches!(source, PageError::Corrupt(_))
}
