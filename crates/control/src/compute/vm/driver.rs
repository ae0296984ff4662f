//! Admission of `spec.driver`: refuses the settings that a VM's driver does not support.

use novacron_model::compute::driver::{Capability, Driver};
use novacron_model::compute::vm::{Firmware, Ha, NumaPolicy, Run, VmSpec};
use novacron_model::network::NetworkKind;
use novacron_model::{Error, Network, Node, Object, Result};
use novacron_store::version::DRIVERS;
use novacron_store::{Snapshot, object};

use crate::cluster::member::version;

/// Checks that the cluster can run a new VM of this driver.
pub(super) fn check_available(state: &Snapshot, driver: Driver) -> Result<()> {
    if driver.is_qemu() {
        return Ok(());
    }
    version::require(state, DRIVERS, "a driver other than qemu")?;

    let has_driver = |node: &Object<Node>| {
        let report = node.status.report.as_ref();
        report.is_some_and(|report| {
            report.hypervisors.iter().any(|hypervisor| hypervisor.serves(driver))
        })
    };
    if object::list::<Node>(state, None).iter().any(has_driver) {
        return Ok(());
    }
    Err(Error::invalid("spec.driver", format!("no node has the {driver} driver"))
        .hint("docs/compute/drivers.md describes how to enable it"))
}

/// Refuses the first field of the spec that needs a capability which its driver lacks.
pub(super) fn check_spec(spec: &VmSpec) -> Result<()> {
    if spec.remote.is_some() && !spec.driver.is_remote() {
        let message = format!("driver {} does not use a remote hypervisor", spec.driver);
        return Err(Error::invalid("spec.remote", message).hint("use vsphere or hyperv"));
    }

    // An owned volume was created for this VM. Any other existed before, and has to be attached.
    let attaches_volumes = spec.disks.iter().any(|disk| disk.volume.is_some() && !disk.owned);
    // Each field, whether the spec uses it, and the capability that it needs.
    let needs = [
        ("run", spec.run == Run::Paused, Capability::Pause),
        ("max_cpus", spec.max_cpus.is_some(), Capability::Hotplug),
        ("max_memory", spec.max_memory.is_some(), Capability::Hotplug),
        ("profile", spec.profile.is_some(), Capability::Tuning),
        ("pinned", spec.pinned, Capability::Tuning),
        ("numa", spec.numa != NumaPolicy::default(), Capability::Tuning),
        ("image", spec.image.is_some(), Capability::Images),
        ("disks", !spec.disks.is_empty(), Capability::Volumes),
        ("disks", attaches_volumes, Capability::AttachVolumes),
        ("cloud_init", spec.cloud_init.is_some(), Capability::CloudInit),
        ("ha", spec.ha == Ha::Restart, Capability::Failover),
        ("wait_for_agent", spec.wait_for_agent, Capability::Exec),
        ("nics", spec.nics.iter().flatten().any(|nic| nic.link_down), Capability::Hotplug),
        ("firmware", spec.firmware != Firmware::Bios, Capability::Uefi),
        ("enroll_certificates", spec.enroll_certificates, Capability::Uefi),
        ("tpm", spec.tpm, Capability::Tpm),
        ("cdroms", !spec.cdroms.is_empty(), Capability::Cdroms),
        ("devices", !spec.devices.is_empty(), Capability::HostDevices),
        ("snapshots", spec.snapshots.is_some(), Capability::Snapshots),
    ];

    for (field, is_used, capability) in needs {
        if is_used {
            spec.driver.require(capability).map_err(|error| error.at(format!("spec.{field}")))?;
        }
    }
    Ok(())
}

/// Checks that a driver can connect a NIC to this network.
pub(super) fn check_network(driver: Driver, network: &Object<Network>) -> Result<()> {
    driver.require(match network.spec.kind {
        NetworkKind::User => Capability::UserNetworks,
        NetworkKind::Bridge => Capability::BridgeNetworks,
        NetworkKind::Managed => Capability::ManagedNetworks,
    })
}
