//! Runs the blocking work of a query in steps. A step stops when its query is dropped or has run out of time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use spandrel_model::error::PortError;
use spandrel_model::stop::{self, StopSignal};
use spandrel_runtime::{ScanPermit, Shared, Stage};
use tokio::time::{Instant, timeout_at};

use super::Store;
use crate::coverage::{Fault, Gap};
use crate::limits::LAST_STEP_MS;

/// A state that steps on other threads change, one at a time. It outlasts a step that fails or gets no turn.
pub(crate) struct Task<State> {
    pub(crate) store: Arc<Store>,
    state: Arc<Mutex<State>>,
    /// No step of a scan begins after it.
    deadline: Instant,
    /// It takes a core that ingest leaves idle, before it waits for a turn.
    borrows: bool,
}

impl<State: Send + 'static> Task<State> {
    pub(crate) fn new(store: &Arc<Store>, state: State) -> Self {
        Self {
            store: Arc::clone(store),
            state: Arc::new(Mutex::new(state)),
            deadline: store.deadline,
            borrows: false,
        }
    }

    /// The same task with an earlier deadline.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        Self {
            store: Arc::clone(&self.store),
            state: Arc::clone(&self.state),
            deadline,
            borrows: self.borrows,
        }
    }

    /// The task for a further core of a scan.
    pub(crate) fn further(store: &Arc<Store>, state: State) -> Self {
        Self {
            borrows: true,
            ..Self::new(store, state)
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn into_state(self) -> Result<State, PortError> {
        let state = Arc::into_inner(self.state).map(Mutex::into_inner);
        state.ok_or_else(|| PortError::internal("a step of the query still runs"))
    }

    /// Runs a step; for a scan, in its turn.
    pub(crate) async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State, &Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let may_borrow = self.borrows && Instant::now() < self.deadline;
        let spare = may_borrow
            .then(|| self.store.shared.scans.spare_turn())
            .flatten();
        let turn = match spare {
            Some(_) => None,
            None => self.store.turn(self.deadline).await?,
        };
        let (store, state) = (Arc::clone(&self.store), Arc::clone(&self.state));
        let work = move || {
            let _turn = (turn, spare);
            work(&mut state.lock(), &store)
        };
        let done = stoppable(&self.store.shared, self.store.deadline, work).await;
        done.unwrap_or_else(|| {
            // Only the step knew what it had taken from the state, so any part of the range may be missing.
            self.store.note(Gap::Time);
            Err(Gap::Time.into())
        })
    }

    /// Runs steps until one returns false.
    pub(crate) async fn repeat(
        &self,
        work: impl FnMut(&mut State, &Store) -> Result<bool, Fault> + Send + 'static,
    ) -> Result<(), Fault> {
        let mut unfinished = Some(work);
        while let Some(mut work) = unfinished {
            unfinished = self
                .step(move |state, store| Ok(work(state, store)?.then_some(work)))
                .await?;
        }
        Ok(())
    }
}

impl Store {
    /// Runs a step without a state.
    pub(crate) async fn step<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        Task::new(self, ()).step(|(), store| work(store)).await
    }

    /// A place of the tenant among the scans.
    pub(crate) async fn place(&self, deadline: Instant) -> Result<Arc<ScanPermit>, Gap> {
        if let Some(kept) = self.place.lock().clone() {
            return Ok(kept);
        }
        let place = timeout_at(deadline, self.shared.scans.place(&self.tenant)).await;
        place.map(Arc::new).map_err(|_| Gap::Time)
    }

    async fn turn(&self, deadline: Instant) -> Result<Option<(ScanPermit, Arc<ScanPermit>)>, Gap> {
        if self.share.cells.is_none() {
            return Ok(None);
        }
        let place = self.place(deadline).await?;
        let turn = timeout_at(deadline, self.shared.scans.turn(&place)).await;
        let turn = turn.ok().filter(|_| Instant::now() < deadline);
        Ok(Some((turn.ok_or(Gap::Time)?, place)))
    }
}

/// Runs blocking work of a query. It stops when this future is dropped, and with `None` soon after the deadline.
pub(crate) async fn stoppable<T: Send + 'static>(
    shared: &Arc<Shared>,
    deadline: Instant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let signal = StopSignal::default();
    let own = signal.clone();
    stop_after(
        deadline,
        signal,
        shared.block(Stage::Query, move || own.run(work)),
    )
    .await
}

async fn stop_after<T>(
    deadline: Instant,
    signal: StopSignal,
    running: impl Future<Output = T>,
) -> T {
    let (guard, mut running) = (StopOnDrop(signal), pin!(running));
    let until = deadline.max(Instant::now()) + Duration::from_millis(LAST_STEP_MS);
    if let Ok(done) = timeout_at(until, running.as_mut()).await {
        return done;
    }
    drop(guard);
    running.await
}

struct StopOnDrop(StopSignal);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Whether a loop in a step has reached its deadline. The step ends here if it was stopped.
pub(super) fn has_passed(deadline: Instant) -> bool {
    stop::check();
    Instant::now() >= deadline
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// A step ran to its end, although its time was over or its client had gone.
    #[tokio::test(start_paused = true)]
    async fn a_step_is_stopped_after_the_deadline_or_when_nobody_waits() {
        let is_stopped = |signal: &StopSignal| signal.clone().run(stop::check).is_none();
        let after = |ms| Instant::now() + Duration::from_millis(ms);
        for (step_ms, expected) in [(99 + LAST_STEP_MS, false), (101 + LAST_STEP_MS, true)] {
            let signal = StopSignal::default();
            let step = async {
                sleep(Duration::from_millis(step_ms)).await;
                is_stopped(&signal)
            };
            assert_eq!(stop_after(after(100), signal.clone(), step).await, expected);
        }

        let signal = StopSignal::default();
        let step = stop_after(after(100), signal.clone(), std::future::pending::<()>());
        assert!(timeout_at(after(1), step).await.is_err());
        assert!(is_stopped(&signal));
    }
}
