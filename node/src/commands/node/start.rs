//! `spandrel node start`: composes the server and runs it until it gets a signal to stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use rand::Rng;
use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_api::client::{Credentials, address_flag};
use spandrel_api::{Listeners, Ports, ServeOptions, ServerTls, serve, serve_until_started};
use spandrel_model::amount::counted;
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::{DEFAULT_POLICY, KEEP_ALL_POLICY, PolicySet};
use spandrel_model::settings::{ClusterSetting, ColdOrigin, Difference, Kind, PolicyFile, Update};
use spandrel_model::tenancy::{AccessMode, AccessSetting, Author};
use spandrel_model::text_file::check_yaml;
use spandrel_raft::ClusterSeed;
use spandrel_raft::state::NodeAddresses;
use spandrel_runtime::budget::memory::MemoryBudget;
use spandrel_runtime::limits::{FRAME_CACHE_BYTES, MIB, STORE_CACHE_BYTES};
use spandrel_runtime::{BlockingMode, Buggify, Clock, Env, StartPhase};
use spandrel_storage::disk::RealDisk;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::founding_flags;
use crate::cli::StartArgs;
use crate::client_tls::CertificateFiles;
use crate::config::NodeStartOptions;
use crate::data_dir::LockedDirectory;
use crate::demo::{self, DemoOptions};
use crate::exporter::Exporter;
use crate::founding::Founding;
use crate::hub_links::HubLinks;
use crate::link_expiry::LinkExpiry;
use crate::local_token::LocalToken;
use crate::store::ObjectStores;
use crate::text_file;

/// Length of a time bucket: an hour.
const BUCKET_NANOS: u64 = 3_600 * UnixNanos::PER_SECOND;
/// Age of the first demonstration traffic of a new node, so that its charts show something at once.
const DEMO_PAST: Duration = Duration::from_secs(10 * 60);

/// How `node start` treats an empty directory.
pub(super) fn how(args: &StartArgs) -> anyhow::Result<NodeStart> {
    let Some(url) = args.from_cold.clone() else {
        return Ok(NodeStart::Found);
    };
    anyhow::ensure!(
        args.take_over || args.read_only,
        "--from-cold needs one of two flags: --take-over if the store's cluster is gone for good, because it archives nothing afterwards; or --read-only for a rehearsal, which leaves the store as it is"
    );
    let is_read_only = args.read_only;
    Ok(NodeStart::FromCold { url, is_read_only })
}

/// Runs a node until it gets a signal to stop.
///
/// # Errors
/// The node cannot start.
pub async fn run(
    options: NodeStartOptions,
    start: NodeStart,
    clock: Arc<dyn Clock>,
) -> anyhow::Result<()> {
    // Soft limits are low for the sake of programs that use `select`, which this one does not.
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%error, "the limit of open files cannot be raised");
    }
    let metrics = Exporter::install(&options)?;
    // Before the node starts, because with an expired certificate it waits for the others in vain.
    if let Some(expiry) = LinkExpiry::read(&options) {
        tokio::spawn(expiry.report(Arc::clone(&clock)));
    }
    let certificate = CertificateFiles::open(&options)?;
    let tls = certificate.as_ref().map(|files| Arc::clone(&files.tls));
    let listeners = Listeners {
        http: listen(options.http_addr, "--http-addr").await?,
        otlp_grpc: listen(options.otlp_grpc_addr, "--otlp-grpc-addr").await?,
        otlp_http: listen(options.otlp_http_addr, "--otlp-http-addr").await?,
    };
    let _lock = LockedDirectory::lock(&options.data_dir)?;
    // A refused directory must not get the mark of a founding.
    spandrel_actors::directory::check(&RealDisk, &options.data_dir)?;
    let founds = !matches!(start, NodeStart::Join { .. });
    let founding = Founding::begin(&options.data_dir, founds)?;
    let node_options = node_options(&options, start)?;
    let policy_yaml = node_options.seed.policy_yaml.clone();
    let sockets = [&listeners.http, &listeners.otlp_grpc, &listeners.otlp_http];
    // Before the links open, because a node that joins at once needs it.
    let local_token = LocalToken::create(&options, &sockets, random_bits())?;
    let node = start_node(
        (&listeners.http, tls.clone()),
        node_options,
        environment(&options, clock, local_token.token()),
    )
    .await?;
    let access = node.access(local_token.token());
    // A new cluster uses the given settings; an existing one has its own.
    let is_new = founds && (node.recovery.created || founding.is_unfinished());
    if is_new {
        found_access(&options, &node).await?;
    } else if !node.recovery.created && founding_flags::is_first_start(&options) {
        keep_open(&options, &node).await?;
    }
    founding.end()?;
    if let Err(refusal) = founding_flags::check(&options, &policy_yaml, &node.cluster()) {
        node.stop().await;
        return Err(refusal);
    }
    let mode = access.mode();
    let ports = Ports {
        ingest: node.ingest(),
        query: node.query(),
        admin: node.admin(),
        access,
        tenants: node.tenants(),
        cold: node.cold(),
        dry_runs: node.dry_runs(),
        metrics: Arc::new({
            let (metrics, passing_gauges) = (metrics.clone(), node.passing_gauges());
            move || metrics.render(&passing_gauges)
        }),
    };
    tokio::spawn(metrics.run_upkeep());
    let origin = ColdOrigin::in_force(&*node.cluster());
    if let Some(origin) = origin.filter(|origin| is_new || origin.is_read_only) {
        describe_origin(&origin, &node, is_new && mode != AccessMode::Open.into()).await;
    }
    let connections = node.connections();
    banner(&options, &node, mode, connections.most_exporters()).await;
    let (stop_demo, demo_stopped) = watch::channel(false);
    if options.demo {
        let endpoint = format!("http://{}", options.otlp_grpc_addr);
        let token = local_token.token().to_owned();
        tokio::spawn(async move {
            // The time is the seed, so that the ids after a restart differ from those of stored traces.
            let seed = spandrel_api::time::now().0;
            let mut credentials = Credentials::default();
            credentials.token = Some(token);
            let demo = DemoOptions {
                credentials,
                beside_real_spans: is_new,
                past: if is_new { DEMO_PAST } else { Duration::ZERO },
                ..DemoOptions::for_a_node(endpoint, seed)
            };
            if let Err(error) = demo::run(demo, demo_stopped).await {
                tracing::warn!(%error, "demonstration traffic failed");
            }
        });
    }
    let serve_options = ServeOptions {
        max_request_bytes: usize::try_from(options.max_request_bytes)?,
        cors_origins: options.cors_origins.clone(),
        http_names: options.http_names.clone(),
        http_path: options.http_path.clone(),
        tls,
        connections: Arc::new(connections),
    };
    if let Some(certificate) = certificate {
        tokio::spawn(certificate.follow());
    }
    let stop = stop_signal().context("the signals to stop cannot be caught")?;
    let stopped = Box::pin(async move {
        stop.await;
        // Before the ports become free for other programs.
        drop(local_token);
    });
    serve(listeners, ports, serve_options, stopped).await?;
    let _ = stop_demo.send(true);
    tracing::info!("stopping: making accepted spans durable");
    node.stop().await;
    Ok(())
}

/// Starts the node. Meanwhile the HTTP port reports the phase of the start.
async fn start_node(
    (http, tls): (&TcpListener, Option<Arc<ServerTls>>),
    options: NodeOptions,
    env: Env,
) -> anyhow::Result<Node> {
    let (phase, at) = watch::channel(StartPhase::default());
    let env = Env {
        start_phase: Arc::new(move |reached| {
            phase.send_replace(reached);
        }),
        ..env
    };
    let reason = Arc::new(move || at.borrow().to_string());
    let node = serve_until_started(http, tls, reason, Node::start(options, env)).await?;
    Ok(node)
}

fn environment(options: &NodeStartOptions, clock: Arc<dyn Clock>, local_token: &str) -> Env {
    let halt: Arc<dyn Fn(&str) + Send + Sync> = Arc::new(|reason| {
        tracing::error!(
            reason,
            "stopping the process: the next start replays all durable data"
        );
        std::process::exit(1);
    });
    Env {
        links: Arc::new(HubLinks {
            options: options.clone(),
            local_token: local_token.to_owned(),
            halt: Arc::clone(&halt),
        }),
        halt,
        clock,
        disk: Arc::new(RealDisk),
        blocking: BlockingMode::Threads,
        start_phase: Arc::new(drop),
        buggify: Buggify::default(),
        page_sizes: Default::default(),
        stores: Arc::new(ObjectStores),
        secret: Arc::new(random_bits),
    }
}

#[allow(clippy::disallowed_methods)] // the source of secrets behind `Env` in production
fn random_bits() -> [u8; 32] {
    let mut random = rand::rng();
    let mut bits = [0; 32];
    random.fill_bytes(&mut bits);
    bits
}

async fn listen(addr: SocketAddr, flag: &str) -> anyhow::Result<TcpListener> {
    crate::listener::bind(addr).await.map_err(|error| {
        let taken = if error.kind() == std::io::ErrorKind::AddrInUse {
            " (perhaps by a node that runs already: `spandrel node status` tells)"
        } else {
            ""
        };
        anyhow::anyhow!("cannot listen on {addr}: {error}{taken}; choose another with {flag}")
    })
}

/// Reads and checks the policy with which a cluster is founded.
pub(crate) fn founding_policy(options: &NodeStartOptions) -> anyhow::Result<String> {
    let policy_yaml = match (&options.policy, options.keep_all) {
        (Some(path), _) => text_file::read(path)
            .with_context(|| format!("the policy file {} cannot be read", path.display()))?,
        (None, true) => KEEP_ALL_POLICY.to_owned(),
        (None, false) => DEFAULT_POLICY.to_owned(),
    };
    if let Err(error) = PolicySet::parse(&policy_yaml, 1) {
        // If the text has an invisible character, report that rather than the error that it causes.
        check_yaml(&policy_yaml).context("the policy is not valid")?;
        return Err(error).context("the policy is not valid");
    }
    Ok(PolicyFile::without_version(&policy_yaml).to_owned())
}

fn node_options(options: &NodeStartOptions, start: NodeStart) -> anyhow::Result<NodeOptions> {
    let policy_yaml = founding_policy(options)?;
    #[allow(clippy::disallowed_methods)]
    // the ids of a new cluster and data directory are drawn here
    let mut random = rand::rng();
    let memory = MemoryBudget::within(options.memory_bytes);
    Ok(NodeOptions {
        data_dir: options.data_dir.clone(),
        credit_bytes: memory.credit_bytes,
        frame_cache_bytes: usize::try_from(FRAME_CACHE_BYTES)?,
        filter_bytes: usize::try_from(memory.journal_filter_bytes())?,
        store_cache_bytes: usize::try_from(STORE_CACHE_BYTES)?,
        recovery_window_seconds: options.journal_recovery_window_ms / 1_000,
        journal_max_bytes: options.journal_max_bytes,
        disk_reserve_bytes: options.disk_reserve_bytes,
        bucket_nanos: BUCKET_NANOS,
        require_tenant: options.require_tenant,
        start,
        join_secret: super::join::secret(options)?,
        seed: ClusterSeed {
            cluster_id: random.next_u64().max(1),
            routing_key: random.next_u64(),
            shards: options.shards,
            replication: options.replication,
            retention_seconds: options.retention_seconds,
            policy_yaml,
        },
        new_disk_id: random.next_u64().max(1),
        addresses: NodeAddresses {
            link: options.advertise_addr.to_string(),
            http: options.http_addr.to_string(),
            grpc: options.otlp_grpc_addr.to_string(),
        },
        zone: options.zone.clone(),
    })
}

/// Gives a new cluster its access mode.
async fn found_access(options: &NodeStartOptions, node: &Node) -> anyhow::Result<()> {
    let cluster = node.cluster();
    // A cluster from a cold store has the mode of the old cluster.
    if !options.given_seeds.contains(&"access") && ColdOrigin::in_force(&*cluster).is_some() {
        return Ok(());
    }
    let mut update = Update::new(&*cluster, &options.access)?;
    // Nobody has changed anything that the record of changes should have.
    update.difference = Difference::default();
    let stored = node.admin().store(&Author::default(), update).await;
    stored.context("the access mode cannot be set")
}

/// Release 0.3 stored no mode for `--access open`, so the first start after the upgrade stores that choice.
async fn keep_open(options: &NodeStartOptions, node: &Node) -> anyhow::Result<()> {
    let has_mode = || node.cluster().document(Kind::ACCESS, "").is_some();
    if options.access != AccessMode::Open.into() || has_mode() {
        return Ok(());
    }
    let update = Update::new(&*node.cluster(), &options.access)?;
    let stored = node.admin().store(&Author::default(), update).await;
    // The other nodes do the same, and one of them may have been first.
    if has_mode() {
        return Ok(());
    }
    stored.context("the access mode cannot be set")
}

/// Tells the operator of a node that other machines can reach what those may do without a token.
fn describe_access(options: &NodeStartOptions, mode: AccessSetting) {
    let listeners = [
        options.http_addr,
        options.otlp_grpc_addr,
        options.otlp_http_addr,
    ];
    let Some(address) = listeners.iter().find(|address| !address.ip().is_loopback()) else {
        return;
    };
    match mode {
        AccessSetting::Chosen(AccessMode::Open) => tracing::warn!(
            %address,
            "whoever reaches this node can read and write traces: create tokens, then `spandrel access set always`"
        ),
        AccessSetting::OpenIngest => println!(
            "  access      anybody may send spans; other machines read with a token of `spandrel token create --role read`"
        ),
        _ => println!(
            "  access      other machines need a token: `spandrel token create --role ingest` to send spans, `--role read` to read"
        ),
    }
}

/// Says what a cluster has of the store that it was founded from, and what it lacks.
async fn describe_origin(origin: &ColdOrigin, node: &Node, needs_tokens: bool) {
    let status = node.cold().status().await;
    let role = if origin.is_read_only {
        "read-only: nothing is archived, moved or deleted there"
    } else {
        "taken over: its old cluster archives nothing any more"
    };
    println!("from the cold store {}", origin.url);
    println!("  store       {role}");
    println!(
        "  found       {} with {}",
        counted(status.archived.archives, "archive", "archives"),
        counted(status.archived.spans, "span", "spans")
    );
    for warning in &status.warnings {
        println!("  WARNING     {warning}");
    }
    if needs_tokens {
        println!(
            "  tokens      other machines need one, and the store has none: run `spandrel token create` on this machine"
        );
    }
}

async fn banner(options: &NodeStartOptions, node: &Node, mode: AccessSetting, most_exporters: u64) {
    let status = node.admin().status().await;
    let recovery = node.recovery;
    println!("spandrel {} - cluster {}", status.version, status.cluster);
    println!("  data        {}", options.data_dir.display());
    println!("  page, API   http://{}", options.http_addr);
    println!("  OTLP/gRPC   http://{}", options.otlp_grpc_addr);
    println!("  OTLP/HTTP   http://{}", options.otlp_http_addr);
    describe_access(options, mode);
    println!(
        "  memory      {} MiB, of which {} MiB are credit for spans, open traces and queries",
        options.memory_bytes / MIB,
        status.credit_capacity_bytes / MIB
    );
    println!("  exporters   up to {most_exporters} connections");
    if !recovery.created {
        println!(
            "  recovered   {}, {}",
            counted(recovery.frames, "journal frame", "journal frames"),
            counted(
                recovery.spans,
                "undecided or unpaged span",
                "undecided or unpaged spans"
            )
        );
        if recovery.lost_frames + recovery.lost_slices > 0 {
            println!(
                "  LOST        {} and {} of the journal are damaged: the log names their records",
                counted(recovery.lost_frames, "frame", "frames"),
                counted(recovery.lost_slices, "whole slice", "whole slices")
            );
        }
    }
    println!(
        "  policy      version {}: any of them keeps a trace, unless one drops it",
        status.policy_version
    );
    for policy in &status.policies {
        println!("                {policy}");
    }
    println!(
        "  keep all    start a new directory with --keep-all, or `spandrel policy apply FILE`"
    );
    println!(
        "  first span  OTEL_EXPORTER_OTLP_ENDPOINT=http://{} your-program",
        options.otlp_grpc_addr
    );
    println!(
        "              or `spandrel demo --spans 1000{}`; then `spandrel query search{}`",
        address_flag("--endpoint", options.otlp_grpc_addr),
        address_flag("--addr", options.http_addr),
    );
}

/// Completes at the first interrupt or termination signal. It catches them from this call on, so that a node which has
/// reported that it is ready always stops in order.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

#[cfg(test)]
mod tests {
    use spandrel_model::settings::ClusterSetting;

    use super::*;
    use crate::config::NodeSettings;
    use crate::system_clock::SystemClock;

    /// All nodes of an upgraded cluster stored `--access open` at once, and only the first node started.
    #[tokio::test(flavor = "multi_thread")]
    async fn two_starts_may_store_the_open_mode_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let free_port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr();
        let settings = NodeSettings {
            data_dir: Some(dir.path().to_owned()),
            link_addr: free_port.ok(),
            access: Some(AccessMode::Open.into()),
            ..NodeSettings::default()
        };
        let options = settings.resolve().unwrap();
        let env = environment(&options, Arc::new(SystemClock), "token");
        let start = node_options(&options, NodeStart::Found).unwrap();
        let node = Node::start(start, env).await.unwrap();
        let store = || keep_open(&options, &node);

        tokio::try_join!(store(), store()).unwrap();
        assert_eq!(
            AccessSetting::in_force(&*node.cluster()),
            Some(options.access)
        );
        node.stop().await;
    }
}
