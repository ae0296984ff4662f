//! The planning of a VM import.

use serde_json::{Map, Value, json};

use super::operation::Operation;
use crate::rest::discovered::DISK_MAX;

pub(super) fn add(paths: &mut Map<String, Value>) {
    Operation::new("vms", "plan_vm_import", "Translates another hypervisor's VM definition.")
        .describe(
            "Reads an OVF descriptor, a `.vmx`, a libvirt domain XML or a Proxmox `.conf`. Returns \
             the VM's spec, the disks to upload, and every setting that is changed or dropped. \
             Nothing is changed.",
        )
        .json_body(true, "ImportRequest")
        .json_response(200, "The plan.", "ImportPlan")
        .problems(&[404, 406, 422])
        .at(paths, "post", "/v1/projects/{project}/vm-import-plans");
    let disk = json!({ "type": "integer", "minimum": 0, "maximum": DISK_MAX });
    let media = [("text/plain", Value::Null), ("application/octet-stream", Value::Null)];
    let summary = "Exports a discovered VM's definition, or one of its disks.";
    Operation::new("discovered-vms", "export_discovered_vm", summary)
        .describe(
            "For a disk, the VM must be powered off and have no snapshots. It is not changed.",
        )
        .query("disk", &disk, "The position of a disk in `spec.vm.disks`.")
        .response(200, "A `.vmx` file, or with `disk` the raw disk.", &media)
        .problems(&[404, 409, 422, 503])
        .at(paths, "get", "/v1/discovered-vms/{name}/export");
}
