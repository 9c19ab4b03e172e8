//! Decides which queues, databases and hosts of one name are the same node of the map.
//!
//! A node shows only those parts of its address that tell it from another. So spans that lack a part, and counts without it,
//! which lack all, join the only node that they can belong to.

use std::collections::BTreeMap;

use super::answers::{MapNode, NodeType};
use super::parts::is_unknown;

/// The places of the parts, which are compared in this order.
const SYSTEM: usize = 0;
const HOST: usize = 2;
const PARTS: usize = 4;

/// An end of an edge as a row names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place<'a> {
    node_type: NodeType,
    name: &'a [u8],
    /// The messaging system or the namespace of Kubernetes, the environment, the host and the port.
    parts: [&'a [u8]; PARTS],
}

impl<'a> Place<'a> {
    pub(super) fn new(
        node_type: NodeType,
        name: &'a [u8],
        [system, host, port]: [&'a [u8]; 3],
        environment: &'a [u8],
    ) -> Self {
        let system: &[u8] = match system {
            b"aws.sqs" | b"AmazonSQS" => b"aws_sqs",
            b"aws_sns" | b"AmazonSNS" => b"aws.sns",
            b"Kafka" => b"kafka",
            b"RabbitMQ" | b"amqp" => b"rabbitmq",
            other => other,
        };
        let parts =
            [system, environment, host, port].map(|part| if is_unknown(part) { &[] } else { part });
        Self {
            node_type,
            name,
            parts,
        }
    }

    /// The destination that senders name for a queue of RabbitMQ, whose consumers name `exchange:key:queue`.
    pub(super) fn exchange(self) -> Option<Self> {
        let colon = self.name.iter().rposition(|byte| *byte == b':')?;
        (self.parts[SYSTEM] == b"rabbitmq").then_some(Self {
            name: &self.name[..colon],
            ..self
        })
    }

    pub(super) fn name(self) -> &'a [u8] {
        self.name
    }

    fn host(&mut self) -> &mut &'a [u8] {
        match self.node_type {
            NodeType::External => &mut self.name,
            _ => &mut self.parts[HOST],
        }
    }

    fn node(self) -> MapNode {
        let [system, environment, host, port] = self.parts.map(String::from_utf8_lossy);
        let marked = [("@", system), ("@", host), (":", port)];
        let shown = marked.iter().filter(|(_, part)| !part.is_empty());
        MapNode {
            address: shown.flat_map(|(mark, part)| [*mark, part]).collect(),
            environment: (!environment.is_empty()).then(|| environment.into_owned()),
            ..MapNode::new(self.node_type, self.name)
        }
    }
}

/// Whether edges lead into a place, and out of it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Ways {
    pub(super) lead_in: bool,
    pub(super) lead_out: bool,
}

impl Ways {
    fn add(&mut self, other: Self) {
        self.lead_in |= other.lead_in;
        self.lead_out |= other.lead_out;
    }

    fn lead_through(self) -> bool {
        self.lead_in && self.lead_out
    }
}

/// The node of each place. Hosts that differ only in letter case or in a last dot are the same.
pub(super) fn nodes_of<'a>(places: &BTreeMap<Place<'a>, Ways>) -> BTreeMap<Place<'a>, MapNode> {
    let (mut spellings, mut distinct) = (BTreeMap::new(), BTreeMap::<_, Ways>::new());
    // Lower case sorts last, and is preferred.
    let respelled = Vec::from_iter(places.iter().rev().map(|(place, ways)| {
        let mut same = *place;
        let host = *same.host();
        let host = host.strip_suffix(b".").unwrap_or(host);
        *same.host() = *spellings.entry(host.to_ascii_lowercase()).or_insert(host);
        distinct.entry(same).or_default().add(*ways);
        (*place, same)
    }));
    let nodes = told_apart(&distinct);
    respelled
        .into_iter()
        .map(|(place, same)| (place, nodes[&same].clone()))
        .collect()
}

fn told_apart<'a>(places: &BTreeMap<Place<'a>, Ways>) -> BTreeMap<Place<'a>, MapNode> {
    let bare = |place: &Place<'a>| Place {
        parts: [&[]; PARTS],
        ..*place
    };
    let mut shown = Vec::from_iter(
        places
            .iter()
            .map(|(place, ways)| (bare(place), *place, *ways)),
    );
    for part in 0..PARTS {
        shown.sort_by_key(|(node, ..)| *node);
        for same in shown.chunk_by_mut(|one, other| one.0 == other.0) {
            let mut values: BTreeMap<&[u8], Ways> = BTreeMap::new();
            for (_, place, ways) in &*same {
                values.entry(place.parts[part]).or_default().add(*ways);
            }
            if values.keys().filter(|value| !value.is_empty()).count() < 2 {
                continue;
            }
            if part != SYSTEM {
                keep_receivers_with_senders(&mut values);
            }
            for (node, place, _) in same
                .iter_mut()
                .filter(|it| values.contains_key(it.1.parts[part]))
            {
                node.parts[part] = place.parts[part];
            }
        }
    }
    shown
        .into_iter()
        .map(|(node, place, _)| (place, node.node()))
        .collect()
}

/// Removes the values that must not get nodes of their own. A consumer at an address to which nothing is sent has reached its
/// broker under another name than the producers, as in a cluster of Kafka.
fn keep_receivers_with_senders(values: &mut BTreeMap<&[u8], Ways>) {
    let mut loose = Ways::default();
    values
        .values()
        .filter(|ways| !ways.lead_through())
        .for_each(|ways| loose.add(*ways));
    if loose.lead_out {
        values.retain(|_, ways| ways.lead_through());
        if !loose.lead_in && values.len() == 1 {
            values.clear();
        }
    }
}
