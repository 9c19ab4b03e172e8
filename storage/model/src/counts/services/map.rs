//! Adds rows of edges up to the map.

use std::collections::{BTreeMap, BTreeSet};

use super::Minute;
use super::answers::{MapAnswer, MapEdge, MapNode, NodeType, Scoping};
use super::call_counts::CallCounts;
use super::hosts::Hosts;
use super::keys::{Correction, EdgeKind, OTHER, RowKey, UNKNOWN};
use super::limits::{MAX_MAP_EDGES, QUERY_BOUNDS};
use super::parts::parts_of;
use super::places::{Place, Ways, nodes_of};
use super::rows::{Detail, Row, Rows, clean_name};
use super::scopes::Scopes;
use super::withdrawn::Remaining;
use crate::search::Receipt;

/// The edges of a request while its sheets are read.
#[derive(Debug)]
pub struct EdgeSums {
    edges: Rows<CallCounts>,
    hosts: Hosts,
    scopes: Scopes,
    unscoped: Option<(Minute, Minute)>,
}

/// An end of an edge as its row names it.
#[derive(Clone, Copy)]
enum End<'a> {
    Service { name: &'a [u8], scope: &'a [u8] },
    Place(Place<'a>),
}

/// A row with its caller and its callee.
#[derive(Clone, Copy)]
struct Line<'a> {
    ends: [End<'a>; 2],
    key: RowKey<'a>,
    tally: &'a CallCounts,
}

impl EdgeSums {
    /// No edges yet. `seed` is that of [`Rows::new`].
    #[must_use]
    pub fn new(scoping: &Scoping, seed: u64) -> Self {
        Self {
            edges: Rows::new(QUERY_BOUNDS, seed),
            hosts: Hosts::default(),
            scopes: Scopes::new(scoping),
            unscoped: None,
        }
    }

    /// Adds a row.
    pub fn add(&mut self, key: RowKey<'_>, tally: &CallCounts) {
        let key = match key.correction() {
            (_, Some(Correction::Failed)) => return,
            (_, Some(Correction::Withdrawn)) => key,
            (edge, None | Some(Correction::Recounted)) => edge,
        };
        self.edges.update(key, Detail::Full, |sum| sum.add(tally));
    }

    /// Ends the adding. Returns whether there are external peers: earlier rows may know them as services that have died since.
    pub fn has_strangers(&mut self) -> bool {
        let keys = || self.edges.rows().iter().map(Row::key);
        let external = || keys().filter(|key| key.edge_kind() == Some(EdgeKind::ToExternal));
        external().for_each(|key| self.hosts.want(key));
        keys().for_each(|key| self.hosts.note(key));
        external().next().is_some()
    }

    /// Whether an edge has lost the name of a service, so that the edges of one service may lack it.
    #[must_use]
    pub fn has_lost_services(&self) -> bool {
        self.edges.rows().iter().map(Row::key).any(|key| {
            let is_other = |at: usize| key.names[at] == OTHER.as_bytes();
            is_other(0)
                || (is_other(1)
                    && matches!(
                        key.edge_kind(),
                        Some(EdgeKind::FromService | EdgeKind::ToExternal)
                    ))
        })
    }

    /// Notes that a row is in the sheet that begins at `minute`.
    pub fn date(&mut self, minute: Minute, key: RowKey<'_>) {
        if self.scopes.selects(key.names[3]).is_none() {
            self.unscoped = Some((self.unscoped.map_or(minute, |(first, _)| first), minute));
        }
    }

    /// The first and the last sheet with an edge that lacks the namespace or the environment which the request selects by.
    #[must_use]
    pub fn unscoped(&self) -> Option<(Minute, Minute)> {
        self.unscoped
    }

    /// Notes the services of a row from before the range.
    pub fn note_earlier(&mut self, key: RowKey<'_>) {
        self.hosts.note(key);
    }

    /// Its memory in bytes, with that of [`Self::finish`].
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        4 * self.edges.memory_bytes()
    }

    /// The busiest edges; with a service, only its own and those of its queues. It follows [`Self::has_strangers`].
    #[must_use]
    pub fn finish(mut self, service: Option<&str>, mut receipt: Receipt) -> MapAnswer {
        let remaining = Remaining::of(self.edges.rows());
        let rows = remaining
            .edges
            .iter()
            .filter(|(_, tally)| tally.calls() > 0);
        let mut lines = Vec::from_iter(
            rows.filter_map(|(key, tally)| Line::of(*key, tally, &self.hosts, &self.scopes)),
        );
        add_bindings(&mut lines);
        let mut edges = edges_of(&lines, &mut self.scopes);
        if let Some(service) = service {
            retain_around(&mut edges, &clean_name(service.as_bytes()));
        }
        edges.sort_by_key(|edge| std::cmp::Reverse(edge.tally.calls()));
        let is_cut = self.edges.has_folded() || remaining.is_guessed || edges.len() > MAX_MAP_EDGES;
        edges.truncate(MAX_MAP_EDGES);
        let calls = edges.iter().map(|edge| edge.tally.calls());
        receipt.inspected_spans = calls.fold(0, u64::saturating_add);
        let shown = BTreeSet::from_iter(
            edges
                .iter()
                .flat_map(|edge| [&*edge.from.name, &*edge.to.name]),
        );
        MapAnswer {
            hints: self.scopes.hints(|service| shown.contains(service)),
            edges,
            is_cut,
            receipt,
        }
    }
}

impl<'a> Line<'a> {
    fn of(
        key: RowKey<'a>,
        tally: &'a CallCounts,
        hosts: &'a Hosts,
        scopes: &Scopes,
    ) -> Option<Self> {
        let ([from, to], [.., of_other, scope]) = (key.ends()?, key.names);
        let [first @ .., system, host, port] = parts_of::<6>(of_other);
        let environment = if scopes.by[1] {
            parts_of::<2>(scope)[1]
        } else {
            &[]
        };
        let end = |(node_type, name), address, scope| match node_type {
            NodeType::Service => End::Service { name, scope },
            NodeType::Queue => End::Place(Place::new(node_type, name, address, environment)),
            _ => End::Place(Place::new(node_type, name, address, &[])),
        };
        let mut ends = [end(from, first, scope), end(to, first, scope)];
        match key.edge_kind()? {
            EdgeKind::FromService if scope != UNKNOWN.as_bytes() => {
                ends[0] = end(from, first, of_other)
            }
            EdgeKind::Forwarded => ends[1] = end(to, [system, host, port], scope),
            EdgeKind::ToExternal => {
                ends[1] = hosts
                    .service(key)
                    .map_or(ends[1], |(name, scope)| End::Service { name, scope })
            }
            _ => {}
        }
        Some(Self { ends, key, tally })
    }

    /// The row of each end that is a service.
    fn services(self) -> impl Iterator<Item = RowKey<'a>> {
        self.ends.into_iter().filter_map(move |end| match end {
            End::Service { name, scope } => Some(RowKey {
                names: [name, b"", b"", scope],
                ..self.key
            }),
            End::Place(_) => None,
        })
    }
}

/// Leads from the exchanges of RabbitMQ to the queues that are named after them, if no trace has shown that way.
fn add_bindings(lines: &mut Vec<Line<'_>>) {
    let place = |end| match end {
        End::Place(place) => Some(place),
        End::Service { .. } => None,
    };
    let filled = BTreeSet::from_iter(
        lines
            .iter()
            .filter_map(|line| place(line.ends[1]))
            .map(Place::name),
    );
    let bindings = Vec::from_iter(lines.iter().filter_map(|line| {
        let queue = place(line.ends[0]).filter(|queue| !filled.contains(queue.name()))?;
        let exchange = queue
            .exchange()
            .filter(|exchange| filled.contains(exchange.name()))?;
        Some(Line {
            ends: [exchange, queue].map(End::Place),
            ..*line
        })
    }));
    lines.extend(bindings);
}

/// Adds up the selected lines that join the same nodes.
fn edges_of(lines: &[Line<'_>], scopes: &mut Scopes) -> Vec<MapEdge> {
    let mut places: BTreeMap<Place<'_>, Ways> = BTreeMap::new();
    for line in lines {
        if let End::Place(from) = line.ends[0] {
            places.entry(from).or_default().lead_out = true;
        }
        if let End::Place(to) = line.ends[1] {
            places.entry(to).or_default().lead_in = true;
        }
    }
    let nodes = nodes_of(&places);
    let mut sums: BTreeMap<([MapNode; 2], bool), [CallCounts; 2]> = BTreeMap::new();
    for line in lines {
        if !line
            .services()
            .chain([line.key])
            .any(|key| scopes.selects(key.names[3]) == Some(true))
        {
            continue;
        }
        line.services().for_each(|key| scopes.note(key));
        let ends = line.ends.map(|end| match end {
            End::Place(place) => nodes[&place].clone(),
            End::Service { name, scope } => {
                let [namespace, environment] = scopes.names(scopes.reduced(scope));
                MapNode {
                    namespace,
                    environment,
                    ..MapNode::new(NodeType::Service, name)
                }
            }
        });
        let [tally, of_caller] = sums
            .entry((ends, line.key.has(RowKey::IMPLIED)))
            .or_default();
        if !line.key.has(RowKey::OF_CALLER) {
            tally.add(line.tally);
        }
        if line.key.has(RowKey::OF_CALLER) || line.key.is_outgoing() {
            of_caller.add(line.tally);
        }
    }
    let edges = sums
        .into_iter()
        .map(|(([from, to], _), [tally, of_caller])| MapEdge {
            from,
            to,
            tally,
            of_caller,
        });
    let is_edge = |it: &MapEdge| {
        it.tally.calls() > 0 && (it.from != it.to || it.to.node_type != NodeType::Queue)
    };
    let mut edges = Vec::from_iter(edges.filter(is_edge));
    // The implied calls of an edge follow its others.
    edges.dedup_by(|later, first| (&later.from, &later.to) == (&first.from, &first.to));
    edges
}

fn retain_around(edges: &mut Vec<MapEdge>, service: &str) {
    let is_service = |node: &MapNode| node.node_type == NodeType::Service && node.name == service;
    let is_near = |edge: &MapEdge, queues: &BTreeSet<MapNode>| {
        [&edge.from, &edge.to]
            .iter()
            .any(|end| is_service(end) || queues.contains(end))
    };
    let mut queues = BTreeSet::new();
    // A message may pass a second queue.
    for _ in 0..2 {
        let ends = edges
            .iter()
            .filter(|edge| is_near(edge, &queues))
            .flat_map(|edge| [&edge.from, &edge.to]);
        queues = ends
            .filter(|node| node.node_type == NodeType::Queue)
            .cloned()
            .collect();
    }
    edges.retain(|edge| is_near(edge, &queues));
}
