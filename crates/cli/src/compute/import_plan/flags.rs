//! The flags that define an import plan.

use clap::Args;
use novacron_model::compute::bulk_import::{BulkImportSpec, BulkImportVm, PoolMapping};
use novacron_model::{Bytes, Seconds};

use crate::args::{bandwidth, typed};
use crate::failure::{Failure, Result};
use crate::partial::{Partial, field};

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    /// The vSphere hypervisor that has the VMs
    #[arg(long, value_name = "HYPERVISOR")]
    from: String,
    #[command(flatten)]
    plan: PlanFlags,
}

#[derive(Debug, Clone, Args)]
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
    pub fn spec(&self) -> Result<Partial<BulkImportSpec>> {
        let plan = &self.plan;
        if plan.vms.is_empty() && plan.patterns.is_empty() && plan.folders.is_empty() {
            return Err(Failure::usage("an import plan needs --vm, --pattern or --folder"));
        }

        let mut spec = plan.spec()?;
        spec.set(field!(hypervisor), self.from.as_str());
        Ok(spec)
    }
}

impl PlanFlags {
    /// A list that is given replaces the stored one.
    pub fn spec(&self) -> Result<Partial<BulkImportSpec>> {
        // The VMs of one `--vm` flag have the same order.
        let mut vms = Vec::new();
        for (names, order) in self.vms.iter().zip(1_u32..) {
            vms.extend(names.split(',').map(|vm| listed_vm(vm, order)));
        }

        let mut pools = Vec::new();
        let mut default_pool = None;
        for text in &self.pools {
            match text.rsplit_once('=') {
                Some((from, to)) => {
                    let mapping =
                        Partial::<PoolMapping>::new().with(field!(from), from).with(field!(to), to);
                    pools.push(mapping);
                }
                None if default_pool.is_none() => default_pool = Some(text),
                None => return Err(Failure::usage("only one --pool can be without DATASTORE=")),
            }
        }

        let mut spec = Partial::<BulkImportSpec>::new();
        spec.set_nonempty(field!(vms), vms);
        spec.set_nonempty(field!(patterns), &self.patterns);
        spec.set_nonempty(field!(folders), &self.folders);

        spec.set_nonempty(field!(networks), crate::compute::vm::import_networks(&self.networks));
        spec.set_nonempty(field!(pools), pools);
        spec.set_some(field!(pool), default_pool);
        spec.set_some(field!(node), self.node.as_ref());
        spec.set_some(field!(disk_bus), self.disk_bus.as_ref());
        spec.set_some(field!(nic_model), self.nic_model.as_ref());

        spec.set_some(field!(cold), self.cold);
        spec.set_some(field!(export_snapshot), self.export_snapshot);
        spec.set_some(field!(convert), self.convert);
        spec.set_some(field!(verify), self.verify);
        spec.set_some(field!(max_concurrent), self.max_concurrent);
        match self.bandwidth {
            Some(Bytes(0)) => spec.clear(field!(bandwidth)),
            rate => spec.set_some(field!(bandwidth), rate),
        }

        spec.set_some(field!(sync_interval), self.sync_interval);
        spec.set_some(field!(shutdown_timeout), self.shutdown_timeout);
        spec.set_some(field!(force_shutdown), self.force_shutdown);
        spec.set_some(field!(boot_timeout), self.boot_timeout);
        Ok(spec)
    }
}

fn listed_vm(text: &str, order: u32) -> Partial<BulkImportVm> {
    let vm = Partial::<BulkImportVm>::new().with(field!(order), order);
    match text.rsplit_once('=') {
        Some((source, name)) => {
            vm.with(field!(source), source.trim()).with(field!(name), name.trim())
        }
        None => vm.with(field!(source), text.trim()),
    }
}
