//! The number of replicas as a setting.

use super::{ClusterSetting, Kind, StoredSettings, invalid};
use crate::error::{ErrorClass, PortError};
use crate::limits::MAX_REPLICATION;

/// The wanted replicas of each shard, and copies of each older hour. There are fewer while there are fewer nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication(u8);

impl Replication {
    /// Checks a number of replicas.
    ///
    /// # Errors
    /// It is out of range; the message names the bounds.
    pub fn new(replicas: u64) -> Result<Self, PortError> {
        let known = u8::try_from(replicas).ok();
        let known = known.filter(|replicas| (1..=MAX_REPLICATION).contains(replicas));
        known.map(Self).ok_or_else(|| {
            invalid::<Self>(format!(
                "the number of replicas must be 1 to {MAX_REPLICATION}, not {replicas}"
            ))
        })
    }

    /// Checks that it is no lower than the number in force.
    ///
    /// # Errors
    /// `Invalid` with the code `loss`.
    pub fn check_no_loss(self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        let Some(before) = Self::in_force(cluster).filter(|before| self.0 < before.0) else {
            return Ok(());
        };
        let disks = match self.0 {
            1 => "one disk".to_owned(),
            several => format!("{several} disks"),
        };
        let message = format!(
            "the number of replicas is {}: with {}, the loss of {disks} loses traces; confirm it with --i-accept-loss",
            before.0, self.0
        );
        Err(PortError::new(ErrorClass::Invalid, "loss", message))
    }
}

impl ClusterSetting for Replication {
    const KIND: Kind = Kind::REPLICATION;

    fn parse(text: &str) -> Result<Self, PortError> {
        Self::new(text.parse().map_err(invalid::<Self>)?)
    }

    fn print(&self) -> String {
        self.0.to_string()
    }
}
