//! One budget for the work that nobody waits for: copying, moving, comparing and archiving stored hours.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::limits::{
    BACKGROUND_BUSY_SHARE, BACKGROUND_IDLE_SHARE, BACKGROUND_PRESSED_SHARE, MAX_BACKGROUND_PAUSE_MS,
};

/// What else a node has to do, which decides the share of its cores that background work gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Idle,
    /// Spans arrive.
    Busy,
    /// They arrive faster than the node stores them.
    Pressed,
}

/// Steps of background work take turns in the order of their arrival, so no kind of work starves another.
///
/// A step is charged the time that passes and not its processor time. So the work also slows down when it has to wait
/// for a core or for the disk, which ingest needs too.
#[derive(Debug)]
pub struct Background {
    cores: u32,
    turns: Semaphore,
    /// A leaky bucket: the instant at which the share of the cores would have done all steps so far.
    paid_until: Mutex<Instant>,
}

impl Background {
    pub(crate) fn new(cores: usize) -> Self {
        let cores = u32::try_from(cores).unwrap_or(u32::MAX).max(1);
        Self {
            cores,
            turns: Semaphore::new(turns(cores)),
            paid_until: Mutex::new(Instant::now()),
        }
    }

    /// The most steps that run at once.
    #[must_use]
    pub fn turns(&self) -> usize {
        turns(self.cores)
    }

    /// Runs a step in its turn. `load` is asked when the step has ended.
    pub(crate) async fn step<T>(
        &self,
        step: impl Future<Output = T>,
        load: impl FnOnce() -> Load,
    ) -> T {
        // The semaphore is never closed.
        let _turn = self.turns.acquire().await;
        let paid_until = *self.paid_until.lock();
        if paid_until > Instant::now() {
            tokio::time::sleep_until(paid_until).await;
        }
        let began = Instant::now();
        let result = step.await;
        let share = match load() {
            Load::Idle => BACKGROUND_IDLE_SHARE,
            Load::Busy => BACKGROUND_BUSY_SHARE,
            Load::Pressed => BACKGROUND_PRESSED_SHARE,
        };
        let latest = Instant::now() + Duration::from_millis(MAX_BACKGROUND_PAUSE_MS);
        let mut paid_until = self.paid_until.lock();
        *paid_until = (began.max(*paid_until) + began.elapsed() * share / self.cores).min(latest);
        result
    }
}

fn turns(cores: u32) -> usize {
    (cores / BACKGROUND_IDLE_SHARE).max(1) as usize
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;

    use super::*;

    /// The steps of 10 ms that each of `kinds` kinds of work does in 100 s, if each has always one waiting.
    async fn steps(cores: usize, load: Load, kinds: usize) -> Vec<u32> {
        let (background, done) = (Background::new(cores), vec![Cell::new(0); kinds]);
        let work = done.iter().map(async |done| {
            loop {
                let step = async { tokio::time::sleep(Duration::from_millis(10)).await };
                background.step(step, || load).await;
                done.set(done.get() + 1);
            }
        });
        let _ = tokio::time::timeout(Duration::from_secs(100), join_all(work)).await;
        done.iter().map(Cell::get).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_budget_follows_the_cores_and_yields_to_ingest() {
        for cores in [1, 2, 16] {
            for (load, share) in [(Load::Idle, 2), (Load::Busy, 4), (Load::Pressed, 16)] {
                let done: u32 = steps(cores as usize, load, 12).await.iter().sum();
                let wanted: u32 = 10_000 * cores / share;
                assert!(
                    done.abs_diff(wanted) <= wanted / 10,
                    "{done} steps and not {wanted} on {cores} cores, {load:?}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn kinds_of_work_get_equal_parts() {
        let done = steps(2, Load::Pressed, 3).await;
        assert!(
            done.iter().all(|steps| steps.abs_diff(417) <= 5),
            "{done:?}"
        );
    }
}
