//! The server of a node without a copy of the state: its agent, and an API that passes on what it is asked.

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
use crate::cluster::{Membership, Others, Seen, Worker};
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::gateway::LocalGateway;
use crate::log_ring::LogRing;
use crate::{nodes, notify};

/// How long a worker looks for a voter before it says so.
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
        bail!("--sim simulates a cluster of its own; this node is a worker of another");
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
    let served = match end.run_until_cancelled(first_look(&store)).await {
        Some(()) => work(config, data, &worker, shared, log, end).await,
        None => Ok(()),
    };
    worker.close();
    following.abort();
    store.close();
    served?;
    if end.is_cancelled() { Ok(()) } else { Err(start_anew()) }
}

/// Has this process begin again with the same words, as what its data directory says now. To guests that is a restart
/// of the daemon like any other; a service manager sees none. Returns only why it could not.
fn start_anew() -> anyhow::Error {
    // By its name, which the process then keeps, unless another version lies there by now.
    let named = std::env::current_exe().ok().filter(|program| program.exists());
    let program = named.unwrap_or_else(|| "/proc/self/exe".into());
    let error = Command::new(program).args(std::env::args_os().skip(1)).exec();
    anyhow::Error::new(error).context("this node is to vote from now on: start it again")
}

/// Uids of guests that may run here.
fn guests(data: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data.join("run")).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| Uuid::parse_str(name).is_ok()).collect()
}

async fn first_look(store: &RemoteStore) {
    if tokio::time::timeout(SEARCH, store.filled()).await.is_err() {
        warn!("waiting for a voter: none of those that this node knows answers");
        store.filled().await;
    }
}

async fn end_with_membership(worker: Arc<Worker>, end: CancellationToken) {
    if end.run_until_cancelled(worker.uplink.removed.cancelled()).await.is_some() {
        error!(
            "this node was removed from its cluster, and stops; to use it again, give it a new --data-dir"
        );
        end.cancel();
    }
}

/// Until `end`, or until the node is a worker no more.
async fn work(
    config: &Config,
    data: &DataDir,
    worker: &Arc<Worker>,
    store: Arc<dyn Store>,
    log: LogRing,
    end: &CancellationToken,
) -> Result<()> {
    let agent = nodes::real(config, data, worker.surroundings(), &store).await?;
    let served = match api(config, data, worker, store.clone(), &agent, log).await {
        Ok(api) => {
            worker.serve(api.for_members(), agent.clone());
            announce(&api);
            notify::ready();
            if end.run_until_cancelled(worker.keep(&*store)).await.is_some() {
                info!("starting anew with a copy of the state; guests go on");
            } else {
                notify::stopping();
                info!("stopping; guests go on");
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
        cluster: Arc::new(Seen(worker.uplink.clone())),
        nodes: Arc::new(Others { around: worker.around.clone(), here }),
        ..api_config(config, data, node, None)
    };
    api.readiness.set(true);
    let served = novacron_api::serve(api, store, gateway).await;
    served.with_context(|| format!("cannot serve on {}", config.api.listen))
}
