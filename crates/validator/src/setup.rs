//! Checks whether the cluster is prepared for a failure: its quorum, spare capacity, backups, keys
//! and alert routes. These checks only read.

use std::collections::BTreeSet;

use novacron_client::failure::Result;
use novacron_model::backup::BackupState;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::{HypervisorReport, NodeState};
use novacron_model::compute::placement::PlacementDryRun;
use novacron_model::compute::vm::Ha;
use novacron_model::monitoring::alert::AlertScope;
use novacron_model::monitoring::problem::HealthProblemList;
use novacron_model::text::count;
use novacron_model::{
    AlertRoute, Backup, BackupKey, Bytes, ClusterView, Kind, Network, Node, Object, Project,
    Validation, Vm,
};

use crate::api::{CLUSTER, path};
use crate::report::{Report, list_names};
use crate::{Validator, is_selected};

/// What the cluster had when the validation began.
pub struct Inventory {
    view: ClusterView,
    /// The nodes that run guests, without witnesses and the hosts of remote hypervisors.
    nodes: Vec<Object<Node>>,
    projects: Vec<String>,
    vms: Vec<Object<Vm>>,
    pub networks: Vec<Object<Network>>,
}

impl Inventory {
    pub async fn read(validator: &Validator) -> Result<Self> {
        let api = &validator.api;
        let view: ClusterView = api.get("/v1/cluster").await?;

        let is_witness = |name: &str| {
            view.members
                .iter()
                .any(|member| member.name == name && member.role == MemberRole::Witness)
        };
        let mut nodes = api.list::<Node>(CLUSTER).await?;
        nodes.retain(|node| node.status.remote.is_none() && !is_witness(node.name()));

        let mut projects = Vec::new();
        let mut vms = Vec::new();
        let mut networks = Vec::new();
        for project in api.list::<Project>(CLUSTER).await? {
            vms.extend(api.list::<Vm>(project.name()).await?);
            networks.extend(api.list::<Network>(project.name()).await?);
            projects.push(project.meta.name);
        }
        Ok(Self { view, nodes, projects, vms, networks })
    }
}

pub async fn check(
    validator: &Validator,
    inventory: &Inventory,
    report: &mut Report<'_>,
) -> Result<()> {
    check_quorum(&inventory.view, report);
    check_spare_memory(inventory, report);
    check_room_for_ha(validator, inventory, report).await?;
    check_backups(validator, inventory, report).await?;
    check_keys(validator, inventory, report).await?;
    check_alert_routes(validator, inventory, report).await?;
    check_problems(validator, report).await
}

/// `PROJECT/NAME`
pub fn qualified_name<K: Kind>(object: &Object<K>) -> String {
    match &object.meta.project {
        Some(project) => format!("{project}/{}", object.name()),
        None => object.name().to_owned(),
    }
}

fn check_quorum(view: &ClusterView, report: &mut Report<'_>) {
    let unreachable = view.members.iter().filter(|member| member.reachable == Some(false));
    let unreachable: Vec<_> = unreachable.map(|member| &member.name).collect();
    let voters = count(view.voters, "voter");

    if !unreachable.is_empty() {
        let message = format!("the leader does not reach {}", list_names(&unreachable));
        report.fail("quorum", message, "start those members, or remove them from the cluster");
    } else if view.tolerates == 0 {
        let message = format!("with {voters}, the loss of one host stops the cluster");
        report.warn("quorum", message, "join hosts or a witness until there are three voters");
    } else {
        report.pass("quorum", format!("{} of {voters} may fail", view.tolerates));
    }
}

/// Compares the memory of all VMs with what is left without the largest node, before overcommit.
fn check_spare_memory(inventory: &Inventory, report: &mut Report<'_>) {
    let available = |node: &Object<Node>| {
        node.status.report.as_ref().map_or(0, |report| node.spec.available_memory(report).0)
    };
    let responding = inventory.nodes.iter().filter(|node| !node.status.is_lost());
    let Some(largest) = responding.clone().max_by_key(|node| available(node)) else { return };

    let remaining = Bytes(responding.map(available).sum::<u64>() - available(largest));
    let needed = Bytes(inventory.nodes.iter().map(|node| node.status.allocated.memory.0).sum());
    let message = format!(
        "the VMs need {needed} of memory, and without node \"{}\" the cluster has {remaining}",
        largest.name()
    );

    if remaining == Bytes(0) || needed > remaining {
        report.warn("capacity", message, "add a host or memory, or stop VMs");
    } else {
        report.pass("capacity", message);
    }
}

/// Asks the scheduler where the HA VMs of each node would restart.
async fn check_room_for_ha(
    validator: &Validator,
    inventory: &Inventory,
    report: &mut Report<'_>,
) -> Result<()> {
    let ha_vms = inventory.vms.iter().filter(|vm| vm.spec.ha == Ha::Restart);
    let ha_uids: BTreeSet<_> = ha_vms.map(|vm| vm.meta.uid).collect();
    if ha_uids.is_empty() {
        return Ok(());
    }

    let mut all_fit = true;
    for node in &inventory.nodes {
        let what_if = format!("{}/what-if-down", path::<Node>(CLUSTER, node.name()));
        let mut stranded = validator.api.get::<PlacementDryRun>(&what_if).await?.vms;
        stranded.retain(|entry| entry.node.is_none() && ha_uids.contains(&entry.vm.uid));
        let Some(first) = stranded.first() else { continue };

        all_fit = false;
        let names: Vec<_> = stranded.iter().map(|entry| &entry.vm.name).collect();
        let message = format!(
            "if node \"{}\" fails, {} cannot restart: {}",
            node.name(),
            list_names(&names),
            first.reason.as_deref().unwrap_or("no node fits"),
        );
        report.fail("capacity", message, "add capacity, or relax the VMs' placement rules");
    }

    if all_fit {
        report.pass("capacity", "every HA VM can restart after the loss of any one node");
    }
    Ok(())
}

async fn check_backups(
    validator: &Validator,
    inventory: &Inventory,
    report: &mut Report<'_>,
) -> Result<()> {
    let mut backed_up = BTreeSet::new();
    for project in &inventory.projects {
        for backup in validator.api.list::<Backup>(project).await? {
            if backup.status.state == BackupState::Ready {
                backed_up.extend(backup.status.data.map(|data| data.vm_uid));
            }
        }
    }

    let with_data =
        inventory.vms.iter().filter(|vm| vm.spec.driver.is_qemu() && !vm.spec.disks.is_empty());
    let unprotected = with_data.filter(|vm| !backed_up.contains(&vm.meta.uid));
    let names: Vec<_> = unprotected.map(qualified_name).collect();

    if names.is_empty() {
        report.pass("coverage", "no VM with a disk lacks a backup");
    } else {
        let message = format!("there is no backup of {}", list_names(&names));
        report.warn("coverage", message, "create a backup policy in each project, and run it");
    }
    Ok(())
}

async fn check_keys(
    validator: &Validator,
    inventory: &Inventory,
    report: &mut Report<'_>,
) -> Result<()> {
    let mut unexported = Vec::new();
    for project in &inventory.projects {
        let keys = validator.api.list::<BackupKey>(project).await?;
        unexported
            .extend(keys.iter().filter(|key| key.status.exported.is_none()).map(qualified_name));
    }

    if unexported.is_empty() {
        report.pass("keys", "no backup key exists only in the cluster");
    } else {
        let message = format!("these backup keys were never exported: {}", list_names(&unexported));
        let remedy = "export them, and keep them off site (CLI: `novacron backup key export`)";
        report.warn("keys", message, remedy);
    }
    Ok(())
}

/// Sends nothing, because a test notification could page someone.
async fn check_alert_routes(
    validator: &Validator,
    inventory: &Inventory,
    report: &mut Report<'_>,
) -> Result<()> {
    let mut routes = Vec::new();
    for project in &inventory.projects {
        routes.extend(validator.api.list::<AlertRoute>(project).await?);
    }
    routes.retain(|route| route.spec.scope == AlertScope::Cluster);

    if routes.is_empty() {
        let remedy = "create an alert route in the default project";
        report.warn("alerts", "no route sends the cluster's alerts to anyone", remedy);
    }

    for route in &routes {
        let name = route.name();
        let delivery = &route.status.delivery;
        if let Some(error) = &delivery.error {
            let message = format!("alert route \"{name}\" cannot deliver: {error}");
            report.fail("alerts", message, "correct the route or its receiver, and test it");
        } else if delivery.sent.is_none() {
            let message = format!("alert route \"{name}\" has never delivered a notification");
            let remedy = format!("test it (CLI: `novacron alert-route test {name}`)");
            report.warn("alerts", message, &remedy);
        } else {
            report.pass("alerts", format!("alert route \"{name}\" delivers notifications"));
        }
    }
    Ok(())
}

async fn check_problems(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    let mut problems = validator.api.get::<HealthProblemList>("/v1/problems").await?.items;

    // This run replaces earlier ones, and has its own check of the keys.
    problems.retain(|problem| {
        let kind = problem.object.as_ref().map(|object| object.kind.as_str());
        !matches!(kind, Some(Validation::KIND | BackupKey::KIND))
    });

    match problems.first() {
        None => report.pass("problems", "the cluster reports no other problem"),
        Some(worst) => {
            let total = count(problems.len() as u64, "problem");
            let message = format!("the cluster reports {total}, such as: {}", worst.message);
            report.warn("problems", message, "resolve them (CLI: `novacron status`)");
        }
    }
    Ok(())
}

/// The selected nodes on which a test guest can start. Reports why the others are left out.
pub fn test_nodes(
    validator: &Validator,
    inventory: &Inventory,
    report: &mut Report<'_>,
) -> Vec<String> {
    let spec = validator.spec();
    let mut usable = Vec::new();
    let mut without_qemu = Vec::new();
    let mut without_kvm = Vec::new();

    for node in inventory.nodes.iter().filter(|node| is_selected(&spec.nodes, node.name())) {
        let name = node.name();
        for fault in node.status.failed_conditions() {
            let message = format!("node \"{name}\" {}", fault.failure_with_reason());
            report.fail("nodes", message, "repair that, and run the validation again");
        }

        match (node.status.state, real_qemu(node)) {
            (NodeState::Ready, None) => without_qemu.push(name),
            (NodeState::Ready, Some(qemu)) => {
                if qemu.accelerator != "kvm" {
                    without_kvm.push(name);
                }
                usable.push(name.to_owned());
            }
            (NodeState::Maintenance, _) => {
                let message = format!(
                    "node \"{name}\" is in maintenance, so its pools and networks were not tested"
                );
                report.skip("nodes", message, "end its maintenance, and run the validation again");
            }
            (NodeState::Suspect | NodeState::Lost | NodeState::Fenced | NodeState::Unknown, _) => {
                let message = format!("node \"{name}\" is not responding");
                report.fail("nodes", message, "check its power, its network and its daemon");
            }
        }
    }

    let remedy = "run `novacron doctor` on those hosts";
    if !without_qemu.is_empty() {
        report.skip("nodes", format!("QEMU does not run on {}", list_names(&without_qemu)), remedy);
    }
    if !without_kvm.is_empty() {
        let message = format!("guests are emulated, without KVM, on {}", list_names(&without_kvm));
        report.warn(
            "nodes",
            message,
            &format!("enable virtualization in the firmware, and {remedy}"),
        );
    }
    usable
}

fn real_qemu(node: &Object<Node>) -> Option<&HypervisorReport> {
    let report = node.status.report.as_ref().filter(|report| !report.simulated)?;
    report.hypervisors.iter().find(|hypervisor| hypervisor.driver == "qemu")
}
