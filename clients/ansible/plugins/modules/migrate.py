"""Migrates a VM to another node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..module_utils.checks import check_vm_action, find_required
from ..module_utils.runner import Json, ModuleError, run
from ..module_utils.values import without_nulls

if TYPE_CHECKING:
    from ansible.module_utils.basic import AnsibleModule
    from novacron import Cluster

DOCUMENTATION = """
module: migrate
short_description: Migrates a VM to another node
description:
  - Migrates a VM with its local disks, live if it is running, unless it is on O(node) already.
extends_documentation_fragment:
  - novacron.core.cluster
options:
  name:
    description: The name of the VM.
    type: str
    required: true
  node:
    description: The target. Without it the scheduler chooses, and the task is always a change.
    type: str
  pool:
    description: The pool for the local disks that are migrated. Defaults to those of the same name.
    type: str
  mode:
    description: Whether the migration may use post-copy. Defaults to V(auto).
    type: str
    choices: [auto, pre_copy, post_copy]
  max_downtime_ms:
    description: The longest pause of the guest, in milliseconds. Defaults to 300.
    type: int
  bandwidth:
    description: The limit for the memory transfer per second, such as V(100MiB).
    type: str
  allow_qemu_defects:
    description: Allows a node whose QEMU has a defect that the guest has no workaround for.
    type: bool
"""

EXAMPLES = """
- name: Move the web server to another node
  novacron.core.migrate:
    name: web
    node: "{{ target_node }}"
"""

RETURN = """
object:
  description: The VM as the REST API returns it.
  returned: success
  type: dict
"""

FIELDS: Json = {
    "pool": {"type": "str"},
    "mode": {"type": "str", "choices": ["auto", "pre_copy", "post_copy"]},
    "max_downtime_ms": {"type": "int"},
    "bandwidth": {"type": "str"},
    "allow_qemu_defects": {"type": "bool"},
}
OPTIONS = {"name": {"type": "str", "required": True}, "node": {"type": "str"}, **FIELDS}


def main(module: AnsibleModule, api: Cluster) -> Json:
    from novacron import kind

    params = module.params
    target = params["node"]
    vm = find_required(module, api, "vm", params["name"])
    if vm is None:
        return {"changed": True, "object": None}

    source = node_of(vm)
    if target is not None and target == source:
        return {"changed": False, "object": vm}

    if module.check_mode:
        check_vm_action(module, api, params["name"], "migrate")
        if target is not None and api.get(kind("node").path(api.project, target)) is None:
            raise ModuleError(f'node "{target}" does not exist')
    else:
        path = kind("vm").path(api.project, params["name"])
        body = without_nulls({"to": target} | {field: params[field] for field in FIELDS})
        api.perform("POST", f"{path}/migrate", params["timeout"], json=body)
        vm = dict(api.http.get(path).json())
        target = node_of(vm)

    diff = {"before": {"node": source}, "after": {"node": target}}
    return {"changed": True, "object": vm, "diff": diff}


def node_of(vm: Json) -> str | None:
    placement: Json = vm["status"].get("placement") or {}
    return placement.get("node")


if __name__ == "__main__":
    run(OPTIONS, main)
