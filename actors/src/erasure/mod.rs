//! Erases traces. `docs/guides/erase-traces.md` is the manual.
//!
//! The ids are a replicated setting. A node that knows them hides the traces, and lets none of their spans into its journal or
//! its blocks, wherever these come from. So each node needs one pass over its own files, and none waits for another.
//! The leader then has the store rewritten. Every step can be repeated, and reports in the settings say what is done.
//!
//! | module | does |
//! |---|---|
//! | `request` | records the ids, and shows the progress |
//! | `names` | finds the names that only these traces have in the counts |
//! | `files` | rewrites the journal, the blocks and the counts of this node |
//! | `deleted` | rewrites the blocks that still have summaries of a deleted tenant |
//! | `cold::erasure` | rewrites archives, and deletes the objects that no manifest names |

mod deleted;
mod files;
mod names;
mod request;

use std::sync::Arc;
use std::time::Duration;

use spandrel_model::tenancy::{Erasure, ErasureReport, ErasureStep};
use spandrel_pages::Pages;
use spandrel_raft::ClusterState;
use spandrel_runtime::Shared;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::cold::{ColdNode, Progress};
use crate::counts::CountsNode;
use crate::limits::{
    COLD_LONGEST_RETRY_MS, COLD_RETRY_MS, ERASURE_LONGEST_RETRY_MS, ERASURE_ROUND_MS,
    ERASURE_STRAGGLER_MS,
};
use crate::membership::Changes;

pub(crate) use names::NameFinder;

/// The job of a node.
pub(crate) struct Eraser {
    pub(crate) shared: Arc<Shared>,
    pub(crate) changes: Changes,
    pub(crate) pages: Pages,
    pub(crate) cold: Arc<ColdNode>,
    pub(crate) counts: Arc<CountsNode>,
}

/// The work that is due on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Files,
    /// Some nodes are down or stuck. They may archive erased traces later, but the store need not keep these until then.
    EarlyStore,
    Store,
}

impl Eraser {
    pub(crate) async fn run(self) {
        let turn = Mutex::new(());
        let (erasing, removing) = (
            self.keep_erasing(&turn),
            self.keep_removing_summaries(&turn),
        );
        futures_util::future::join(erasing, removing).await;
    }

    async fn keep_erasing(&self, turn: &Mutex<()>) {
        let mut states = self.changes.member.settings.watch();
        let (mut finished, mut calm_since) = (None, Instant::now());
        // The last attempt that has failed, its end, and the pause after it.
        let mut failed: Option<(_, Instant, Duration)> = None;
        let mut files = files::Rewritten::default();
        loop {
            let state = self.state();
            if !Erasure::is_under_way(&*state) {
                // An export that a node took before it knew of the erasure may still be on its way.
                let left = Duration::from_millis(ERASURE_STRAGGLER_MS)
                    .saturating_sub(calm_since.elapsed());
                let mut begins = std::pin::pin!(async {
                    let is_under_way = |state: &Arc<ClusterState>| Erasure::is_under_way(&**state);
                    states.wait_for(is_under_way).await.is_ok()
                });
                let has_begun = match tokio::time::timeout(left, &mut begins).await {
                    Ok(has_begun) => has_begun,
                    Err(_) => {
                        let journal = Arc::clone(&self.shared.storage.journal);
                        self.shared.env.block(move || journal.trust_commits()).await;
                        begins.await
                    }
                };
                if !has_begun {
                    return;
                }
            }
            // Also lets the requests of one command come in.
            tokio::time::sleep(Duration::from_millis(ERASURE_ROUND_MS)).await;
            calm_since = Instant::now();
            let state = self.state();
            self.cold.end_inherited_sweep().await;
            let Some(work) = self.due(&state).await else {
                continue;
            };
            let attempt = Some((self.shared.erased(&state).erasure, work));
            let earlier = failed.filter(|(other, ..)| *other == attempt);
            if (work == Work::EarlyStore && finished == attempt)
                || earlier.is_some_and(|(_, at, pause)| at.elapsed() < pause)
            {
                continue;
            }
            let _turn = turn.lock().await;
            if self.attempt(&state, work, &mut files).await {
                finished = attempt;
            } else {
                let pause = earlier.map_or(Duration::from_millis(COLD_RETRY_MS), |it| 2 * it.2);
                let longest = Duration::from_millis(match work {
                    Work::Files => COLD_LONGEST_RETRY_MS,
                    Work::EarlyStore | Work::Store => ERASURE_LONGEST_RETRY_MS,
                });
                failed = Some((attempt, Instant::now(), pause.min(longest)));
            }
        }
    }

    fn state(&self) -> Arc<ClusterState> {
        self.changes.member.settings.state()
    }

    async fn due(&self, state: &ClusterState) -> Option<Work> {
        if !Erasure::is_under_way(state) {
            return None;
        }
        if !ErasureReport::of_node(state, self.shared.node).is_done() {
            return Some(Work::Files);
        }
        let mut waiting = self.changes.erasure_view().nodes;
        waiting.retain(|_, (report, _)| !report.is_done());
        let is_at_work =
            |(report, is_reached): &(ErasureReport, bool)| *is_reached && report.error.is_none();
        if waiting.values().any(is_at_work) || !self.cold.is_leader().await {
            return None;
        }
        Some(if waiting.is_empty() {
            Work::Store
        } else {
            Work::EarlyStore
        })
    }

    /// Does the work and reports its end. Returns whether it has succeeded.
    async fn attempt(
        &self,
        state: &ClusterState,
        work: Work,
        files: &mut files::Rewritten,
    ) -> bool {
        let name = match work {
            Work::Files => self.shared.node.0.to_string(),
            Work::EarlyStore | Work::Store => ErasureReport::STORE.to_owned(),
        };
        let mut progress = Progress {
            changes: &self.changes,
            report: ErasureReport::of(state, &name),
            name,
            sent_at: Instant::now(),
        };
        let erased = self.shared.erased(state);
        let done = match work {
            Work::Files => self.rewrite_files(&erased, files, &mut progress).await,
            Work::EarlyStore | Work::Store => self.cold.erase(&erased, &mut progress).await,
        };
        let done = done.and(
            self.cold
                .clear_drafts()
                .await
                .map(drop)
                .map_err(|error| error.to_string()),
        );
        let (report, erasure) = (&mut progress.report, erased.erasure.0);
        match &done {
            Ok(()) if work == Work::EarlyStore => report.step = ErasureStep::Waiting,
            Ok(()) => {
                report.step = ErasureStep::Done;
                tracing::info!(erasure, ?work, "erased traces are gone");
            }
            Err(error) => tracing::warn!(
                erasure,
                ?work,
                error,
                "erased traces are not gone yet, and it is tried again"
            ),
        }
        report.error = done.err();
        progress.send().await && progress.report.error.is_none()
    }
}
