//! The marks of fragments: what a count of spans must know about each, so that it needs neither locator nor summaries.
//!
//! A mark holds only for the node that stores the page. So the column is added when a page is committed to a block, and
//! pages between nodes lack it. Early pages lack it too.

use std::collections::BTreeMap;

use bytes::Bytes;
use spandrel_model::varint::put_varint;
use spandrel_model::verdict::CERTAIN;

use super::error::{PageError, corrupt};
use super::field::MARKS;
use super::layout::GroupWriter;
use super::{EncodedPage, FragmentHead, PageReader, PlacedFragment};
use crate::wire::Wire;

/// What a count of spans must know about a fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FragmentMark {
    /// The probability with which its trace was kept, in 2^-32.
    pub probability: u64,
    /// No other fragment on this node had one of its spans when it was stored. So two originals have no span in common.
    pub is_original: bool,
}

impl Default for FragmentMark {
    /// The mark of a fragment of which nothing is known.
    fn default() -> Self {
        Self {
            probability: CERTAIN,
            is_original: false,
        }
    }
}

impl FragmentMark {
    /// The usual mark, an original that was kept for certain, is 0.
    fn encode(self) -> u64 {
        CERTAIN.saturating_sub(self.probability) << 1 | u64::from(!self.is_original)
    }

    fn decode(number: u64) -> Option<Self> {
        Some(Self {
            probability: CERTAIN.checked_sub(number >> 1)?,
            is_original: number & 1 == 0,
        })
    }
}

impl EncodedPage {
    /// A page with some of its fragments, and with their marks if it has any.
    pub(crate) fn part(&self, fragments: &[PlacedFragment]) -> Result<Self, PageError> {
        if fragments.len() == self.fragments.len() {
            return Ok(self.clone());
        }
        let mut part = self.only(fragments)?;
        if let Some(marks) = PageReader::open(&self.bytes)?.marks()? {
            let keys = self.fragments.iter().map(|fragment| fragment.head.key());
            let marks: BTreeMap<_, _> = keys.zip(marks).collect();
            part.bytes =
                part.marked(&|head| marks.get(&head.key()).copied().unwrap_or_default())?;
        }
        Ok(part)
    }

    /// The bytes of the page with a mark for each fragment.
    pub(crate) fn marked(
        &self,
        mark_of: &dyn Fn(&FragmentHead) -> FragmentMark,
    ) -> Result<Bytes, PageError> {
        let mut column = Vec::with_capacity(self.fragments.len());
        for fragment in &self.fragments {
            put_varint(&mut column, mark_of(&fragment.head).encode());
        }
        let (mut writer, counts) =
            GroupWriter::continuing(&self.bytes).ok_or_else(|| corrupt("head"))?;
        writer.fixed(MARKS, &column);
        let page = writer.finish(counts);
        page.map(Bytes::from)
            .map_err(|error| PageError::Source(Box::new(error)))
    }
}

impl PageReader<'_> {
    /// The marks in the order of the fragments. `None` when the page has none or they are damaged: locator and summaries
    /// tell the same.
    ///
    /// # Errors
    /// When the bytes cannot be read.
    pub fn marks(&mut self) -> Result<Option<Vec<FragmentMark>>, PageError> {
        let column = match self.column(MARKS) {
            Err(PageError::Corrupt(_)) => return Ok(None),
            column => column?,
        };
        // Most pages have only the usual mark.
        if column.len() == self.head.counts.fragments as usize && column.iter().all(|it| *it == 0) {
            return Ok(FragmentMark::decode(0).map(|mark| vec![mark; column.len()]));
        }
        let mut wire = Wire::new(&column);
        let marks = (0..self.head.counts.fragments)
            .map(|_| FragmentMark::decode(wire.minimal_varint()?))
            .collect::<Option<Vec<_>>>();
        Ok(marks.filter(|_| wire.is_empty()))
    }

    /// Bytes of all its columns when they are decompressed.
    #[must_use]
    pub fn raw_bytes(&self) -> usize {
        self.head.raw_bytes()
    }
}
