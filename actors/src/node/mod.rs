//! A node: opens its directory, recovers, starts its actors, and provides the ports.

mod admin;
mod credit_account;
mod metric_texts;
mod opening;
mod recovery;
mod starting;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ractor::ActorRef;
use spandrel_link::Link;
use spandrel_model::cold::Cold;
use spandrel_model::ids::Bucket;
use spandrel_model::policy::dry_run::DryRuns;
use spandrel_model::ports::{Admin, Ingest, Query};
use spandrel_model::settings::{ClusterSetting, PolicyFile};
use spandrel_model::tenancy::{Access, Tenants};
use spandrel_pages::Pages;
use spandrel_query::{Coordinator, CoordinatorParts, QueryPort, QueryServer};
use spandrel_raft::{ClusterState, Settings};
use spandrel_runtime::budget::files::FileBudget;
use spandrel_runtime::{ConnectionPlaces, Env, Shared, StartPhase, compile};
use spandrel_shards::{Shards, replay};

use crate::clock::{ClockWatch, GuardedClock};
use crate::cold::{ColdNode, ColdPort, Founding};
use crate::counts::{Beginning, CountsNode};
use crate::directory::identity::{Identity, RandomIds, StartIds};
use crate::dry_run::{self, DryRunPort, DryRunServer};
use crate::membership::{Changes, Contact, Member, await_same_protocol};
use crate::options::{NodeOptions, StartError, start_error};
use crate::tenants::{AccessPort, Callers, Peers, TenantsPort};
use admin::AdminPort;
use opening::{guard_disk, open_storage};
use recovery::report_damage;
use starting::{Replayed, Stop, start_actors, start_controller};

pub use credit_account::CreditAccount;
pub use metric_texts::{DECISION_DELAY, describe_metrics};
pub use recovery::Recovery;

/// A running node.
pub struct Node {
    pub(crate) shared: Arc<Shared>,
    pub(crate) member: Member,
    pub(crate) supervisor: ActorRef<Stop>,
    pub(crate) shards: Shards,
    pub(crate) pages: Pages,
    pub(crate) options: Arc<NodeOptions>,
    pub(crate) callers: Arc<Callers>,
    pub(crate) clock: Arc<ClockWatch>,
    pub(crate) cold: Arc<ColdNode>,
    pub(crate) counts: Arc<CountsNode>,
    pub(crate) dry_runs: DryRunServer,
    /// The result of the recovery.
    pub recovery: Recovery,
}

impl Node {
    /// Starts a node: opens or creates its directory, replays the journal, starts the actors.
    ///
    /// Boxed, like [`Node::stop`]: otherwise every crate that awaits it compiles the whole node again.
    ///
    /// # Errors
    /// When a file cannot be opened. Damage that the replay can skip is only logged.
    pub fn start(options: NodeOptions, env: Env) -> BoxFuture<'static, Result<Self, StartError>> {
        async move {
            let mut options = options;
            let mut env = guard_disk(&options, env).await?;
            crate::directory::check(env.disk.as_ref(), &options.data_dir)?;
            await_same_protocol(&options, &env).await?;
            let clock = Arc::new(GuardedClock::new(env.clock));
            env.clock = Arc::clone(&clock) as _;
            let random_ids = RandomIds {
                disk_id: options.new_disk_id,
                start_id: env.random_number(),
            };
            let (disk, data_dir) = (env.disk.as_ref(), &options.data_dir);
            let identity = Identity::open(disk, data_dir, random_ids)
                .map_err(|error| start_error("open the data directory")(&error))?;
            let start_ids = StartIds::new(Arc::clone(&env.disk), data_dir.clone(), identity);
            let start_ids = Arc::new(start_ids);
            let founding = Founding::prepare(&mut options, &env).await?;
            let options = Arc::new(options);
            let member = Member::open(&options, &env, &start_ids).await?;
            let started = match start_ids.confirm(start_ids.start_id().start_id) {
                Ok(()) => {
                    let founding = founding.as_ref();
                    Self::start_registered(
                        &member,
                        (options, founding),
                        (&env, clock),
                        start_ids.boot(),
                    )
                    .await
                }
                Err(error) => Err(start_error("open the data directory")(&error)),
            };
            if started.is_err() {
                member.close().await;
            }
            match founding {
                Some(founding) => started?.adopt(founding).await,
                None => started,
            }
        }
        .boxed()
    }

    /// Ends the start of a node that was founded from a cold store.
    async fn adopt(self, founding: Founding) -> Result<Self, StartError> {
        let env = self.shared.env.clone();
        (env.start_phase)(StartPhase::Adopting);
        let adopted = match self.cold.finish_founding().await {
            Ok(()) => founding.end(&env).await,
            failed => failed,
        };
        if let Err(error) = adopted {
            self.stop().await;
            return Err(error);
        }
        Ok(self)
    }

    /// Continues the start after the node has registered with its cluster.
    async fn start_registered(
        member: &Member,
        (options, founding): (Arc<NodeOptions>, Option<&Founding>),
        (env, clock): (&Env, Arc<GuardedClock>),
        boot: u64,
    ) -> Result<Self, StartError> {
        if let Some(founding) = founding {
            founding.import(member, env).await?;
        }
        let supervisor = start_controller(member, env)
            .await
            .map_err(|error| start_error("start the actors")(&error))?;
        let clock = ClockWatch::open(clock, env, member, &options).await;
        let replayed = match Self::recover(member, &options, env, boot).await {
            Ok(replayed) => replayed,
            Err(error) => {
                let _ = supervisor.cast(Stop);
                return Err(error);
            }
        };
        let is_from_cold = founding.is_some();
        start_actors(
            replayed,
            member.clone(),
            supervisor,
            options,
            Beginning { boot, is_from_cold },
            clock,
        )
        .await
        .map_err(|error| start_error("start the actors")(&error))
    }

    async fn recover(
        member: &Member,
        options: &Arc<NodeOptions>,
        env: &Env,
        boot: u64,
    ) -> Result<Replayed, StartError> {
        (env.start_phase)(StartPhase::Replaying);
        let state = member.settings.state();
        let compiled = compile(&state, &[]);
        let compiled = compiled.map_err(|error| start_error("compile the settings")(&error))?;
        warn_of_policy(&state);
        let settings = Arc::new(compiled);
        let node = member.node();
        let opened = open_storage(options, env, node, boot, &state, Arc::clone(&settings));
        let (shared, damage) = opened.await?;
        // The replay decides traces, by the tiers of their tenants.
        shared.quotas.limits(&state);
        let shared = Arc::new(shared);
        // Its pass may be done, while other nodes do not know of the erasure yet.
        if !shared.erased(&state).tenants.is_empty() {
            shared.storage.journal.check_commits();
        }
        member.compare_journals(&shared).await?;
        let worker = Arc::clone(&shared);
        let (recovered, cost) = env
            .block(move || replay(&worker, &settings))
            .await
            .map_err(|error| start_error("replay the journal")(&error))?;
        let (lost_frames, lost_slices) = report_damage(damage, cost.skipped);
        let recovery = Recovery {
            created: member.settings.created(),
            frames: cost.frames,
            spans: cost.spans,
            lost_frames,
            lost_slices,
        };
        Ok(Replayed {
            shared,
            shards: recovered,
            recovery,
        })
    }

    /// The port for spans.
    #[must_use]
    pub fn ingest(&self) -> Arc<dyn Ingest> {
        self.shards.ingest(self.options.require_tenant)
    }

    /// The places for the connections of clients. Each call makes new ones, so all listeners must share one result.
    #[must_use]
    pub fn connections(&self) -> ConnectionPlaces {
        let (shared, limit) = (&self.shared, self.shared.env.disk.max_open_files());
        ConnectionPlaces::new(
            FileBudget { limit },
            &shared.pool,
            &shared.reads,
            &shared.bounds,
        )
    }

    /// The port for queries, which cover the whole cluster.
    #[must_use]
    pub fn query(&self) -> Arc<dyn Query> {
        Arc::new(self.coordinator())
    }

    pub(crate) fn coordinator(&self) -> Coordinator {
        self.coordinator_over(Some(Arc::clone(&self.member.link)))
    }

    /// Queries that cover only the data of this node, for comparing replicas.
    #[must_use]
    pub fn query_local(&self) -> Arc<dyn Query> {
        Arc::new(self.coordinator_over(None))
    }

    fn coordinator_over(&self, link: Option<Arc<dyn Link>>) -> Coordinator {
        let contact = Contact::new(self.member.settings.clone());
        Coordinator::new(CoordinatorParts {
            local: Arc::new(self.query_port()),
            link,
            cluster: self.member.settings.watch(),
            node: self.shared.node,
            contact: Arc::new(move |patience| {
                let contact = contact.clone();
                async move { contact.becomes_fresh(patience).await }.boxed()
            }),
        })
    }

    /// The handler for the query requests of other nodes.
    pub(crate) fn query_server(&self) -> QueryServer {
        let local = Arc::new(self.query_port());
        QueryServer::new(local, self.shared.node, self.member.settings.watch())
    }

    pub(crate) fn query_port(&self) -> QueryPort {
        QueryPort {
            cluster: self.member.settings.watch(),
            shared: Arc::clone(&self.shared),
            shards: Arc::clone(self.shards.assemblers()),
        }
    }

    /// The port for administration.
    #[must_use]
    pub fn admin(&self) -> Arc<dyn Admin> {
        Arc::new(AdminPort {
            shared: Arc::clone(&self.shared),
            member: self.member.clone(),
            changes: self.changes(),
            pages: self.pages.clone(),
            clock: Arc::clone(&self.clock),
            cold: Arc::clone(&self.cold),
            counts: Arc::clone(&self.counts),
            query: self.query_port(),
        })
    }

    /// The port that decides about requests. `local_token` is a token that is valid on this node only.
    #[must_use]
    pub fn access(&self, local_token: &str) -> Arc<dyn Access> {
        let contact = Contact::new(self.member.settings.clone());
        let callers = Arc::clone(&self.callers);
        Arc::new(AccessPort::new(
            self.changes(),
            Arc::clone(&self.shared),
            contact,
            callers,
            local_token,
        ))
    }

    /// The port for the limits of tenants.
    #[must_use]
    pub fn tenants(&self) -> Arc<dyn Tenants> {
        Arc::new(TenantsPort {
            shared: Arc::clone(&self.shared),
            changes: self.changes(),
            peers: Peers {
                member: self.member.clone(),
            },
            cold: self.cold(),
            query: self.query(),
            names: crate::erasure::NameFinder {
                shared: Arc::clone(&self.shared),
                query: self.query(),
                counts: Arc::clone(&self.counts),
            },
            recovery_window_seconds: self.options.recovery_window_seconds,
        })
    }

    /// The port for the cold tier.
    #[must_use]
    pub fn cold(&self) -> Arc<dyn Cold> {
        Arc::new(ColdPort(Arc::clone(&self.cold)))
    }

    /// The port for dry runs of policies.
    #[must_use]
    pub fn dry_runs(&self) -> Arc<dyn DryRuns> {
        Arc::new(DryRunPort(dry_run::Peers {
            shared: Arc::clone(&self.shared),
            member: self.member.clone(),
            local: self.dry_runs.clone(),
        }))
    }

    fn changes(&self) -> Changes {
        Changes::new(&self.shared.env, &self.member)
    }

    /// The replicated state as this node knows it.
    #[must_use]
    pub fn cluster(&self) -> Arc<ClusterState> {
        self.member.settings.state()
    }

    /// The replicated settings, for tests and the simulation. Everything else uses the ports.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.member.settings
    }

    /// A function that sets the gauges whose series come and go. Each call needs a new recorder.
    pub fn passing_gauges(&self) -> impl Fn() + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            if let Some(shared) = shared.upgrade() {
                let hour = Bucket::containing(shared.env.now(), shared.storage.bucket_nanos);
                shared.gauges.top_attributes.report(hour);
                shared.quotas.stored.report_keys_beyond_limit();
            }
        }
    }

    /// The use of the credit pool.
    #[must_use]
    pub fn credit(&self) -> CreditAccount {
        CreditAccount::of(&self.shared)
    }

    /// A number that grows while the node asks for linked traces or waits to do so. Tests wait until it stands still.
    #[must_use]
    pub fn linker_steps(&self) -> u64 {
        self.shared.flows.steps()
    }

    /// Stops the node: other nodes take over its shards, and accepted spans and their counts become durable. No pages are built; traces
    /// that wait for one stay in the journal.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        async move {
            if self.cluster().nodes.len() > 1 {
                self.member.await_second_replicas().await;
                self.shards.prepare_handover().await;
            }
            self.member.step_down().await;
            self.shards.drain().await;
            let is_settled = self.counts.settle(self.shards.assemblers()).await;
            let _ = self.supervisor.cast(Stop);
            let _ = self.supervisor.wait(Some(Duration::from_secs(5))).await;
            self.counts.stop(is_settled).await;
            self.member.close().await;
            self.shared.end_jobs().await;
        }
        .boxed()
    }
}

/// Logs the parts of the policy in force that may not work as intended.
fn warn_of_policy(state: &ClusterState) {
    let file = PolicyFile::in_force(state);
    for warning in file.iter().flat_map(|file| file.tier_warnings(state)) {
        tracing::warn!("{warning}");
    }
}
