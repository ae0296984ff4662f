//! Lists how a standby would differ from its source after a failover.

use novacron_model::compute::vm::{Ha, Nic, VmSpec};
use novacron_model::site::replicated_vm::VmServices;
use novacron_model::{
    BackupPolicy, Bytes, FloatingIp, LoadBalancer, Name, Object, Result, Vm, Volume,
};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

use crate::admission::ProjectRef;
use crate::site::definition;
use crate::site::replication::ReplicatedVm;

/// The objects of a project that serve VMs.
pub(in crate::site) struct Services {
    floating_ips: Vec<Object<FloatingIp>>,
    balancers: Vec<Object<LoadBalancer>>,
    policies: Vec<Object<BackupPolicy>>,
}

impl Services {
    pub fn read(state: &Snapshot, project: Uuid) -> Self {
        Self {
            floating_ips: object::list(state, Some(project)),
            balancers: object::list(state, Some(project)),
            policies: object::list(state, Some(project)),
        }
    }

    /// Those that serve the VM, or would if it were no standby.
    pub fn of(&self, vm: &Object<Vm>) -> VmServices {
        let leads_to_vm = |ip: &Object<FloatingIp>| {
            let forwards = ip.spec.forwards.iter().map(|forward| &forward.vm);
            ip.spec.vm.iter().chain(forwards).any(|name| name.as_str() == vm.name())
        };
        VmServices {
            floating_ip: self.floating_ips.iter().any(leads_to_vm),
            load_balancer: self.balancers.iter().any(|it| it.spec.selects(&vm.meta.labels)),
            backup_policy: self.policies.iter().any(|policy| policy.spec.matches(&vm.meta)),
        }
    }
}

/// `services` are those that would serve the standby.
pub(super) fn of(
    state: &Snapshot,
    standby: &ReplicatedVm,
    services: VmServices,
) -> Result<Vec<String>> {
    let Some(stored) = definition::stored(state, &standby.vm)? else { return Ok(Vec::new()) };
    let source = stored.shared;
    let own = definition::describe(state, &standby.vm)?;

    let mut differences = Vec::new();
    for (index, source_nic) in &source.nics {
        match own.nics.get(index) {
            Some(own_nic) => {
                let changes = compare_nics(source_nic, own_nic).into_iter();
                differences.extend(changes.map(|change| format!("NIC {index} has {change}")));
            }
            None => differences.push(format!("NIC {index} is missing")),
        }
    }
    differences.extend(compare_settings(&source.settings, &own.settings));
    differences.extend(larger_disks(state, &standby.vm)?);
    let excluded = standby.section.excluded_disks.iter();
    differences.extend(excluded.map(|disk| format!("disk \"{disk}\" is not replicated")));

    let dropped = &standby.section.dropped_settings;
    if !dropped.is_empty() {
        differences.push(format!("these settings are not copied: {}", dropped.join(", ")));
    }

    let at_source = standby.section.source_services;
    let lost_services = [
        (at_source.floating_ip && !services.floating_ip, "no floating IP leads to it"),
        (at_source.load_balancer && !services.load_balancer, "no load balancer selects it"),
        (at_source.backup_policy && !services.backup_policy, "no backup policy selects it"),
    ];
    let lost_services = lost_services.into_iter().filter(|(is_lost, _)| *is_lost);
    differences.extend(lost_services.map(|(_, text)| text.to_owned()));
    Ok(differences)
}

/// A volume never shrinks, because the recovery point needs it until a smaller disk has arrived.
fn larger_disks(state: &Snapshot, vm: &Object<Vm>) -> Result<Vec<String>> {
    let report = vm.status.replication_report.as_ref();
    let Some(point) = report.and_then(|report| report.point.as_ref()) else {
        return Ok(Vec::new());
    };
    let scope = Some(ProjectRef::of(state, vm)?.uid);

    let mut changes = Vec::new();
    for disk in &vm.spec.disks {
        let Some(&size) = point.disks.get(disk.name.as_str()) else { continue };
        let name = disk.volume.as_ref().map_or("", Name::as_str);
        let own = object::expect::<Volume>(state, scope, name)?.spec.size;
        if own.0 > size {
            changes.push(format!("disk \"{}\" is {own} instead of {}", disk.name, Bytes(size)));
        }
    }
    Ok(changes)
}

fn compare_nics(source: &Nic, own: &Nic) -> Vec<String> {
    let mut changes = Vec::new();
    if let (Some(old), Some(new)) = (source.mac, own.mac)
        && old != new
    {
        changes.push(format!("the MAC address {new} instead of {old}"));
    }

    if let Some(old) = source.requested_ipv4().filter(|old| own.requested_ipv4() != Some(*old)) {
        changes.push(format!("another address than {old}"));
    } else if source.ip_config != own.ip_config {
        changes.push("another static IP configuration".to_owned());
    }

    if source.security_groups != own.security_groups {
        changes.push("other security groups".to_owned());
    }
    changes
}

fn compare_settings(source: &VmSpec, own: &VmSpec) -> Vec<String> {
    let mut changes = Vec::new();
    if source.ha == Ha::Restart && own.ha != Ha::Restart {
        changes.push("it has no HA".to_owned());
    }
    if own.cpus != source.cpus {
        changes.push(format!("its CPU count is {} instead of {}", own.cpus, source.cpus));
    }
    if own.memory != source.memory {
        changes.push(format!("it has {} of memory instead of {}", own.memory, source.memory));
    }
    if own.hardware_version != source.hardware_version {
        changes.push("it has another hardware version".to_owned());
    }
    if let Some(pinned) = &source.machine_type
        && own.machine_type != source.machine_type
    {
        changes.push(format!("it has another machine type than {pinned}"));
    }
    changes
}
