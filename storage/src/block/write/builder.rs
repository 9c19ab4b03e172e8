//! Builds the write of one tenant to one block.

use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::summary::TraceSummary;

use super::commit::BlockWrite;
use crate::block::error::BlockError;
use crate::page::{Cardinality, FragmentHead, PageBuilder, PageSpan};

/// Memory that one [`BlockWriteBuilder`] after another borrows. It holds no spans between two of them.
#[derive(Debug, Default)]
pub struct PageMemory(PageBuilder);

/// An amount of spans, at which something counts as full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanAmount {
    /// The number of spans.
    pub spans: usize,
    /// The bytes of the spans.
    pub bytes: usize,
}

impl SpanAmount {
    /// Whether the spans or the bytes have reached those of `limit`.
    #[must_use]
    pub fn reaches(self, limit: Self) -> bool {
        self.spans >= limit.spans || self.bytes >= limit.bytes
    }
}

/// Collects fragments with their summaries, and cuts them into pages.
///
/// Invariants: all spans belong to the tenant of the write; each fragment has its summary.
#[derive(Debug)]
pub struct BlockWriteBuilder<'a> {
    write: BlockWrite,
    full_page: SpanAmount,
    page: BorrowedPage<'a>,
    cardinality: &'a mut Cardinality,
}

/// Empties the memory on every way out, so that a write that fails leaves no span to the next tenant.
#[derive(Debug)]
struct BorrowedPage<'a>(&'a mut PageBuilder);

impl Drop for BorrowedPage<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

impl<'a> BlockWriteBuilder<'a> {
    /// Begins a write. A page ends with the fragment that reaches `full_page`, and `cardinality` counts its values.
    pub fn new(
        (tenant, bucket): (TenantId, Bucket),
        full_page: SpanAmount,
        memory: &'a mut PageMemory,
        cardinality: &'a mut Cardinality,
    ) -> Self {
        Self {
            write: BlockWrite {
                bucket,
                tenant,
                pages: Vec::new(),
                summaries: Vec::new(),
            },
            full_page,
            page: BorrowedPage(&mut memory.0),
            cardinality,
        }
    }

    /// Adds the fragment that a summary names.
    ///
    /// # Errors
    /// When the summary is of another tenant, the spans do not fit in a page, or memory is short.
    pub fn push(
        &mut self,
        summary: TraceSummary,
        received_at: UnixNanos,
        spans: &[PageSpan<'_>],
    ) -> Result<(), BlockError> {
        if summary.tenant != self.write.tenant || spans.is_empty() {
            return Err(BlockError::Invalid { part: "fragment" });
        }
        let head = FragmentHead {
            shard: summary.shard,
            trace_id: summary.trace_id,
            fragment: summary.fragment,
            received_at,
        };
        let page = &mut *self.page.0;
        page.push(head, spans)
            .map_err(|_| BlockError::Invalid { part: "page" })?;
        self.write.summaries.push(summary);
        let size = SpanAmount {
            spans: page.span_count() as usize,
            bytes: page.span_bytes(),
        };
        if size.reaches(self.full_page) {
            self.finish_page()?;
        }
        Ok(())
    }

    /// The write, which has no pages if no fragment was added.
    ///
    /// # Errors
    /// When memory is short.
    pub fn finish(mut self) -> Result<BlockWrite, BlockError> {
        self.finish_page()?;
        Ok(self.write)
    }

    fn finish_page(&mut self) -> std::io::Result<()> {
        let page = self
            .page
            .0
            .finish_counted(&self.write.tenant, self.cardinality)?;
        self.write.pages.extend(page);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::otlp::RawContext;

    use super::*;
    use crate::block::block_test::{spans, summary, tenant, trace};
    use crate::page::limits::MAX_PAGE_SPANS;

    const FULL: SpanAmount = SpanAmount {
        spans: 100,
        bytes: 1 << 20,
    };

    fn push(
        builder: &mut BlockWriteBuilder<'_>,
        owner: &str,
        number: u64,
    ) -> Result<(), BlockError> {
        let (spans, context) = (spans(number), RawContext::default());
        let spans = Vec::from_iter(spans.iter().map(|span| PageSpan { context, span }));
        builder.push(summary(number, 1, &tenant(owner)), UnixNanos(1), &spans)
    }

    /// A trace that was too large for a page left the traces before it in the builder. The next job stored them under its own
    /// tenant.
    #[test]
    fn a_write_that_fails_leaves_nothing_to_the_next_tenant() {
        let (mut memory, mut values) = (PageMemory::default(), Cardinality::default());
        let mut wages =
            BlockWriteBuilder::new((tenant("wages"), Bucket(1)), FULL, &mut memory, &mut values);
        push(&mut wages, "wages", 1).unwrap();
        let span = PageSpan {
            context: RawContext::default(),
            span: b"",
        };
        let too_many = vec![span; MAX_PAGE_SPANS as usize + 1];
        let large = summary(2, 1, &tenant("wages"));
        assert!(wages.push(large, UnixNanos(1), &too_many).is_err());
        drop(wages);

        let mut shop =
            BlockWriteBuilder::new((tenant("shop"), Bucket(1)), FULL, &mut memory, &mut values);
        assert!(push(&mut shop, "wages", 3).is_err());
        push(&mut shop, "shop", 4).unwrap();
        let write = shop.finish().unwrap();

        let fragments = write.pages.iter().flat_map(|page| &page.fragments);
        assert_eq!(
            Vec::from_iter(fragments.map(|fragment| fragment.head.trace_id)),
            [trace(4)]
        );
        write.check().unwrap();
    }

    #[test]
    fn a_page_ends_by_its_spans_or_by_its_bytes() {
        let bytes = spans(1).concat().len() + 1;
        for full_page in [
            SpanAmount { spans: 6, ..FULL },
            SpanAmount { bytes, ..FULL },
        ] {
            let (mut memory, mut values) = (PageMemory::default(), Cardinality::default());
            let mut builder = BlockWriteBuilder::new(
                (tenant("a"), Bucket(1)),
                full_page,
                &mut memory,
                &mut values,
            );
            for number in 1..=5 {
                push(&mut builder, "a", number).unwrap();
            }
            let pages = builder.finish().unwrap().pages;
            assert_eq!(
                Vec::from_iter(pages.iter().map(|page| page.span_count)),
                [6, 6, 3]
            );
        }
    }
}
