//! Gives the fragments of a page other ids, without encoding its spans again.

use super::layout::GroupWriter;
use super::write::columns::put_fragments;
use super::{EncodedPage, PlacedFragment};

impl EncodedPage {
    /// The page without marks, and with these heads for its fragments. `None` if the rows would then be out of order, or the
    /// page is unusual.
    pub(crate) fn renumbered(&self, fragments: &[PlacedFragment]) -> Option<Self> {
        if !fragments.is_sorted_by(|one, next| one.head.key() < next.head.key()) {
            return None;
        }
        let mut column = Vec::new();
        put_fragments(&mut column, fragments);
        Some(Self {
            bytes: GroupWriter::with_fragments(&self.bytes, &column)?.into(),
            fragments: fragments.to_vec(),
            ..self.clone()
        })
    }
}
