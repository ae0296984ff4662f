//! The planning of a VM import.

use serde_json::{Map, Value};

use super::operation::Operation;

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
}
