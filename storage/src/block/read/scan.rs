//! Searches the columns of a block, page by page.

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Bucket, Lsn, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::predicate::Predicate;

use super::matching::block_contexts;
use super::snapshot::{ListedPage, pages_of};
use super::stored_page;
use super::stored_page::page_error;
use crate::block::digests::retain_within_bounds;
use crate::block::error::{BlockError, panic_as_damage};
use crate::block::file::View;
use crate::block::open_files::Purpose;
use crate::block::store::BlockStore;
use crate::page::{Contexts, PageBytes, PageError, PageReader, PageRows, PlacedFragment};
use crate::values::FoundPages;

/// The parameters of a scan.
#[derive(Debug, Clone)]
pub struct ScanRequest<'a> {
    /// The block.
    pub bucket: Bucket,
    /// The tenant that owns the spans.
    pub tenant: &'a TenantId,
    /// The condition that a span must meet.
    pub condition: &'a Predicate,
    /// Pages are skipped when all of their spans start before this.
    pub from: UnixNanos,
    /// Pages are skipped when all of their spans start at or after this.
    pub to: UnixNanos,
    /// The pages that may have the wanted values; `None` when all may.
    pub found: Option<&'a FoundPages>,
}

/// A fragment with matching spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundFragment {
    /// Its shard.
    pub shard: ShardId,
    /// Its trace.
    pub trace_id: TraceId,
    /// The fragment's id: the lsn of its verdict or late record.
    pub fragment: Lsn,
    /// Its matching spans in the order of the page, at least one.
    pub matched: Vec<SpanId>,
}

/// The result for one page.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScannedPage {
    /// Fragments with matching spans, in the order of the page.
    pub found: Vec<FoundFragment>,
    /// Number of spans in the page.
    pub spans: u64,
    /// Stored bytes read.
    pub bytes: u64,
    /// True when the page was skipped because it is corrupt, which is logged.
    pub corrupt: bool,
}

/// A scan in progress. It sees the block as it was when the scan began, and keeps a read transaction open.
pub struct BlockScan {
    bucket: Bucket,
    condition: Condition,
    tenant: u16,
    /// Latest start, number and span count of the remaining pages; the last one is next.
    pages: Vec<(u64, u64, u32)>,
    contexts: Contexts,
    view: View,
}

impl std::fmt::Debug for BlockScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlockScan")
            .field("bucket", &self.bucket)
            .field("pages", &self.pages.len())
            .finish_non_exhaustive()
    }
}

impl BlockStore {
    /// Starts a search for the spans of a block that meet a condition; `None` when the block has no data of the
    /// tenant.
    ///
    /// # Errors
    /// When the block cannot be read.
    pub fn scan(&self, request: &ScanRequest<'_>) -> Result<Option<BlockScan>, BlockError> {
        panic_as_damage(|| {
            let file = self.file(request.bucket)?;
            let view = file.view_for(&self.open, Purpose::Scan)?;
            let Some(tenant) = view.tenant(request.tenant)? else {
                return Ok(None);
            };
            let mut pages = pages_of(&view, request.bucket, tenant)?;
            pages.retain(|page| {
                *page.starts.end() >= request.from
                    && *page.starts.start() < request.to
                    && request.found.is_none_or(|found| found.contains(page.page))
            });
            retain_within_bounds(&view, tenant, request.condition, &mut pages)?;
            let by_start = |page: &ListedPage| (page.starts.end().0, page.page, page.spans);
            let mut pages: Vec<_> = pages.iter().map(by_start).collect();
            pages.sort_unstable();
            Ok(Some(BlockScan {
                bucket: request.bucket,
                condition: Condition::new(request.condition),
                tenant,
                pages,
                contexts: block_contexts(&view, tenant)?,
                view,
            }))
        })
    }
}

impl BlockScan {
    /// The latest start among the spans that were not inspected yet; `None` when all were.
    #[must_use]
    pub fn next_start(&self) -> Option<UnixNanos> {
        self.pages.last().map(|(latest, ..)| UnixNanos(*latest))
    }

    /// Inspects the next page, starting with the newest spans; `None` after the last one. Reads only the columns that
    /// the condition refers to, and only if the page's keys and dictionaries can match.
    ///
    /// # Errors
    /// When the block cannot be read. A corrupt page is reported in the result.
    pub fn next_page(&mut self) -> Result<Option<ScannedPage>, BlockError> {
        panic_as_damage(|| {
            let Some((_, page, spans)) = self.pages.pop() else {
                return Ok(None);
            };
            let mut scanned = ScannedPage {
                spans: u64::from(spans),
                ..ScannedPage::default()
            };
            let source = stored_page(&self.view, self.tenant, page)?;
            let found = find(
                &source,
                &self.condition,
                &mut self.contexts,
                &mut scanned.bytes,
            );
            match found {
                Ok(found) => scanned.found = found,
                Err(PageError::Corrupt(error)) => {
                    tracing::error!(bucket = self.bucket.0, page, %error, "page skipped");
                    scanned.corrupt = true;
                }
                Err(error) => return Err(page_error(self.bucket, page)(error)),
            }
            Ok(Some(scanned))
        })
    }
}

fn find(
    source: &dyn PageBytes,
    condition: &Condition,
    contexts: &mut Contexts,
    bytes: &mut u64,
) -> Result<Vec<FoundFragment>, PageError> {
    let mut reader = PageReader::open(source)?;
    let rows = PageRows::new(&mut reader, contexts).matching(condition)?;
    let mut found = Vec::new();
    if !rows.is_empty() {
        let ids = reader.span_ids(&rows)?;
        let mut matched = rows.into_iter().zip(ids).peekable();
        for placed in reader.fragments()? {
            let PlacedFragment {
                head,
                first_row,
                rows,
            } = placed;
            let end = first_row.saturating_add(rows);
            let mut of_fragment = Vec::new();
            while let Some((_, id)) = matched.next_if(|(row, _)| *row < end) {
                of_fragment.push(id);
            }
            if !of_fragment.is_empty() {
                found.push(FoundFragment {
                    shard: head.shard,
                    trace_id: head.trace_id,
                    fragment: head.fragment,
                    matched: of_fragment,
                });
            }
        }
    }
    *bytes += reader.fetched_bytes() as u64;
    Ok(found)
}
