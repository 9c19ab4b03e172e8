//! The column groups that a projection needs, for those who must fetch them before they read.

use std::collections::BTreeSet;
use std::ops::Range;

use spandrel_model::evaluate::Projection;

use super::reader::PageReader;
use crate::page::field::Step;
use crate::page::layout::Group;

impl PageReader<'_> {
    /// The places of these groups in the page, ascending; reads only the directory.
    pub(crate) fn projected_ranges(self, projection: &Projection) -> Vec<Range<usize>> {
        self.projected_groups(projection)
            .iter()
            .map(range_of)
            .collect()
    }

    /// Whether these groups are intact in the bytes of the page.
    pub(crate) fn has_projected(self, projection: &Projection, page: &[u8]) -> bool {
        self.projected_groups(projection).iter().all(|group| {
            let stored = page.get(range_of(group));
            stored.is_some_and(|stored| group.verify(stored).is_ok())
        })
    }

    fn projected_groups(mut self, projection: &Projection) -> Vec<Group> {
        self.project(projection);
        let steps = (0..Step::MAX).zip(&self.left_out);
        let places =
            steps.filter_map(|(step, is_left_out)| self.head.place(step).filter(|_| !*is_left_out));
        let numbers: BTreeSet<usize> = places.map(|place| place.group).collect();
        let groups = numbers
            .into_iter()
            .filter_map(|at| self.head.groups.get(at));
        groups.copied().collect()
    }
}

fn range_of(group: &Group) -> Range<usize> {
    group.offset..group.offset + group.stored_len
}
