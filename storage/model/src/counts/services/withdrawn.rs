//! Takes withdrawn calls out of the sums of edges.
//!
//! A bound may have taken names from the row of a call and not from that of its withdrawal, or the other way round. The call
//! then leaves a row that may have it, so that totals stay true. One that no row has was lost in a gap.

use std::collections::BTreeMap;

use super::call_counts::CallCounts;
use super::keys::{Correction, OTHER, RowKey, UNKNOWN};
use super::rows::{Detail, Row};

/// The calls that are not withdrawn.
#[derive(Default)]
pub(super) struct Remaining<'a> {
    pub(super) edges: BTreeMap<RowKey<'a>, CallCounts>,
    /// A call may have left the wrong edge, because its withdrawal lacks names.
    pub(super) is_guessed: bool,
}

impl<'a> Remaining<'a> {
    pub(super) fn of(rows: &'a [Row<CallCounts>]) -> Self {
        let (mut remaining, mut withdrawn) = (Self::default(), Vec::new());
        for row in rows {
            match row.key().correction() {
                (key, Some(Correction::Withdrawn)) => withdrawn.push((key, &row.value)),
                (key, _) => drop(remaining.edges.insert(key, row.value.clone())),
            }
        }
        // Those with the most names have the least choice.
        withdrawn.sort_unstable_by_key(|(key, _)| (key.names.map(is_other), *key));
        for (key, tally) in withdrawn {
            remaining.withdraw(key, &mut tally.clone());
        }
        remaining
    }

    fn withdraw(&mut self, key: RowKey<'a>, calls: &mut CallCounts) {
        let of_release = RowKey {
            names: [key.names[0], key.names[1], b"", UNKNOWN.as_bytes()],
            ..key.with(RowKey::SAMPLED, false)
        };
        for form in [
            key,
            of_release,
            key.folded(Detail::Scope),
            key.folded(Detail::Service),
        ] {
            self.take_from(form, calls);
        }
        if let Some(kept) = key.names.into_iter().position(is_other) {
            let (mut first, before) = (RowKey { flags: 0, ..key }, calls.calls());
            first.names[kept..].fill(&[]);
            let rows = self.edges.range_mut(first..);
            rows.take_while(|(row, _)| row.names[..kept] == key.names[..kept])
                .filter(|(row, _)| row.flags == key.flags)
                .for_each(|(_, tally)| tally.cancel(calls));
            self.is_guessed |= calls.calls() < before;
        }
        self.take_from(key.folded(Detail::Nothing), calls);
    }

    fn take_from(&mut self, key: RowKey<'a>, calls: &mut CallCounts) {
        if let Some(tally) = self.edges.get_mut(&key) {
            tally.cancel(calls);
        }
    }
}

fn is_other(name: &[u8]) -> bool {
    name == OTHER.as_bytes()
}
