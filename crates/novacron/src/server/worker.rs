//! The server of a worker, which has no replica: its agent, and an API that forwards requests.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use novacron_agent::AgentHandle;
use novacron_api::{ApiConfig, ServerHandle};
use novacron_store::{RemoteStore, Store};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::{Args, announce, api_config};
use crate::cluster::{Membership, NodeRouter, Worker, WorkerClusterApi};
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::gateway::LocalGateway;
use crate::log_ring::LogRing;
use crate::{nodes, notify};

/// How long a worker waits for a voter before it logs a warning.
const SEARCH: Duration = Duration::from_secs(3);

pub async fn serve(
    args: &Args,
    config: &Config,
    data: &DataDir,
    membership: &Membership,
    log: LogRing,
    end: &CancellationToken,
) -> Result<()> {
    if args.sim.is_some() {
        bail!("--sim cannot be used: this node is a worker of an existing cluster");
    }
    let path = data.path().to_owned();
    let worker = Worker::open(config, data.path(), membership, Box::new(move || guests(&path)))?;
    worker.listen().await?;
    let store = RemoteStore::new(worker.uplink.clone());
    let shared: Arc<dyn Store> = store.clone();
    worker.around.know(shared.clone());
    let following = store.clone();
    let following = tokio::spawn(async move { following.run().await });
    tokio::spawn(end_with_membership(worker.clone(), end.clone()));
    let served = match end.run_until_cancelled(first_sync(&store)).await {
        Some(()) => work(config, data, &worker, shared, log, end).await,
        None => Ok(()),
    };
    worker.close();
    following.abort();
    store.close();
    served?;
    if end.is_cancelled() { Ok(()) } else { Err(reexec()) }
}

/// Re-executes this process with the same arguments, so that it starts in the role now stored in
/// its data directory. Guests see an ordinary daemon restart; a service manager sees none. Returns
/// only if the exec fails.
fn reexec() -> anyhow::Error {
    // Prefer the file's path, which keeps the process name, unless an upgrade has replaced it.
    let named = std::env::current_exe().ok().filter(|program| program.exists());
    let program = named.unwrap_or_else(|| "/proc/self/exe".into());
    let error = Command::new(program).args(std::env::args_os().skip(1)).exec();
    anyhow::Error::new(error).context("this node was promoted to voter; restart it")
}

/// UIDs of guests that may be running on this node.
fn guests(data: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data.join("run")).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| Uuid::parse_str(name).is_ok()).collect()
}

async fn first_sync(store: &RemoteStore) {
    if tokio::time::timeout(SEARCH, store.filled()).await.is_err() {
        warn!("waiting for a voter: none of the known voters responds");
        store.filled().await;
    }
}

async fn end_with_membership(worker: Arc<Worker>, end: CancellationToken) {
    if end.run_until_cancelled(worker.uplink.removed.cancelled()).await.is_some() {
        error!("stopping: this node was removed from its cluster; reuse needs a new --data-dir");
        end.cancel();
    }
}

/// Runs the agent and the API until `end` is cancelled or the node is promoted.
async fn work(
    config: &Config,
    data: &DataDir,
    worker: &Arc<Worker>,
    store: Arc<dyn Store>,
    log: LogRing,
    end: &CancellationToken,
) -> Result<()> {
    let agent = nodes::real(config, data, worker.agent_deps(), &store).await?;
    let served = match api(config, data, worker, store.clone(), &agent, log).await {
        Ok(api) => {
            worker.serve(api.for_members(), agent.clone());
            announce(&api);
            notify::ready();
            if end.run_until_cancelled(worker.keep(&*store)).await.is_some() {
                info!("restarting as a replica; guests keep running");
            } else {
                notify::stopping();
                info!("stopping; guests keep running");
            }
            api.shutdown().await;
            Ok(())
        }
        Err(error) => Err(error),
    };
    agent.shutdown().await;
    served
}

async fn api(
    config: &Config,
    data: &DataDir,
    worker: &Arc<Worker>,
    store: Arc<dyn Store>,
    agent: &AgentHandle,
    log: LogRing,
) -> Result<ServerHandle> {
    let agents = std::slice::from_ref(agent);
    let gateway = LocalGateway::new(agents, store.clone(), config.images.catalogue(), log);
    let node = agent.node().to_owned();
    let here = [node.clone()].into();
    let api = ApiConfig {
        upwards: Some(worker.uplink.clone()),
        cluster: Arc::new(WorkerClusterApi(worker.uplink.clone())),
        nodes: Arc::new(NodeRouter { around: worker.around.clone(), here }),
        ..api_config(config, data, node, None)
    };
    api.readiness.set(true);
    let served = novacron_api::serve(api, store, gateway).await;
    served.with_context(|| format!("cannot serve on {}", config.api.listen))
}
