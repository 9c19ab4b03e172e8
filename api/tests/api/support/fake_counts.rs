//! Fixed counts behind the port `Query`.

use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::services::{
    MapAnswer, MapRequest, ServiceTotals, StatisticsAnswer, StatisticsRequest,
};

/// The answers, and the last requests.
#[derive(Default)]
pub struct FakeCounts {
    pub statistics: StatisticsAnswer,
    pub map: MapAnswer,
    pub totals: ServiceTotals,
    pub statistics_request: Mutex<Option<StatisticsRequest>>,
    pub map_request: Mutex<Option<MapRequest>>,
}

impl FakeCounts {
    pub fn statistics(&self, request: StatisticsRequest) -> Result<StatisticsAnswer, PortError> {
        *self.statistics_request.lock() = Some(request);
        Ok(self.statistics.clone())
    }

    pub fn map(&self, request: MapRequest) -> Result<MapAnswer, PortError> {
        *self.map_request.lock() = Some(request);
        Ok(self.map.clone())
    }
}
