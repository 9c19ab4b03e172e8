//! A cold tier with a fixed status, which records its calls.

use async_trait::async_trait;
use parking_lot::Mutex;
use spandrel_model::cold::{AdoptRequest, ArchiveTotals, Cold, ColdStatus, Lacking, NodeStorage};
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::settings::Restore;
use spandrel_model::tenancy::Author;

#[derive(Default)]
pub struct FakeCold {
    pub calls: Mutex<Vec<String>>,
}

impl FakeCold {
    fn record(&self, call: String) -> Result<(), PortError> {
        self.calls.lock().push(call);
        Ok(())
    }
}

#[async_trait]
impl Cold for FakeCold {
    async fn status(&self) -> ColdStatus {
        ColdStatus {
            is_enabled: true,
            url: Some("file:///srv/cold".to_owned()),
            after_seconds: 604_800,
            is_reachable: true,
            moved_before: Some(UnixNanos(3_600 * UnixNanos::PER_SECOND)),
            archived: ArchiveTotals {
                archives: 24,
                spans: 91_000,
                bytes: 8_200_000,
            },
            own: NodeStorage {
                node: NodeId(1),
                waiting_hours: 2,
                ..NodeStorage::default()
            },
            ..ColdStatus::default()
        }
    }

    async fn turn_on(
        &self,
        _: &Author,
        url: Option<&str>,
        after: Option<u64>,
        lacking: Lacking,
    ) -> Result<(), PortError> {
        if url == Some("file:///absent") {
            return Err(PortError::unavailable("cold_unreachable", "absent", 1_000));
        }
        self.record(match lacking {
            Lacking::Refuse => format!("on {url:?} {after:?}"),
            Lacking::GiveUp => format!("on with loss {url:?}"),
        })
    }

    async fn start_adopt(&self, _: &Author, request: AdoptRequest) -> Result<(), PortError> {
        self.record(format!(
            "adopt {} {}",
            request.takes_over, request.accepts_loss
        ))
    }

    async fn start_verify(&self) -> Result<(), PortError> {
        self.record("verify".to_owned())
    }

    async fn turn_off(&self, _: &Author) -> Result<(), PortError> {
        self.record("off".to_owned())
    }

    async fn start_move(&self, _: &Author, seconds: u64) -> Result<(), PortError> {
        self.record(format!("move {seconds}"))
    }

    async fn start_restore(
        &self,
        _: &Author,
        restore: Restore,
        seconds: u64,
    ) -> Result<(), PortError> {
        self.record(format!("restore {} {seconds}", restore.name()))
    }
}
