//! A node as a member of its cluster: its links, its part of the Raft group, its registration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use spandrel_cluster::outdated::LastWrites;
use spandrel_link::{Link, LinkClass, LinkIdentity, PeerService};
use spandrel_model::ids::{NodeId, Term};
use spandrel_model::policy::PolicySet;
use spandrel_model::tenancy::LinkSecret;
use spandrel_model::text_file::check_yaml;
use spandrel_raft::state::{NodeRegistration, ShardRecord};
use spandrel_raft::{Command, DirectoryIdentity, RaftOptions, Settings, Start, Survey, survey};
use spandrel_runtime::{Env, Shared, StartPhase};

use super::change::Changes;
use super::handler::MembershipHandler;
use super::join::{ask_to_join, check_membership, check_return};
use super::keyring::{self, Keyring};
use super::locate::peer_addresses;
use super::message::{Answer, Join, Location, Request};
use super::raft_link::{RaftHandler, RaftLink};
use super::register::{Registration, register};
use super::{NodeStart, PeerRouter};
use crate::directory::identity::StartIds;
use crate::options::{NodeOptions, StartError, settings_dir, start_error};

/// The node that founds a cluster; it assigns the ids of all others.
const FIRST_NODE: NodeId = NodeId(1);

/// A node's membership in its cluster, until [`Member::close`].
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) settings: Settings,
    pub(crate) link: Arc<dyn Link>,
    /// Routes calls of other nodes to the handlers that are set here.
    pub(crate) router: Arc<PeerRouter>,
    /// Number of this registration; messages to other nodes carry it.
    pub(crate) incarnation: u64,
    pub(crate) registration: Registration,
    /// The other nodes as this one knew them when it opened its settings.
    pub(crate) peers: BTreeMap<NodeId, String>,
    /// The node is stopping: it does not register again when it is marked down.
    pub(crate) stopping: Arc<AtomicBool>,
    /// The shards that the directory was writing before this start.
    pub(super) last_writes: Arc<LastWrites>,
    /// The node's storage, once it is open.
    pub(super) shared: Arc<OnceLock<Weak<Shared>>>,
}

/// The identity of a node before anything is open.
struct NodeOrigin {
    cluster_id: u64,
    node: NodeId,
    start: Start,
    last_writes: LastWrites,
    /// `None` for a node that founds a cluster.
    link_secret: Option<LinkSecret>,
    peers: BTreeMap<NodeId, String>,
}

impl Member {
    /// Founds, joins or rejoins a cluster. Returns once the node has registered.
    pub(crate) async fn open(
        options: &NodeOptions,
        env: &Env,
        start_ids: &Arc<StartIds>,
    ) -> Result<Self, StartError> {
        let origin = determine_origin(options, env, start_ids).await?;
        let router = Arc::new(PeerRouter::default());
        let link_identity = LinkIdentity {
            cluster_id: origin.cluster_id,
            node: Some(origin.node),
            boot: start_ids.boot(),
        };
        let keys = Keyring::new(options, &env.clock, origin.link_secret.clone());
        let link = env
            .links
            .start(
                link_identity,
                Arc::clone(&keys) as _,
                Arc::clone(&router) as _,
            )
            .await
            .map_err(|error| start_error("open the links to other nodes")(&error))?;
        let opened = Self::open_settings(options, env, start_ids, &origin, &link, &keys, &router);
        match opened.await {
            Ok(member) => Ok(member),
            Err(error) => {
                link.close().await;
                router.close();
                Err(error)
            }
        }
    }

    async fn open_settings(
        options: &NodeOptions,
        env: &Env,
        start_ids: &Arc<StartIds>,
        origin: &NodeOrigin,
        link: &Arc<dyn Link>,
        keys: &Keyring,
        router: &Arc<PeerRouter>,
    ) -> Result<Self, StartError> {
        let raft = RaftOptions {
            disk: Arc::clone(&env.disk),
            dir: settings_dir(&options.data_dir),
            node: origin.node,
            start: origin.start.clone(),
        };
        let settings = Settings::open(raft, Arc::new(RaftLink(Arc::clone(link))))
            .await
            .map_err(|error| start_error("open the settings")(&error))?;
        keys.follow(settings.watch());
        let disk = Arc::clone(&env.disk);
        crate::directory::follow(&settings, disk, &options.data_dir);
        router.set(
            PeerService::Raft,
            Arc::new(RaftHandler::new(settings.clone())),
        );
        let peers = peer_addresses(&settings.state(), origin.node);
        // The response of a member is newer than the state that this node stored before it stopped.
        let mut reachable = peers.clone();
        reachable.extend(origin.peers.clone());
        link.set_peers(reachable.clone());
        let mut member = Self {
            settings,
            link: Arc::clone(link),
            router: Arc::clone(router),
            incarnation: 0,
            registration: Registration {
                node: NodeRegistration {
                    node: origin.node,
                    addresses: options.addresses.clone(),
                    zone: options.zone.clone(),
                    disk_id: start_ids.disk_id(),
                    boot: start_ids.boot(),
                },
                start_ids: Arc::clone(start_ids),
            },
            peers,
            stopping: Arc::default(),
            last_writes: Arc::new(origin.last_writes.clone()),
            shared: Arc::default(),
        };
        // The router holds the handler. With a reference back, a start that is abandoned would keep its log open.
        let answering = Self {
            router: Arc::default(),
            ..member.clone()
        };
        let handler = MembershipHandler::new(env.clone(), answering);
        let founds = matches!(origin.start, Start::Found(_));
        let registered = async {
            router.set(PeerService::Membership, Arc::new(handler));
            let locating = member.clone().locate(options.start.addresses(), reachable);
            tokio::select! {
                biased;
                registered = member.register(founds, env) => registered,
                refusal = locating => Err(refusal),
            }
        };
        match registered.await {
            Ok(()) => Ok(member),
            Err(error) => {
                member.settings.shutdown().await;
                Err(error)
            }
        }
    }

    async fn register(&mut self, founds: bool, env: &Env) -> Result<(), StartError> {
        // A crash may have interrupted the founding between any two steps.
        let alone = self.settings.members().voters.iter().eq([&self.node()]);
        if founds && alone && self.settings.state().nodes.is_empty() {
            let founder = &self.registration.node;
            let admit = Command::AdmitNode {
                disk_id: founder.disk_id,
                addresses: founder.addresses.clone(),
                zone: founder.zone.clone(),
            };
            self.propose(admit).await?;
        }
        self.incarnation = register(&self.settings, &self.registration, env).await?;
        if founds && alone && self.settings.state().shard_map.is_empty() {
            let changes = Changes::new(env, self);
            let founded = changes.found_link_secret().await;
            founded.map_err(|error| start_error("found the cluster")(&error))?;
            let node = self.node();
            let record = ShardRecord {
                term: Term(1),
                primary: node,
                isr: vec![node],
                joining: Vec::new(),
                moving_to: None,
            };
            let records = vec![record; usize::from(self.settings.state().shards)];
            self.propose(Command::StartShards { records }).await?;
        }
        Ok(())
    }

    async fn propose(&self, command: Command) -> Result<(), StartError> {
        let proposed = self.settings.propose(command).await;
        proposed
            .map(drop)
            .map_err(|error| start_error("found the cluster")(&error))
    }

    /// The answer of another member; `None` if it gives none in time.
    pub(super) async fn ask(
        &self,
        node: NodeId,
        request: &Request,
        deadline_ms: u64,
    ) -> Option<Answer> {
        let deadline = Duration::from_millis(deadline_ms);
        let (service, class) = (PeerService::Membership, LinkClass::Control);
        let called = self
            .link
            .call(node, service, class, request.encode(), deadline);
        let answer = tokio::time::timeout(deadline, called).await.ok()?.ok()?;
        Answer::decode(answer).ok()
    }

    pub(crate) fn node(&self) -> NodeId {
        self.registration.node.node
    }

    pub(super) fn location(&self) -> Location {
        Location {
            node: self.node(),
            address: self.registration.node.addresses.link.clone(),
        }
    }

    /// Closes the settings and the links. The other nodes detect the silence.
    pub(crate) async fn close(&self) {
        self.settings.shutdown().await;
        self.link.close().await;
        self.router.close();
    }
}

/// Determines the node's identity: a used directory keeps the one it has, a new one founds or joins a cluster.
async fn determine_origin(
    options: &NodeOptions,
    env: &Env,
    start_ids: &Arc<StartIds>,
) -> Result<NodeOrigin, StartError> {
    let (disk, dir) = (Arc::clone(&env.disk), settings_dir(&options.data_dir));
    let known = env
        .block(move || DirectoryIdentity::read(disk.as_ref(), &dir))
        .await
        .map_err(|error| start_error("open the settings")(&error))?;
    let join = |cluster_id, expected_shards| Join {
        disk_id: start_ids.disk_id(),
        addresses: options.addresses.clone(),
        zone: options.zone.clone(),
        expected_shards,
        cluster_id,
    };
    let (last_writes, link_secret) = match known {
        Some(_) => check_directory(options, env, start_ids).await?,
        None => (LastWrites::default(), None),
    };
    let keep = |secret: &LinkSecret| {
        let written = keyring::write(env.disk.as_ref(), &options.data_dir, secret);
        written.map_err(|error| start_error("store the link secret")(&error))
    };
    match (known, &options.start) {
        (Some(known), NodeStart::Found | NodeStart::FromCold { .. }) => Ok(NodeOrigin {
            last_writes,
            link_secret,
            cluster_id: known.cluster_id,
            node: known.node,
            start: Start::Found(options.seed.clone()),
            peers: BTreeMap::new(),
        }),
        (Some(known), NodeStart::Join { addresses, .. }) => {
            let join = join(Some(known.cluster_id), None);
            let link = joining_link(options, env, start_ids.boot(), link_secret.clone()).await?;
            let fits = check_membership(link.as_ref(), addresses, &join).await;
            link.close().await;
            let (members, given) = fits?
                .map(|joined| (joined.members, joined.link_secret))
                .unzip();
            let link_secret = keyring::latest(link_secret, given);
            link_secret.as_ref().map_or(Ok(()), keep)?;
            Ok(NodeOrigin {
                last_writes,
                link_secret,
                cluster_id: known.cluster_id,
                node: known.node,
                start: Start::Join {
                    cluster_id: known.cluster_id,
                },
                peers: members.into_iter().flatten().collect(),
            })
        }
        (None, NodeStart::Found | NodeStart::FromCold { .. }) => {
            // The policy of a store was in force, so the stricter rules for new policies do not apply.
            if options.start == NodeStart::Found {
                check_yaml(&options.seed.policy_yaml)
                    .map_err(|error| start_error("take the policy")(&error))?;
                PolicySet::parse_new(&options.seed.policy_yaml, 1)
                    .map_err(|error| start_error("take the policy")(&error))?;
            }
            Ok(NodeOrigin {
                last_writes,
                link_secret,
                cluster_id: options.seed.cluster_id,
                node: FIRST_NODE,
                start: Start::Found(options.seed.clone()),
                peers: BTreeMap::new(),
            })
        }
        (
            None,
            NodeStart::Join {
                addresses,
                expected_shards,
                ..
            },
        ) => {
            let join = join(None, *expected_shards);
            let link = joining_link(options, env, start_ids.boot(), None).await?;
            // Nodes with a secret start unattended, perhaps long before the first member.
            let gives_up = options.join_secret.is_none();
            (env.start_phase)(StartPhase::AskingToJoin);
            let joined = ask_to_join(link.as_ref(), addresses, &join, gives_up).await;
            (env.start_phase)(StartPhase::Opening);
            link.close().await;
            let joined = joined?;
            keep(&joined.link_secret)?;
            tracing::info!(
                node = joined.node.0,
                cluster = format!("{:016x}", joined.cluster_id),
                shards = joined.shards,
                "joined the cluster"
            );
            Ok(NodeOrigin {
                last_writes,
                link_secret: Some(joined.link_secret),
                cluster_id: joined.cluster_id,
                node: joined.node,
                start: Start::Join {
                    cluster_id: joined.cluster_id,
                },
                peers: joined.members.into_iter().collect(),
            })
        }
    }
}

/// Asks the other nodes whether a used directory may start, and returns what it was writing and its link secret.
async fn check_directory(
    options: &NodeOptions,
    env: &Env,
    start_ids: &Arc<StartIds>,
) -> Result<(LastWrites, Option<LinkSecret>), StartError> {
    let (disk, dir) = (Arc::clone(&env.disk), settings_dir(&options.data_dir));
    // An unreadable log is reported when the settings are opened.
    let survey = env.block(move || survey(disk.as_ref(), &dir)).await.ok();
    let state = survey.as_ref().map(|survey| &survey.state);
    let secret = keyring::read(env.disk.as_ref(), &options.data_dir, state);
    let Some(survey) = survey else {
        return Ok((LastWrites::default(), secret));
    };
    let others = other_addresses(options, &survey);
    if !others.is_empty() {
        let link = joining_link(options, env, start_ids.boot(), secret.clone()).await?;
        let checked = check_return(link.as_ref(), others, &survey).await;
        link.close().await;
        checked?;
    }
    Ok((LastWrites::of(&survey.state, survey.node), secret))
}

/// The addresses at which the other nodes of a used directory may be.
pub(super) fn other_addresses<'a>(
    options: &'a NodeOptions,
    survey: &'a Survey,
) -> BTreeSet<&'a String> {
    // This includes the node's own earlier address, where the original of a clone listens.
    let stored = survey.state.nodes.values().map(|node| &node.addresses.link);
    let stored = stored.filter(|_| survey.state.nodes.len() > 1);
    // The cluster may have moved since the directory was copied.
    let mut others = BTreeSet::from_iter(stored.chain(options.start.addresses()));
    others.retain(|link| !link.is_empty() && **link != options.addresses.link);
    others
}

/// Opens links for a node that has no id yet.
pub(super) async fn joining_link(
    options: &NodeOptions,
    env: &Env,
    boot: u64,
    secret: Option<LinkSecret>,
) -> Result<Arc<dyn Link>, StartError> {
    let identity = LinkIdentity {
        cluster_id: 0,
        node: None,
        boot,
    };
    let keys = Keyring::new(options, &env.clock, secret);
    env.links
        .start(identity, keys, Arc::new(PeerRouter::default()))
        .await
        .map_err(|error| start_error("open the links to other nodes")(&error))
}
