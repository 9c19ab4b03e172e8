//! Starts the actors of a node.

use std::sync::Arc;

use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use spandrel_link::PeerService;
use spandrel_pages::{PageParts, Pages};
use spandrel_runtime::{Env, Shared, disk_hang};
use spandrel_shards::{Recovered, ShardParts, Shards};

use super::Node;
use super::recovery::Recovery;
use crate::clock::ClockWatch;
use crate::cold::{ColdNode, ColdServer};
use crate::controller::{Controller, ControllerArguments};
use crate::counts::{Beginning, CountsNode};
use crate::erasure::Eraser;
use crate::housekeeping::sweeper::Sweeper;
use crate::housekeeping::{Housekeeper, HousekeeperArguments};
use crate::linker;
use crate::membership::{Changes, Member};
use crate::options::NodeOptions;
use crate::tenants::{Callers, Peers, Shares, StorageLimits, TenantsServer, Thinner};

/// Supervises the actors of a node. A failed actor stops the process, and the next start rebuilds it from durable data.
struct Supervisor {
    env: Env,
}

pub(crate) struct Stop;

impl ractor::Message for Stop {}

impl Actor for Supervisor {
    type Msg = Stop;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Stop>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<Stop>,
        _: Stop,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        myself.stop_children(None);
        myself.stop(None);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Stop>,
        event: SupervisionEvent,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(actor, error) = event {
            (self.env.halt)(&format!("actor {} failed: {error}", actor.get_id()));
        }
        Ok(())
    }
}

/// Starts the controller before the data is loaded: the replay takes seconds, in which the cluster may need a Raft
/// leader. All other actors get the same supervisor.
pub(crate) async fn start_controller(
    member: &Member,
    env: &Env,
) -> Result<ActorRef<Stop>, ractor::SpawnErr> {
    let supervisor = Supervisor { env: env.clone() };
    let (supervisor, _) = Actor::spawn(None, supervisor, ()).await?;
    let cell = supervisor.get_cell();
    Actor::spawn_linked(None, Controller, ControllerArguments::of(member, env), cell).await?;
    Ok(supervisor)
}

/// The data of a node after the replay.
pub(crate) struct Replayed {
    pub(crate) shared: Arc<Shared>,
    pub(crate) shards: Vec<Recovered>,
    pub(crate) recovery: Recovery,
}

pub(crate) async fn start_actors(
    replayed: Replayed,
    member: Member,
    supervisor: ActorRef<Stop>,
    options: Arc<NodeOptions>,
    beginning: Beginning,
    clock: Arc<ClockWatch>,
) -> Result<Node, ractor::SpawnErr> {
    let (shared, recovered, recovery) = (replayed.shared, replayed.shards, replayed.recovery);
    let cell = || supervisor.get_cell();
    if recovery.lost_frames > 0 || recovery.lost_slices > 0 {
        let noting = Arc::clone(&shared);
        shared
            .env
            .block(move || noting.storage.lose_records(noting.env.now()))
            .await;
        shared.storage.checkpoints.lose_records();
    }
    let counts = CountsNode::start(Arc::clone(&shared), member.clone(), beginning).await;
    let parts = ShardParts {
        shared: Arc::clone(&shared),
        link: Arc::clone(&member.link),
        settings: member.settings.clone(),
    };
    let shards = Shards::start(parts, recovered, cell()).await?;
    member
        .router
        .set(PeerService::Shards, shards.peer_handler());
    let parts = PageParts {
        shared: Arc::clone(&shared),
        link: Arc::clone(&member.link),
        settings: member.settings.clone(),
        assemblers: Arc::clone(shards.assemblers()),
        max_age_ms: options.recovery_window_seconds * 1_000 / 2,
        data_dir: options.data_dir.clone(),
    };
    let pages = Pages::start(parts, cell()).await?;
    for (service, handler) in pages.peer_handlers() {
        member.router.set(service, handler);
    }
    shards.start_keeper(cell()).await?;
    let callers = Arc::<Callers>::default();
    let peers = Peers {
        member: member.clone(),
    };
    let storage = StorageLimits {
        shared: Arc::clone(&shared),
        peers: peers.clone(),
        changes: Changes::new(&shared.env, &member),
        last: Mutex::default(),
    };
    let thinner = Thinner::new(Arc::clone(&shared), Arc::clone(&options), peers.clone());
    let thinner = Arc::new(thinner);
    let shares = Arc::new(Shares::new(Arc::clone(&shared), peers));
    let tenants_server = TenantsServer {
        shared: Arc::clone(&shared),
        callers: Arc::clone(&callers),
        shares: Arc::clone(&shares),
        thinner: Arc::clone(&thinner),
        clock: Arc::clone(&clock.clock),
    };
    member.serve(&shared, tenants_server);
    let arguments = HousekeeperArguments {
        shared: Arc::clone(&shared),
        shards: shards.assemblers().to_vec(),
        cluster: member.settings.watch(),
        options: Arc::clone(&options),
        shares,
        storage: Arc::new(storage),
        thinner,
    };
    Actor::spawn_linked(None, Housekeeper, arguments, cell()).await?;
    let blocks = (pages.clone(), Arc::clone(shards.assemblers()));
    let cold = ColdNode::start(
        Arc::clone(&shared),
        member.clone(),
        blocks,
        Arc::clone(&options),
    )
    .await;
    member.serve(&shared, ColdServer(Arc::downgrade(&cold)));
    let changes = Changes::new(&shared.env, &member);
    shared.spawn_job("link secret", changes.clone().settle_link_secret());
    let eraser = Eraser {
        shared: Arc::clone(&shared),
        changes: changes.clone(),
        pages: pages.clone(),
        cold: Arc::clone(&cold),
        counts: Arc::clone(&counts),
    };
    shared.spawn_job("erasure", eraser.run());
    let sweeper = Sweeper::new(
        Arc::clone(&shared),
        member.settings.clone(),
        Arc::clone(&cold),
        &options.data_dir,
    );
    Actor::spawn_linked(None, sweeper, (), cell()).await?;
    shared.spawn_job("clock", Arc::clone(&clock).keep_watching());
    shards.start_clock();
    disk_hang::start_watching(&shared, &member.link);
    let node = Node {
        dry_runs: crate::dry_run::start(&shared, &member),
        callers,
        clock,
        cold,
        counts,
        shared,
        member,
        supervisor,
        pages,
        shards,
        options,
        recovery,
    };
    node.shards.connect(Arc::new(node.coordinator()));
    node.pages.migrate(Arc::new(node.coordinator()));
    let query_server = Arc::new(node.query_server());
    node.member.router.set(PeerService::Query, query_server);
    let (shared, supervisor) = (Arc::clone(&node.shared), node.supervisor.get_cell());
    linker::start(shared, node.coordinator(), &node.member, supervisor).await?;
    Ok(node)
}
