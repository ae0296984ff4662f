//! Decides which settings each kind of copy of a VM keeps.
//!
//! Every field is named here, so a new one does not compile until someone has decided on it. What
//! depends on the cluster, such as whether an address is free, is left to admission.

use self::CopyKind::{Export, Restore, SharedTemplate, Standby, Template, Test};
use super::{Cdrom, CloudInit, Nic, RestartPolicy, Run, VmSpec};
use crate::compute::profile;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyKind {
    Clone,
    Template,
    /// A template for another project, which gets the hardware and nothing that is private.
    SharedTemplate,
    /// A file, which keeps no secret and can be imported into any cluster.
    Export,
    /// A VM from a backup.
    Restore,
    /// A temporary VM from a backup or a standby. It must not affect any other.
    Test,
    /// A VM at another site, which must get nothing of that site's hosts.
    Standby,
}

/// These run beside the original, so they cannot have its identity or its addresses.
const SIBLINGS: &[CopyKind] = &[CopyKind::Clone, Template, SharedTemplate];
/// These leave the project, so they cannot have its secrets or name its objects.
const FOREIGN: &[CopyKind] = &[SharedTemplate, Export, Standby];
/// These must not take the original's devices, or affect where other VMs are placed.
const FOREIGN_OR_TEST: &[CopyKind] = &[SharedTemplate, Export, Standby, Test];
/// These go to hosts that may be of another kind.
const OTHER_CLUSTER: &[CopyKind] = &[Export, Standby];
const SHARED: &[CopyKind] = &[SharedTemplate];

/// The spec of a stopped copy.
#[derive(Debug)]
pub struct SpecCopy {
    pub spec: VmSpec,
    /// The settings that the original has and the copy lacks, as words for people.
    pub dropped: Vec<&'static str>,
}

impl SpecCopy {
    /// A line that names the dropped settings, if there are any.
    pub fn summary(&self) -> Option<String> {
        (!self.dropped.is_empty()).then(|| format!("not copied: {}", self.dropped.join(", ")))
    }
}

impl VmSpec {
    /// The disks still name the original's volumes, which the caller replaces.
    pub fn copy_for(&self, kind: CopyKind) -> SpecCopy {
        let mut copier = Copier { kind, dropped: Vec::new() };
        let spec = copier.spec(self);
        SpecCopy { spec, dropped: copier.dropped }
    }
}

impl Nic {
    pub fn copy_for(&self, kind: CopyKind) -> Self {
        Copier { kind, dropped: Vec::new() }.nic(self)
    }
}

struct Copier {
    kind: CopyKind,
    dropped: Vec<&'static str>,
}

impl Copier {
    /// Returns the value, or the default if the copy is of one of these kinds.
    fn drop_for<T>(&mut self, kinds: &[CopyKind], setting: &'static str, value: &T) -> T
    where
        T: Clone + Default + PartialEq,
    {
        let kept = self.reset_for(kinds, value);
        if kept != *value && !self.dropped.contains(&setting) {
            self.dropped.push(setting);
        }
        kept
    }

    /// Like [`Self::drop_for`], for a value whose loss is not worth a mention.
    fn reset_for<T: Clone + Default>(&self, kinds: &[CopyKind], value: &T) -> T {
        if kinds.contains(&self.kind) { T::default() } else { value.clone() }
    }

    /// Like [`Self::drop_for`], for a value that admission fills in again if it `is_usual`.
    fn drop_unusual_for<T>(
        &mut self,
        kinds: &[CopyKind],
        setting: &'static str,
        value: &T,
        is_usual: bool,
    ) -> T
    where
        T: Clone + Default + PartialEq,
    {
        if is_usual { self.reset_for(kinds, value) } else { self.drop_for(kinds, setting, value) }
    }

    fn spec(&mut self, vm: &VmSpec) -> VmSpec {
        let has_usual_limits = vm.max_cpus == Some(vm.default_max_cpus())
            && vm.max_memory == Some(vm.default_max_memory());
        let has_usual_profile =
            vm.profile.as_ref().is_some_and(|name| name.as_str() == profile::DEFAULT);

        VmSpec {
            // The hardware that the guest knows.
            cpus: vm.cpus,
            cpu_model: vm.cpu_model,
            memory: vm.memory,
            hardware_version: vm.hardware_version,
            preset: vm.preset,
            firmware: vm.firmware,
            machine_type: vm.machine_type.clone(),
            tpm: vm.tpm,
            image: vm.image.clone(),
            disks: vm.disks.clone(),
            boot: vm.boot.clone(),
            nics: vm.nics.as_ref().map(|nics| nics.iter().map(|nic| self.nic(nic)).collect()),
            cdroms: vm.cdroms.iter().map(|drive| self.cdrom(drive)).collect(),
            cloud_init: vm.cloud_init.as_ref().map(|settings| self.cloud_init(settings)),
            shutdown_timeout: vm.shutdown_timeout,
            freeze_timeout: vm.freeze_timeout,
            quiesce: vm.quiesce,

            // A VM that is launched from an export can have any size.
            max_cpus: self.drop_unusual_for(
                &[Export],
                "hot-plug limits",
                &vm.max_cpus,
                has_usual_limits,
            ),
            max_memory: self.drop_unusual_for(
                &[Export],
                "hot-plug limits",
                &vm.max_memory,
                has_usual_limits,
            ),

            // Only QEMU VMs are replicated, and a backup holds no container.
            driver: self.reset_for(&[Standby], &vm.driver),
            remote: self.reset_for(FOREIGN, &vm.remote),
            container: self
                .reset_for(&[SharedTemplate, Export, Restore, Test, Standby], &vm.container),

            // These describe how the original was created, or what it is doing now.
            run: Run::Stopped,
            initial_node: None,
            import_source: None,

            smbios_uuid: self.drop_for(
                &[CopyKind::Clone, Template, SharedTemplate, Export],
                "the SMBIOS UUID",
                &vm.smbios_uuid,
            ),
            notes: self.drop_for(SHARED, "notes", &vm.notes),
            unattend: self.drop_for(
                &[Template, SharedTemplate, Export, Restore, Test, Standby],
                "the answer file",
                &vm.unattend,
            ),
            // The disks may be from before BitLocker was suspended.
            enroll_certificates: self.drop_for(
                &[SharedTemplate, Export, Restore, Test, Standby],
                "the enrollment of certificates",
                &vm.enroll_certificates,
            ),

            // Placement and tuning.
            numa: self.drop_for(OTHER_CLUSTER, "the NUMA policy", &vm.numa),
            pinned: self.drop_for(OTHER_CLUSTER, "CPU pinning", &vm.pinned),
            profile: self.drop_unusual_for(
                OTHER_CLUSTER,
                "the performance profile",
                &vm.profile,
                has_usual_profile,
            ),
            tuning: self.reset_for(FOREIGN, &vm.tuning),
            on: self.drop_for(FOREIGN, "the node selector", &vm.on),
            groups: self.drop_for(FOREIGN_OR_TEST, "placement groups", &vm.groups),
            devices: self.drop_for(FOREIGN_OR_TEST, "host devices", &vm.devices),
            reserve_when_stopped: self.drop_for(
                FOREIGN_OR_TEST,
                "the reservation while stopped",
                &vm.reserve_when_stopped,
            ),

            // What the cluster does with the VM by itself. A test boots once, and is then deleted.
            restart: if self.kind == Test { RestartPolicy::Never } else { vm.restart },
            restart_order: self.drop_for(SHARED, "the start order", &vm.restart_order),
            start_delay: self.drop_for(SHARED, "the start order", &vm.start_delay),
            wait_for_agent: self.drop_for(SHARED, "the start order", &vm.wait_for_agent),
            ha: self.drop_for(&[SharedTemplate, Export, Test], "high availability", &vm.ha),
            snapshots: self.drop_for(
                &[SharedTemplate, Export, Test],
                "the snapshot schedule",
                &vm.snapshots,
            ),
            protected: self.drop_for(
                &[CopyKind::Clone, Template, SharedTemplate, Export, Test],
                "deletion protection",
                &vm.protected,
            ),
        }
    }

    fn nic(&mut self, nic: &Nic) -> Nic {
        Nic {
            model: nic.model,
            mac: self.drop_for(SIBLINGS, "MAC addresses", &nic.mac),
            ip: self.drop_for(SIBLINGS, "static addresses", &nic.ip),
            ip_config: self.drop_for(SIBLINGS, "static addresses", &nic.ip_config),
            ports: self.drop_for(
                &[CopyKind::Clone, Template, SharedTemplate, Standby],
                "forwarded ports",
                &nic.ports,
            ),
            network: self.drop_for(SHARED, "networks", &nic.network),
            device_index: self.reset_for(SHARED, &nic.device_index),
            pci_slot: self.drop_for(SHARED, "PCI slots", &nic.pci_slot),
            link_down: self.drop_for(SHARED, "network rules", &nic.link_down),
            security_groups: self.drop_for(SHARED, "network rules", &nic.security_groups),
            allowed_addresses: self.drop_for(SHARED, "network rules", &nic.allowed_addresses),
            bandwidth_mbps: self.drop_for(SHARED, "network rules", &nic.bandwidth_mbps),
        }
    }

    /// In a test, an installer that was left in a drive would boot in place of a broken disk.
    fn cdrom(&mut self, drive: &Cdrom) -> Cdrom {
        let image = self.drop_for(&[Export, Standby, Test], "CD-ROM images", &drive.image);
        Cdrom { name: drive.name.clone(), image }
    }

    fn cloud_init(&mut self, settings: &CloudInit) -> CloudInit {
        let network_config = if settings.has_static_address() {
            self.drop_for(SIBLINGS, "the static network-config", &settings.network_config)
        } else {
            self.drop_for(SHARED, "cloud-init data", &settings.network_config)
        };

        CloudInit {
            network_config,
            hostname: self.drop_for(SIBLINGS, "the host name", &settings.hostname),
            password: self.drop_for(FOREIGN, "the cloud-init password", &settings.password),
            ssh_keys: self.drop_for(SHARED, "cloud-init data", &settings.ssh_keys),
            user_data: self.drop_for(SHARED, "cloud-init data", &settings.user_data),
            meta_data: self.drop_for(SHARED, "cloud-init data", &settings.meta_data),
            guest_agent: settings.guest_agent,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const KINDS: [CopyKind; 7] =
        [CopyKind::Clone, Template, SharedTemplate, Export, Restore, Test, Standby];

    fn spec(fields: Value) -> VmSpec {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn every_copy_keeps_the_hardware_that_the_guest_knows() {
        let original = spec(json!({
            "cpu_model": "host", "machine_type": "pc-q35-8.2", "hardware_version": 1, "tpm": true,
            "firmware": "uefi", "nics": [{"model": "e1000e"}], "restart": "never",
        }));
        for kind in KINDS {
            let copy = original.copy_for(kind);
            assert_eq!((copy.summary(), copy.spec), (None, original.clone()), "{kind:?}");
        }
    }

    #[test]
    fn a_copy_names_each_dropped_setting_once() {
        let nic = json!({"ports": [{"host": 8080, "guest": 80}]});
        let original = spec(json!({"nics": [nic, nic], "protected": true, "ha": "restart"}));

        let dropped = |kind| original.copy_for(kind).dropped;
        assert_eq!(dropped(CopyKind::Clone), ["forwarded ports", "deletion protection"]);
        assert_eq!(dropped(Export), ["high availability", "deletion protection"]);
        assert_eq!(dropped(Standby), ["forwarded ports"]);
        assert!(dropped(Restore).is_empty());
    }

    #[test]
    fn a_clone_keeps_only_a_network_config_without_static_addresses() {
        for (text, is_kept) in [
            ("ethernets: {a: {addresses: [192.0.2.5/24]}}", false),
            ("network: {config: [{subnets: [{type: static}]}]}", false),
            ("ethernets: {a: {dhcp4: true, nameservers: {addresses: [192.0.2.1]}}}", true),
        ] {
            let copy =
                spec(json!({"cloud_init": {"network_config": text}})).copy_for(CopyKind::Clone);
            assert_eq!(copy.dropped.is_empty(), is_kept, "{text}");
            assert_eq!(copy.spec.cloud_init.unwrap().network_config.is_some(), is_kept, "{text}");
        }
    }
}
