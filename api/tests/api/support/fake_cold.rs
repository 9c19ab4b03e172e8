//! A cold tier with a fixed status, which records its calls.

use parking_lot::Mutex;
use spandrel_model::cold::{AdoptRequest, ArchiveTotals, Cold, ColdStatus, Lacking, NodeStorage};
use spandrel_model::error::PortError;
use spandrel_model::future::{BoxFuture, PortFuture};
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

impl Cold for FakeCold {
    fn status(&self) -> BoxFuture<'_, ColdStatus> {
        Box::pin(async move {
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
        })
    }

    fn turn_on<'a>(
        &'a self,
        _: &'a Author,
        url: Option<&'a str>,
        after: Option<u64>,
        lacking: Lacking,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move {
            if url == Some("file:///absent") {
                return Err(PortError::unavailable("cold_unreachable", "absent", 1_000));
            }
            self.record(match lacking {
                Lacking::Refuse => format!("on {url:?} {after:?}"),
                Lacking::GiveUp => format!("on with loss {url:?}"),
            })
        })
    }

    fn start_adopt<'a>(&'a self, _: &'a Author, request: AdoptRequest) -> PortFuture<'a, ()> {
        Box::pin(async move {
            self.record(format!(
                "adopt {} {}",
                request.takes_over, request.accepts_loss
            ))
        })
    }

    fn start_verify(&self) -> PortFuture<'_, ()> {
        Box::pin(async move { self.record("verify".to_owned()) })
    }

    fn turn_off<'a>(&'a self, _: &'a Author) -> PortFuture<'a, ()> {
        Box::pin(async move { self.record("off".to_owned()) })
    }

    fn start_move<'a>(&'a self, _: &'a Author, seconds: u64) -> PortFuture<'a, ()> {
        Box::pin(async move { self.record(format!("move {seconds}")) })
    }

    fn start_restore<'a>(
        &'a self,
        _: &'a Author,
        restore: Restore,
        seconds: u64,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move { self.record(format!("restore {} {seconds}", restore.name())) })
    }
}
