//! The flags that define an import plan.

use clap::Args;
use novacron_model::{Bytes, Seconds};
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::{bandwidth, put, typed};
use crate::failure::{Failure, Result};

#[derive(Debug, Clone, Args, Serialize)]
pub struct CreateFlags {
    /// The vSphere hypervisor that has the VMs
    #[arg(long, value_name = "HYPERVISOR")]
    from: String,
    #[command(flatten)]
    plan: PlanFlags,
}

#[derive(Debug, Clone, Args, Serialize)]
pub struct PlanFlags {
    /// VMs by name or ID that are cut over together, each optionally with the name of its copy;
    /// repeat for each step of the order
    #[arg(long = "vm", value_name = "SOURCE[=NAME][,...]")]
    vms: Vec<String>,
    /// Select the VMs whose names match, with * and ?; may be repeated
    #[arg(long = "pattern", value_name = "PATTERN")]
    patterns: Vec<String>,
    /// Select the VMs in a folder and its subfolders, such as /prod/web; may be repeated
    #[arg(long = "folder", value_name = "PATH")]
    folders: Vec<String>,
    /// Attach the NICs of a port group, or without SOURCE= all others, to this network; may be
    /// repeated
    #[arg(long = "network", value_name = "[SOURCE=]NETWORK")]
    networks: Vec<String>,
    /// Pool for the disks of a datastore, or without DATASTORE= for all others; may be repeated
    #[arg(long = "pool", value_name = "[DATASTORE=]POOL")]
    pools: Vec<String>,
    /// Node that receives the copies [default: the scheduler's choice]
    #[arg(long)]
    node: Option<String>,
    /// Bus of all disks [default: sata, or with --convert virtio]
    #[arg(long, value_name = "BUS", value_parser = ["virtio", "sata"])]
    disk_bus: Option<String>,
    /// Model of all NICs [default: e1000e, or with --convert virtio]
    #[arg(long, value_name = "MODEL", value_parser = ["virtio", "e1000e"])]
    nic_model: Option<String>,
    /// Copy the disks only at the cutover, without snapshots or changed-block tracking
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    cold: Option<bool>,
    /// Copy each running source once from the export of a snapshot, for datastores that lock its
    /// disks (experimental)
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    export_snapshot: Option<bool>,
    /// Run virt-v2v on each copy, to add virtio drivers and remove VMware Tools
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    convert: Option<bool>,
    /// Compare each disk with its source in full before the copy starts
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    verify: Option<bool>,
    /// Most VMs that are copied, tested or cut over at the same time [default: 2]
    #[arg(long, value_name = "N")]
    max_concurrent: Option<u32>,
    /// Most bytes per second that the plan reads, such as 100MiB; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = limit)]
    bandwidth: Option<Bytes>,
    /// Time between two copies of a running source's changes [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    sync_interval: Option<Seconds>,
    /// Time that a source may take to shut down [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    shutdown_timeout: Option<Seconds>,
    /// Power off a source that cannot be shut down in time
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    force_shutdown: Option<bool>,
    /// Time that a guest may take to come up in a test [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    boot_timeout: Option<Seconds>,
}

fn limit(text: &str) -> Result<Bytes, String> {
    if text == "0" { Ok(Bytes(0)) } else { bandwidth(text) }
}

impl CreateFlags {
    pub fn spec(&self) -> Result<Value> {
        let plan = &self.plan;
        if plan.vms.is_empty() && plan.patterns.is_empty() && plan.folders.is_empty() {
            return Err(Failure::usage("an import plan needs --vm, --pattern or --folder"));
        }
        let mut spec = plan.spec()?;
        spec["hypervisor"] = self.from.as_str().into();
        Ok(spec)
    }
}

impl PlanFlags {
    /// A list that is given replaces the stored one.
    pub fn spec(&self) -> Result<Value> {
        let steps = self.vms.iter().zip(1_u32..);
        let vms =
            steps.flat_map(|(names, order)| names.split(',').map(move |vm| listed_vm(vm, order)));
        let networks = self.networks.iter().map(|text| match text.rsplit_once('=') {
            Some((from, to)) => json!({"from": from, "to": to}),
            None => json!({"to": text}),
        });
        let (mapped, others): (Vec<_>, Vec<_>) =
            self.pools.iter().partition(|text| text.contains('='));
        if others.len() > 1 {
            return Err(Failure::usage("only one --pool can be without DATASTORE="));
        }
        let pools = mapped.iter().filter_map(|text| text.rsplit_once('='));
        let lists: [(&str, Vec<Value>); 5] = [
            ("vms", vms.collect()),
            ("patterns", self.patterns.iter().map(|pattern| json!(pattern)).collect()),
            ("folders", self.folders.iter().map(|folder| json!(folder)).collect()),
            ("networks", networks.collect()),
            ("pools", pools.map(|(from, to)| json!({"from": from, "to": to})).collect()),
        ];
        let mut spec = json!({});
        for (field, items) in lists {
            put(&mut spec, field, Some(items).filter(|items| !items.is_empty()));
        }
        put(&mut spec, "pool", others.first().map(|pool| pool.as_str()));
        put(&mut spec, "node", self.node.clone());
        put(&mut spec, "disk_bus", self.disk_bus.clone());
        put(&mut spec, "nic_model", self.nic_model.clone());
        put(&mut spec, "cold", self.cold);
        put(&mut spec, "export_snapshot", self.export_snapshot);
        put(&mut spec, "convert", self.convert);
        put(&mut spec, "verify", self.verify);
        put(&mut spec, "max_concurrent", self.max_concurrent);
        put(
            &mut spec,
            "bandwidth",
            self.bandwidth.map(|limit| json!(Some(limit.0).filter(|limit| *limit > 0))),
        );
        put(&mut spec, "sync_interval", self.sync_interval.map(|time| time.0));
        put(&mut spec, "shutdown_timeout", self.shutdown_timeout.map(|time| time.0));
        put(&mut spec, "force_shutdown", self.force_shutdown);
        put(&mut spec, "boot_timeout", self.boot_timeout.map(|time| time.0));
        Ok(spec)
    }
}

fn listed_vm(text: &str, order: u32) -> Value {
    match text.rsplit_once('=') {
        Some((source, name)) => {
            json!({"source": source.trim(), "name": name.trim(), "order": order})
        }
        None => json!({"source": text.trim(), "order": order}),
    }
}
