//! The versions of the page format.

use super::error::corrupt;
use super::layout::version_of;
use super::{EncodedPage, PageBuilder, PageError, PageSpan};

/// A page has the lowest version that can express it, so most pages have the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[repr(u32)]
pub enum PageVersion {
    /// A span with an unknown or unusually encoded field keeps all its bytes. Spandrel 0.1 reads only this version.
    RawSpans = 1,
    /// Only that field keeps its bytes.
    #[default]
    RawFields = 2,
}

impl PageVersion {
    /// Decodes the number that is stored on disk.
    pub(super) fn from_number(number: u32) -> Option<Self> {
        let mut all = [Self::RawSpans, Self::RawFields].into_iter();
        all.find(|version| *version as u32 == number)
    }
}

impl EncodedPage {
    /// The version that a node must know to read the page.
    #[must_use]
    pub fn version(&self) -> PageVersion {
        version_of(&self.bytes).unwrap_or_default()
    }

    /// Rebuilds its spans, and encodes them for a node that knows no version after `newest`.
    pub(crate) fn up_to(&self, newest: PageVersion) -> Result<Self, PageError> {
        let (mut builder, mut pushed) = (PageBuilder::up_to(newest), Ok(()));
        let fragments = Vec::from_iter(&self.fragments);
        self.visit(&fragments, None, &mut |at, &context, span| {
            if let Some(fragment) = fragments.get(at).filter(|_| pushed.is_ok()) {
                pushed = builder.push(fragment.head, &[PageSpan { context, span }]);
            }
        })?;
        pushed.map_err(|full| PageError::Source(full.into()))?;
        let page = builder
            .finish()
            .map_err(|it| PageError::Source(it.into()))?;
        page.ok_or_else(|| corrupt("fragments"))
    }
}
