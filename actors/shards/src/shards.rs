//! The shards of a node: an assembler for each, and one writer for all.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorRef, SpawnErr};
use spandrel_link::{Link, PeerHandler};
use spandrel_model::ids::ShardId;
use spandrel_model::ports::Ingest;
use spandrel_raft::Settings;
use spandrel_runtime::{AssemblerMessage, Shared, StoredTraces};
use tokio::sync::oneshot;

use crate::assembler_actor::{Assembler, AssemblerArguments, Connections};
use crate::history::Inheritor;
use crate::ingest::IngestPort;
use crate::limits::{DRAIN_MS, PAUSE_DEADLINE_MS};
use crate::replay::Recovered;
use crate::replication::{Intake, Keeper, KeeperArguments};
use crate::route::Dispatcher;
use crate::ticker::tick;
use crate::writer::{BatchDelay, Writer, WriterArguments, WriterMessage};

/// The parts of the node that the shards use.
#[derive(Clone)]
pub struct ShardParts {
    pub shared: Arc<Shared>,
    pub link: Arc<dyn Link>,
    pub settings: Settings,
}

pub struct Shards {
    parts: ShardParts,
    assemblers: Arc<[ActorRef<AssemblerMessage>]>,
    writer: ActorRef<WriterMessage>,
    batch_delay: Arc<BatchDelay>,
    connections: Arc<Connections>,
}

impl Shards {
    /// Starts the assemblers, with their state after the replay, and the writer.
    ///
    /// Boxed like the other functions here: otherwise every crate that awaits it compiles these actors again.
    pub fn start(
        parts: ShardParts,
        recovered: Vec<Recovered>,
        supervisor: ActorCell,
    ) -> BoxFuture<'static, Result<Self, SpawnErr>> {
        async move {
            let connections = Arc::new(Connections::default());
            let assemblers = start_assemblers(&parts, &connections, recovered, &supervisor).await?;
            let batch_delay = Arc::new(BatchDelay::default());
            let arguments = WriterArguments {
                shared: Arc::clone(&parts.shared),
                assemblers: assemblers.clone(),
                link: Arc::clone(&parts.link),
                batch_delay: Arc::clone(&batch_delay),
                state: parts.settings.state(),
            };
            let (writer, _) = Actor::spawn_linked(None, Writer, arguments, supervisor).await?;
            let _ = connections.writer.set(writer.clone());
            let shards = Self {
                parts,
                assemblers: assemblers.into(),
                writer,
                batch_delay,
                connections,
            };
            shards.notify_connected();
            Ok(shards)
        }
        .boxed()
    }

    fn notify_connected(&self) {
        for assembler in self.assemblers.iter() {
            let _ = assembler.cast(AssemblerMessage::Connected);
        }
    }

    /// The assemblers, by shard number.
    pub fn assemblers(&self) -> &Arc<[ActorRef<AssemblerMessage>]> {
        &self.assemblers
    }

    /// Starts the keeper, which proposes changes of the shard map and passes new maps to the writer, and the inheritor.
    pub fn start_keeper(&self, supervisor: ActorCell) -> BoxFuture<'static, Result<(), SpawnErr>> {
        let arguments = KeeperArguments {
            shared: Arc::clone(&self.parts.shared),
            settings: self.parts.settings.clone(),
            writer: self.writer.clone(),
        };
        let inheritor = Inheritor {
            parts: self.parts.clone(),
            assemblers: Arc::clone(&self.assemblers),
        };
        self.parts.shared.spawn_job("history", inheritor.run());
        async move {
            Actor::spawn_linked(None, Keeper, arguments, supervisor).await?;
            Ok(())
        }
        .boxed()
    }

    /// Starts the clock of the assemblers.
    pub fn start_clock(&self) {
        let ticks = tick(Arc::clone(&self.assemblers));
        self.parts.shared.spawn_job("assemblers", ticks);
    }

    /// Lets the assemblers fetch spans that other nodes hold.
    pub fn connect(&self, cluster: Arc<dyn StoredTraces>) {
        let _ = self.connections.cluster.set(cluster);
        self.notify_connected();
    }

    /// Handles requests of other nodes about shards of this node.
    pub fn peer_handler(&self) -> Arc<dyn PeerHandler> {
        let parts = &self.parts;
        let cluster = parts.settings.watch();
        Arc::new(Intake::new(
            Arc::clone(&parts.shared),
            self.writer.clone(),
            cluster,
            Arc::clone(&self.batch_delay),
        ))
    }

    /// The ingest port. With `require_tenant` it refuses requests without a tenant.
    pub fn ingest(&self, require_tenant: bool) -> Arc<dyn Ingest> {
        let parts = &self.parts;
        Arc::new(IngestPort {
            shared: Arc::clone(&parts.shared),
            dispatcher: Dispatcher {
                shared: Arc::clone(&parts.shared),
                writer: self.writer.clone(),
                link: Arc::clone(&parts.link),
                cluster: parts.settings.watch(),
                batch_delay: Arc::clone(&self.batch_delay),
                forwards: Arc::default(),
            },
            cluster: parts.settings.watch(),
            require_tenant,
        })
    }

    /// Takes no more spans, and briefly waits until those in flight are committed. Otherwise the next primaries would
    /// inherit them: their clients would have to repeat them, and no node would count them.
    pub fn prepare_handover(&self) -> BoxFuture<'static, ()> {
        let _ = self.writer.cast(WriterMessage::RefuseSpans);
        self.drain_within(PAUSE_DEADLINE_MS)
    }

    /// Waits until all accepted spans are durable, for [`DRAIN_MS`] at most.
    pub fn drain(&self) -> BoxFuture<'static, ()> {
        self.drain_within(DRAIN_MS)
    }

    fn drain_within(&self, millis: u64) -> BoxFuture<'static, ()> {
        let writer = self.writer.clone();
        async move {
            let (done, drained) = oneshot::channel();
            if writer.cast(WriterMessage::Drain(done)).is_ok() {
                let _ = tokio::time::timeout(Duration::from_millis(millis), drained).await;
            }
        }
        .boxed()
    }
}

async fn start_assemblers(
    parts: &ShardParts,
    connections: &Arc<Connections>,
    recovered: Vec<Recovered>,
    supervisor: &ActorCell,
) -> Result<Vec<ActorRef<AssemblerMessage>>, SpawnErr> {
    let shared = &parts.shared;
    let alone = parts.settings.state().nodes.len() < 2;
    let mut assemblers = Vec::with_capacity(recovered.len());
    for (number, mut one) in (0u16..).zip(recovered) {
        if !alone {
            one.state.forget_committed();
        }
        let memory = one.state.memory_bytes();
        let credit = shared.pool.try_take(memory);
        let Some(credit) = credit.or_else(|| shared.pool.try_take(0)) else {
            continue;
        };
        let arguments = AssemblerArguments {
            connections: Arc::clone(connections),
            shared: Arc::clone(shared),
            shard: ShardId(number),
            state: one.state,
            effects: one.effects,
            credit,
        };
        let started = Actor::spawn_linked(None, Assembler, arguments, supervisor.clone());
        assemblers.push(started.await?.0);
    }
    Ok(assemblers)
}
