//! Notices the archives that the store has lost, and writes again what this node still has.
//!
//! Once a day the leader checks all hours, and every other node those of its blocks. A node also checks the hours in which
//! its queries have met a gap. The findings stay in memory, because the first round after a start makes them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::amount::counted;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::ColdTier;
use spandrel_runtime::ColdSettings;
use spandrel_storage::archive::names;
use tokio::time::Instant;

use super::ColdNode;
use super::error::ColdError;
use super::gaps::{Gap, by_day};
use super::work::Progress;
use crate::limits::LOST_RECHECK_MS;

/// This node's findings.
#[derive(Default)]
pub(super) struct Losses {
    /// Held while hours are checked.
    checks: tokio::sync::Mutex<Checks>,
    hours: Mutex<BTreeMap<Bucket, LostHour>>,
    /// The objects that queries could not read, until a check finds them intact.
    suspects: Mutex<BTreeSet<String>>,
}

#[derive(Default)]
struct Checks {
    /// The day of the last daily check, and whether that was of all hours.
    daily: Option<(String, bool)>,
    /// The hours that wait for their check.
    due: BTreeSet<Bucket>,
}

struct LostHour {
    /// The finding holds while this manifest is in force.
    manifest: u64,
    archives: u64,
    found_at: Instant,
}

impl Losses {
    /// The number of lost archives.
    pub(super) fn count(&self, settings: &ColdSettings) -> u64 {
        let hours = self.hours.lock();
        let current = hours
            .iter()
            .filter(|(bucket, lost)| settings.manifests.get(bucket) == Some(&lost.manifest));
        current.map(|(_, lost)| lost.archives).sum()
    }

    pub(super) fn suspects(&self) -> BTreeSet<String> {
        self.suspects.lock().clone()
    }

    /// The hours whose findings may no longer hold.
    fn outdated(&self, settings: &ColdSettings) -> Vec<Bucket> {
        let hours = self.hours.lock();
        let outdated = hours.iter().filter(|(bucket, lost)| {
            settings.manifests.get(bucket) != Some(&lost.manifest)
                || lost.found_at.elapsed() >= Duration::from_millis(LOST_RECHECK_MS)
        });
        outdated.map(|(bucket, _)| *bucket).collect()
    }
}

/// The error of the status for so many lost archives.
pub(super) fn describe(lost: u64) -> Option<String> {
    let archives = counted(lost, "archive", "archives");
    (lost > 0).then(|| format!(
        "the store has lost {archives}, whose missing or damaged objects the log names. Stop any lifecycle rule that deletes objects. Then put them back and run `spandrel cold verify`, or give them up with `spandrel cold on --i-accept-loss`"
    ))
}

fn hour_of(object: &str) -> Option<Bucket> {
    names::bucket_and_hash(object).map(|(bucket, _)| bucket)
}

impl ColdNode {
    /// One round. A rehearsal checks nothing, because the owner of its store deletes archives at any time.
    pub(super) async fn verify_due_hours(self: &Arc<Self>) -> Result<(), ColdError> {
        let (mut checks, settings) = (self.losses.checks.lock().await, self.settings());
        if settings.is_read_only {
            return Ok(());
        }
        let (today, leads) = (
            names::day(self.current_bucket()),
            self.member.settings.leads(),
        );
        let last = checks.daily.as_ref();
        if last.is_none_or(|(day, was_of_all)| *day != today || (leads && !was_of_all)) {
            let (hours, blocks) = (settings.manifests.keys(), &self.shared.storage.blocks);
            checks
                .due
                .extend(hours.filter(|bucket| leads || blocks.has_file(**bucket)));
            checks.daily = Some((today, leads));
        }
        checks.due.extend(self.losses.outdated(&settings));
        self.verify_hours(&mut checks, &Progress::default()).await
    }

    /// This node's part of `cold verify`.
    pub(super) async fn verify_all_hours(
        self: &Arc<Self>,
        progress: &Progress,
    ) -> Result<(), ColdError> {
        let mut checks = self.losses.checks.lock().await;
        checks.due.extend(self.settings().manifests.keys());
        progress.begin(self.archived().bytes);
        self.verify_hours(&mut checks, progress).await
    }

    async fn verify_hours(
        self: &Arc<Self>,
        checks: &mut Checks,
        progress: &Progress,
    ) -> Result<(), ColdError> {
        for object in self.shared.cold.findings.take_suspects() {
            let hour = hour_of(&object);
            if self.losses.suspects.lock().insert(object) {
                checks.due.extend(hour);
            }
        }
        let (suspects, mut mended) = (self.losses.suspects(), Ok(()));
        for hours in by_day(&checks.due) {
            let mut gaps = self.confirmed_gaps(&hours, &suspects).await?;
            match self.mend(&gaps).await {
                Ok(true) => gaps = self.confirmed_gaps(&hours, &suspects).await?,
                // A store that takes no writes must not hide its losses.
                outcome => mended = mended.and(outcome.map(drop)),
            }
            self.record_losses(&hours, &gaps);
            let broken =
                BTreeSet::from_iter(gaps.iter().flat_map(|gap| gap.archives.values().flatten()));
            self.losses.suspects.lock().retain(|object| {
                broken.contains(object)
                    || hour_of(object).is_some_and(|hour| !hours.contains(&hour))
            });
            let known = self.shared.cold.catalogue.hours();
            for hour in &hours {
                checks.due.remove(hour);
                progress.advance(known.get(hour).map_or(0, |hour| hour.totals.bytes));
            }
        }
        mended
    }

    /// Writes manifests again from the catalogue, and archives from the blocks. Returns whether it had such a block.
    async fn mend(self: &Arc<Self>, gaps: &[Gap]) -> Result<bool, ColdError> {
        let mut has_archived = false;
        for gap in gaps {
            if let Some(manifest) = gap.manifest.as_ref().filter(|_| gap.lacks_manifest) {
                let (store, object) = (self.own_store().await?.store, gap.manifest_name());
                tracing::warn!(
                    object,
                    "the store has lost a manifest, so it is written again"
                );
                store
                    .put_verified(&object, manifest.encode().into())
                    .await?;
            }
            let has_block = self.shared.storage.blocks.has_file(gap.bucket);
            if has_block && self.lost_in(gap) > 0 && ColdTier::is_on(&*self.state()) {
                self.move_block(gap.bucket).await?;
                has_archived = true;
            }
        }
        Ok(has_archived)
    }

    /// Expiry deletes objects before it changes their manifest, and by the clocks of other nodes. So the archives of
    /// expired hours do not count, nor do those of the hour that expires next.
    fn lost_in(&self, gap: &Gap) -> u64 {
        self.shared.quotas.limits(&self.state());
        gap.lost(&|tenant: &TenantId| gap.bucket > self.shared.hidden_before(tenant))
    }

    fn record_losses(&self, checked: &[Bucket], gaps: &[Gap]) {
        let mut hours = self.losses.hours.lock();
        let before =
            BTreeMap::from_iter(checked.iter().filter_map(|hour| hours.remove_entry(hour)));
        for gap in gaps {
            let lost = LostHour {
                manifest: gap.number,
                archives: self.lost_in(gap),
                found_at: Instant::now(),
            };
            if lost.archives > before.get(&gap.bucket).map_or(0, |known| known.archives) {
                let unknown = gap.manifest.is_none().then(|| gap.manifest_name());
                for object in gap.archives.values().flatten().chain(&unknown) {
                    tracing::error!(object, "an object in the store is missing or damaged");
                }
            }
            if lost.archives > 0 {
                hours.insert(gap.bucket, lost);
            }
        }
    }
}
