//! The retention of the cluster as a setting.

use super::{ClusterSetting, ColdTier, Kind, StoredSettings, invalid};
use crate::error::{ErrorClass, PortError};
use crate::limits::{MAX_HOLDERS, MAX_RETENTION_SECONDS, MIN_RETENTION_SECONDS};
use crate::tenancy::{Limit, Setting};

const SECONDS_PER_HOUR: u64 = 3_600;

/// The period for which kept traces are stored, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention(pub u64);

/// The longest retention in seconds: the replicated settings name the holders of each shard's data by hour, and must keep
/// room for changes of the cluster.
#[must_use]
pub fn longest_retention(shards: u16) -> u64 {
    let hours = MAX_HOLDERS as u64 / 2 / u64::from(shards.max(1));
    (hours * SECONDS_PER_HOUR).min(MAX_RETENTION_SECONDS)
}

impl Retention {
    /// Checks it for a cluster with this many shards.
    ///
    /// # Errors
    /// It is too short or too long; the message names the bound.
    pub fn check_for(self, shards: u16) -> Result<(), PortError> {
        if self.0 < MIN_RETENTION_SECONDS {
            let rule = "the retention must be at least 1h: blocks are deleted by the hour";
            return Err(invalid::<Self>(rule));
        }
        let most = longest_retention(shards);
        if self.0 > most {
            let days = most / (24 * SECONDS_PER_HOUR);
            let rule = format!(
                "the retention can be at most {days}d with {shards} shards, unless the cold tier is on (`spandrel cold on`)"
            );
            return Err(invalid::<Self>(rule));
        }
        Ok(())
    }

    /// Checks that it deletes no trace that the cluster keeps now.
    ///
    /// # Errors
    /// `Invalid` with the code `loss`.
    pub fn check_no_loss(self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        let Some(before) = Self::in_force(cluster).filter(|before| self.0 < before.0) else {
            return Ok(());
        };
        let message = format!(
            "the retention is {}: with a shorter one, older traces are deleted on all nodes within the hour; confirm it with --i-accept-loss",
            before.describe()
        );
        Err(PortError::new(ErrorClass::Invalid, "loss", message))
    }
}

impl ClusterSetting for Retention {
    const KIND: Kind = Kind::RETENTION;

    fn parse(text: &str) -> Result<Self, PortError> {
        text.parse().map(Self).map_err(invalid::<Self>)
    }

    fn print(&self) -> String {
        self.0.to_string()
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        // Moved hours have no records of holders, so only their age at the move is bounded.
        if ColdTier::is_on(cluster)
            && (MIN_RETENTION_SECONDS..=MAX_RETENTION_SECONDS).contains(&self.0)
        {
            return Ok(());
        }
        if ColdTier::is_on(cluster) && self.0 > MAX_RETENTION_SECONDS {
            let days = MAX_RETENTION_SECONDS / (24 * SECONDS_PER_HOUR);
            return Err(invalid::<Self>(format!(
                "the retention can be at most {days}d"
            )));
        }
        self.check_for(cluster.shards())
    }

    fn describe(&self) -> String {
        Limit::Retention.show(Setting::Of(self.0))
    }
}
