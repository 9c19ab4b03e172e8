//! Starts the actors of this crate, and offers their functions to the node.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorRef, SpawnErr};
use spandrel_link::{Link, PeerHandler, PeerService};
use spandrel_model::ids::Bucket;
use spandrel_raft::Settings;
use spandrel_runtime::{AssemblerMessage, Shared, StoredTraces, Unexamined};
use tokio::sync::oneshot;

use crate::anti_entropy::{
    Comparer, ComparerArguments, ComparerMessage, InventoryCache, InventoryServer, count_doubtful,
    start_comparison, start_comparisons,
};
use crate::error::WriteError;
use crate::indexer::{Indexer, IndexerMessage};
use crate::moves::Giver;
use crate::pager::{PageReceiver, Pager, PagerArguments, PagerMessage, Shipper, ShipperArguments};
use crate::re_replication::{Copier, CopierArguments, CopierMessage, CopyServer};

/// Dependencies of the actors.
#[derive(Clone)]
pub struct PageParts {
    pub shared: Arc<Shared>,
    pub link: Arc<dyn Link>,
    pub settings: Settings,
    /// The assemblers, by shard.
    pub assemblers: Arc<[ActorRef<AssemblerMessage>]>,
    /// Maximum time in milliseconds that a kept trace waits for its page.
    pub max_age_ms: u64,
    pub data_dir: PathBuf,
}

/// The running actors. Cheap to clone.
#[derive(Clone)]
pub struct Pages {
    parts: PageParts,
    pager: ActorRef<PagerMessage>,
    indexers: [ActorRef<IndexerMessage>; 2],
    copier: ActorRef<CopierMessage>,
    comparer: ActorRef<ComparerMessage>,
    inventories: Arc<InventoryCache>,
    giver: Arc<Giver>,
}

/// Why [`Pages::flush`] failed.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    #[error("the node is stopping")]
    Stopping,
    #[error(transparent)]
    Failed(#[from] Arc<WriteError>),
}

impl Pages {
    /// Starts the actors.
    ///
    /// Returns a boxed future, like the other functions here. Otherwise every crate that awaits it would compile these
    /// actors again.
    pub fn start(
        parts: PageParts,
        supervisor: ActorCell,
    ) -> BoxFuture<'static, Result<Self, SpawnErr>> {
        async move {
            let (shared, cell) = (&parts.shared, || supervisor.clone());
            let arguments = ShipperArguments {
                shared: Arc::clone(shared),
                link: Arc::clone(&parts.link),
            };
            let (shipper, _) = Actor::spawn_linked(None, Shipper, arguments, cell()).await?;
            let arguments = PagerArguments {
                shared: Arc::clone(shared),
                shards: parts.assemblers.to_vec(),
                max_age_ms: parts.max_age_ms,
                shipper,
                cluster: parts.settings.watch(),
            };
            let (pager, _) = Actor::spawn_linked(None, Pager, arguments, cell()).await?;
            let start = |indexer| Actor::spawn_linked(None, indexer, Arc::clone(shared), cell());
            let (summaries, _) = start(Indexer::Summaries).await?;
            let (values, _) = start(Indexer::Values(parts.settings.clone())).await?;
            let inventories = Arc::new(InventoryCache::default());
            let arguments = CopierArguments {
                shared: Arc::clone(shared),
                settings: parts.settings.clone(),
                link: Arc::clone(&parts.link),
                inventories: Arc::clone(&inventories),
            };
            let giver = Arc::new(Giver::new(arguments.clone()));
            let arguments = (arguments, Arc::clone(&giver));
            let (copier, _) = Actor::spawn_linked(None, Copier, arguments, cell()).await?;
            let arguments = ComparerArguments {
                shared: Arc::clone(shared),
                settings: parts.settings.clone(),
                link: Arc::clone(&parts.link),
                shards: Arc::clone(&parts.assemblers),
                inventories: Arc::clone(&inventories),
                checked_path: parts.data_dir.join("compared"),
            };
            let (comparer, _) = Actor::spawn_linked(None, Comparer, arguments, cell()).await?;
            Ok(Self {
                parts,
                pager,
                indexers: [summaries, values],
                copier,
                comparer,
                inventories,
                giver,
            })
        }
        .boxed()
    }

    /// The handlers for requests from other nodes about pages and stored data.
    pub fn peer_handlers(&self) -> [(PeerService, Arc<dyn PeerHandler>); 3] {
        let shared = || Arc::clone(&self.parts.shared);
        let assemblers = || Arc::clone(&self.parts.assemblers);
        let cluster = self.parts.settings.watch();
        let copies = CopyServer::new(shared(), assemblers(), self.pager.clone(), cluster);
        let (inventories, comparer) = (Arc::clone(&self.inventories), self.comparer.clone());
        let giver = Arc::clone(&self.giver);
        let inventory = InventoryServer::new(shared(), assemblers(), inventories, comparer, giver);
        let pages = PageReceiver::new(shared(), assemblers());
        [
            (PeerService::Copies, Arc::new(copies)),
            (PeerService::Inventory, Arc::new(inventory)),
            (PeerService::Pages, Arc::new(pages)),
        ]
    }

    /// Begins to merge the summaries in the blocks of older versions. To be called once the catalogue is open.
    pub fn migrate(&self, cluster: Arc<dyn StoredTraces>) {
        let shared = &self.parts.shared;
        shared.storage.unexamined.set(Unexamined::ALL);
        shared.spawn_job("pages", crate::pager::migrate(Arc::clone(shared), cluster));
    }

    /// Writes all kept traces to blocks and adds them to the indexes.
    pub fn flush(&self) -> BoxFuture<'static, Result<(), FlushError>> {
        let (pager, indexers) = (self.pager.clone(), self.indexers.clone());
        async move {
            let (reply, answer) = oneshot::channel();
            let asked = pager.cast(PagerMessage::Flush(reply));
            asked.map_err(|_| FlushError::Stopping)?;
            // The traces that were written are indexed, although others have failed.
            let written = answer.await.map_err(|_| FlushError::Stopping)?;
            for indexer in indexers {
                let (reply, answer) = oneshot::channel();
                let asked = indexer.cast(IndexerMessage::Flush(reply));
                asked.map_err(|_| FlushError::Stopping)?;
                answer
                    .await
                    .map_err(|_| FlushError::Stopping)?
                    .map_err(Arc::new)?;
            }
            Ok(written?)
        }
        .boxed()
    }

    /// The number of this node's pieces of older data for which another holder cannot vouch.
    pub fn doubtful_copies(&self) -> BoxFuture<'static, usize> {
        let parts = self.parts.clone();
        async move { count_doubtful(&*parts.link, &parts.settings.state(), parts.shared.node).await }.boxed()
    }

    /// Gives up the lost blocks of this node whose data no other node has.
    ///
    /// # Errors
    /// If the node is stopping, has no majority, or cannot remove their remains.
    pub async fn accept_loss(&self, buckets: Vec<Bucket>) -> Result<(), String> {
        let (reply, accepted) = oneshot::channel();
        let _ = self.copier.cast(CopierMessage::AcceptLoss(buckets, reply));
        let accepted = accepted.await.map_err(|_| "the node is stopping")?;
        accepted.map_err(|error| error.to_string())
    }

    /// Searches for stored data that this node should hold, and starts a comparison on all nodes. Returns when the
    /// comparisons have started.
    ///
    /// # Errors
    /// If the node is stopping.
    pub fn repair(&self) -> BoxFuture<'static, Result<(), &'static str>> {
        let this = self.clone();
        async move {
            let asked = this.copier.cast(CopierMessage::Retry);
            asked.map_err(|_| "the node is stopping")?;
            start_comparison(&this.comparer).await?;
            let (state, me) = (this.parts.settings.state(), this.parts.shared.node);
            let others = state.nodes.keys().copied().filter(|node| *node != me);
            start_comparisons(this.parts.link.as_ref(), others).await;
            Ok(())
        }
        .boxed()
    }
}
