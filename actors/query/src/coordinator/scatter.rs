//! Queries several nodes at once, and the next holder if one fails or is late.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use spandrel_model::ids::{NodeId, ShardId};
use tokio::time::Instant;

use super::Coordinator;
use super::holders::{Reply, Scattered};
use super::peer::{ClusterQuery, PeerError};
use crate::coverage::Part;
use crate::limits::LATE_ANSWER_MS;
use crate::plan::{NodePart, NodeStatus, QueryScope, ScatterPlan, missing_parts};
use crate::store::Share;

enum Event<A> {
    Answered(NodeId, NodePart, Box<Result<Part<A>, PeerError>>),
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

struct Scatter<'a, Q: ClusterQuery> {
    coordinator: &'a Coordinator,
    question: &'a Q,
    deadline: Instant,
    asked: BTreeMap<NodeId, NodePart>,
    events: FuturesUnordered<BoxFuture<'a, Event<Q::Value>>>,
    replies: Vec<Reply<Q::Value>>,
}

/// Queries nodes until all wanted data is answered, no node is left to query, or the time is over. Queries still
/// running then are cancelled.
pub(crate) async fn scatter<Q: ClusterQuery>(
    scope: &QueryScope<'_>,
    status: &mut NodeStatus,
    deadline: Instant,
    (coordinator, question): (&Coordinator, &Q),
) -> Scattered<Q::Value> {
    let mut scatter = Scatter {
        coordinator,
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
        is_unreached: !plan.missing.is_empty(),
        replies: scatter.replies,
        failure: None,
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

impl<'a, Q: ClusterQuery> Scatter<'a, Q> {
    /// Queries a node for the part that it was not queried for yet.
    fn ask(&mut self, node: NodeId, part: &NodePart) {
        let asked = self.asked.entry(node).or_default();
        let part = part.without(asked);
        if part.is_empty() {
            return;
        }
        asked.add(&part);
        let (coordinator, question, deadline) = (self.coordinator, self.question, self.deadline);
        let left = self.deadline.saturating_duration_since(Instant::now());
        let late = (left / 2).min(Duration::from_millis(LATE_ANSWER_MS));
        let ask = async move {
            let answer = coordinator
                .ask(question, (node, Share::of_part(part.clone())), deadline)
                .await;
            Event::Answered(node, part, Box::new(answer))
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
            Ok(Some(Event::Answered(node, part, answer))) => {
                let mut answer = match *answer {
                    Ok(answer) => answer,
                    Err(error) => {
                        tracing::debug!(node = node.0, %error, "a holder did not answer");
                        status.failed.insert(node, error.to_string());
                        return failover("failed");
                    }
                };
                status.answered.entry(node).or_default().add(&part);
                let damage = answer.damage.take();
                self.replies.push(Reply {
                    node,
                    part: Some(part),
                    value: answer.value,
                    receipt: answer.receipt,
                });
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
