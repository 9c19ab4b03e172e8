//! Reads a part without the attributes, events and links that a query does not name.
//!
//! The checksum of the whole piece cannot be used then. But the directory of a page and each group of columns have their
//! own, and a column has the hashes of the resources and scopes.

use std::ops::Range;

use bytes::Bytes;
use spandrel_model::evaluate::Projection;

use super::head::{Head, Part};
use super::limits::{
    FIXED_COLUMN_BYTES_PER_SPAN, MIN_SKIPPED_BYTES, PAGE_FRONT_BYTES, WHOLE_PAGE_BYTES,
};
use super::part::decode_page;
use super::request::{Check, Request};
use crate::page::{EncodedPage, PageReader};
use crate::wire::Wire;

/// A read in two rounds: the front of a page with its directory, and then the columns and contexts. Wherever a method
/// returns `None`, the caller reads the whole page, which also tells whether it is damaged.
#[derive(Debug)]
pub struct PartColumns {
    part: Part,
    whole: Request,
    projection: Projection,
}

impl PartColumns {
    /// `None` if the page is small, or the query reads all of it.
    #[must_use]
    pub fn new(head: &Head, part: usize, projection: &Projection) -> Option<Self> {
        let is_worth =
            |part: &&Part| part.page_bytes() > WHOLE_PAGE_BYTES && !projection.has_everything();
        Some(Self {
            part: head.parts.get(part).filter(is_worth)?.clone(),
            whole: head.page_request(part..=part, 0).ok()?,
            projection: projection.clone(),
        })
    }

    /// A guess of the bytes of both rounds, for a query that names a few short attributes.
    #[must_use]
    pub fn likely_bytes(&self) -> u64 {
        let fixed = u64::from(self.part.spans) * FIXED_COLUMN_BYTES_PER_SPAN;
        self.whole.bytes().min(fixed + MIN_SKIPPED_BYTES as u64)
    }

    /// The request of the first round.
    #[must_use]
    pub fn front_request(&self) -> Request {
        self.request(0..PAGE_FRONT_BYTES)
    }

    /// The requests of the second round; `None` if the front lacks an intact directory of this page.
    #[must_use]
    pub fn requests(&self, front: &Bytes) -> Option<Vec<Request>> {
        let mut wire = Wire::new(front);
        let page_bytes = usize::try_from(wire.minimal_varint()?).ok()?;
        let directory = front.slice_ref(wire.rest());
        let reader = PageReader::open(&directory).ok()?;
        let (start, end) = (
            front.len() - directory.len(),
            usize::try_from(self.whole.bytes()).ok()?,
        );
        let is_this_page = reader.starts() == self.part.span_starts.clone().into_inner()
            && reader.raw_bytes() as u64 == self.part.raw_bytes;
        let mut wanted = reader.projected_ranges(&self.projection);
        if !is_this_page || page_bytes >= end - start || wanted.last()?.end > page_bytes {
            return None;
        }
        // The contexts follow the page.
        wanted.push(page_bytes..end - start);
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for range in wanted {
            let range = (start + range.start).max(front.len())..start + range.end;
            match ranges.last_mut() {
                _ if range.is_empty() => {}
                Some(last) if range.start < last.end + MIN_SKIPPED_BYTES => last.end = range.end,
                _ => ranges.push(range),
            }
        }
        Some(
            ranges
                .into_iter()
                .map(|range| self.request(range))
                .collect(),
        )
    }

    /// The page from the bytes of all requests; `None` unless they are intact. Its other columns are zeros, so reading one
    /// fails by its checksum.
    #[must_use]
    pub fn decode<'a>(
        &self,
        reads: impl Iterator<Item = (&'a Request, &'a Bytes)>,
    ) -> Option<EncodedPage> {
        let mut piece = vec![0_u8; usize::try_from(self.whole.bytes()).ok()?];
        for (request, bytes) in reads {
            let at =
                usize::try_from(request.range.start.checked_sub(self.whole.range.start)?).ok()?;
            piece.get_mut(at..at + bytes.len())?.copy_from_slice(bytes);
        }
        let page = decode_page(&Bytes::from(piece))?;
        let is_intact = PageReader::open(&page.bytes)
            .ok()?
            .has_projected(&self.projection, &page.bytes);
        is_intact.then_some(page)
    }

    fn request(&self, range: Range<usize>) -> Request {
        let start = self.whole.range.start;
        Request {
            object: self.whole.object.clone(),
            range: start + range.start as u64..start + range.end as u64,
            pieces: vec![(range.len() as u64, Check::Later)],
        }
    }
}
