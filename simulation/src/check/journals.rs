//! Reads the journal of a node, also while the node runs.

use std::sync::Arc;

use spandrel_model::ids::{TenantId, TraceId};
use spandrel_storage::disk::SimulatedDisk;
use spandrel_storage::journal::{Frame, Journal, JournalError, JournalOptions, RecordKind};

use super::{Violation, violation};
use crate::process::data_dir;
use crate::world::World;

/// Whether the journal on a disk has spans of a trace, committed or not.
pub(crate) fn journal_has_spans(
    world: &World,
    disk: &SimulatedDisk,
    (tenant, trace_id): (&TenantId, TraceId),
) -> Result<bool, Violation> {
    let mut has_spans = false;
    visit_records(world, disk, &mut |frame, number, kind| {
        has_spans |= kind != RecordKind::Verdicts
            && frame.tenant(number) == Some(tenant)
            && frame.spans(number).any(|span| span.trace_id == trace_id);
        Ok(())
    })?;
    Ok(has_spans)
}

/// Visits each record by its frame and its number there. It reads a copy of the disk, because opening a journal repairs it.
pub(super) fn visit_records(
    world: &World,
    disk: &SimulatedDisk,
    visit: &mut impl FnMut(&Frame, usize, RecordKind) -> Result<(), JournalError>,
) -> Result<(), Violation> {
    let unreadable =
        |error: &dyn std::fmt::Display| violation("answer", format!("the journal: {error}"));
    let copy = SimulatedDisk::new(0);
    copy.restore(&disk.image());
    let dir = data_dir().join("journal");
    let opened = Journal::open(Arc::new(copy), &dir, JournalOptions::default(), world.now());
    let (journal, _) = opened.map_err(|error| unreadable(&error))?;
    for frame in journal.walk(None) {
        let (_, frame) = frame.map_err(|error| unreadable(&error))?;
        for (number, head) in frame.records().iter().enumerate() {
            visit(&frame, number, head.kind).map_err(|error| unreadable(&error))?;
        }
    }
    Ok(())
}
