//! What it means that all is well again. Nobody helps but by mending lines and disks and by starting daemons.

use std::time::Duration;

use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::task::TaskState;
use novacron_model::{Object, Task, Vm};
use novacron_store::{Store, object};
use tokio::time::{Instant, sleep};

use crate::failover::{is_up, state};
use crate::lab::Lab;

/// More than the longest pause before a guest is started again, less than agents take to look at everything anew.
const TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// So often in a row all must be well: for longer than a lease.
const LOOKS: u32 = 6;

pub async fn heal(lab: &mut Lab) -> Result<(), String> {
    let (begun, mut well) = (Instant::now(), 0);
    while well < LOOKS {
        lab.heal().await;
        sleep(POLL_INTERVAL).await;
        well = match check(lab).await {
            Ok(()) => well + 1,
            Err(why) if begun.elapsed() > TIMEOUT => return Err(why),
            Err(_) => 0,
        };
    }
    Ok(())
}

async fn check(lab: &Lab) -> Result<(), String> {
    if !lab.store.has_members_wanted() {
        return Err(format!("members and voters are not those of {:?}", lab.store.listed()));
    }
    for own in lab.store.members() {
        let store = lab.board.member(own).ok_or_else(|| format!("member {own} does not run"))?;
        if !store.catch_up().await {
            return Err(format!("member {own} does not catch up"));
        }
    }
    if let Some(own) = (1..=lab.hosts).find(|own| state(lab, *own) != NodeState::Ready) {
        return Err(format!("n{own} is {:?}", state(lab, own)));
    }
    let at = lab.store.snapshot();
    object::list::<Vm>(&at, None).iter().try_for_each(|vm| check_vm(lab, vm))?;
    let open = object::list::<Task>(&at, None)
        .into_iter()
        .find(|task| task.status.state == TaskState::Running);
    open.map_or(Ok(()), |task| Err(format!("a task does not end: {task:?}")))
}

/// It is as its user wants it, and nothing of it is left elsewhere.
fn check_vm(lab: &Lab, vm: &Object<Vm>) -> Result<(), String> {
    let has = |own: &u64| lab.machines[own].node.world.guests().contains(&vm.meta.uid);
    let places: Vec<u64> = (1..=lab.hosts).filter(has).collect();
    let as_wanted = match vm.spec.run {
        Run::Stopped => vm.status.state == VmState::Stopped && places.is_empty(),
        _ => is_up(lab, vm) && places.len() == 1,
    };
    if as_wanted && vm.status.migration.is_none() && vm.status.left.is_empty() {
        return Ok(());
    }
    let (name, run, status) = (vm.name(), vm.spec.run, serde_json::json!(vm.status));
    Err(format!("VM {name} is to be {run:?}, and has processes on {places:?}: {status}"))
}
