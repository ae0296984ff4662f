//! Tests a real failover: an HA guest runs on a drained node, which then loses its power.

use std::time::Duration;

use novacron_client::failure::{Failure, Result};
use novacron_model::cluster::ha::HaStatus;
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::VmState;
use novacron_model::storage::pool::{PoolKind, PoolState};
use novacron_model::{Bmc, Node, Object, Pool};
use serde_json::json;

use crate::api::{CLUSTER, Wait};
use crate::guest::{Guest, GuestPlan};
use crate::report::Report;
use crate::{Validator, is_selected};

/// How long the operator may take to cut the power, and a host to boot.
const POWER_TIMEOUT: Duration = Duration::from_mins(15);
/// Added to the HA timeout. It allows for an election, and for NFS to release the node's locks.
const RESTART_TIMEOUT: Duration = Duration::from_mins(5);

pub async fn check(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    let Some(node) = &validator.spec().failover_node else {
        let remedy = "drain a node, and choose it for the test (CLI: --failover)";
        report.skip("failover", "no node was chosen to lose its power", remedy);
        return Ok(());
    };
    let node = node.as_str();

    report.begin(&format!("starting an HA guest on node \"{node}\"")).await?;
    let has_bmc = validator.api.find::<Bmc>(CLUSTER, node).await?.is_some();
    let test = FailoverTest { validator, node, has_bmc };
    if let Err(failure) = Box::pin(test.fail_over(report)).await {
        let attempt = format!("the failover from node \"{node}\" did not succeed");
        report.fail_with("failover", attempt, &failure, "see the cluster's events for the cause");
    }

    if (report.run.powered_off || !test.is_up().await?)
        && let Err(failure) = test.bring_back(report).await
    {
        let attempt = format!("node \"{node}\" did not return");
        report.fail_with("failover", attempt, &failure, "check the host's console, and its daemon");
    }
    Ok(())
}

/// Undoes the power-off, if the validation has requested one.
pub async fn power_on(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    let Some(node) = validator.spec().failover_node.as_ref().filter(|_| report.run.powered_off)
    else {
        return Ok(());
    };

    if validator.api.find::<Bmc>(CLUSTER, node.as_str()).await?.is_some() {
        validator.api.verb::<Bmc>(CLUSTER, node.as_str(), "power-on", &json!({})).await?;
    }
    report.run.powered_off = false;
    Ok(report.save().await?)
}

struct FailoverTest<'a> {
    validator: &'a Validator,
    node: &'a str,
    /// Without a BMC, the operator switches the power.
    has_bmc: bool,
}

impl FailoverTest<'_> {
    async fn fail_over(&self, report: &mut Report<'_>) -> Result<()> {
        let ha: HaStatus = self.validator.api.get("/v1/cluster/ha").await?;
        if !ha.suspensions.is_empty() {
            return Err(Failure::failed("HA is suspended").hint("resume it first"));
        }

        let pool = self.choose_pool().await?;
        let pool = pool.as_ref().map(Object::name);
        let plan = GuestPlan { node: self.node, pool, network: None, is_highly_available: true };
        let mut guest = Guest::start(self.validator, &plan).await?;
        if pool.is_some() {
            guest.write_blocks().await?;
        } else {
            let message = "the failover of a disk is tested only in a shared directory or in Ceph";
            let remedy = "for other pools, cut the power of a node that runs only a test VM";
            report.skip("failover", message, remedy);
        }

        self.cut_power(report).await?;
        let wait = Wait::new(Duration::from_secs(ha.timeout_seconds.0) + RESTART_TIMEOUT);
        report.begin("waiting for the guest to restart on another node").await?;
        while !self.runs_elsewhere(&guest).await? {
            wait.pause("the VM to restart").await?;
        }
        let seconds = wait.elapsed().as_secs();

        guest.wait_for_agent().await?;
        let data = match pool {
            Some(pool) => {
                guest.verify_blocks().await?;
                format!("with all its blocks in pool \"{pool}\"")
            }
            None => "without a disk".to_owned(),
        };

        let target = guest.node().await?;
        let message = format!(
            "{seconds} s after \"{}\" stopped responding, its guest ran on \"{target}\", {data}",
            self.node
        );
        report.pass("failover", message);
        Ok(())
    }

    /// A VM on a SAN fails over only from a fenced node, and a drained node takes no new replica.
    async fn choose_pool(&self) -> Result<Option<Object<Pool>>> {
        let pools = self.validator.api.list::<Pool>(CLUSTER).await?;
        Ok(pools.into_iter().find(|pool| {
            is_selected(&self.validator.spec().pools, pool.name())
                && pool.status.state == PoolState::Ready
                && pool.spec.shared
                && matches!(pool.spec.kind, PoolKind::Dir | PoolKind::Rbd)
        }))
    }

    /// Returns once the node has stopped responding.
    async fn cut_power(&self, report: &mut Report<'_>) -> Result<()> {
        let view = self.validator.api.get("/v1/cluster").await?;
        report.store.check_power_cut(&view)?;

        if self.has_bmc {
            // This is stored first, so that a cleanup after a crash powers the node on.
            report.run.powered_off = true;
            report.begin(&format!("powering node \"{}\" off", self.node)).await?;
            let force = json!({"force": true});
            self.validator.api.verb::<Bmc>(CLUSTER, self.node, "power-off", &force).await?;
        } else {
            report.begin(&format!("cut the power of node \"{}\" now", self.node)).await?;
        }

        let timeout = if self.has_bmc { Duration::from_mins(1) } else { POWER_TIMEOUT };
        let wait = Wait::new(timeout);
        while self.is_up().await? {
            let still_up = Failure::failed("the node still responds");
            wait.retry(still_up.hint("check that the power of this very machine was cut")).await?;
        }
        Ok(())
    }

    async fn runs_elsewhere(&self, guest: &Guest<'_>) -> Result<bool> {
        let status = guest.read().await?.status;
        let (Some(placement), Some(runtime)) = (status.placement, status.runtime) else {
            return Ok(false);
        };

        // Until the new node reports, the runtime is that of the old one.
        let has_moved = placement.node.is_some_and(|node| node.as_str() != self.node);
        Ok(has_moved && runtime.epoch == placement.epoch && runtime.state == VmState::Running)
    }

    async fn bring_back(&self, report: &mut Report<'_>) -> Result<()> {
        let step = if report.run.powered_off {
            power_on(self.validator, report).await?;
            format!("waiting for node \"{}\" to boot", self.node)
        } else {
            format!("switch node \"{}\" on again", self.node)
        };
        report.begin(&step).await?;

        let wait = Wait::new(POWER_TIMEOUT);
        while !self.is_up().await? {
            wait.pause("its daemon").await?;
        }
        report.pass("failover", format!("node \"{}\" responds again", self.node));
        Ok(())
    }

    async fn is_up(&self) -> Result<bool> {
        let node = self.validator.api.read::<Node>(CLUSTER, self.node).await?;
        Ok(matches!(node.status.state, NodeState::Ready | NodeState::Maintenance))
    }
}
