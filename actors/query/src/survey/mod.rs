//! A survey on one node: counts each trace of some cells that a filter finds, by its entry, its summary or its document in
//! the index.
//!
//! Each trace counts once, as its newest version, because of the order of the steps:
//!
//! 1. The shards list their entries (`live`). An entry leaves its shard only when its spans are in a block.
//! 2. The blocks follow from the newest to the oldest, each with its newest summaries first (`stored`).
//! 3. The verdicts of dropped traces follow from the newest to the oldest (`dropped`).
//!
//! A step remembers only the traces that a later one may meet again. Traces in archives of moved hours are left to the
//! coordinator.
//!
//! If classes cannot decide the condition on spans, a scan finds the traces that meet it (`matches`). Whatever is still
//! undecided is verified like the candidates of a search; a sample of it, if it is much (`unverified`).

mod count;
mod dropped;
mod live;
mod matches;
mod stored;
mod unverified;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::error::PortError;
use spandrel_model::search::MissingPart;
use spandrel_model::survey::{Survey, SurveyRequest};
use spandrel_runtime::Stage;
use tokio::time::{Instant, timeout_at};

use self::count::Count;
use crate::QueryPort;
use crate::cells::{Cells, CellsPart};
use crate::cold::ColdAccess;
use crate::dropped::RECENTLY_JOINED;
use crate::found::unread_part;
use crate::part::NodePart;
use crate::planned::PlannedSearch;
use crate::series::edition;

/// Percent of a survey's time after which it scans no more spans.
const SCAN_TIME_PERCENT: u64 = 30;
/// Percent of its time after which it only verifies candidates.
const COUNT_TIME_PERCENT: u64 = 80;

/// The reason why a step has not run.
enum Halt {
    OutOfTime,
    Failed(PortError),
}

impl From<PortError> for Halt {
    fn from(error: PortError) -> Self {
        Self::Failed(error)
    }
}

/// Whether some steps have all run in time.
fn in_time(result: Result<(), Halt>) -> Result<bool, PortError> {
    match result {
        Ok(()) => Ok(true),
        Err(Halt::OutOfTime) => Ok(false),
        Err(Halt::Failed(error)) => Err(error),
    }
}

/// Runs the steps of a survey, in turns with the other scans of the node.
#[derive(Clone)]
struct Steps<'a> {
    port: &'a QueryPort,
    request: Arc<PlannedSearch>,
    part: NodePart,
    count: Arc<Mutex<Count>>,
    /// No step begins after it.
    deadline: Instant,
}

impl Steps<'_> {
    fn until(&self, deadline: Instant) -> Self {
        Self {
            deadline,
            ..self.clone()
        }
    }

    async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Count) -> Result<T, PortError> + Send + 'static,
    ) -> Result<T, Halt> {
        let (shared, count) = (&self.port.shared, Arc::clone(&self.count));
        let turn = async {
            let place = shared.scans.place(&self.request.tenant).await;
            (shared.scans.turn(&place).await, place)
        };
        let turn = timeout_at(self.deadline, turn)
            .await
            .ok()
            .filter(|_| Instant::now() < self.deadline);
        let turn = turn.ok_or(Halt::OutOfTime)?;
        let work = move || {
            let (_turn, mut count) = (turn, count.lock());
            let result = work(&mut count)?;
            count.pay().map(|()| result)
        };
        Ok(shared.block(Stage::Query, work).await?)
    }

    /// Runs steps on a state until one returns false.
    async fn repeat<State: Send + 'static>(
        &self,
        mut state: State,
        work: fn(&mut State, &mut Count) -> Result<bool, PortError>,
    ) -> Result<(), Halt> {
        loop {
            let step = move |count: &mut Count| Ok(work(&mut state, count)?.then_some(state));
            let Some(unfinished) = self.step(step).await? else {
                return Ok(());
            };
            state = unfinished;
        }
    }

    async fn count_all(&self, scan_deadline: Instant) -> Result<(), Halt> {
        // The journal comes before the blocks, so that no span is missed on its way there.
        let scanning = self.until(scan_deadline);
        in_time(scanning.match_journal().await)?;
        let in_effect = self.count_live().await?;
        in_time(scanning.match_blocks().await)?;
        self.repeat((), |(), count| Ok(count.add_late())).await?;
        self.count_stored().await?;
        self.count_dropped(in_effect).await
    }
}

impl QueryPort {
    /// Counts the traces of some cells, as far as the time allows. When the future is dropped, the work ends with the
    /// running step.
    pub(crate) async fn survey(
        &self,
        asked: &SurveyRequest,
        cells: Cells,
        cold: &Arc<ColdAccess>,
    ) -> Result<CellsPart<Survey>, PortError> {
        let began = Instant::now();
        let after_percent = |percent: u64| {
            began + Duration::from_millis(asked.timeout_ms.saturating_mul(percent) / 100)
        };
        let (request, part, settings) = (
            Arc::new(PlannedSearch::for_survey(asked)),
            cells.part(),
            self.cold_settings(),
        );
        let archives = cold
            .open(&request.tenant, after_percent(SCAN_TIME_PERCENT))
            .await;
        let edition = edition(
            archives
                .as_ref()
                .map_or(&settings, |reader| &reader.settings),
        );
        let count = Count::new(&self.shared, (asked, &request), cells, archives.as_ref())?;
        let steps = Steps {
            port: self,
            request,
            part,
            count: Arc::new(Mutex::new(count)),
            deadline: after_percent(COUNT_TIME_PERCENT),
        };
        let is_counted = in_time(steps.count_all(after_percent(SCAN_TIME_PERCENT)).await)?;
        let is_verified = steps.until(after_percent(100)).verify().await?;
        let mut count = steps.count.lock();
        if !(is_counted && is_verified) {
            count.note_missing("not all traces were counted in time: choose a shorter range or a longer `timeoutMs`".to_owned());
        }
        count.receipt.index_watermark = self.index_watermark();
        if steps.request.include_dropped {
            count.receipt.dropped_since = self.shared.storage.journal.trimmed_before();
            let joined = self.recently_joined(&steps.part);
            count
                .receipt
                .missing
                .extend((!joined.is_empty()).then(|| MissingPart {
                    shards: joined.iter().collect(),
                    ..unread_part(
                        self.shared.node,
                        &steps.request,
                        None,
                        RECENTLY_JOINED.to_owned(),
                    )
                }));
        }
        Ok(count.part(edition))
    }
}
