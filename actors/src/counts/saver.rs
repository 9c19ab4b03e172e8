//! Moves the counts of this node from its table to its store.

use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge};
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::services::{Counted, Minute, Propagation, PropagationCheck, Subject};
use spandrel_runtime::{Shared, Stage, backlog_in, first_unsaved};
use spandrel_storage::counts::{CountsError, Gap, GapCause, NewOrigin, Origin, Save};
use tokio::time::Instant;

use super::CountsNode;
use crate::limits::{CLOCK_RECORD_NANOS, COUNTS_CHECK_MS, COUNTS_IDLE_SAVE_MS, COUNTS_SAVE_MS};

/// The state between two saves.
#[derive(Clone, Copy)]
pub(super) struct SaverState {
    started_at: UnixNanos,
    boot: u64,
    has_past: bool,
    /// The origin that this process has opened last.
    origin: Option<u64>,
    /// The time at which the table was last emptied.
    taken_at: UnixNanos,
    /// The time before which all records were counted then.
    counted_until: UnixNanos,
    written_at: Option<Instant>,
    is_failing: bool,
    has_stopped: bool,
}

/// The place of a save in the life of the process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Running,
    /// The last save, which has all counts.
    CleanStop,
    /// The last save, when counts may be missing.
    UncleanStop,
}

impl SaverState {
    pub(super) fn new(now: UnixNanos, boot: u64, has_past: bool) -> Self {
        Self {
            started_at: now,
            boot,
            has_past,
            origin: None,
            taken_at: now,
            counted_until: now,
            written_at: None,
            is_failing: false,
            has_stopped: false,
        }
    }
}

impl CountsNode {
    pub(super) async fn keep_saving(self: Arc<Self>) {
        let (counts, mut last) = (&self.shared.counts, Instant::now());
        loop {
            tokio::time::sleep(Duration::from_millis(COUNTS_CHECK_MS)).await;
            counts.adjust_credit();
            self.note_silent_nodes().await;
            let is_due = last.elapsed() >= Duration::from_millis(COUNTS_SAVE_MS);
            if is_due || counts.table.lock().is_filling() {
                last = Instant::now();
                let _ = self.save().await;
            }
        }
    }

    /// Looks for a backlog among the spans whose counts silent nodes may have lost. Replicas have them in their journals.
    async fn note_silent_nodes(&self) {
        let peers = Arc::clone(&self.member.link.peers().borrow());
        let boot_of = |node| peers.get(&node).filter(|it| it.connected).map(|it| it.boot);
        let (counts, state) = (&self.shared.counts, self.member.settings.state());
        counts.note_members(&state, self.shared.env.now());
        let mut silent = counts.silent((&state, self.shared.node), &boot_of);
        silent.retain(|(node, since)| {
            *node != self.shared.node && !counts.backlogs.is_searched(*node, *since)
        });
        for (node, since) in silent {
            let journal = Arc::clone(&self.shared.storage.journal);
            let period = (first_unsaved(since), self.shared.env.now());
            let backlog = self
                .shared
                .block(Stage::Count, move || backlog_in(&journal, period));
            counts.backlogs.add((node, since), backlog.await, true);
        }
    }

    pub(super) async fn save(&self) -> Result<(), CountsError> {
        self.save_at(Occasion::Running).await
    }

    /// Saves, and closes the origin if nothing can be missing. Otherwise the next start notes a gap.
    pub(super) async fn save_last(&self, is_settled: bool) -> Result<(), CountsError> {
        let is_whole = is_settled && self.shared.counts.losses.uncounted_since().is_none();
        let occasion = if is_whole {
            Occasion::CleanStop
        } else {
            Occasion::UncleanStop
        };
        self.save_at(occasion).await
    }

    async fn save_at(&self, occasion: Occasion) -> Result<(), CountsError> {
        let mut state = self.saver.lock().await;
        if state.has_stopped {
            return Ok(());
        }
        state.has_stopped = occasion != Occasion::Running;
        // From now on the journal has the erased names, which the save reads there.
        self.shared.erased(&self.member.settings.state());
        let (shared, mut next, began) = (Arc::clone(&self.shared), *state, Instant::now());
        let work = move || {
            (
                save(&shared, &mut next, occasion == Occasion::CleanStop, began),
                next,
            )
        };
        let (saved, next) = self.shared.block(Stage::Count, work).await;
        match &saved {
            Ok(()) => self.shared.counts.note_current(self.shared.node, began),
            Err(error) if !state.is_failing => tracing::error!(%error, "the counts are not saved"),
            Err(_) => {}
        }
        let is_failing = saved.is_err();
        *state = SaverState { is_failing, ..next };
        gauge!("spandrel_counts_failing").set(f64::from(u8::from(is_failing)));
        self.shared.counts.adjust_credit();
        saved
    }
}

fn gap(node: NodeId, from: UnixNanos, to: UnixNanos, cause: GapCause) -> Gap {
    Gap {
        node,
        from,
        to,
        cause,
    }
}

/// Notes a further gap at the times of the old spans that arrived in one.
fn note_backlog(shared: &Shared, gap: Gap) {
    if let Some((from, to)) = backlog_in(&shared.storage.journal, (gap.from, gap.to)) {
        shared.counts.losses.note(Gap { from, to, ..gap });
    }
}

/// Opens the store if necessary. The first time, notes what the process before may have lost.
fn open(shared: &Shared, state: &mut SaverState) -> Result<(), CountsError> {
    let counts = &shared.counts;
    let new = NewOrigin {
        id: shared.env.random_number(),
        node: shared.node,
        has_past: state.has_past || state.origin.is_some(),
    };
    counts.store.open(new, state.taken_at)?;
    let overview = counts.store.overview();
    match state.origin.replace(overview.own) {
        None => {
            let own = overview.origins.get(&overview.own);
            // A process in between may have been unable to write the store.
            let may_lack = |own: &&Origin| {
                !own.is_closed || (1..state.boot.saturating_sub(1)).contains(&own.boot)
            };
            if let Some(own) = own.filter(may_lack) {
                let (from, to) = (own.saved_at, state.started_at.max(own.saved_at));
                // The process before has ended soon after its last record of the time, whatever year the clock shows now.
                let recorded = from.max(shared.env.expiry_time());
                let to = to.min(recorded.plus(2 * CLOCK_RECORD_NANOS));
                let crash = gap(shared.node, first_unsaved(from), to, GapCause::Crashed);
                counts.losses.note(crash);
                note_backlog(shared, crash);
            }
        }
        Some(earlier) if earlier != overview.own => {
            state.written_at = None;
            counts.forget_current();
        }
        Some(_) => {}
    }
    Ok(())
}

/// Empties the table into the store and the totals. While the store does not open, the counts stay in the table.
fn save(
    shared: &Shared,
    state: &mut SaverState,
    closes: bool,
    began: Instant,
) -> Result<(), CountsError> {
    open(shared, state)?;
    let (counts, at) = (&shared.counts, shared.env.now());
    let since = std::mem::replace(&mut state.taken_at, at);
    // A primary that is cut off may hold records for long, and the gap of a crash must reach back to them.
    let uncounted_since = counts.losses.uncounted_since().unwrap_or(at);
    state.counted_until = state.counted_until.max(uncounted_since).min(at);
    let (propagation, mut taken) = {
        let mut table = counts.table.lock();
        let results = table.propagation();
        let results = results.map(|(tenant, results)| (tenant.clone(), *results));
        (results.collect::<Vec<_>>(), table.take())
    };
    report_propagation(&propagation);
    let hidden = |tenant: &TenantId| {
        shared
            .hidden_before(tenant)
            .start(shared.storage.bucket_nanos)
    };
    let erased = shared.storage.journal.erased();
    for (tenant, sheets) in &mut taken {
        // The edges of a trace that was open at its erasure are counted later.
        for counted in sheets.iter_mut() {
            let sheet = (&*tenant, counted.at.minute);
            if let Some(clean) =
                erased
                    .names
                    .replace_in(sheet, counted.subject, &counted.rows, counts.seed)
            {
                counted.rows = clean;
            }
        }
        leave_out_old(
            tenant,
            sheets,
            Minute::containing(hidden(tenant)).max(Minute(1)),
        );
    }
    let gaps = counts.losses.unsaved();
    // An idle node writes now and then, so that the gap after a crash begins late.
    let idle = Duration::from_millis(COUNTS_IDLE_SAVE_MS);
    let is_recent = state
        .written_at
        .is_some_and(|at| began.duration_since(at) < idle);
    if !(taken.is_empty() && gaps.is_empty() && is_recent && !closes) {
        let saved = counts.store.save(Save {
            counts: &taken,
            gaps: &gaps,
            at: state.counted_until,
            boot: state.boot,
            closes,
        });
        if saved.is_err() && !taken.is_empty() {
            counts
                .losses
                .note(gap(shared.node, since, at.max(since), GapCause::Disk));
        }
        saved?;
        counts.losses.note_saved(&gaps);
        for gap in gaps {
            if matches!(
                gap.cause,
                GapCause::LostShard | GapCause::Disk | GapCause::Removed
            ) {
                note_backlog(shared, gap);
            }
        }
        state.written_at = Some(began);
    }
    let mut totals = counts.totals.lock();
    for (tenant, sheets) in &taken {
        sheets
            .iter()
            .for_each(|counted| totals.add(tenant, counted, at));
    }
    totals.expire(at, hidden);
    Ok(())
}

/// Removes the counts from before the retention, and reports the spans that statistics or Prometheus do not get.
fn leave_out_old(tenant: &TenantId, sheets: &mut Vec<Counted>, kept_from: Minute) {
    let is_kept = |counted: &Counted| counted.at.is_current || counted.at.minute >= kept_from;
    for counted in sheets
        .iter()
        .filter(|it| it.subject == Subject::Spans && !it.at.is_current)
    {
        let counted_in = if is_kept(counted) {
            "statistics"
        } else {
            "nothing"
        };
        let labels = [
            ("tenant", tenant.to_string()),
            ("counted_in", counted_in.to_owned()),
        ];
        let spans = counted.rows.rows().iter().map(|row| row.value.calls());
        counter!("spandrel_old_spans_total", &labels).increment(spans.sum());
    }
    sheets.retain(is_kept);
}

fn report_propagation(propagation: &[(TenantId, Propagation)]) {
    for (tenant, results) in propagation {
        for check in PropagationCheck::ALL {
            let (checked, faulty) = results.of(check);
            let labels = [
                ("tenant", tenant.to_string()),
                ("check", check.as_str().to_owned()),
            ];
            counter!("spandrel_propagation_checked_total", &labels).increment(checked);
            counter!("spandrel_propagation_faults_total", &labels).increment(faulty);
        }
    }
}
