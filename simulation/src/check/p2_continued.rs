//! P2: a `(continued)` keep has the probability of another keep of its trace, which a policy or a promotion has made.
//! Journals forget that keep, so the run notes their verdicts before they are trimmed or lost.
//!
//! Not verified: that it is the greatest of several such probabilities.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::verdict::{CONTINUED_POLICY, Verdict};
use spandrel_storage::disk::SimulatedDisk;
use spandrel_storage::journal::RecordKind;

use super::journals::visit_records;
use super::{Violation, violation};
use crate::world::World;

/// The keeps that any journal has had.
#[derive(Debug, Default)]
pub(crate) struct Keeps(BTreeMap<(TenantId, TraceId), Probabilities>);

/// The probabilities of the keeps of one trace, in units of 2^-32.
#[derive(Debug, Default)]
struct Probabilities {
    decided: BTreeSet<u64>,
    continued: BTreeSet<u64>,
}

/// Notes the keeps in the journal on a disk.
pub(crate) fn note_keeps(world: &World, disk: &SimulatedDisk) -> Result<(), Violation> {
    let mut keeps = world.keeps();
    visit_records(world, disk, &mut |frame, number, kind| {
        if kind != RecordKind::Verdicts {
            return Ok(());
        }
        let records = frame.verdicts(number)?.into_iter();
        for keep in records.filter(|record| record.verdict == Verdict::Keep) {
            let known = keeps.0.entry((keep.tenant, keep.trace_id)).or_default();
            match keep.policy {
                CONTINUED_POLICY => known.continued.insert(keep.probability),
                _ => known.decided.insert(keep.probability),
            };
        }
        Ok(())
    })
}

/// Checks the keeps that were noted.
pub(crate) fn continued_keeps_have_their_probability(world: &World) -> Result<(), Violation> {
    let mut count = 0;
    for ((tenant, trace_id), known) in &world.keeps().0 {
        if !known.continued.is_subset(&known.decided) {
            let problem = format!(
                "{trace_id} of {tenant} is continued with a probability that it never had: {known:?}"
            );
            return Err(violation("P2", problem));
        }
        count += known.continued.len();
    }
    world.note(format!("{count} continued keeps have their probability"));
    Ok(())
}
