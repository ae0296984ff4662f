//! Convergence checks. The only help is repairing links and disks, starting daemons, and choosing
//! between copies that have diverged.

use std::time::Duration;

use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::task::TaskState;
use novacron_model::{Object, Task, Vm};
use novacron_store::{Store, object};
use tokio::time::{Instant, sleep};

use crate::failover::{is_up, state};
use crate::test_cluster::TestCluster;

/// Longer than the maximum restart back-off.
const TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive checks that must pass; together they last longer than a lease.
const STABLE_CHECKS: u32 = 6;

pub async fn heal(cluster: &mut TestCluster) -> Result<(), String> {
    let (begun, mut passed) = (Instant::now(), 0);
    while passed < STABLE_CHECKS {
        cluster.heal().await;
        sleep(POLL_INTERVAL).await;
        super::replication::resolve_split_brains(cluster).await;
        super::replication::free_failed_disks(cluster).await;
        passed = match check(cluster).await {
            Ok(()) => passed + 1,
            Err(why) if begun.elapsed() > TIMEOUT => return Err(why),
            Err(_) => 0,
        };
    }
    Ok(())
}

async fn check(cluster: &TestCluster) -> Result<(), String> {
    if !cluster.store.has_desired_members() {
        return Err(format!("members and voters are not those of {:?}", cluster.store.listed()));
    }
    for member_id in cluster.store.members() {
        let store = cluster
            .network
            .member(member_id)
            .ok_or_else(|| format!("member {member_id} does not run"))?;
        if !store.catch_up().await {
            return Err(format!("member {member_id} does not catch up"));
        }
    }
    if let Some(member_id) =
        (1..=cluster.hosts).find(|member_id| state(cluster, *member_id) != NodeState::Ready)
    {
        return Err(format!("n{member_id} is {:?}", state(cluster, member_id)));
    }
    let state = cluster.store.snapshot();
    // A VM may only be waiting for its copies, whose state says more.
    super::replication::check_converged(cluster)?;
    object::list::<Vm>(&state, None).iter().try_for_each(|vm| check_vm(cluster, vm))?;
    let open = object::list::<Task>(&state, None)
        .into_iter()
        .find(|task| task.status.state == TaskState::Running);
    open.map_or(Ok(()), |task| Err(format!("a task does not end: {task:?}")))
}

/// Checks that the VM matches its spec and has left nothing on other nodes.
fn check_vm(cluster: &TestCluster, vm: &Object<Vm>) -> Result<(), String> {
    let has =
        |member_id: &u64| cluster.machines[member_id].node.world.guests().contains(&vm.meta.uid);
    let hosts: Vec<u64> = (1..=cluster.hosts).filter(has).collect();
    let as_wanted = match vm.spec.run {
        Run::Stopped => vm.status.state == VmState::Stopped && hosts.is_empty(),
        _ => is_up(cluster, vm) && hosts.len() == 1,
    };
    if as_wanted && vm.status.migration.is_none() && vm.status.left.is_empty() {
        return Ok(());
    }
    let (name, run, status) = (vm.name(), vm.spec.run, serde_json::json!(vm.status));
    Err(format!("VM {name} is to be {run:?}, and has processes on {hosts:?}: {status}"))
}
