//! Adds rows of edges up to the map.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::{MapAnswer, MapEdge, MapNode, NodeType};
use super::call_counts::CallCounts;
use super::keys::{Correction, EdgeKind, OTHER, RowKey};
use super::limits::{MAX_MAP_EDGES, QUERY_BOUNDS};
use super::rows::{Detail, Rows, clean_name};
use super::withdrawn::Remaining;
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
        let key = match key.edge() {
            (_, Some(Correction::Failed)) => return,
            (_, Some(Correction::Withdrawn)) => key,
            (edge, None | Some(Correction::Recounted)) => edge,
        };
        self.edges.update(key, Detail::Full, |sum| sum.add(tally));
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
        let remaining = Remaining::of(self.edges.rows());
        let has_folded = self.edges.has_folded() || remaining.is_guessed;
        let mut sums: BTreeMap<(MapNode, MapNode), CallCounts> = BTreeMap::new();
        for (key, tally) in remaining.edges {
            let Some((from, mut to)) = key.ends() else {
                continue;
            };
            if to.node_type == NodeType::External && !self.strangers.contains(to.name.as_bytes()) {
                to.node_type = NodeType::Service;
            }
            sums.entry((from, to)).or_default().add(&tally);
        }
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
    let services = if key.edge().0.flags == EdgeKind::FromService as u8 {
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

    /// The edges of rows that have one call each, and whether the map is cut.
    fn of_calls(keys: &[RowKey<'_>]) -> (Vec<String>, bool) {
        let (mut sums, mut tally) = (EdgeSums::new(1), CallCounts::default());
        tally.record(5, true);
        keys.iter().for_each(|key| sums.add(*key, &tally));
        let line = |it: &MapEdge| format!("{} {} {}", it.from.name, it.to.name, it.tally.calls());
        let answer = sums.finish(None, Receipt::default());
        (answer.edges.iter().map(line).collect(), answer.is_cut)
    }

    #[test]
    fn corrections_move_a_call_even_if_a_crash_has_lost_it() {
        let unknown = key("pay", EdgeKind::FromUnknown, "");
        let rows = [
            unknown.corrected(Correction::Failed),
            unknown.corrected(Correction::Withdrawn),
            key("pay", EdgeKind::FromService, "shop").corrected(Correction::Recounted),
            unknown,
            unknown,
        ];
        assert_eq!(of_calls(&rows).0, ["unknown pay 1", "shop pay 1"]);
        assert_eq!(of_calls(&rows[..4]).0, ["shop pay 1"]);
        assert_eq!(of_calls(&rows[..3]).0, ["shop pay 1"]);
    }

    #[test]
    fn a_call_is_withdrawn_whichever_names_a_bound_has_taken() {
        let forms =
            [("shop", "psp"), ("shop", OTHER), (OTHER, OTHER)].map(|(service, peer)| RowKey {
                names: [service, peer, ""].map(str::as_bytes),
                flags: EdgeKind::ToExternal as u8,
            });
        for (counted, withdrawn) in (0..9).map(|case| (case / 3, case % 3)) {
            let rows = [
                key("shop", EdgeKind::ToQueue, "orders"),
                forms[counted],
                forms[withdrawn].corrected(Correction::Withdrawn),
            ];
            let expected = (vec!["shop orders 1".to_owned()], withdrawn > counted);
            assert_eq!(of_calls(&rows), expected, "{counted}, {withdrawn}");
        }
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
