//! The shipper: one actor per node that sends the pages of its pager to the followers, one shipment at a time to each.
//! A follower builds the pages itself that it does not get or refuses. It gets none of a version that it cannot read.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_link::{Link, LinkClass, PeerService};
use spandrel_model::ids::NodeId;
use spandrel_runtime::wire::{PagesAnswer, PagesRequest};
use spandrel_runtime::{Shared, Site};

use super::shipment::Shipment;
use crate::error::TransferError;
use crate::limits::{MAX_QUEUED_SHIPMENTS, PAGES_PIECE_BYTES, SHIPMENT_CALL_MS};
use crate::meters;

pub(crate) enum ShipperMessage {
    Ship(Vec<Shipment>),
    /// The shipment to this node has ended. The flag is false if it failed: then further ones would fail too.
    Finished(NodeId, bool),
}

impl ractor::Message for ShipperMessage {}

pub(crate) struct Shipper;

pub(crate) struct ShipperArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) link: Arc<dyn Link>,
}

/// Invariant: `queues` contains a node exactly while a shipment to it is being sent.
pub(crate) struct ShipperState {
    arguments: ShipperArguments,
    queues: BTreeMap<NodeId, VecDeque<Shipment>>,
    shipments: u64,
}

impl Actor for Shipper {
    type Msg = ShipperMessage;
    type State = ShipperState;
    type Arguments = ShipperArguments;

    async fn pre_start(
        &self,
        _: ActorRef<ShipperMessage>,
        arguments: ShipperArguments,
    ) -> Result<ShipperState, ActorProcessingErr> {
        Ok(ShipperState {
            arguments,
            queues: BTreeMap::new(),
            shipments: 0,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ShipperMessage>,
        message: ShipperMessage,
        state: &mut ShipperState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ShipperMessage::Ship(shipments) => {
                for shipment in shipments {
                    for node in shipment.to.iter() {
                        state.ship(&myself, *node, shipment.clone());
                    }
                }
            }
            ShipperMessage::Finished(node, succeeded) => {
                if !succeeded {
                    state.clear_queue(node);
                }
                state.send_next(&myself, node);
            }
        }
        Ok(())
    }
}

impl ShipperState {
    fn ship(&mut self, myself: &ActorRef<ShipperMessage>, node: NodeId, shipment: Shipment) {
        let is_skipped = self
            .arguments
            .shared
            .env
            .buggify
            .triggers(Site::PagesNotShipped);
        match self.queues.get_mut(&node) {
            _ if is_skipped => meters::pages_shipped("skipped"),
            None => {
                self.queues.insert(node, VecDeque::new());
                self.send(myself, node, shipment);
            }
            Some(queue) if queue.len() < MAX_QUEUED_SHIPMENTS => queue.push_back(shipment),
            Some(_) => meters::pages_shipped("skipped"),
        }
    }

    /// Discards the queue of a node that accepts nothing now: its bytes hold credit.
    fn clear_queue(&mut self, node: NodeId) {
        let waiting = self.queues.get_mut(&node);
        let waiting = waiting.map(std::mem::take).unwrap_or_default();
        waiting
            .iter()
            .for_each(|_| meters::pages_shipped("skipped"));
    }

    fn send_next(&mut self, myself: &ActorRef<ShipperMessage>, node: NodeId) {
        match self.queues.get_mut(&node).and_then(VecDeque::pop_front) {
            Some(shipment) => self.send(myself, node, shipment),
            None => {
                self.queues.remove(&node);
            }
        }
    }

    fn send(&mut self, myself: &ActorRef<ShipperMessage>, node: NodeId, shipment: Shipment) {
        self.shipments += 1;
        let (number, link) = (self.shipments, Arc::clone(&self.arguments.link));
        let myself = myself.clone();
        self.arguments.shared.spawn_job("shipper", async move {
            let sent = send(&*link, node, number, &shipment).await;
            let succeeded = sent.is_ok();
            let outcome = match sent {
                Ok(0) => "taken",
                Ok(pages) => {
                    tracing::debug!(
                        node = node.0,
                        pages,
                        "follower refused pages and builds them itself"
                    );
                    "refused"
                }
                Err(reason) => {
                    tracing::debug!(node = node.0, %reason, "shipping pages failed");
                    "failed"
                }
            };
            meters::pages_shipped(outcome);
            drop(shipment);
            let _ = myself.cast(ShipperMessage::Finished(node, succeeded));
        });
    }
}

/// Sends a shipment piece by piece. Returns the number of pages that the follower refused.
async fn send(
    link: &dyn Link,
    node: NodeId,
    number: u64,
    shipment: &Shipment,
) -> Result<u32, TransferError> {
    let bytes = &shipment.bytes;
    let mut offset = 0;
    loop {
        let end = (offset + PAGES_PIECE_BYTES).min(bytes.len());
        let request = PagesRequest {
            shipment: number,
            total: bytes.len() as u64,
            offset: offset as u64,
            piece: bytes.slice(offset..end),
        };
        let request = request.encode_to_vec().into();
        let deadline = Duration::from_millis(SHIPMENT_CALL_MS);
        let (service, class) = (PeerService::Pages, LinkClass::Bulk);
        let answer = link.call(node, service, class, request, deadline).await?;
        let answer = PagesAnswer::decode(answer)?;
        if !answer.refused.is_empty() {
            return Err(TransferError::Refused(answer.refused));
        }
        if end == bytes.len() {
            return Ok(answer.refused_pages);
        }
        offset = end;
    }
}
