//! The setting by which a cluster keeps fewer healthy traces, so that its retention fits the disks.

use serde::{Deserialize, Serialize};

use super::{ClusterSetting, Kind, from_json, to_json};
use crate::error::PortError;
use crate::ids::NodeId;

const MILLION: f64 = 1_000_000.0;
/// The least share, so that healthy traces keep a chance and a bounded weight.
const LEAST_SHARE: f64 = 0.000_1;
/// The most that the share rises in one round: a pause between two batches is no sign of room.
const MOST_RISE: f64 = 1.5;

/// The retention does not fit a disk. The leader of the settings stores this, and deletes it when all disks have room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thinning {
    /// The node whose disk fits worst.
    pub node: NodeId,
    /// The share, in millionths. The default policy keeps this share of its sample of healthy traces. Under another
    /// policy it is the share of the kept spans that would fit.
    pub per_million: u32,
}

impl Thinning {
    /// The share, above 0 and at most 1.
    #[must_use]
    pub fn share(self) -> f64 {
        f64::from(self.per_million) / MILLION
    }

    /// The setting after a round in which `applied` has thinned traces, and `node` has had the lowest
    /// [`fit`](crate::disk_forecast::DiskForecast::fit). Failed and slow traces are part of the growth and are not thinned,
    /// so the share nears its right value over some rounds.
    #[must_use]
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // a share of a million
    pub fn next(applied: Option<Self>, node: NodeId, fit: f64) -> Option<Self> {
        let share = applied.map_or(1.0, Self::share) * fit.min(MOST_RISE);
        (fit.is_finite() && share < 1.0).then(|| Self {
            node,
            per_million: (share.max(LEAST_SHARE) * MILLION).round() as u32,
        })
    }
}

impl ClusterSetting for Thinning {
    const KIND: Kind = Kind::THINNING;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}
