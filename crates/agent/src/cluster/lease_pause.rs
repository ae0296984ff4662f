//! Pauses guests through QEMU just before the watchdogs freeze them.
//!
//! A frozen guest sees its clock jump, and reports a soft lockup or panics. After QEMU's `stop` and
//! `cont`, kvmclock tells it that it was paused. This is a courtesy: the watchdogs freeze the process
//! whether or not QEMU has responded.
//!
//! Only the VM's actor resumes a guest, as its spec says. It waits while the process is frozen, and
//! so for the thaw and its checks, and then checks the lease again. The actor of a new daemon does
//! the same, so the record of a pause need not outlive this one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use novacron_driver::{Handle, Phase};
use novacron_model::{Result, Vm};
use novacron_store::object;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::lease::LeaseState;
use crate::node::Node;

/// How long before the fence deadline guests are paused.
const LEAD_TIME: Duration = Duration::from_millis(300);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The VMs whose guests may have been paused here, until their actors have taken note.
#[derive(Default)]
pub(crate) struct LeasePauses(Mutex<BTreeSet<Uuid>>);

impl LeasePauses {
    pub fn contains(&self, vm: Uuid) -> bool {
        self.0.lock().contains(&vm)
    }

    pub fn remove(&self, vm: Uuid) {
        self.0.lock().remove(&vm);
    }
}

/// Whether the lease is still valid, but so near its end that paused guests should stay paused.
pub(crate) fn is_lease_ending(node: &Node) -> bool {
    time_until_pause(node).is_some_and(|time| time.is_zero())
}

/// `None` without a lease.
fn time_until_pause(node: &Node) -> Option<Duration> {
    let LeaseState::Leased(lease) = node.leases.now() else { return None };
    let now = node.config.leasing.as_ref()?.watchdog.now();
    Some(lease.fence_deadline().saturating_sub(now + LEAD_TIME))
}

/// Pauses the guests under the lease whenever that is about to end, until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let watch = async {
        let mut leases = node.leases.subscribe();
        loop {
            if is_lease_ending(&node) {
                pause_guests(&node).await;
                sleep(LEAD_TIME).await;
            }

            // A lease can also become shorter, when a suspension of HA ends.
            let remaining = time_until_pause(&node).unwrap_or(Duration::MAX);
            let _elapsed = timeout(remaining, leases.changed()).await;
        }
    };
    if node.config.leasing.is_some() {
        node.shutdown.run_until_cancelled(watch).await;
    }
}

async fn pause_guests(node: &Arc<Node>) {
    let guests = node.config.hypervisor.guests().await.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot list the guests to pause before their freeze");
        Vec::new()
    });

    // A QEMU that hangs must not delay the others.
    for guest in guests.into_iter().filter(|guest| node.leases.guards(guest)) {
        let task_node = node.clone();
        node.spawn_on_this_runtime(async move {
            let pause = task_node.shutdown.run_until_cancelled(pause(&task_node, &guest));
            if let Some(Err(error)) = pause.await {
                tracing::debug!(uid = %guest.uid, %error, "cannot pause a guest before its freeze");
            }
        });
    }
}

async fn pause(node: &Node, guest: &Handle) -> Result<()> {
    let driver = &node.config.hypervisor;
    let Some(control) = driver.control() else { return Ok(()) };

    // A migration decides by itself when its guests run.
    let Some(key) = node.actors.guest_key(guest.uid) else { return Ok(()) };
    let vm = object::by_key::<Vm>(&node.store.snapshot(), key.as_str())?;
    if vm.is_none_or(|vm| vm.status.migration.is_some()) {
        return Ok(());
    }

    // A pause can trigger some defects of QEMU, and a freeze cannot.
    let is_exposed = !driver.exposures(guest).await?.is_empty();
    let is_running = driver.observe(guest).await?.phase == Phase::Running;

    // These responses may have arrived only after a freeze and a thaw.
    if is_exposed || !is_running || !is_lease_ending(node) {
        return Ok(());
    }

    // The record precedes the pause, so that the actor does not undo it. It is repeated afterwards,
    // because a frozen process executes the command only when the actor has already taken note.
    node.lease_pauses.0.lock().insert(guest.uid);
    let paused = control.pause(guest).await;
    node.lease_pauses.0.lock().insert(guest.uid);
    node.actors.wake_guest(guest.uid);
    paused
}
