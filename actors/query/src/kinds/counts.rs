//! Answers statistics and the map from the sheets of this node, which mirrors those of all others.

use std::sync::Arc;
use std::time::Duration;

use spandrel_model::amount::format_period;
use spandrel_model::error::PortError;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::search::{Receipt, add_missing};
use spandrel_model::services::limits::{MAX_STATISTICS_STEPS, MINUTE_HOURS};
use spandrel_model::services::{
    CallCounts, CountRange, EdgeSums, MapAnswer, MapRequest, Minute, RowKey, StatisticsAnswer,
    StatisticsRequest, StatisticsSums, Subject,
};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::counts::{CountsError, SheetId, SheetRows, StoredCallCounts};
use tokio::time::{Instant, timeout_at};

use crate::coordinator::Coordinator;
use crate::coverage::missing_part;
use crate::limits::{COUNTS_STEP_BYTES, KNOWN_SERVICE_MINUTES};
use crate::paid::Paid;

const DAMAGED: &str = "a sheet of counts on this node is damaged: ask another node";
const FOLDED: &str = "some spans were counted as `(other)`, because there were too many names, or without their namespace and environment; they may belong here";

/// The sums of a query, which take the rows of sheets.
trait Sums: Send + 'static {
    /// Takes a row. Returns `None` if its tally is malformed. `room` is for decoding it.
    fn take(
        &mut self,
        minute: Minute,
        key: RowKey<'_>,
        tally: StoredCallCounts<'_>,
        room: &mut CallCounts,
    ) -> Option<()>;

    fn bytes(&self) -> usize;
}

impl Sums for StatisticsSums {
    fn take(
        &mut self,
        minute: Minute,
        key: RowKey<'_>,
        tally: StoredCallCounts<'_>,
        room: &mut CallCounts,
    ) -> Option<()> {
        if self.selects(minute, key) {
            self.add(minute, key, tally.read(room)?);
        }
        Some(())
    }

    fn bytes(&self) -> usize {
        self.memory_bytes()
    }
}

impl Sums for EdgeSums {
    fn take(
        &mut self,
        minute: Minute,
        key: RowKey<'_>,
        tally: StoredCallCounts<'_>,
        room: &mut CallCounts,
    ) -> Option<()> {
        self.date(minute, key);
        self.add(key, tally.read(room)?);
        Some(())
    }

    fn bytes(&self) -> usize {
        self.memory_bytes()
    }
}

/// The edges of a map, while earlier sheets are read for the names of their services.
struct EarlierServices(EdgeSums);

impl Sums for EarlierServices {
    fn take(
        &mut self,
        _: Minute,
        key: RowKey<'_>,
        _: StoredCallCounts<'_>,
        _: &mut CallCounts,
    ) -> Option<()> {
        self.0.note_earlier(key);
        Some(())
    }

    fn bytes(&self) -> usize {
        self.0.memory_bytes()
    }
}

impl Coordinator {
    pub(crate) async fn add_up_spans(
        &self,
        request: StatisticsRequest,
        deadline: Instant,
    ) -> Result<StatisticsAnswer, PortError> {
        check_steps(&request)?;

        let range = self.count_range((request.from, request.to), request.step_minutes);
        let mut reading = self.reading(&request.tenant, range, deadline)?;
        let sums = StatisticsSums::new(&request, range, reading.shared.counts.seed);
        let sums = reading.add_up(Subject::Spans, range, sums).await?;
        reading.note_sheets(range, sums.folded(), FOLDED);
        Ok(sums.finish(reading.receipt))
    }

    pub(crate) async fn add_up_edges(
        &self,
        request: MapRequest,
        deadline: Instant,
    ) -> Result<MapAnswer, PortError> {
        let range = self.count_range((request.from, request.to), None);
        let mut reading = self.reading(&request.tenant, range, deadline)?;
        let sums = EdgeSums::new(&request.scoping, reading.shared.counts.seed);
        let mut sums = reading.add_up(Subject::Edges, range, sums).await?;
        if request.service.is_some() && sums.has_lost_services() {
            reading.note_missing((range.from, range.to), FOLDED);
        } else {
            reading.note_sheets(range, sums.unscoped(), FOLDED);
        }
        if sums.has_strangers() {
            let earlier = CountRange {
                from: range.from.minus(KNOWN_SERVICE_MINUTES).hour(),
                to: range.from.next_whole_hour(),
                step: None,
            };
            // The receipt names a damaged sheet of these times too: without it, a service may look like an outside host.
            sums = reading
                .add_up(Subject::Edges, earlier, EarlierServices(sums))
                .await?
                .0;
        }
        Ok(sums.finish(request.service.as_deref(), reading.receipt))
    }

    fn count_range(&self, range: (UnixNanos, UnixNanos), step: Option<u32>) -> CountRange {
        // A minute more, because the caller has read the clock before.
        let a_day_ago = Minute::containing(self.now()).minus(MINUTE_HOURS * Minute::PER_HOUR + 1);
        let stored = self.local().shared.counts.store.overview().minutes_from;
        CountRange::widened(range, step, a_day_ago.max(stored))
    }

    fn reading(
        &self,
        tenant: &TenantId,
        range: CountRange,
        deadline: Instant,
    ) -> Result<Reading, PortError> {
        let (shared, state) = (Arc::clone(&self.local().shared), self.state());
        shared.quotas.limits(&state);
        let visible_from = shared
            .hidden_before(tenant)
            .start(self.local().bucket_nanos());
        let (from, to) = (range.from.start(), range.to.start());
        let missing = if visible_from < to {
            shared.counts.missing(
                (&state, shared.node),
                &|node| self.boot_of(node),
                (from.max(visible_from), to),
                self.now(),
            )
        } else {
            Vec::new()
        };
        Ok(Reading {
            paid: Paid::for_scan(&shared, 0)?,
            tenant: tenant.clone(),
            visible_from: Minute::containing(visible_from),
            deadline,
            receipt: Receipt {
                from,
                to,
                missing,
                index_watermark: shared.counts.saved_until(&state, self.now()),
                ..Receipt::default()
            },
            shared,
        })
    }
}

fn check_steps(request: &StatisticsRequest) -> Result<(), PortError> {
    let most = u64::from(MAX_STATISTICS_STEPS);
    let minutes = request.to.since(request.from).div_ceil(Minute::NANOS);
    let least = minutes.div_ceil(most).max(1);
    match request.step_minutes {
        Some(step) if u64::from(step) < least => {
            let least = format_period(Duration::from_secs(60 * least));
            let message = format!(
                "a range may have at most {most} steps: use a `step` of at least {least}, or a shorter range"
            );
            Err(PortError::invalid("step", message).with_limit(format!("{most} steps")))
        }
        _ => Ok(()),
    }
}

/// A query while it reads sheets.
struct Reading {
    shared: Arc<Shared>,
    tenant: TenantId,
    visible_from: Minute,
    deadline: Instant,
    paid: Paid,
    receipt: Receipt,
}

impl Reading {
    /// Adds the sheets of a range to the sums, in steps that take turns with other queries.
    async fn add_up<S: Sums>(
        &mut self,
        subject: Subject,
        range: CountRange,
        mut sums: S,
    ) -> Result<S, PortError> {
        let (shared, tenant, from) = (
            Arc::clone(&self.shared),
            self.tenant.clone(),
            self.visible_from,
        );
        let plan = move || shared.counts.store.plan((&tenant, subject), range, from);
        let ids: Arc<[SheetId]> = self.step(plan).await?.into();
        let mut next = 0;
        while next < ids.len() {
            let (shared, tenant, ids) = (
                Arc::clone(&self.shared),
                self.tenant.clone(),
                Arc::clone(&ids),
            );
            let read = move || {
                let (mut room, mut damaged) = (CallCounts::default(), Vec::new());
                let mut visit = |id: SheetId, rows: Option<&SheetRows>| {
                    let take = |rows: &SheetRows| {
                        rows.visit(|key, tally| sums.take(id.minute, key, tally, &mut room))
                    };
                    damaged.extend(rows.and_then(take).is_none().then_some(id));
                };
                let store = &shared.counts.store;
                let read = store.read((&tenant, &ids[next..]), COUNTS_STEP_BYTES, &mut visit)?;
                Ok((sums, read, damaged))
            };
            let (read, (done, bytes), damaged) = self.step(read).await?;
            (sums, next) = (read, next + done);
            self.receipt.inspected_bytes += bytes as u64;
            for id in damaged {
                self.note_missing((id.minute, id.end()), DAMAGED);
            }
            self.paid.resize(sums.bytes())?;
        }
        Ok(sums)
    }

    async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, CountsError> + Send + 'static,
    ) -> Result<T, PortError> {
        let scans = &self.shared.scans;
        let step = async {
            let place = scans.place(&self.tenant).await;
            let turn = scans.turn(&place).await;
            let work = move || {
                let _turn = turn;
                work()
            };
            self.shared.block(Stage::Query, work).await
        };
        let Ok(result) = timeout_at(self.deadline, step).await else {
            let message = "the counts were not read in time: ask for a shorter range or a step of whole hours, or allow more time";
            return Err(PortError::unavailable(
                "deadline",
                message,
                PRESSURE_RETRY_MS,
            ));
        };
        result.map_err(|error| {
            let message = format!("{error}; try again, or ask another node");
            PortError::unavailable("counts", message, PRESSURE_RETRY_MS)
        })
    }

    /// Names the time from a first to a last sheet.
    fn note_sheets(&mut self, range: CountRange, sheets: Option<(Minute, Minute)>, reason: &str) {
        if let Some((first, last)) = sheets {
            let minutes = if range.takes_sum_of(last) {
                Minute::PER_HOUR
            } else {
                1
            };
            self.note_missing((first, last.plus(minutes)), reason);
        }
    }

    fn note_missing(&mut self, (from, to): (Minute, Minute), reason: &str) {
        let part = missing_part(self.shared.node, (from.start(), to.start()), reason);
        add_missing(&mut self.receipt.missing, [part]);
    }
}
