//! A client: sends its queue in order, retries refused requests, and records the acknowledgements.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::RngExt;
use spandrel_actors::Node;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::{ExportOutcome, Ingest, Query};
use tokio::task::JoinSet;

use crate::check::{WaitBounds, violation, visible_once_acknowledged};
use crate::faults::FaultKind;
use crate::limits::{CREDIT_WAIT_MS, FLOOD_REQUESTS, MAX_TRIES, STALLED_MS};
use crate::model::RequestCounts;
use crate::workload::Request;
use crate::world::World;

pub(crate) struct Client {
    pub(crate) world: Arc<World>,
    pub(crate) number: usize,
    pub(crate) ingest: Arc<dyn Ingest>,
    pub(crate) query: Arc<dyn Query>,
    /// The counts of its requests, shared with the other clients of the process.
    pub(crate) tally: Arc<Mutex<RequestCounts>>,
    /// How long its requests may wait.
    pub(crate) wait_bounds: Option<WaitBounds>,
}

impl Client {
    /// The first client of a node, without a bound on its waits.
    pub(crate) fn of(world: &Arc<World>, node: &Node, tally: Arc<Mutex<RequestCounts>>) -> Self {
        Self {
            world: Arc::clone(world),
            number: 0,
            ingest: node.ingest(),
            query: node.query(),
            tally,
            wait_bounds: None,
        }
    }

    /// Sends until the queue is empty.
    pub(crate) async fn run(self) {
        let (mut tries, mut first_ms) = (0, None);
        let (strain, mut readers) = (self.world.plan.strain, JoinSet::new());
        loop {
            let next = self
                .world
                .queues()
                .get(self.number)
                .and_then(|queue| queue.front().cloned());
            let Some(request) = next else {
                return readers.shutdown().await;
            };
            let wait_ms = request.at_ms.saturating_sub(self.world.elapsed_ms());
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            let since_ms = *first_ms.get_or_insert(self.world.elapsed_ms());
            let sent = if self
                .world
                .strains(FaultKind::Flood, strain.flooding_percent)
            {
                let copies = join_all((0..FLOOD_REQUESTS).map(|_| self.send(&request))).await;
                copies.into_iter().reduce(Result::or).unwrap_or(Err(0))
            } else {
                self.send(&request).await
            };
            self.check_wait(since_ms);
            match sent {
                Ok(()) => {
                    self.done();
                    (tries, first_ms) = (0, None);
                    if let Some((trace, _)) = request.spans.first()
                        && self
                            .world
                            .strains(FaultKind::StalledReader, strain.stalling_percent)
                    {
                        let id = self.world.traces()[*trace].trace_id;
                        readers.spawn(stall(Arc::clone(&self.query), request.tenant.clone(), id));
                    }
                    // A fetch may wait for the store; an export must not.
                    let read_bounds = self.wait_bounds.as_ref();
                    let read_bounds = read_bounds.filter(|_| !self.world.store.may_fail_queries());
                    let visible =
                        visible_once_acknowledged(&self.world, &self.query, &request, read_bounds)
                            .await;
                    let faulted = self.world.faulted.load(Ordering::Relaxed);
                    if let (Err(found), false) = (visible, faulted) {
                        self.world.violate(found);
                    }
                }
                Err(after_ms) => {
                    tries += 1;
                    let gives_up =
                        tries >= MAX_TRIES || self.world.client_random().random_bool(0.02);
                    if gives_up {
                        self.world
                            .note(format!("client {} gives up a request", self.number));
                        self.done();
                        (tries, first_ms) = (0, None);
                    }
                    tokio::time::sleep(Duration::from_millis(after_ms)).await;
                }
            }
        }
    }

    /// Checks how long a request has check_wait since its first attempt.
    fn check_wait(&self, since_ms: u64) {
        let now_ms = self.world.elapsed_ms();
        let kept = self.wait_bounds.as_ref();
        if let Some(Err(found)) = kept.map(|wait_bounds| wait_bounds.check(since_ms, now_ms)) {
            self.world.violate(found);
        }
    }

    fn done(&self) {
        if let Some(queue) = self.world.queues().get_mut(self.number) {
            queue.pop_front();
        }
    }

    /// Gives a request to the node, and counts it as the node must.
    pub(crate) async fn offer(&self, request: &Request) -> Result<ExportOutcome, PortError> {
        let (span_count, bytes) = (request.spans.len() as u64, request.bytes.len() as u64);
        {
            let mut tally = self.tally.lock();
            tally.under_way += 1;
            tally.spans += span_count;
            tally.bytes += bytes;
        }
        let patience = Duration::from_millis(CREDIT_WAIT_MS);
        let body = (bytes, || request.bytes.clone());
        let result = self.ingest.send(&request.tenant, body, patience).await;
        {
            let mut tally = self.tally.lock();
            tally.under_way -= 1;
            match &result {
                Ok(outcome) => {
                    tally.accepted_spans += outcome.accepted;
                    tally.rejected_spans += outcome.rejected;
                    tally.accepted_bytes += bytes;
                }
                Err(_) => {
                    tally.refused_requests += 1;
                    tally.refused_spans += span_count;
                    tally.refused_bytes += bytes;
                }
            }
        }
        result
    }

    /// Sends a request. `Err`: it was refused, and may be sent again after this many milliseconds.
    pub(crate) async fn send(&self, request: &Request) -> Result<(), u64> {
        let world = &self.world;
        {
            let now = world.now();
            let mut traces = world.traces();
            for (trace, fingerprint) in &request.spans {
                traces[*trace].first_sent_at.get_or_insert(now);
                traces[*trace].last_sent_at = Some(now);
                if let Some(span) = traces[*trace].spans.get_mut(fingerprint) {
                    span.sent = true;
                }
            }
        }
        let fingerprints = request.spans.iter().map(|(_, span)| *span);
        let attempt = world.history().send(fingerprints, world.now());
        let result = self.offer(request).await;
        for (trace, _) in &request.spans {
            world.traces()[*trace].last_sent_at = Some(world.now());
        }
        let (client, spans) = (self.number, request.spans.len());
        match result {
            Err(error) if request.is_malformed && error.class == ErrorClass::Invalid => {
                world.note(format!("client {client}: a malformed request is refused"));
                world.history().acknowledge(attempt, world.now());
                Ok(())
            }
            Ok(_) if request.is_malformed => {
                world.violate(violation("answer", "a malformed request is accepted"));
                Ok(())
            }
            Ok(outcome) => {
                world.note(format!(
                    "client {client}: {} of {spans} spans acknowledged",
                    outcome.accepted
                ));
                if outcome.accepted != spans as u64 {
                    let problem = format!(
                        "{} of {spans} good spans accepted: {}",
                        outcome.accepted, outcome.message
                    );
                    world.violate(violation("answer", problem));
                }
                let now = world.now();
                world.history().acknowledge(attempt, now);
                let mut traces = world.traces();
                for (trace, fingerprint) in &request.spans {
                    if let Some(span) = traces[*trace].spans.get_mut(fingerprint) {
                        span.acked_at.get_or_insert(now);
                    }
                }
                Ok(())
            }
            Err(error) => {
                world.note(format!("client {client}: {spans} spans refused: {error}"));
                let may_retry =
                    matches!(error.class, ErrorClass::Unavailable | ErrorClass::OverLimit);
                match error.retry_after_ms {
                    Some(after_ms) if may_retry => Err(after_ms),
                    _ => {
                        world.violate(violation(
                            "answer",
                            format!("{:?} for good spans: {error}", error.class),
                        ));
                        Err(1_000)
                    }
                }
            }
        }
    }
}

/// Asks for a trace and reads none of it. The request is dropped when its time is over, wherever it is then.
async fn stall(query: Arc<dyn Query>, tenant: TenantId, id: TraceId) {
    let hold = async {
        let _answer = query.trace(&tenant, id).await;
        std::future::pending::<()>().await;
    };
    let _ = tokio::time::timeout(Duration::from_millis(STALLED_MS), hold).await;
}
