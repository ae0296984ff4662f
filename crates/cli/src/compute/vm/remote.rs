//! The flags and details of VMs on remote hypervisors.

use novacron_model::compute::vm::remote::RemoteSpec;
use novacron_model::compute::vm::{Disk, Nic, PortForward, VmSpec};
use novacron_model::{Bytes, Object, Vm};

use crate::partial::{Partial, field};
use crate::table::{lines, text};

/// Moves the image, the root disk's size and the network of a new VM's spec to `spec.remote`. The
/// server refuses whatever else the flags have set.
pub fn translate(spec: &mut Partial<VmSpec>, hypervisor: Option<&str>) {
    let mut remote = Partial::<RemoteSpec>::new();
    remote.set_some(field!(hypervisor), hypervisor);
    remote.set_some(field!(template), spec.get(field!(image)).as_str());
    spec.remove(field!(image));

    if let [disk] = spec.items(field!(disks)).as_slice()
        && let Some(size) = disk.get(field!(size)).as_u64().map(Bytes)
    {
        let plain_root = Partial::<Disk>::new().with(field!(name), "root").with(field!(size), size);
        if *disk == plain_root {
            spec.remove(field!(disks));
            remote.set(field!(disks), vec![size]);
        }
    }

    if let [nic] = spec.items(field!(nics?)).as_slice()
        && let Some(network) = nic.get(field!(network)).as_str()
    {
        let plain_nic = Partial::<Nic>::new()
            .with(field!(network), network)
            .with(field!(ports), Vec::<PortForward>::new());
        if *nic == plain_nic {
            spec.remove(field!(nics));
            remote.set(field!(networks), vec![network.to_owned()]);
        }
    }

    spec.set(field!(remote), remote);
}

/// The VM's hypervisor, and its name, disks and NICs there.
pub fn details(vm: &Object<Vm>) -> String {
    let (Some(spec), Some(status)) = (&vm.spec.remote, &vm.status.remote) else {
        return lines(Vec::new());
    };
    let mut all = vec![text(&spec.hypervisor)];
    if let Some(info) = &status.vm {
        all[0] = format!("{}, as \"{}\" ({})", all[0], info.name, info.id);
        all.extend(info.disks.iter().map(|disk| format!("disk {}, {}", disk.path, disk.size)));
        all.extend(info.nics.iter().map(|nic| format!("NIC {} on {}", nic.mac, nic.network)));
    }
    lines(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_flags_that_a_remote_driver_supports_are_moved() {
        let given = json!({"image": "Debian 12", "disks": [{"name": "root", "size": 5}],
            "nics": [{"ports": [], "network": "VM Network"}]});
        let mut spec = Partial::from_json(given);
        translate(&mut spec, Some("vc1"));
        let remote = json!({"hypervisor": "vc1", "template": "Debian 12", "disks": [5],
            "networks": ["VM Network"]});
        assert_eq!(json!(spec), json!({"remote": remote}));
        let given = json!({"disks": [{"name": "root", "pool": "fast"}]});
        let mut spec = Partial::from_json(given);
        translate(&mut spec, None);
        assert_eq!(json!(spec), json!({"disks": [{"name": "root", "pool": "fast"}], "remote": {}}));
    }
}
