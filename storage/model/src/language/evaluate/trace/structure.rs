//! The structural operators. Each sorts one side and searches it for the spans of the other.

use super::forest::Forest;
use crate::query::{Relation, Sides};

impl Forest {
    /// The rows that a structural operator returns, ascending like those of both sides.
    pub(super) fn join(
        &self,
        left: &[u32],
        (relation, sides): (Relation, Sides),
        right: &[u32],
    ) -> Vec<u32> {
        match sides {
            Sides::Right => self.select(right, relation, left, true),
            Sides::Unrelated => self.select(right, relation, left, false),
            Sides::Both => union([
                self.select(right, relation, left, true),
                self.select(left, inverse(relation), right, true),
            ]),
        }
    }

    /// The candidates that are in the relation to one of the others, or with `wanted` false to none.
    fn select(
        &self,
        candidates: &[u32],
        relation: Relation,
        others: &[u32],
        wanted: bool,
    ) -> Vec<u32> {
        let is_related = self.test(relation, others);
        let candidates = candidates.iter().copied();
        candidates
            .filter(|row| is_related(*row) == wanted)
            .collect()
    }

    /// Prepares the test whether a row is in the relation to one of the others.
    fn test<'a>(&'a self, relation: Relation, others: &'a [u32]) -> Box<dyn Fn(u32) -> bool + 'a> {
        let places = others.iter().map(|row| self.place(*row));
        let as_parents = others.iter().map(|row| self.as_parent(*row));
        match relation {
            Relation::Child => {
                let parents = sorted(as_parents.map(|row| Some(row as usize)));
                Box::new(move |row| parents.binary_search(&self.place(row).parent).is_ok())
            }
            Relation::Parent => {
                let parents = sorted(places.filter_map(|place| place.parent));
                Box::new(move |row| {
                    parents
                        .binary_search(&(self.as_parent(row) as usize))
                        .is_ok()
                })
            }
            Relation::Descendant => {
                let places = as_parents.map(|row| self.place(row));
                let mut outermost = sorted(places.map(|place| (place.left, place.right)));
                outermost.dedup_by(|inner, outer| inner.0 < outer.1);
                Box::new(move |row| {
                    let left = self.place(row).left;
                    let before = outermost.partition_point(|outer| outer.0 < left);
                    outermost[..before]
                        .last()
                        .is_some_and(|outer| left < outer.1)
                })
            }
            Relation::Ancestor => {
                let lefts = sorted(places.map(|place| place.left));
                Box::new(move |row| {
                    let place = self.place(self.as_parent(row));
                    let next = lefts.get(lefts.partition_point(|left| *left <= place.left));
                    next.is_some_and(|left| *left < place.right)
                })
            }
            Relation::Sibling => {
                let members = places.zip(others);
                let members =
                    sorted(members.filter_map(|(place, row)| Some((place.family?, *row))));
                Box::new(move |row| {
                    let family = self.place(row).family;
                    let first = members.partition_point(|member| Some(member.0) < family);
                    // One of the first two members of a family is another span.
                    let mut first_two = members[first..].iter().take(2);
                    first_two.any(|member| Some(member.0) == family && member.1 != row)
                })
            }
        }
    }
}

fn inverse(relation: Relation) -> Relation {
    match relation {
        Relation::Child => Relation::Parent,
        Relation::Parent => Relation::Child,
        Relation::Descendant => Relation::Ancestor,
        Relation::Ancestor => Relation::Descendant,
        Relation::Sibling => Relation::Sibling,
    }
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items
}

/// The rows of all lists, ascending and each once.
pub(super) fn union(lists: impl IntoIterator<Item = Vec<u32>>) -> Vec<u32> {
    let mut rows = sorted(lists.into_iter().flatten());
    rows.dedup();
    rows
}
