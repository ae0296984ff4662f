//! Placements through the log: the daemon's control loop on a replicated log with one voter, from its
//! start until each VM has a node. The nodes have no agents, so the VMs never start.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use futures::future::join_all;
use novacron_agent::Clock;
use novacron_control::storage::catalogue::Published;
use novacron_control::{Request, Resource};
use novacron_leader::control_loop;
use novacron_model::compute::vm::VmSpec;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::tenancy::project;
use novacron_model::{Project, Secret, Vm};
use novacron_raft::{Options, RaftStore};
use novacron_sim::SystemClock;
use novacron_store::{Snapshot, Store, Txn, object};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::fleet::{self, Size};
use crate::trace::{Arrival, Arrivals};

/// Transactions that are committed at once while the store is filled.
const WRITERS: usize = 512;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_mins(5);

/// Placements per second.
pub async fn rate(nodes: usize, size: Size, vms: usize) -> Result<f64> {
    let dir = std::env::temp_dir().join(format!("placement-{}", std::process::id()));
    std::fs::create_dir_all(&dir)?;
    let measured = measure(&dir, nodes, size, vms).await;
    std::fs::remove_dir_all(&dir)?;
    measured
}

async fn measure(dir: &Path, nodes: usize, size: Size, vms: usize) -> Result<f64> {
    let store = RaftStore::open(dir, Options::default()).await?;
    commit(&store, vec![fleet::bootstrap()?]).await?;
    commit(&store, (0..nodes).map(|n| fleet::node(n, size)).collect::<Result<_>>()?).await?;
    let at = store.snapshot();
    let arrivals = Arrivals::new(1, 1.0).take(vms).enumerate();
    commit(&store, arrivals.map(|(n, vm)| create(&at, n, vm)).collect::<Result<_>>()?).await?;
    let end = CancellationToken::new();
    let started = Instant::now();
    let planning =
        tokio::spawn(control_loop::run(store.clone(), Arc::new(SystemClock), end.clone()));
    while placed(&store.snapshot()) < i64::try_from(vms)? {
        ensure!(started.elapsed() < TIMEOUT, "{} of {vms} VMs", placed(&store.snapshot()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let took = started.elapsed();
    end.cancel();
    planning.await?;
    store.shutdown().await;
    Ok(f64::from(u32::try_from(vms)?) / took.as_secs_f64())
}

/// The number of placed VMs.
fn placed(at: &Snapshot) -> i64 {
    at.state().counters("vms/").map(|(_, vms)| vms).sum()
}

async fn commit(store: &Arc<RaftStore>, txns: Vec<Txn>) -> Result<()> {
    for some in txns.chunks(WRITERS) {
        for committed in join_all(some.iter().map(|txn| store.commit(txn.clone()))).await {
            committed?;
        }
    }
    Ok(())
}

/// A VM without disks, created through admission.
fn create(at: &Snapshot, number: usize, vm: Arrival) -> Result<Txn> {
    let project = object::get::<Project>(at, None, project::DEFAULT)?.context("no project")?;
    let mut request = Request {
        state: at,
        now: SystemClock.now(),
        actor: "bench",
        owner: "bench",
        fresh_uid: &mut Uuid::now_v7,
        seal: &|secret: &Secret| Ok(secret.clone()),
        project: Some(&project),
        published: Published::default(),
    };
    let meta = DraftMeta { name: format!("vm-{number:05}"), ..DraftMeta::default() };
    let spec = VmSpec { cpus: vm.cpus, memory: vm.memory, ..VmSpec::default() };
    let admitted = Vm::create(&mut request, Draft { meta, spec });
    Ok(admitted.map_err(|error| anyhow!("{error}"))?.txn)
}
