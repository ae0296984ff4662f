- hosts: localhost
  gather_facts: false
  vars: {memory: 256MiB, size: 8MiB}
  tasks:
    - novacron.core.object:
        kind: group
        name: apart
        spec: {policy: anti_affinity, topology: node}
    - novacron.core.object:
        kind: repository
        name: vault
        spec: {path: "{{ vault }}"}
    - novacron.core.vm:
        name: web
        labels: {tier: 1}
        spec:
          memory: "{{ memory }}"
          placement_groups: [apart]
          cloud_init: {password: sesame}
          disks: [{name: root, size: "{{ size }}"}]
      tags: [vm]
    - novacron.core.snapshot: {vm: web, name: fresh}
    - novacron.core.backup: {name: first, vm: web, repository: vault}
    - novacron.core.power: {name: web, state: stopped}
    - novacron.core.object: {kind: user, name: robot, spec: {kind: service}}
    - novacron.core.object: {kind: token, name: deploy, spec: {purpose: api}}
    - novacron.core.object_info: {kind: vm, labels: {tier: "1"}}
      register: found
      failed_when: not ansible_check_mode and found.objects | length != 1

    - novacron.core.snapshot: {vm: web, name: fresh, state: absent}
      tags: [never, remove]
    - novacron.core.vm: {name: web, state: absent}
      loop: [once, again]
      tags: [never, remove]
