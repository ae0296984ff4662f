//! `novacron server`: opens the on-disk state, starts the services, and stops them in reverse
//! order.

mod worker;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args as ClapArgs;
use novacron_agent::AgentHandle;
use novacron_api::{ApiConfig, History, Keys, Readiness, ServerHandle, TlsFiles};
use novacron_cli::Globals;
use novacron_leader::lead;
use novacron_model::{Bytes, JoinString, Name};
use novacron_raft::RaftStore;
use novacron_store::{CommitError, Store};
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::{self, Member, Membership};
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::gateway::LocalGateway;
use crate::log_ring::LogRing;
use crate::{allocator, clock, history, identity, logging, nodes, notify, state};

/// Delay between attempts to reach a leader.
const LEADER_PAUSE: Duration = Duration::from_millis(200);

#[derive(ClapArgs)]
pub struct Args {
    /// Settings file (TOML); `novacron config show --defaults` documents every key
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Name of this node [default: the host name]
    #[arg(long)]
    name: Option<Name>,
    /// Listen address of the API and web console; any address other than loopback uses TLS
    /// [default: 127.0.0.1:7600]
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<SocketAddr>,
    /// Listen address for other cluster nodes [default: 0.0.0.0:7601]
    #[arg(long, value_name = "ADDRESS:PORT")]
    cluster_listen: Option<SocketAddr>,
    /// Address advertised to other nodes [default: the address of the default route]
    #[arg(long, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// Join a cluster with a token from `novacron cluster token create`
    #[arg(long, value_name = "TOKEN", conflicts_with = "sim")]
    #[arg(env = "NOVACRON_JOIN_TOKEN", hide_env_values = true)]
    join: Option<JoinString>,
    /// Simulate this many hosts instead of using this one
    #[arg(long, value_name = "N")]
    sim: Option<usize>,
}

pub async fn run(args: &Args, globals: &Globals) -> Result<()> {
    let config = settings(args)?;
    let log = logging::start(&config.log)?;
    raise_file_limit();
    // Keep new files private: other users, including the guests' users, must not read them.
    umask(Mode::RWXG | Mode::RWXO);
    tokio::spawn(allocator::keep_trimmed());
    let end = ending()?;
    let data = DataDir::open(&std::path::absolute(config.data_dir(globals))?)?;
    state::restore::finish(data.path())?;
    let membership = membership(args, &config, &data).await?;
    if membership.worker {
        return Box::pin(worker::serve(args, &config, &data, &membership, log, &end)).await;
    }
    let member = || Member::new(&config, &data, membership);
    let (store, member) = state::open_store(&config, &data, member).await?;
    member.serve_from(store.clone());
    tokio::spawn(end_with_store(store.clone(), end.clone()));
    let served = serve(args, &config, &data, &member, store.clone(), log, &end).await;
    let failed = store.health().failed;
    member.close();
    store.shutdown().await;
    match failed {
        Some(why) => Err(anyhow!("{why}; stopping because this node's state may be stale")),
        None => served,
    }
}

/// Stops the server when the store fails. Otherwise the node would keep serving stale state.
async fn end_with_store(store: Arc<RaftStore>, end: CancellationToken) {
    end.run_until_cancelled(store.failed()).await;
    end.cancel();
}

/// Determines this node's membership, joining a cluster first if `--join` was given.
async fn membership(args: &Args, config: &Config, data: &DataDir) -> Result<Membership> {
    cluster::finish(data)?;
    if let Some(invitation) = &args.join {
        cluster::join(config, data, invitation).await?;
    }
    Membership::of(config, data.path())
}

/// Opens the cluster port if there are other members, waits until the replica has caught up, and
/// registers this member.
async fn enter(data: &DataDir, member: &Arc<Member>, store: &RaftStore, asked: bool) -> Result<()> {
    let listens = asked || member.has_others()?;
    // Old members of a restored state may still connect, with their own cluster's higher terms.
    if listens && !Membership::is_marked_restored(data.path()) {
        member.listen().await?;
    }
    let mut waited = false;
    while !store.catch_up().await {
        if !waited {
            warn!("waiting for a leader: quorum needs a majority of the voters to be connected");
        }
        waited = true;
        tokio::time::sleep(LEADER_PAUSE).await;
    }
    bootstrap(store).await?;
    member.start_over(data.path()).await?;
    if listens {
        member.listen().await?;
    }
    // A node that has just joined is a member before its replica shows that.
    Ok(member.register().await?)
}

/// Raises the open file limit to the hard limit. Shells and systemd default to 1024, which a few
/// hundred guests and browsers exhaust.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        warn!(%error, "failed to raise the open file limit");
    }
}

/// Reads the settings file and applies the command-line overrides.
fn settings(args: &Args) -> Result<Config> {
    let mut config = Config::read(args.config.as_deref())?;
    if let Some(listen) = args.listen {
        config.api.listen = listen;
    }
    if let Some(listen) = args.cluster_listen {
        config.cluster.listen = listen;
    }
    config.cluster.advertise = args.advertise.clone().or(config.cluster.advertise);
    config.name = args.name.clone().or(config.name);
    if args.sim == Some(0) {
        bail!("--sim needs at least one host");
    }
    Ok(config)
}

async fn serve(
    args: &Args,
    config: &Config,
    data: &DataDir,
    member: &Arc<Member>,
    store: Arc<RaftStore>,
    log: LogRing,
    end: &CancellationToken,
) -> Result<()> {
    let copies = state::daily_backups(config, data.path())?;
    let past = history::open(data.path()).await?;
    let entered = enter(data, member, &store, args.cluster_listen.is_some());
    match end.run_until_cancelled(entered).await {
        None => return Ok(()),
        Some(entered) => entered?,
    }
    // Only after `enter`: until then, a restored state still lists its old cluster's members.
    let leading = tokio::spawn(lead(member.leases.clone(), store.clone(), end.clone()));
    let own = member.name.to_string();
    tokio::spawn(cluster::stop_when_removed(store.clone(), own, end.clone()));
    let shared: Arc<dyn Store> = store.clone();
    let agents = match args.sim {
        Some(count) => nodes::simulated(count, config, member.ring().clone(), &shared).await?,
        None if member.is_witness()? => Vec::new(),
        None => {
            nodes::register(&*shared, &member.name).await?;
            let agent = nodes::real(config, data, member.agent_deps(), &shared).await?;
            member.serve_agent(agent.clone());
            vec![agent]
        }
    };
    let source = source(data, &shared, &agents);
    let copies = tokio::spawn(source.keep(copies, end.clone()));
    let gateway = LocalGateway::new(&agents, shared, config.images.catalogue(), log);
    let past = history::keep(&config.history, member, past, &store);
    let served = answer(args, config, data, &store, member, (&agents, gateway, past), end).await;
    let fails = store.health().failed.is_some();
    for agent in &agents {
        // After a store failure, skip the graceful stop, which makes peers wait for this node.
        if fails { agent.kill().await } else { agent.shutdown().await }
    }
    end.cancel();
    copies.await?;
    leading.await??;
    served
}

/// The source for state backups.
fn source(data: &DataDir, store: &Arc<dyn Store>, agents: &[AgentHandle]) -> state::BackupSource {
    let (store, data) = (store.clone(), data.path().to_owned());
    state::BackupSource { store, data, node: answering(agents) }
}

/// The name of the node on whose behalf this server responds.
fn answering(agents: &[AgentHandle]) -> String {
    agents.first().map(|agent| agent.node().to_owned()).unwrap_or_default()
}

/// Serves the API until shutdown is requested.
async fn answer(
    args: &Args,
    config: &Config,
    data: &DataDir,
    store: &Arc<RaftStore>,
    member: &Arc<Member>,
    known: (&[AgentHandle], Arc<LocalGateway>, Arc<dyn History>),
    end: &CancellationToken,
) -> Result<()> {
    let api = serve_api(args, config, data, store, member, known).await?;
    announce(&api);
    notify::ready();
    end.cancelled().await;
    notify::stopping();
    info!("stopping; guests keep running");
    api.shutdown().await;
    Ok(())
}

/// Creates the default project, pool and network.
async fn bootstrap(store: &dyn Store) -> Result<()> {
    loop {
        let mut fresh = identity::fresh_uid;
        let txn = novacron_control::bootstrap(&store.snapshot(), clock::now(), &mut fresh)?;
        if txn.is_empty() {
            return Ok(());
        }
        match store.commit(txn).await {
            Ok(_) => return Ok(()),
            Err(CommitError::Precondition { .. }) => {}
            Err(error) => return Err(error).context("cannot create the default objects"),
        }
    }
}

async fn serve_api(
    args: &Args,
    config: &Config,
    data: &DataDir,
    store: &Arc<RaftStore>,
    member: &Arc<Member>,
    (agents, gateway, past): (&[AgentHandle], Arc<LocalGateway>, Arc<dyn History>),
) -> Result<ServerHandle> {
    let health = store.clone();
    let readiness = Readiness::default();
    let shared: Arc<dyn Store> = store.clone();
    let source = source(data, &shared, agents);
    let here = agents.iter().map(|agent| agent.node().to_owned()).collect();
    let api = ApiConfig {
        simulated: args.sim.is_some(),
        store_space: Arc::new(move || {
            let health = health.health();
            (Bytes(health.free_bytes), health.full)
        }),
        backup: Arc::new(move || source.stream()),
        cluster: Arc::new(cluster::ApiDoor { member: member.clone() }),
        nodes: Arc::new(cluster::NodeRouter { around: member.around.clone(), here }),
        history: Some(past),
        readiness: readiness.clone(),
        ..api_config(config, data, answering(agents), Some(member.clone()))
    };
    let server = novacron_api::serve(api, shared, gateway)
        .await
        .with_context(|| format!("cannot serve on {}", config.api.listen))?;
    member.serve_api(server.for_members());
    readiness.set(true);
    Ok(server)
}

/// Builds the API configuration from the settings.
fn api_config(
    config: &Config,
    data: &DataDir,
    node: String,
    keys: Option<Arc<dyn Keys>>,
) -> ApiConfig {
    let tls = config.tls.cert.clone().zip(config.tls.key.clone());
    ApiConfig {
        listen: vec![config.api.listen],
        hosts: config.api.hosts.clone(),
        public_url: config.api.public_url.clone(),
        group: config.api.group.clone(),
        tls: tls.map(|(cert, key)| TlsFiles { cert, key }),
        rates: config.rates,
        console: crate::CONSOLE,
        metrics_vms: config.metrics.metrics_vms,
        ..ApiConfig::new(data.path(), node, keys)
    }
}

/// Prints the server's address, for users and for scripts that read the log.
fn announce(api: &ServerHandle) {
    info!(url = %api.base_url, socket = %api.socket.display(), "ready");
    println!("NovaCron is at {}", api.base_url);
    if let Some(fingerprint) = &api.fingerprint {
        println!("CA fingerprint (SHA-256): {fingerprint}");
    }
    for address in api.addresses.iter().filter(|address| address.ip().is_loopback()) {
        let port = address.port();
        println!("From another machine:     ssh -L {port}:{address} HOST");
    }
    println!("A sign-in link:           novacron web");
}

/// Cancelled by SIGTERM or SIGINT.
fn ending() -> Result<CancellationToken> {
    let end = CancellationToken::new();
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut arrivals = signal(kind)?;
        let end = end.clone();
        tokio::spawn(async move {
            arrivals.recv().await;
            end.cancel();
            // A second signal exits immediately. Committed data is already durable.
            arrivals.recv().await;
            std::process::exit(130);
        });
    }
    Ok(end)
}
