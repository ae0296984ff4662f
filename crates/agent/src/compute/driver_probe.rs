//! Tests whether each of the node's drivers can start guests.
//!
//! Only this probe marks a driver as failed. A VM that cannot start merely makes it run early,
//! because a tenant could otherwise take a node out of service.

use std::sync::Arc;
use std::time::Duration;

use novacron_driver::Hypervisor;
use novacron_model::cluster::condition::{ConditionStatus, ConditionType};
use novacron_model::compute::driver::Driver;
use tokio::time::{sleep, timeout};

use crate::cluster::conditions::Observation;
use crate::node::Node;

/// The probe starts a QEMU, so it is rare while everything works.
const INTERVAL: Duration = Duration::from_mins(10);
/// The interval while a driver fails, and the shortest one.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(45);

/// Probes the drivers until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    node.shutdown.run_until_cancelled(probe_forever(&node)).await;
}

async fn probe_forever(node: &Node) {
    loop {
        let mut observations = Vec::new();
        for driver in node.drivers.enabled() {
            observations.push(probe(driver).await);
        }
        let all_work = observations.iter().all(|found| found.status == ConditionStatus::Ok);
        node.conditions.set(ConditionType::Driver, observations, node.now());

        sleep(INTERVAL_MIN).await;
        if all_work {
            tokio::select! {
                () = node.start_failed.notified() => {}
                () = sleep(INTERVAL) => {}
            }
        }
    }
}

async fn probe(driver: &dyn Hypervisor) -> Observation {
    let observation = match timeout(TIMEOUT, driver.self_test()).await {
        Ok(Ok(_)) => Observation::ok(),
        Ok(Err(error)) => Observation::failed(&error.message),
        Err(_) => Observation::failed("it is not responding"),
    };

    // The simulated driver stands in for QEMU.
    let name = Driver::of_name(driver.capabilities().driver).unwrap_or_default();
    observation.named(&name.to_string())
}
