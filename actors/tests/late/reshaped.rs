//! Late and repeated spans arrive over many hours, while nodes join, leave and restart. Replicas of one hour then differ: only
//! a replica that lacks the first hour of a trace stores a repeated span.

use std::collections::BTreeMap;

use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::search::SearchOrder;
use spandrel_model::settings::PolicyFile;
use spandrel_model::splitmix;
use spandrel_runtime::Clock;

use super::found;
use crate::flows::value;
use crate::support::members::{Cluster, join_at, stop_all, until};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestNode, apply, pass, span};

const NEW_TRACES: u8 = 10;
const ROUNDS: u8 = 4;

/// A cluster with two replicas, and the spans that it has acknowledged.
struct Reshaped {
    cluster: Cluster,
    nodes: BTreeMap<u64, TestNode>,
    /// Each span with the time from which its start is counted.
    sent: Vec<(Sent, UnixNanos)>,
    random: u64,
}

impl Reshaped {
    async fn found(seed: u64) -> Self {
        let cluster = Cluster {
            replication: 2,
            ..Cluster::new()
        };
        let nodes = cluster.three().await.map(|node| cluster.test_node(node));
        Self {
            nodes: (1..).zip(nodes).collect(),
            cluster,
            sent: Vec::new(),
            random: seed,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(splitmix::next(&mut self.random) % bound as u64).unwrap()
    }

    fn any_number(&mut self) -> u64 {
        let position = self.below(self.nodes.len());
        *self.nodes.keys().nth(position).unwrap()
    }

    fn first(&self) -> &TestNode {
        self.nodes.values().next().unwrap()
    }

    async fn settle(&self) {
        pass(15).await;
        let node = &self.first().node;
        until(node, |view| {
            view.lacking.is_empty() && view.lacking_copies == 0
        })
        .await;
    }

    /// Sends new traces, late spans of earlier traces, and earlier spans again.
    async fn send(&mut self, round: u8) {
        let now = self.cluster.clock.now();
        let (mut new, mut repeated) = (Vec::new(), Vec::new());
        for (earlier, at) in self.sent.clone() {
            match self.below(6) {
                0 if earlier.id == 1 => new.push((span(earlier.trace, 10 + round, 1), at)),
                1 if earlier.id == 1 => new.push((span(earlier.trace, 10 + round, 1), now)),
                2 | 3 if earlier.id > 1 => repeated.push((earlier, at)),
                _ => {}
            }
        }
        for trace in (1..=NEW_TRACES).map(|number| round * NEW_TRACES + number) {
            let root = Sent {
                error: true,
                ..span(trace, 1, 0)
            };
            new.extend([(root, now), (span(trace, 2, 1), now)]);
        }
        let spans = new.iter().chain(&repeated).map(|(sent, at)| Sent {
            before_ms: now.since(*at) / UnixNanos::PER_MILLI,
            ..sent.clone()
        });
        let spans = Vec::from_iter(spans);
        self.first().send(&TenantId::default(), &spans).await;
        self.sent.extend(new);
        pass(15).await;
    }

    async fn join(&mut self) {
        let number = self.nodes.keys().max().unwrap() + 1;
        let start = join_at(&[*self.nodes.keys().next().unwrap()]);
        let node = self.cluster.try_start(number, start).await.unwrap();
        self.nodes.insert(number, self.cluster.test_node(node));
        self.settle().await;
    }

    async fn remove_oldest(&mut self) {
        let (number, leaving) = self.nodes.pop_first().unwrap();
        leaving.node.admin().leave_node(true).await.unwrap();
        pass(90).await;
        leaving.node.stop().await;
        pass(5).await;
        let admin = self.first().node.admin();
        admin.remove_node(NodeId(number), false).await.unwrap();
        self.settle().await;
    }

    async fn assert_exact(&mut self, when: &str) {
        let number = self.any_number();
        let node = &self.nodes[&number];
        let mut sizes = BTreeMap::new();
        for (sent, _) in &self.sent {
            *sizes.entry(sent.trace).or_insert(0) += 1;
        }
        for (text, most) in [
            ("{}", u32::MAX),
            ("{} | count() < 3", 2),
            ("{} | count() < 2", 1),
        ] {
            let mut listed = found(node, text, SearchOrder::Newest).await;
            listed.sort_unstable();
            let listed = Vec::from_iter(listed.iter().map(|one| (one.0, one.1)));
            let expected = sizes.iter().filter(|(_, spans)| **spans <= most);
            let expected = Vec::from_iter(expected.map(|(trace, spans)| (*trace, *spans)));
            assert_eq!(listed, expected, "{when}: {text}");
        }
        for text in ["{}", "{} | count() > 1"] {
            let spans = value(node, &format!("{text} | count_over_time()")).await;
            assert_eq!(
                spans.to_string(),
                self.sent.len().to_string(),
                "{when}: {text}"
            );
        }
    }
}

async fn answers_stay_exact(seed: u64, policy: &str) {
    let mut reshaped = Reshaped::found(seed).await;
    apply::<PolicyFile>(&reshaped.first().node, policy)
        .await
        .unwrap();
    reshaped.settle().await;
    for round in 0..ROUNDS {
        reshaped.send(round).await;
        reshaped
            .assert_exact(&format!("round {round}, in memory"))
            .await;
        if round % 2 == 1 {
            // A resync repeats the late spans, which still wait for their page.
            reshaped.join().await;
            reshaped.remove_oldest().await;
        }
        for node in reshaped.nodes.values() {
            node.flush().await;
        }
        reshaped.cluster.clock.jump(3 * HOUR);
        pass(15).await;
        reshaped.join().await;
        reshaped
            .assert_exact(&format!("round {round}, after a join"))
            .await;
        if reshaped.below(3) > 0 {
            reshaped.remove_oldest().await;
            reshaped
                .assert_exact(&format!("round {round}, after a leave"))
                .await;
        }
    }
    for number in Vec::from_iter(reshaped.nodes.keys().copied()) {
        reshaped.nodes.remove(&number).unwrap().node.stop().await;
        pass(3).await;
        reshaped
            .assert_exact(&format!("without node {number}"))
            .await;
        let node = reshaped.cluster.restart(number).await;
        let node = reshaped.cluster.test_node(node);
        reshaped.nodes.insert(number, node);
        reshaped.settle().await;
        reshaped
            .assert_exact(&format!("after the restart of node {number}"))
            .await;
    }
    stop_all(reshaped.nodes.into_values().map(|one| one.node)).await;
}

/// A joining replica stored a repeated span as a trace of its own, if a resync had brought the span with its keep.
#[tokio::test(start_paused = true)]
async fn answers_stay_exact_if_late_spans_are_kept_at_once() {
    answers_stay_exact(1, KEEP_ALL_POLICY).await;
}

#[tokio::test(start_paused = true)]
async fn answers_stay_exact_if_late_spans_are_kept_only_for_their_trace() {
    answers_stay_exact(2, ERRORS_ONLY).await;
}
