//! The flags and details of VMs on remote hypervisors.

use novacron_model::{Object, Vm};
use serde_json::{Value, json};

use crate::args::put;
use crate::table::{lines, text};

/// Moves the image, the root disk's size and the network of a new VM's spec to `spec.remote`. The
/// server refuses whatever else the flags have set.
pub fn translate(spec: &mut Value, hypervisor: Option<&str>) {
    let Some(fields) = spec.as_object_mut() else { return };
    let mut remote = json!({});
    put(&mut remote, "hypervisor", hypervisor);
    put(&mut remote, "template", fields.remove("image"));
    let size = fields.get("disks").map(|disks| disks[0]["size"].clone()).unwrap_or_default();
    if fields.get("disks") == Some(&json!([{"name": "root", "size": size}])) {
        fields.remove("disks");
        remote["disks"] = json!([size]);
    }
    let network = fields.get("nics").map(|nics| nics[0]["network"].clone()).unwrap_or_default();
    if fields.get("nics") == Some(&json!([{"ports": [], "network": network}])) {
        fields.remove("nics");
        remote["networks"] = json!([network]);
    }
    fields.insert("remote".to_owned(), remote);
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
    use super::*;

    #[test]
    fn only_flags_that_a_remote_driver_supports_are_moved() {
        let mut spec = json!({"image": "Debian 12", "disks": [{"name": "root", "size": 5}],
            "nics": [{"ports": [], "network": "VM Network"}]});
        translate(&mut spec, Some("vc1"));
        let remote = json!({"hypervisor": "vc1", "template": "Debian 12", "disks": [5],
            "networks": ["VM Network"]});
        assert_eq!(spec, json!({"remote": remote}));
        let mut spec = json!({"disks": [{"name": "root", "pool": "fast"}]});
        translate(&mut spec, None);
        assert_eq!(spec, json!({"disks": [{"name": "root", "pool": "fast"}], "remote": {}}));
    }
}
