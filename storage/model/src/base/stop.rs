//! Stops the blocking work of a query from another thread.
//!
//! Long loops call [`check`], which unwinds the stack once the work is stopped, as salsa cancels its queries. So a test
//! that was cut short never returns a value, which a negation or a cache could take for a result. Unlike a panic, the
//! unwinding runs no hook and logs nothing.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    /// The signal of the work that this thread runs.
    static RUNNING: RefCell<Option<StopSignal>> = const { RefCell::new(None) };
}

/// Tells one piece of work to stop. Copies are the same signal.
#[derive(Debug, Clone, Default)]
pub struct StopSignal(Arc<AtomicBool>);

/// The payload with which stopped work unwinds.
struct Stopped;

impl StopSignal {
    /// Makes the work end at its next [`check`].
    pub fn stop(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Runs work on this thread; `None` if it was stopped. What the work has changed may then be half done.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> Option<T> {
        let outer = RUNNING.replace(Some(self));
        let result = catch_unwind(AssertUnwindSafe(work));
        RUNNING.set(outer);
        match result {
            Ok(value) => Some(value),
            Err(payload) if payload.is::<Stopped>() => None,
            Err(panic) => resume_unwind(panic),
        }
    }
}

/// Leaves the work of this thread if it was stopped. Outside [`StopSignal::run`] it does nothing.
#[inline]
pub fn check() {
    let is_set = |signal: &StopSignal| signal.0.load(Ordering::Relaxed);
    if RUNNING.with_borrow(|running| running.as_ref().is_some_and(is_set)) {
        resume_unwind(Box::new(Stopped));
    }
}

/// Goes on unwinding if a caught payload comes from [`check`]. Code that catches panics around a query must call it.
pub fn pass_on(payload: Box<dyn Any + Send>) {
    if payload.is::<Stopped>() {
        resume_unwind(payload);
    }
}

/// Whether this thread runs work that can be stopped.
pub(crate) fn is_possible() -> bool {
    RUNNING.with_borrow(Option::is_some)
}
