//! A node's side of dry runs: it replays one at a time, gives way to ingest, and answers the coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use spandrel_model::ids::{ShardId, TenantId, UnixNanos};
use spandrel_model::limits::{MAX_LOST_OPERATIONS, MAX_POLICY_BYTES};
use spandrel_raft::ClusterState;
use spandrel_runtime::wire::dry_run_call::Body as Call;
use spandrel_runtime::wire::dry_run_reply::Body as Reply;
use spandrel_runtime::{Shared, Stage, wire};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::coverage::complete_since;
use super::message::{Failure, encode_sums};
use super::replay::{Replay, Replayed, Task, has_room};
use crate::limits::{
    DRY_RUN_LEASE_MS, DRY_RUN_PAUSE_MS, DRY_RUN_POLL_MS, MAX_DRY_RUN_OPERATION_KEYS, MAX_DRY_RUNS,
    MAX_TENANT_DRY_RUNS,
};
use crate::membership::{Answered, Asker, Serves, UNKNOWN_REQUEST};

#[derive(Clone)]
pub(crate) struct DryRunServer(Arc<Server>);

struct Server {
    shared: Arc<Shared>,
    cluster: watch::Receiver<Arc<ClusterState>>,
    /// Held during a replay, but not while its result waits: two runs could wait for each other on two nodes otherwise.
    turn: Semaphore,
    runs: Mutex<BTreeMap<u64, Arc<Run>>>,
}

struct Run {
    tenant: TenantId,
    /// `Progress`, and then `Replayed` or `Failure`.
    state: watch::Sender<Reply>,
    result: Mutex<Option<Replayed>>,
    /// The coordinator has asked about the run, or has ended it.
    called: Notify,
}

impl DryRunServer {
    pub(super) fn new(shared: Arc<Shared>, cluster: watch::Receiver<Arc<ClusterState>>) -> Self {
        Self(Arc::new(Server {
            shared,
            cluster,
            turn: Semaphore::new(1),
            runs: Mutex::default(),
        }))
    }

    /// Answers a coordinator, on this node or another.
    pub(super) async fn answer(&self, call: wire::DryRunCall) -> wire::DryRunReply {
        let (server, id) = (&self.0, call.run);
        let reply = match call.body {
            Some(Call::Plan(plan)) => server.plan(&plan).await,
            Some(Call::Start(start)) => server.start(id, start),
            Some(Call::Poll(_)) => server.poll(id).await,
            Some(Call::Report(report)) => server.report(id, UnixNanos(report.to)).await,
            Some(Call::Operations(asked)) => server.operations(id, asked).await,
            Some(Call::End(_)) => {
                if let Some(run) = server.runs.lock().remove(&id) {
                    run.called.notify_one();
                }
                return wire::DryRunReply::default();
            }
            None => Err(Failure::other(UNKNOWN_REQUEST)),
        };
        let body = reply.unwrap_or_else(|failure| Reply::Failure(failure.encode()));
        wire::DryRunReply { body: Some(body) }
    }
}

impl Serves<wire::DryRunCall> for DryRunServer {
    async fn reply(&self, _: &Asker, call: wire::DryRunCall) -> Answered<wire::DryRunCall> {
        Ok(self.answer(call).await)
    }
}

impl Server {
    /// Checks the tenant and the shards of a call. A node that is in sync with a shard has its records, even if it has
    /// just handed it over.
    fn check(&self, tenant: &str, shards: &[u32]) -> Result<(TenantId, Vec<ShardId>), Failure> {
        let (state, node) = (Arc::clone(&self.cluster.borrow()), self.shared.node);
        let held = |number: &u32| {
            let shard = ShardId(u16::try_from(*number).ok()?);
            let record = state.shard(shard)?;
            (record.primary == node || record.isr.contains(&node)).then_some(shard)
        };
        let shards: Option<Vec<ShardId>> = shards.iter().map(held).collect();
        let mut shards = shards.ok_or_else(|| Failure::other("its shards are moving"))?;
        shards.sort_unstable();
        shards.dedup();
        Ok((tenant.parse().map_err(Failure::other)?, shards))
    }

    async fn plan(&self, plan: &wire::DryRunPlan) -> Result<Reply, Failure> {
        let (tenant, shards) = self.check(&plan.tenant, &plan.shards)?;
        let shared = Arc::clone(&self.shared);
        let since = move || complete_since(&shared, &tenant, &shards);
        Ok(Reply::Since(
            self.shared.block(Stage::DryRun, since).await.0,
        ))
    }

    fn start(self: &Arc<Self>, id: u64, start: wire::DryRunStart) -> Result<Reply, Failure> {
        let (tenant, shards) = self.check(&start.tenant, &start.shards)?;
        if start.yaml.len() > MAX_POLICY_BYTES {
            return Err(Failure::other("the file is too large"));
        }
        let run = Arc::new(Run {
            tenant: tenant.clone(),
            state: watch::Sender::new(Reply::Progress(0.0)),
            result: Mutex::new(None),
            called: Notify::new(),
        });
        {
            let mut runs = self.runs.lock();
            let of_tenant = runs.values().filter(|run| run.tenant == tenant).count();
            let is_full = runs.len() >= MAX_DRY_RUNS || of_tenant >= MAX_TENANT_DRY_RUNS;
            if is_full || runs.contains_key(&id) {
                return Err(Failure::Busy);
            }
            runs.insert(id, Arc::clone(&run));
        }
        let task = Task {
            tenant,
            may_read_all: start.may_read_all,
            yaml: start.yaml,
            shards,
            from: UnixNanos(start.from),
            until: UnixNanos(start.until).min(self.shared.env.now()),
        };
        let server = Arc::clone(self);
        self.shared
            .spawn_job("dry run", async move { server.hold(id, &run, task).await });
        Ok(Reply::Progress(0.0))
    }

    /// Replays, and keeps the result, for as long as the coordinator wants it.
    async fn hold(&self, id: u64, run: &Arc<Run>, task: Task) {
        let wanted = Box::pin(async {
            let lease = Duration::from_millis(DRY_RUN_LEASE_MS);
            while timeout(lease, run.called.notified()).await.is_ok()
                && self.runs.lock().contains_key(&id)
            {}
        });
        if let Either::Left((ended, wanted)) =
            select(Box::pin(self.replay(run, task)), wanted).await
        {
            let state = ended.unwrap_or_else(|failure| Reply::Failure(failure.encode()));
            run.state.send_replace(state);
            if let Either::Left(((), wanted)) = select(Box::pin(self.shortage()), wanted).await {
                let failure = Reply::Failure(Failure::Pressure.encode());
                run.state.send_replace(failure);
                // A report may hold the lock for a moment.
                let run = Arc::clone(run);
                self.shared
                    .env
                    .block(move || *run.result.lock() = None)
                    .await;
                wanted.await;
            }
        }
        self.runs.lock().remove(&id);
    }

    /// Waits until the node needs the memory of its dry runs.
    async fn shortage(&self) {
        while has_room(&self.shared, 0) {
            sleep(Duration::from_millis(DRY_RUN_POLL_MS)).await;
        }
    }

    async fn replay(&self, run: &Run, task: Task) -> Result<Reply, Failure> {
        let _turn = self.turn.acquire().await;
        let shared = Arc::clone(&self.shared);
        let open = move || Replay::open(shared, task);
        let mut replay = self.in_turn(run, open).await??;
        loop {
            let step = move || replay.step().map(|has_ended| (replay, has_ended));
            let has_ended;
            (replay, has_ended) = self.in_turn(run, step).await??;
            run.state.send_replace(Reply::Progress(replay.progress()));
            if has_ended {
                break;
            }
        }
        let (UnixNanos(until), is_cut) = replay.reached();
        let replayed = self.in_turn(run, move || replay.finish()).await??;
        *run.result.lock() = Some(replayed);
        Ok(Reply::Replayed(wire::DryRunReplayed { until, is_cut }))
    }

    /// Runs a step on a blocking thread, in turn with the scans of queries. It gives up if exports wait for memory. If
    /// records were committed meanwhile, it then rests for as long as it has worked, so ingest keeps most of even one core.
    async fn in_turn<T: Send + 'static>(
        &self,
        run: &Run,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let shared = &self.shared;
        if shared.pool.waiting() > 0 {
            sleep(Duration::from_millis(DRY_RUN_PAUSE_MS)).await;
        }
        if shared.pool.waiting() > 0 || !has_room(shared, 0) {
            return Err(Failure::Pressure);
        }
        let place = shared.scans.place(&run.tenant).await;
        let turn = shared.scans.turn(&place).await;
        let (begun, newest) = (Instant::now(), shared.storage.journal.newest_frame());
        let result = shared.block(Stage::DryRun, step).await;
        drop((turn, place));
        if shared.storage.journal.newest_frame() == newest {
            tokio::task::yield_now().await;
        } else {
            sleep(begun.elapsed()).await;
        }
        Ok(result)
    }

    /// Finds a run, and renews its lease.
    fn run(&self, id: u64) -> Result<Arc<Run>, Failure> {
        let run = self.runs.lock().get(&id).cloned();
        let run =
            run.ok_or_else(|| Failure::other("it has restarted, or was not asked in time"))?;
        run.called.notify_one();
        Ok(run)
    }

    async fn poll(&self, id: u64) -> Result<Reply, Failure> {
        let mut state = self.run(id)?.state.subscribe();
        let ended = state.wait_for(|state| !matches!(state, Reply::Progress(_)));
        drop(timeout(Duration::from_millis(DRY_RUN_POLL_MS), ended).await);
        Ok(state.borrow().clone())
    }

    /// Reads the result of a run on a blocking thread.
    async fn with_result(
        &self,
        id: u64,
        read: impl FnOnce(&mut Replayed) -> Reply + Send + 'static,
    ) -> Result<Reply, Failure> {
        let run = self.run(id)?;
        let state = run.state.subscribe();
        let read = move || run.result.lock().as_mut().map(read);
        let reply = self.shared.block(Stage::DryRun, read).await;
        // Without a result, the state says why.
        Ok(reply.unwrap_or_else(|| state.borrow().clone()))
    }

    async fn report(&self, id: u64, to: UnixNanos) -> Result<Reply, Failure> {
        let shared = Arc::clone(&self.shared);
        let report = move |result: &mut Replayed| {
            let sums = encode_sums(&result.sums(&shared, to));
            let lost = &result.comparison;
            Reply::Sums(wire::DryRunSums {
                lost_operations: lost.lost_operations(MAX_DRY_RUN_OPERATION_KEYS),
                inspected_spans: result.inspected.spans,
                inspected_bytes: result.inspected.bytes,
                lacks_frames: result.inspected.lacks_frames,
                ..sums
            })
        };
        self.with_result(id, report).await
    }

    async fn operations(&self, id: u64, asked: wire::DryRunOperations) -> Result<Reply, Failure> {
        let most = if asked.with_names {
            MAX_LOST_OPERATIONS
        } else {
            MAX_DRY_RUN_OPERATION_KEYS
        };
        let list = move |result: &mut Replayed| {
            let text = |name: &str| String::from(if asked.with_names { name } else { "" });
            let found = asked.keys.iter().take(most).filter_map(|&key| {
                let (counts, service, name) = result.comparison.operation(key)?;
                (counts.current + counts.tried > 0).then(|| wire::DryRunOperation {
                    key,
                    current: counts.current,
                    tried: counts.tried,
                    service: text(service),
                    name: text(name),
                })
            });
            let operations = found.collect();
            Reply::Operations(wire::DryRunOperationList { operations })
        };
        self.with_result(id, list).await
    }
}
