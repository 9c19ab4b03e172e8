//! Adds rows of edges up to the map.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::{MapAnswer, MapEdge, MapNode, NodeType};
use super::call_counts::CallCounts;
use super::keys::{EdgeKind, OTHER, RowKey};
use super::limits::{MAX_MAP_EDGES, QUERY_BOUNDS};
use super::rows::{Detail, Rows, clean_name};
use crate::search::Receipt;

/// The edges of a request while its sheets are read.
#[derive(Debug)]
pub struct EdgeSums {
    edges: Rows<CallCounts>,
    /// The external peers that no service is known for.
    strangers: BTreeSet<Vec<u8>>,
}

impl EdgeSums {
    /// No edges yet. `seed` is that of [`Rows::new`].
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            edges: Rows::new(QUERY_BOUNDS, seed),
            strangers: BTreeSet::new(),
        }
    }

    /// Adds a row.
    pub fn add(&mut self, key: RowKey<'_>, tally: &CallCounts) {
        let (key, is_late_failure) = key.edge();
        let add = |sum: &mut CallCounts| sum.add_row(tally, is_late_failure);
        self.edges.update(key, Detail::Full, add);
    }

    /// Ends the adding. Returns whether there are external peers that are no services of these edges: earlier rows may
    /// know them as services that have died since.
    pub fn has_strangers(&mut self) -> bool {
        let keys = || self.edges.rows().iter().map(|row| row.key());
        let external = keys().filter(|key| key.flags == EdgeKind::ToExternal as u8);
        self.strangers = external.map(|key| key.names[1].to_vec()).collect();
        keys().for_each(|key| note_services(&mut self.strangers, key));
        !self.strangers.is_empty()
    }

    /// Whether an edge has lost the name of a service, so that the edges of one service may lack it.
    #[must_use]
    pub fn has_lost_services(&self) -> bool {
        let may_be_service = [EdgeKind::FromService as u8, EdgeKind::ToExternal as u8];
        self.edges.rows().iter().map(|row| row.key()).any(|key| {
            let is_other = |at: usize| key.names[at] == OTHER.as_bytes();
            is_other(0) || (is_other(1) && may_be_service.contains(&key.flags))
        })
    }

    /// Notes the services of a row from before the range.
    pub fn note_earlier(&mut self, key: RowKey<'_>) {
        note_services(&mut self.strangers, key);
    }

    /// Its memory in bytes, with that of [`Self::finish`].
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        2 * self.edges.memory_bytes()
    }

    /// The busiest edges; with a service, only its own and those of its queues. It follows [`Self::has_strangers`].
    #[must_use]
    pub fn finish(self, service: Option<&str>, mut receipt: Receipt) -> MapAnswer {
        let has_folded = self.edges.has_folded();
        let mut sums: BTreeMap<(MapNode, MapNode), CallCounts> = BTreeMap::new();
        for row in self.edges.into_rows() {
            let Some((from, mut to)) = row.key().ends() else {
                continue;
            };
            if to.node_type == NodeType::External && !self.strangers.contains(to.name.as_bytes()) {
                to.node_type = NodeType::Service;
            }
            sums.entry((from, to)).or_default().add(&row.value);
        }
        sums.values_mut().for_each(CallCounts::limit_errors);
        let edges = sums.into_iter().filter(|(_, tally)| tally.calls() > 0);
        let edges = edges.map(|((from, to), tally)| MapEdge { from, to, tally });
        let mut edges: Vec<MapEdge> = edges.collect();
        if let Some(service) = service {
            retain_around(&mut edges, &clean_name(service.as_bytes()));
        }
        edges.sort_by_key(|edge| std::cmp::Reverse(edge.tally.calls()));
        let is_cut = has_folded || edges.len() > MAX_MAP_EDGES;
        edges.truncate(MAX_MAP_EDGES);
        let calls = edges.iter().map(|edge| edge.tally.calls());
        receipt.inspected_spans = calls.fold(0, u64::saturating_add);
        MapAnswer {
            edges,
            is_cut,
            receipt,
        }
    }
}

/// Removes the services of an edge from the strangers. Folded peers are not the folded services.
fn note_services(strangers: &mut BTreeSet<Vec<u8>>, key: RowKey<'_>) {
    let services = if key.flags == EdgeKind::FromService as u8 {
        2
    } else {
        1
    };
    for name in &key.names[..services] {
        if *name != OTHER.as_bytes() {
            strangers.remove(*name);
        }
    }
}

fn retain_around(edges: &mut Vec<MapEdge>, service: &str) {
    let is_service = |node: &MapNode| node.node_type == NodeType::Service && node.name == service;
    let is_own = |edge: &MapEdge| is_service(&edge.from) || is_service(&edge.to);
    let ends = edges.iter().filter(|edge| is_own(edge));
    let ends = ends.flat_map(|edge| [&edge.from, &edge.to]);
    let queues = ends.filter(|node| node.node_type == NodeType::Queue);
    let queues: BTreeSet<MapNode> = queues.cloned().collect();
    edges.retain(|edge| is_own(edge) || queues.contains(&edge.from) || queues.contains(&edge.to));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key<'a>(service: &'a str, kind: EdgeKind, other: &'a str) -> RowKey<'a> {
        RowKey::of_edge(service.as_bytes(), kind, other.as_bytes())
    }

    fn map(service: Option<&str>) -> Vec<String> {
        let (mut sums, mut tally) = (EdgeSums::new(1), CallCounts::default());
        tally.record(5, false);
        for key in [
            key("pay", EdgeKind::FromService, "shop"),
            key("shop", EdgeKind::ToExternal, "pay"),
            key("shop", EdgeKind::ToExternal, "dead"),
            key("pay", EdgeKind::ToExternal, "psp.example"),
            key("shop", EdgeKind::ToQueue, "orders"),
            key("mail", EdgeKind::FromQueue, "orders"),
        ] {
            sums.add(key, &tally);
        }
        assert!(sums.has_strangers());
        sums.note_earlier(key("dead", EdgeKind::FromUser, ""));
        let line = |MapEdge { from, to, tally }: &MapEdge| {
            let kind = to.node_type.as_str();
            format!("{} {kind}:{} {}", from.name, to.name, tally.calls())
        };
        let answer = sums.finish(service, Receipt::default());
        answer.edges.iter().map(line).collect()
    }

    #[test]
    fn a_peer_with_the_name_of_a_service_merges_into_it() {
        let expected = [
            "shop service:pay 2",
            "pay external:psp.example 1",
            "shop service:dead 1",
            "shop queue:orders 1",
            "orders service:mail 1",
        ];
        assert_eq!(map(None), expected);
    }

    #[test]
    fn a_late_failure_adds_an_error_and_no_call() {
        let (mut healthy, mut failed) = (CallCounts::default(), CallCounts::default());
        healthy.record(5, false);
        failed.record(0, true);
        let [edge, lost] = ["pay", "mail"].map(|name| key(name, EdgeKind::FromUnknown, ""));
        assert_eq!(edge.of_late_failures().flags, 10, "the number is stored");
        let mut sums = EdgeSums::new(1);
        sums.add(edge.of_late_failures(), &failed);
        sums.add(lost.of_late_failures(), &failed);
        sums.add(edge, &healthy);
        sums.add(edge, &healthy);
        let edges = sums.finish(None, Receipt::default()).edges;
        healthy.record(5, true);
        assert_eq!(Vec::from_iter(edges.iter().map(|it| &it.tally)), [&healthy]);
    }

    #[test]
    fn a_folded_caller_may_be_any_service_and_a_folded_queue_is_none() {
        let (mut sums, mut tally) = (EdgeSums::new(1), CallCounts::default());
        tally.record(5, false);
        sums.add(key("pay", EdgeKind::ToQueue, OTHER), &tally);
        assert!(!sums.has_lost_services());
        sums.add(key("pay", EdgeKind::FromService, OTHER), &tally);
        assert!(sums.has_lost_services());
    }

    #[test]
    fn the_map_of_a_service_has_the_other_ends_of_its_queues() {
        assert_eq!(
            map(Some("mail")),
            ["shop queue:orders 1", "orders service:mail 1"]
        );
    }
}
