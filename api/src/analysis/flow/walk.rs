//! Walks a flow level by level in both directions: one search for all traces downstream, and a fetch for each trace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::ports::{Admin, Query, TraceLookup};
use spandrel_model::predicate::Predicate;
use spandrel_model::search::{MissingPart, Receipt, SearchFilter, SearchOrder, SearchRequest};
use tokio::time::timeout_at;

use super::FlowRequest;
use super::digest::{Allowance, Digest, Digester};
use crate::analysis::budget::{Budget, timed_out};
use crate::analysis::read::LookupError;
use crate::analysis::search::up_to_now;
use crate::input::conditions::links_to;
use crate::input::time::now;
use crate::limits::{COLD_FLOW_NANOS, FLOW_LOOKBACK_NANOS, TRACES_READ_AT_ONCE};

const LATER_LINKS: &str = "links to a trace of the cold tier are followed for a day: search for later ones with `linkedTo`";

/// A trace of the flow.
pub(super) struct Member {
    pub(super) distance: i32,
    /// `None` if the trace is absent.
    pub(super) digest: Option<Digest>,
}

/// The result of a walk.
pub(super) struct Walked {
    pub(super) members: BTreeMap<TraceId, Member>,
    pub(super) is_cut: bool,
    pub(super) receipt: Receipt,
}

/// The progress in one direction. In a cycle both directions pass the same trace.
struct Front {
    /// The traces of the last level.
    last: Vec<TraceId>,
    seen: BTreeSet<TraceId>,
}

impl Front {
    fn at(start: TraceId) -> Self {
        Self {
            last: vec![start],
            seen: BTreeSet::from([start]),
        }
    }

    /// Makes the new ones of these traces the last level, up to `most` of them.
    fn advance(&mut self, traces: impl Iterator<Item = TraceId>, most: usize) {
        let new = traces.filter(|trace_id| self.seen.insert(*trace_id));
        self.last = new.take(most).collect();
    }
}

pub(super) struct Walk<'a> {
    query: &'a dyn Query,
    request: &'a FlowRequest,
    budget: Budget,
    allowance: Allowance,
    walked: Walked,
    /// The reasons why traces were not read.
    failures: BTreeSet<String>,
}

impl<'a> Walk<'a> {
    /// Reads the requested trace.
    pub(super) async fn begin(
        query: &'a dyn Query,
        request: &'a FlowRequest,
        budget: Budget,
    ) -> Result<Self, LookupError> {
        let (trace_id, allowance) = (request.trace_id, Allowance::default());
        let read = async {
            match query.trace(&request.tenant, trace_id).await? {
                TraceLookup::Absent(why) => Err(LookupError::Absent(request.tenant.clone(), why)),
                TraceLookup::Found(answer) => {
                    let is_cold = answer.is_cold;
                    let read = Digester::read(trace_id, answer, Arc::default(), allowance.clone());
                    Ok((read.await?, is_cold))
                }
            }
        };
        let read = timeout_at(budget.deadline(), read).await;
        let ((digest, fetched), is_cold) = read.map_err(|_| timed_out(request.timeout_ms))??;
        let to = if is_cold {
            digest.extent.end.plus(COLD_FLOW_NANOS)
        } else {
            now().plus(MAX_TIME_AHEAD_NANOS)
        };
        let from = digest.extent.start.minus(FLOW_LOOKBACK_NANOS);
        let receipt = Receipt {
            index_watermark: now(),
            ..Receipt::empty(from.min(to.minus(1)), to)
        };
        let mut walk = Self {
            query,
            request,
            budget,
            allowance,
            walked: Walked {
                members: BTreeMap::new(),
                is_cut: false,
                receipt,
            },
            failures: BTreeSet::new(),
        };
        walk.add(trace_id, 0, Some((digest, fetched)));
        Ok(walk)
    }

    /// Walks to the depth, and looks one level further to tell whether the flow goes on.
    pub(super) async fn finish(mut self, admin: &dyn Admin) -> Walked {
        let (start, limit) = (self.request.trace_id, self.request.limit);
        let (mut up, mut down) = (Front::at(start), Front::at(start));
        for level in 1..=self.request.depth + 1 {
            let room = if level > self.request.depth {
                0
            } else {
                limit.saturating_sub(self.walked.members.len())
            };
            // Members may be among these, and one more trace shows that the room is too small.
            let most = self.walked.members.len() + room + 1;
            let last = std::mem::take(&mut up.last);
            let links = self.digests(&last).flat_map(|digest| &digest.links);
            up.advance(links.map(|link| link.trace_id), most);
            if room == 0 && (self.walked.is_cut || self.unlisted(&up.last).next().is_some()) {
                self.walked.is_cut = true;
                break;
            }
            let owners = self.search(&down.last, most).await;
            down.advance(owners.into_iter(), most);
            let mut new = self.in_turns(&up.last, &down.last, level);
            self.walked.is_cut |= new.len() > room;
            new.truncate(room);
            self.fetch(new).await;
        }
        if self.walked.receipt.to < now() {
            self.walked.receipt.missing.push(MissingPart {
                node: admin.status().await.node,
                shards: Vec::new(),
                from: self.walked.receipt.to,
                to: now(),
                reason: LATER_LINKS.to_owned(),
            });
        }
        self.walked.receipt = up_to_now(self.walked.receipt);
        if !self.failures.is_empty() {
            let node = admin.status().await.node;
            self.walked.receipt.add_reasons(node, self.failures);
        }
        self.walked
    }

    fn digests(&self, traces: &[TraceId]) -> impl Iterator<Item = &Digest> {
        let members = traces.iter().filter_map(|id| self.walked.members.get(id));
        members.filter_map(|member| member.digest.as_ref())
    }

    fn unlisted(&self, traces: &[TraceId]) -> impl Iterator<Item = TraceId> {
        let traces = traces.iter().copied();
        traces.filter(|id| !self.walked.members.contains_key(id))
    }

    /// The new traces of a level with their distances. The directions take turns, so that the links of a batch do not
    /// use up the limit.
    fn in_turns(&self, up: &[TraceId], down: &[TraceId], level: i32) -> Vec<(TraceId, i32)> {
        let mut turns = Vec::new();
        for (traces, distance) in [(up, -level), (down, level)] {
            let new = self.unlisted(traces).enumerate();
            turns.extend(new.map(|(turn, id)| (turn, distance, id)));
        }
        turns.sort_unstable();
        let mut taken = BTreeSet::new();
        let once = turns.into_iter().filter(|(.., id)| taken.insert(*id));
        once.map(|(_, distance, id)| (id, distance)).collect()
    }

    /// Up to `limit` traces with a link to a member among the targets, the oldest first.
    async fn search(&mut self, targets: &[TraceId], limit: usize) -> Vec<TraceId> {
        let starts = self.digests(targets).map(|digest| digest.extent.start);
        let Some(start) = starts.min() else {
            return Vec::new();
        };
        let listed = targets
            .iter()
            .filter(|id| self.walked.members.contains_key(id));
        let tests: Vec<Predicate> = listed.map(|id| links_to(*id).into()).collect();
        let linking = <[_; 1]>::try_from(tests).map_or_else(Predicate::Any, |[only]| only);
        let to = self.walked.receipt.to;
        let from = start.minus(FLOW_LOOKBACK_NANOS).min(to.minus(1));
        let request = SearchRequest {
            tenant: self.request.tenant.clone(),
            filter: SearchFilter {
                from,
                to,
                ..SearchFilter::of(linking)
            },
            limit,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: self.request.include_dropped,
            spans_per_set: 0,
            // The rest of the time is for the traces that it finds.
            timeout_ms: self.budget.half().left_ms(),
        };
        match self.in_time(self.query.search(request)).await {
            Ok(mut answer) => {
                // The time before the targets is only a margin.
                if answer.receipt.dropped_since <= start {
                    answer.receipt.accept_expired_drops();
                }
                self.walked.is_cut |= answer.next.is_some() && answer.traces.len() < limit;
                self.walked.receipt.add(answer.receipt);
                let found = answer.traces.into_iter().rev();
                found.map(|trace| trace.trace_id).collect()
            }
            Err(error) => {
                self.fail("the search for linking traces failed", &error);
                Vec::new()
            }
        }
    }

    /// Reads traces, a few at a time, and makes them members.
    async fn fetch(&mut self, traces: Vec<(TraceId, i32)>) {
        let wanted: Arc<BTreeSet<_>> = Arc::new(self.walked.members.keys().copied().collect());
        let walk = &*self;
        let reads = traces.into_iter().map(|(trace_id, distance)| {
            let read = walk.in_time(walk.read(trace_id, Arc::clone(&wanted)));
            async move { (trace_id, distance, read.await) }
        });
        let reads = stream::iter(reads).buffer_unordered(TRACES_READ_AT_ONCE);
        let reads: Vec<_> = reads.collect().await;
        for (trace_id, distance, read) in reads {
            match read {
                Ok(read) => self.add(trace_id, distance, read),
                Err(error) => self.fail("a linked trace was not read", &error),
            }
        }
    }

    async fn read(
        &self,
        trace_id: TraceId,
        wanted: Arc<BTreeSet<TraceId>>,
    ) -> Result<Option<(Digest, Receipt)>, PortError> {
        let found = self.query.trace(&self.request.tenant, trace_id).await?;
        let TraceLookup::Found(answer) = found else {
            return Ok(None);
        };
        let read = Digester::read(trace_id, answer, wanted, self.allowance.clone());
        read.await.map(Some)
    }

    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, PortError>>,
    ) -> Result<T, PortError> {
        let late = || timed_out(self.request.timeout_ms);
        if self.budget.is_over() {
            return Err(late());
        }
        let done = timeout_at(self.budget.deadline(), work).await;
        done.map_err(|_| late())?
    }

    fn add(&mut self, trace_id: TraceId, distance: i32, read: Option<(Digest, Receipt)>) {
        let digest = read.map(|(digest, receipt)| {
            self.walked.is_cut |= digest.is_cut;
            self.failures.extend(digest.cut_by.iter().map(|limit| {
                format!(
                    "links may be missing, because the limit {limit} has rejected spans of a trace"
                )
            }));
            self.walked.receipt.add(receipt);
            digest
        });
        let member = Member { distance, digest };
        self.walked.members.insert(trace_id, member);
    }

    /// Notes a failure. Its trace is not listed, because nobody knows whether it is absent.
    fn fail(&mut self, what: &str, error: &PortError) {
        self.walked.is_cut = true;
        self.failures.insert(format!("{what}: {error}"));
    }
}
