//! Chooses and weighs the candidates of one part of an archive, for a survey.
//!
//! A sample would meet a trace with several parts more often than others. So a trace counts only for the last of its parts
//! that the sample could have taken.

#![allow(clippy::cast_precision_loss)] // the traces of a part

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::search::Cursor;

use super::parts::{PartFilter, Unscanned};
use super::sampled::{PendingPart, Weighted, share_of};
use super::{Candidate, Origin};
use crate::coverage::{Fault, Gap};
use crate::limits::SAMPLED_PART_TRACES;
use crate::store::Store;
use crate::store::allowance::fitting;
use crate::store::archives::parts::{Loaded, Piece, Place, PlaceKey};
use crate::store::sample::spread;

/// Reads the candidates of one part.
pub(super) struct PartReader<'a> {
    pub(super) store: &'a Store,
    pub(super) filter: &'a PartFilter,
    pub(super) loaded: &'a Loaded,
    pub(super) unsampled: &'a BTreeSet<PlaceKey>,
    /// The position of the part among those that are read.
    pub(super) number: usize,
    /// The share of the bound that the other parts of its traces may take in a sample.
    pub(super) room: f64,
}

impl PartReader<'_> {
    /// `None` if that takes its page.
    pub(super) fn candidates(
        &self,
        pending: &mut PendingPart,
        piece: Piece,
    ) -> Result<Option<Vec<Weighted>>, Fault> {
        let (part, mut share) = (&mut pending.page.0, 0.0_f64);
        let Some(found) = self.filter.scan(self.store, part, piece, self.loaded)? else {
            return Ok(None);
        };
        let mut places = Vec::from_iter(found.into_iter().map(|(place, _)| place));
        let candidate = |key| Candidate::archived(self.store, key);
        places.sort_unstable();
        places.dedup();
        let mut by_first_part = BTreeMap::<_, Vec<Weighted>>::new();
        for (key, weight) in self.choose(part, places)? {
            let located = self.store.locate(&candidate(key))?;
            let order = |place: &Place| (place.bucket(), place.key());
            let is_later = |other: &Place| {
                order(other) > order(&part.place)
                    && self.filter.admits(other.facts())
                    && self.filter.may_have_values(other)
                    && !self.unsampled.contains(&other.key())
            };
            if !part.is_sampled || !located.parts.iter().any(is_later) {
                let others = located
                    .parts
                    .iter()
                    .filter(|it| it.key() != part.place.key());
                let other = others.min_by_key(|it| order(it));
                share = share.max(other.map_or(0.0, |it| share_of(self.store, self.filter, it)));
                let other = other.map(order);
                let candidate = Candidate {
                    origin: Origin::Sampled(Box::new(located)),
                    ..candidate(key)
                };
                by_first_part
                    .entry(other)
                    .or_default()
                    .push((candidate, weight * pending.factor));
            }
        }
        let mut found = by_first_part.remove(&None).unwrap_or_default();
        let mut groups = Vec::from_iter(by_first_part.into_values());
        if part.is_sampled || groups.len() as f64 * share > self.store.bound_left() / 2.0 {
            self.thin_groups(&mut groups, share);
        }
        found.extend(groups.into_iter().flatten());
        Ok(Some(found))
    }

    /// A page of late spans can lead to all other pages of its hour. Each group needs another one, which takes about this
    /// share of the bound, so some groups stand for all.
    fn thin_groups(&self, groups: &mut [Vec<Weighted>], share: f64) {
        let most = fitting(groups.iter().map(|_| share), self.room);
        let taken = spread(Vec::from_iter(0..groups.len()), most, self.number);
        let weight = |at: usize| groups[at].iter().map(|one| one.1).sum::<f64>();
        let factor = (0..groups.len()).map(weight).sum::<f64>()
            / taken.iter().copied().map(weight).sum::<f64>();
        for (at, group) in groups.iter_mut().enumerate() {
            let factor = taken.binary_search(&at).map_or(0.0, |_| factor);
            group.iter_mut().for_each(|one| one.1 *= factor);
        }
    }

    /// Some failed traces and some others, each evenly by their durations, with the numbers that they stand for.
    fn choose(&self, part: &Unscanned, mut places: Vec<Cursor>) -> Result<Vec<(Cursor, f64)>, Gap> {
        if !part.is_sampled || places.len() <= SAMPLED_PART_TRACES {
            return Ok(places.into_iter().map(|place| (place, 1.0)).collect());
        }
        let summaries = self.loaded.summaries(&part.place)?.into_iter();
        let known = BTreeMap::from_iter(
            summaries.map(|one| (one.trace_id, (one.error_count > 0, one.duration_nanos()))),
        );
        let facts = |place: &Cursor| known.get(&place.trace_id).copied().unwrap_or_default();
        places.sort_by_cached_key(facts);
        let mut chosen = Vec::new();
        for side in places.chunk_by(|one, next| facts(one).0 == facts(next).0) {
            let some = spread(side.to_vec(), SAMPLED_PART_TRACES, self.number);
            let weight = side.len() as f64 / some.len() as f64;
            chosen.extend(some.into_iter().map(|place| (place, weight)));
        }
        Ok(chosen)
    }
}
