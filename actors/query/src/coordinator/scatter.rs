//! Queries several nodes at once, and the next holder if one fails or is late.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_model::search::MissingPart;
use tokio::time::Instant;

use super::super::missing::missing_parts;
use super::super::part::NodePart;
use super::super::plan::{NodeStatus, QueryScope, ScatterPlan};
use crate::limits::{ANSWER_MARGIN_MS, LATE_ANSWER_MS};

/// A query that several nodes answer, each for its part.
#[async_trait]
pub(super) trait Question: Sync {
    type Answer: Send;

    /// Removes the report of data that the node holds but cannot read from a response. Other holders are queried for
    /// that data; if there are none, it is missing.
    fn damage(&self, _answer: &mut Self::Answer) -> Option<MissingPart> {
        None
    }

    /// Queries one node, which may be this one, for at most the time `left`.
    async fn ask(
        &self,
        node: NodeId,
        part: &NodePart,
        left: Duration,
    ) -> Result<Self::Answer, String>;
}

/// A response, with its node and the part that it covers.
#[derive(Debug)]
pub(super) struct Reply<A> {
    pub(super) node: NodeId,
    pub(super) part: NodePart,
    pub(super) answer: A,
}

/// The result of a query to several nodes.
#[derive(Debug)]
pub(super) struct Scattered<A> {
    pub(super) replies: Vec<Reply<A>>,
    /// The data that no node has answered.
    pub(super) missing: Vec<MissingPart>,
}

enum Event<A> {
    Answered(NodeId, NodePart, Result<A, String>),
    Late(NodeId),
}

/// The result of a wait.
enum Turn {
    /// A response, or nothing relevant: the plan is still valid.
    Expected,
    /// A node has failed, is late, or has answered after it was late.
    Changed,
    /// No more responses can arrive, or none in time.
    Over,
}

struct Scatter<'a, Q: Question> {
    question: &'a Q,
    deadline: Instant,
    asked: BTreeMap<NodeId, NodePart>,
    events: FuturesUnordered<BoxFuture<'a, Event<Q::Answer>>>,
    replies: Vec<Reply<Q::Answer>>,
}

/// Queries nodes until all wanted data is answered, no node is left to query, or the time is over. Queries still
/// running then are cancelled.
pub(super) async fn scatter<Q: Question>(
    scope: &QueryScope<'_>,
    status: &mut NodeStatus,
    deadline: Instant,
    question: &Q,
) -> Scattered<Q::Answer> {
    let mut scatter = Scatter {
        question,
        deadline,
        asked: BTreeMap::new(),
        events: FuturesUnordered::new(),
        replies: Vec::new(),
    };
    let mut plan = ScatterPlan::new(scope, status);
    loop {
        let open = open_asks(&plan, status);
        if open.is_empty() {
            break;
        }
        open.iter()
            .for_each(|(node, part)| scatter.ask(*node, part));
        let turn = if Instant::now() < deadline {
            scatter.wait(status).await
        } else {
            Turn::Over
        };
        match turn {
            Turn::Expected => continue,
            Turn::Changed => {}
            Turn::Over => give_up(&open, status),
        }
        plan = ScatterPlan::new(scope, status);
    }
    let mut missing = missing_parts(&plan.missing, scope, &status.failed);
    let damaged = status.damaged.iter();
    // The damage matters if the plan still relies on the node for one of the shards, because no other node could
    // answer.
    let needed = damaged.filter(|(node, damage)| {
        plan.asks.get(node).is_some_and(|part| {
            let has = |shard: &ShardId| part.stored.contains(*shard) || part.live.contains(*shard);
            damage.shards.is_empty() || damage.shards.iter().any(has)
        })
    });
    missing.extend(needed.map(|(_, damage)| damage.clone()));
    Scattered {
        missing,
        replies: scatter.replies,
    }
}

/// The parts of a plan that are not answered yet.
fn open_asks(plan: &ScatterPlan, status: &NodeStatus) -> Vec<(NodeId, NodePart)> {
    let open = plan.asks.iter().map(|(node, part)| {
        let answered = status.answered.get(node);
        let left = answered.map_or_else(|| part.clone(), |answered| part.without(answered));
        (*node, left)
    });
    open.filter(|(_, left)| !left.is_empty()).collect()
}

fn give_up(open: &[(NodeId, NodePart)], status: &mut NodeStatus) {
    for (node, _) in open {
        let reason = format!("node {} did not answer in time", node.0);
        status.failed.insert(*node, reason);
    }
}

impl<'a, Q: Question> Scatter<'a, Q> {
    /// Queries a node for the part that it was not queried for yet.
    fn ask(&mut self, node: NodeId, part: &NodePart) {
        let asked = self.asked.entry(node).or_default();
        let part = part.without(asked);
        if part.is_empty() {
            return;
        }
        asked.add(&part);
        let question = self.question;
        let left = self.deadline.saturating_duration_since(Instant::now());
        let late = (left / 2).min(Duration::from_millis(LATE_ANSWER_MS));
        let ask = async move {
            let answer = question.ask(node, &part, left).await;
            Event::Answered(node, part, answer)
        };
        self.events.push(ask.boxed());
        let late = tokio::time::sleep(late).map(move |()| Event::Late(node));
        self.events.push(late.boxed());
    }

    /// Waits for the next event, at most until the deadline.
    async fn wait(&mut self, status: &mut NodeStatus) -> Turn {
        let event = tokio::time::timeout_at(self.deadline, self.events.next()).await;
        let failover = |reason| {
            let counter = metrics::counter!("spandrel_query_failovers_total", "reason" => reason);
            counter.increment(1);
            Turn::Changed
        };
        match event {
            Ok(Some(Event::Answered(node, part, Ok(mut answer)))) => {
                status.answered.entry(node).or_default().add(&part);
                let damage = self.question.damage(&mut answer);
                self.replies.push(Reply { node, part, answer });
                let was_late = status.late.remove(&node);
                match (damage, was_late) {
                    (Some(damage), _) => {
                        status.damaged.insert(node, damage);
                        failover("damaged")
                    }
                    (None, true) => Turn::Changed,
                    (None, false) => Turn::Expected,
                }
            }
            Ok(Some(Event::Answered(node, _, Err(reason)))) => {
                tracing::debug!(node = node.0, reason, "a holder did not answer");
                status.failed.insert(node, reason);
                failover("failed")
            }
            Ok(Some(Event::Late(node))) if self.is_open(node, status) => {
                if status.late.insert(node) {
                    failover("late")
                } else {
                    Turn::Expected
                }
            }
            Ok(Some(Event::Late(_))) => Turn::Expected,
            Ok(None) | Err(_) => Turn::Over,
        }
    }

    fn is_open(&self, node: NodeId, status: &NodeStatus) -> bool {
        let answered = status.answered.get(&node);
        let asked = self.asked.get(&node);
        asked.is_some_and(|asked| {
            answered.is_none_or(|answered| !asked.without(answered).is_empty())
        })
    }
}

/// How many milliseconds a node gets to answer, so that the response is here in time.
pub(crate) fn answer_ms(left: Duration) -> u64 {
    let margin = (left / 10).min(Duration::from_millis(ANSWER_MARGIN_MS));
    u64::try_from(left.saturating_sub(margin).as_millis()).unwrap_or(u64::MAX)
}
