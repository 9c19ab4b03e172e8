//! Erases traces from the journal.

use spandrel_model::ids::{Lsn, ShardId, Term, TraceId, UnixNanos};
use spandrel_model::tenancy::{ErasedTraces, Erasure};
use spandrel_storage::disk::{Disk, SimulatedDisk};
use spandrel_storage::journal::{EncodedFrame, FrameBuilder, Journal, JournalError};
use spandrel_test_spans::{encoded, has_secret, of_service, text};

use crate::support::workload::{Acknowledged, check, open, work};
use crate::support::{NOW, Numbers, all, scan, span, tenant};

const SECRET: &str = "hush-4471-Qz";
const LEAKED: TraceId = TraceId([7; 16]);
/// A shard that the workload leaves alone.
const SHARD: ShardId = ShardId(9);

/// A record with a harmless span, and one of a service that has the secret in its resource and in its span.
fn leak(lsn: u64) -> EncodedFrame {
    let (mut numbers, mut builder) = (Numbers(lsn), FrameBuilder::new(1).unwrap());
    let mut leaked = span(&mut numbers, LEAKED.0);
    leaked.attributes.push(text("password", SECRET));
    let request = [
        of_service(SECRET, [leaked]),
        of_service("shop", [span(&mut numbers, [8; 16])]),
    ];
    let batch = scan(encoded(request).into(), "a", NOW);
    builder
        .push_spans(SHARD, Term(1), Lsn(lsn), &batch, &all(&batch))
        .unwrap();
    builder.finish().unwrap()
}

fn hide(journal: &Journal) {
    journal.hide(ErasedTraces {
        erasure: Erasure(1),
        tenants: [(tenant("a"), [LEAKED].into())].into(),
        ..ErasedTraces::default()
    });
}

fn rewrite(journal: &Journal) -> Result<(), JournalError> {
    for slice in journal.begin_erasure() {
        let mut rewrite = journal.rewrite_slice(slice.id)?.unwrap();
        while rewrite.step()? {}
        rewrite.finish(journal)?;
    }
    Ok(())
}

fn traces(journal: &Journal, lsn: u64) -> Vec<TraceId> {
    let frame = journal
        .frame(journal.locate(SHARD, Lsn(lsn)).unwrap().unwrap())
        .unwrap();
    frame.spans(0).map(|span| span.trace_id).collect()
}

fn is_on(disk: &SimulatedDisk) -> bool {
    disk.paths()
        .iter()
        .any(|path| has_secret(&disk.read(path).unwrap(), SECRET))
}

#[test]
fn erased_spans_are_hidden_then_gone_and_a_late_frame_does_not_bring_them_back() {
    let (disk, mut known) = (SimulatedDisk::new(1), Acknowledged::default());
    let journal = open(&disk).unwrap();
    journal.commit(&[leak(1)], UnixNanos(NOW)).unwrap();
    work(&journal, &mut Numbers(1), &mut known).unwrap();
    hide(&journal);
    assert_eq!(traces(&journal, 1), [TraceId([8; 16])]);
    assert!(is_on(&disk));

    rewrite(&journal).unwrap();
    journal.commit(&[leak(2)], UnixNanos(NOW)).unwrap();
    assert!(!is_on(&disk));
    check(&journal, &mut known);
    drop(journal);
    let journal = open(&disk).unwrap();
    check(&journal, &mut known);
    assert_eq!(
        [traces(&journal, 1), traces(&journal, 2)],
        [[TraceId([8; 16])]; 2]
    );
}

#[test]
fn a_power_loss_at_any_step_of_a_rewrite_loses_no_other_span() {
    for operations in 0.. {
        let disk = SimulatedDisk::new(operations);
        let journal = open(&disk).unwrap();
        journal.commit(&[leak(1)], UnixNanos(NOW)).unwrap();
        hide(&journal);
        disk.fail_power_after(operations);
        let is_done = rewrite(&journal).is_ok();
        disk.power_loss();
        drop(journal);
        assert!(traces(&open(&disk).unwrap(), 1).contains(&TraceId([8; 16])));
        if is_done {
            return assert!(operations > 5 && !is_on(&disk));
        }
    }
}

/// An erasure closes the last slice. Without it, an idle node would number its records from the beginning again.
#[test]
fn the_last_slice_is_not_trimmed() {
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk).unwrap();
    journal.commit(&[leak(1)], UnixNanos(NOW)).unwrap();
    rewrite(&journal).unwrap();
    journal
        .trim(&|_| Lsn(u64::MAX), 0, 0, UnixNanos(NOW + 1))
        .unwrap();
    drop(journal);
    assert_eq!(open(&disk).unwrap().last_lsn(SHARD), Lsn(1));
}

#[test]
fn erased_spans_leave_inherited_slices_and_enter_no_new_ones() {
    let giver = open(&SimulatedDisk::new(2)).unwrap();
    giver.commit(&[leak(1), leak(2)], UnixNanos(NOW)).unwrap();
    let disk = SimulatedDisk::new(1);
    let journal = open(&disk).unwrap();
    let copy = |last| crate::journal_inherited::copy(&giver, &journal, SHARD, last).unwrap();
    copy(1);
    journal.finish_inheritance(UnixNanos(0)).unwrap();
    copy(2);

    hide(&journal);
    rewrite(&journal).unwrap();
    assert!(!is_on(&disk));
    assert!(journal.finish_inheritance(UnixNanos(0)).is_err());

    copy(2);
    journal.finish_inheritance(UnixNanos(0)).unwrap();
    assert!(!is_on(&disk));
    assert_eq!(
        [1, 2].map(|lsn| traces(&journal, lsn)),
        [[TraceId([8; 16])]; 2]
    );
}
