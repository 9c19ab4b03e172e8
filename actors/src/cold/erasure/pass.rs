//! The report of an erasure and its directory for drafts, which the passes over a node's files and over the store share.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use spandrel_model::amount::format_rounded_size;
use spandrel_model::settings::Update;
use spandrel_model::tenancy::{ErasureReport, ErasureStep};
use spandrel_runtime::Stage;
use tokio::time::Instant;

use crate::cold::ColdNode;
use crate::limits::ERASURE_REPORT_MS;
use crate::membership::Changes;

/// The directory for blocks that are being built.
const DRAFTS: &str = "erasing";

/// A report while its work runs.
pub(crate) struct Progress<'a> {
    pub(crate) changes: &'a Changes,
    pub(crate) name: String,
    pub(crate) report: ErasureReport,
    pub(crate) sent_at: Instant,
}

impl Progress<'_> {
    /// Notes the place in a step, and now and then tells the cluster.
    pub(crate) async fn reach(&mut self, step: ErasureStep, (done, total): (usize, usize)) {
        (self.report.step, self.report.done, self.report.total) = (step, done as u64, total as u64);
        if self.sent_at.elapsed() >= Duration::from_millis(ERASURE_REPORT_MS) {
            self.send().await;
        }
    }

    pub(crate) async fn send(&mut self) -> bool {
        self.sent_at = Instant::now();
        let state = self.changes.member.settings.state();
        match Update::named(&*state, &self.name, Some(&self.report)) {
            Ok(update) if update.is_in_force => true,
            Ok(update) => self.changes.store_unrecorded(&[update]).await.is_ok(),
            Err(_) => false,
        }
    }
}

impl ColdNode {
    /// An empty directory on a disk with room for a draft of about this size.
    pub(crate) async fn draft_dir(&self, bytes: u64) -> Result<Arc<Path>, String> {
        let dir = self.clear_drafts().await;
        self.check_draft_room(bytes)?;
        dir.map_err(|error| error.to_string())
    }

    /// Empties the directory for drafts, and returns it.
    pub(crate) async fn clear_drafts(&self) -> std::io::Result<Arc<Path>> {
        let dir = Arc::from(self.options.data_dir.join(DRAFTS));
        let disk = Arc::clone(&self.shared.env.disk);
        let clear = move || disk.remove_dir_all(&dir).map(|()| dir);
        self.shared.block(Stage::Seal, clear).await
    }

    /// A new file stands beside the old one until it is complete, and the journal needs room meanwhile.
    pub(crate) fn check_draft_room(&self, bytes: u64) -> Result<(), String> {
        let space = self.shared.env.disk.space(&self.options.data_dir);
        let (free, needed) = (space.map_err(|error| error.to_string())?.free, 2 * bytes);
        if free >= needed {
            return Ok(());
        }
        let (free, needed) = (format_rounded_size(free), format_rounded_size(needed));
        Err(format!(
            "its disk has {free} free, and needs {needed} to write a file again"
        ))
    }
}
