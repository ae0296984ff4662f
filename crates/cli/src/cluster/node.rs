//! `novacron node …`

mod capacity;
mod fence;
mod guests;
mod maintenance;

use clap::{Args, Subcommand};
use novacron_model::{Bytes, Node};
use serde_json::{Value, json};

use crate::args::{LabelArgs, put, typed};
use crate::failure::Result;
use crate::monitoring::metrics;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, age, labels, size, text};
use crate::verbs::{ListArgs, LogArgs, edit, list, logs, set};

pub const NOUN: ResourceKind = ResourceKind::of::<Node>(&[
    Column::new("Name", |node, _| text(node, "/meta/name")),
    Column::new("State", |node, _| text(node, "/status/state")),
    Column::new("VMs", |node, _| text(node, "/status/allocated/vms")).right(),
    Column::list_only("CPUs allocated", |node, _| capacity::summary(capacity::cpus(node))),
    Column::list_only("Memory allocated", |node, _| capacity::summary(capacity::memory(node))),
    Column::detail("CPUs", |node, _| capacity::detail(capacity::cpus(node))),
    Column::detail("Memory", |node, _| capacity::detail(capacity::memory(node))),
    Column::new("Version", |node, _| text(node, "/status/report/version")),
    Column::detail("Hypervisor", |node, _| hypervisors(node)),
    Column::detail("Uptime", |node, now| age(node, "/status/report/started", now)),
    Column::detail("State since", |node, _| text(node, "/status/health/since")),
    Column::detail("Hostname", |node, _| text(node, "/status/report/hostname")),
    Column::detail("CPU", |node, _| text(node, "/status/report/cpu_model")),
    Column::detail("Guest CPU model", |node, _| guests_cpu(node)),
    Column::detail("NUMA cells", |node, _| cells(node)),
    Column::detail("CPU overcommit", |node, _| text(node, "/spec/cpu_overcommit")),
    Column::detail("Memory overcommit", |node, _| text(node, "/spec/memory_overcommit")),
    Column::detail("Memory reserved", |node, _| size(node, "/spec/memory_reserved")),
    Column::detail("Zone", |node, _| text(node, "/spec/zone")),
    Column::detail("Accelerator reason", |node, _| reasons(node)),
    Column::detail("Guests", |node, _| held(node)),
    Column::detail("Maintenance", |node, _| maintenance::format_plan(node)),
    Column::detail("Warnings", |node, _| remarks(node)),
    Column::detail("Labels", |node, _| labels(node)),
    Column::detail("UID", |node, _| text(node, "/meta/uid")),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum NodeCommand {
    /// List nodes
    List(ListArgs),
    /// Show one node
    Show {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Show current node metrics, sorted by CPU usage
    Top,
    /// Show a node's metrics for the last hour
    #[command(alias = "figures")]
    Metrics {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Print the log of a node's daemon since it started
    Logs {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
        #[command(flatten)]
        log: LogArgs,
    },
    /// Change a node's overcommit, reserved memory, zone or labels
    Set(SetArgs),
    /// Shut down all guests on a node until the host's next boot
    StopGuests(guests::StopGuests),
    /// Start the guests that stop-guests shut down
    StartGuests {
        /// Name of the node [default: the node that serves the request]
        #[arg(value_name = "NODE")]
        name: Option<String>,
    },
    /// Put a node into maintenance mode and migrate its VMs to other nodes
    Drain(maintenance::DrainArgs),
    /// End a node's maintenance mode and migrate its VMs back
    Restore(maintenance::RestoreArgs),
    /// Fence a lost node: confirm that it is powered off, so that its VMs can restart elsewhere
    Fence(fence::FenceArgs),
    /// Edit a node in your text editor
    Edit {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
}

#[derive(Debug, Clone, Args)]
pub struct SetArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    name: String,
    /// CPU overcommit ratio: vCPUs per physical CPU
    #[arg(long, value_name = "FACTOR")]
    cpu_overcommit: Option<f64>,
    /// Memory overcommit ratio: guest memory per byte of allocatable host memory
    #[arg(long, value_name = "FACTOR")]
    memory_overcommit: Option<f64>,
    /// Memory reserved for the host
    #[arg(long, value_name = "SIZE", value_parser = typed::<Bytes>)]
    memory_reserved: Option<Bytes>,
    /// Failure domain, such as a rack or room; voters are spread across zones; "" for none
    #[arg(long)]
    zone: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
}

pub async fn run(session: &Session, command: NodeCommand) -> Result<()> {
    match command {
        NodeCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        NodeCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        NodeCommand::Top => metrics::nodes(session).await,
        NodeCommand::Metrics { name } => metrics::print_last_hour(session, &NOUN, &name).await,
        NodeCommand::Logs { name, log } => {
            logs::print(session, &NOUN.path(&session.project, &name), None, &log).await
        }
        NodeCommand::Set(args) => {
            let mut spec = json!({});
            put(&mut spec, "cpu_overcommit", args.cpu_overcommit);
            put(&mut spec, "memory_overcommit", args.memory_overcommit);
            put(&mut spec, "memory_reserved", args.memory_reserved.map(|bytes| bytes.0));
            let zone =
                args.zone.map(|zone| if zone.is_empty() { Value::Null } else { zone.into() });
            put(&mut spec, "zone", zone);
            set::set(session, &NOUN, &args.name, &args.labels, spec).await
        }
        NodeCommand::StopGuests(args) => guests::stop(session, args).await,
        NodeCommand::StartGuests { name } => guests::start(session, name).await,
        NodeCommand::Drain(args) => maintenance::drain(session, &args).await,
        NodeCommand::Restore(args) => maintenance::restore(session, &args).await,
        NodeCommand::Fence(args) => fence::fence(session, &args).await,
        NodeCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
    }
}

fn held(node: &Value) -> String {
    let at = |pointer: &str| node.pointer(pointer).cloned().unwrap_or_default();
    let now = at("/status/hold/boot_id") == at("/status/report/boot_id");
    if at("/status/hold").is_null() || at("/status/hold/released") == true || !now {
        return "may run".to_owned();
    }
    format!("held stopped since {}", text(node, "/status/hold/since"))
}

fn each(node: &Value, pointer: &str, say: impl Fn(&Value) -> String, between: &str) -> String {
    let items = node.pointer(pointer).and_then(Value::as_array);
    let said: Vec<String> = items.into_iter().flatten().map(say).collect();
    if said.is_empty() { NONE.to_owned() } else { said.join(between) }
}

/// `qemu 7.2.9 (tcg)`
fn hypervisors(node: &Value) -> String {
    let say = |driver: &Value| {
        let name = [text(driver, "/driver"), text(driver, "/version")].join(" ");
        format!("{name} ({})", text(driver, "/accelerator"))
    };
    each(node, "/status/report/hypervisors", say, ", ")
}

/// `x86-64-v3 adx aes`
fn guests_cpu(node: &Value) -> String {
    let say =
        |driver: &Value| driver.get("cpu").map(crate::compute::vm::features).unwrap_or_default();
    each(node, "/status/report/hypervisors", say, ", ")
}

/// Formats each NUMA cell with its allocation, if tracked:
/// `0: CPUs 0-7 (2-5 pinned), 12 GiB / 31.5 GiB`.
fn cells(node: &Value) -> String {
    let used = |cell: &Value| {
        let used = node.pointer("/status/cells")?.as_array()?;
        used.iter().find(|each| each["cell"] == cell["cell"])
    };
    let say = |cell: &Value| {
        let (mut cpus, mut memory) = (text(cell, "/cpus"), size(cell, "/memory"));
        if let Some(used) = used(cell) {
            memory = allocated_of_total(&size(used, "/memory"), &size(used, "/memory_max"));
            if let Some(pinned) = used["pinned"].as_str().filter(|pinned| !pinned.is_empty()) {
                cpus = format!("{cpus} ({pinned} pinned)");
            }
        }
        format!("{}: CPUs {cpus}, {memory}", text(cell, "/cell"))
    };
    each(node, "/status/report/cells", say, "\n")
}

fn reasons(node: &Value) -> String {
    each(node, "/status/report/hypervisors", |driver| text(driver, "/reason"), "\n")
}

fn remarks(node: &Value) -> String {
    let say = |remark: &Value| remark.as_str().unwrap_or_default().to_owned();
    each(node, "/status/report/remarks", say, "\n")
}

/// Formats `allocated / total`.
fn allocated_of_total(promised: &str, there: &str) -> String {
    if there == NONE { NONE.to_owned() } else { format!("{promised} / {there}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_say_what_vms_hold_of_them() {
        let gib = |count: u64| count << 30;
        let node = json!({"status": {
            "report": {"cells": [
                {"cell": 0, "cpus": "0-7", "memory": gib(32)}, {"cell": 1, "cpus": "8-15", "memory": gib(32)}]},
            "cells": [
                {"cell": 0, "memory": gib(12), "memory_max": gib(31), "pinned": "2-5"},
                {"cell": 1, "memory": 0, "memory_max": gib(31), "pinned": ""}]}});
        let lines = "0: CPUs 0-7 (2-5 pinned), 12 GiB / 31 GiB\n1: CPUs 8-15, 0 B / 31 GiB";
        assert_eq!(cells(&node), lines);
        let plain = json!({"status": {"report": {"cells": [
            {"cell": 0, "cpus": "0-1", "memory": gib(8)}]}}});
        assert_eq!(cells(&plain), "0: CPUs 0-1, 8 GiB");
    }
}
