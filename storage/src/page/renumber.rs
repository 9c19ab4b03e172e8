//! Gives the fragments of a page other ids, without encoding its spans again.

use spandrel_model::ids::Lsn;

use super::layout::GroupWriter;
use super::write::encoder::put_fragments;
use super::{EncodedPage, PlacedFragment};

impl EncodedPage {
    /// The page with new ids and without marks. `None` if the rows would then be out of order, or the page is unusual.
    pub(crate) fn renumbered(&self, id_of: impl Fn(Lsn) -> Option<Lsn>) -> Option<Self> {
        let mut fragments: Vec<PlacedFragment> = self.fragments.clone();
        for fragment in &mut fragments {
            fragment.head.fragment = id_of(fragment.head.fragment)?;
        }
        if !fragments.is_sorted_by(|one, next| one.head.key() < next.head.key()) {
            return None;
        }
        let mut column = Vec::new();
        put_fragments(&mut column, &fragments);
        Some(Self {
            bytes: GroupWriter::with_fragments(&self.bytes, &column)?.into(),
            fragments,
            ..self.clone()
        })
    }
}
