//! The cluster version: which records and messages members may write. Each binary supports versions
//! up to [`KNOWN`], and nothing newer than the state's *active* version is written.

use crate::state::State;

/// The version of states and members that record none.
pub const FIRST: u32 = 1;
/// The newest version that this binary supports. `docs/cluster/upgrading.md` lists what each one
/// added.
pub const KNOWN: u32 = 7;
/// Added identity providers, data key rotation, and quotas of users and grants.
pub const SSO_AND_KEY_ROTATION: u32 = 3;
/// Added the promotion of a worker to a replica.
pub const WORKER_PROMOTION: u32 = 3;
/// Added join tokens with several uses.
pub const REUSABLE_JOIN_TOKENS: u32 = 4;
/// Added the marker of volumes that were never attached, which may change their node.
pub const MOVABLE_VOLUMES: u32 = 4;
/// Added the renaming of objects.
pub const RENAME: u32 = 4;
/// Added managed networks, ports, security groups, floating IPs and VLAN tags.
pub const MANAGED_NETWORKS: u32 = 4;
/// Added learned models, anomalies, and rebalancing on measured load and on a budget.
pub const LEARNED_MODELS: u32 = 4;
/// Added tiering policies, archived volumes and the prefetching of images.
pub const TIERING: u32 = 4;
/// Added performance profiles.
pub const PROFILES: u32 = 4;
/// Added alerts, their rules, routes and silences, and saved dashboards.
pub const ALERTS: u32 = 4;
/// Added the route by which members read each other's stored metrics.
pub const STORED_METRICS: u32 = 4;
/// Added the trace context of tasks.
pub const TRACING: u32 = 4;
/// Added load balancers.
pub const LOAD_BALANCERS: u32 = 4;
/// Added VMs with CPU, memory and NIC hot-plug.
pub const HOTPLUG: u32 = 4;
/// Added templates, images that are copied from a VM, and scaling groups.
pub const SCALING_GROUPS: u32 = 4;
/// Added NICs that set their MAC address.
pub const MAC_ADDRESSES: u32 = 4;
/// Added device classes, and VMs with host devices.
pub const HOST_DEVICES: u32 = 4;
/// Added the replicated copy of UEFI variables and TPM state.
pub const FIRMWARE_STATE: u32 = 4;
/// Added VHD, VDI, QED, QCOW, Parallels and OVA as values of an image's format, and SHA-512 sums.
pub const MORE_IMAGE_FORMATS: u32 = 4;
/// Added LVM and RBD pools, the tiers of pools, and volume moves.
pub const POOL_BACKENDS: u32 = 4;
/// Added backups of VMs, with their repositories, keys and jobs.
pub const BACKUPS: u32 = 4;
/// Added drivers other than QEMU, and container images.
pub const DRIVERS: u32 = 4;
/// Added the MTU and the warnings in a node's report on a network.
pub const NETWORK_INSPECTION: u32 = 5;
/// Added the state of the guest agent's installation.
pub const GUEST_AGENT_INSTALLATION: u32 = 5;
/// Added the periodic check of repositories.
pub const REPOSITORY_CHECKS: u32 = 5;
/// Added the IDs of repositories, more forms of S3 URLs, pins, repairs, excluded disks, restores of
/// damaged data, and the records of missing, unreadable and archived data.
pub const BACKUP_INTEGRITY: u32 = 5;
/// Added the search for volumes after the state was restored.
pub const VOLUME_SEARCH: u32 = 5;
/// Added VMs that set their SMBIOS UUID.
pub const SMBIOS_UUID: u32 = 5;
/// Added images that state the format of their source.
pub const STATED_IMAGE_FORMAT: u32 = 5;
/// Added TLS to a load balancer's targets, the host of its health checks, the proxies that it trusts
/// for `X-Forwarded-For`, its threads, and the warnings about its certificates.
pub const BALANCER_TARGET_TLS: u32 = 5;
/// Added the ACME account key that the load balancers of a project share.
pub const SHARED_ACME_KEY: u32 = 5;
/// Added the ports that a node reserves, and those that it offers to tenants.
pub const HOST_PORT_POLICY: u32 = 5;
/// Added the DNS settings and the router of a network, changes of its MTU and subnet, and the
/// record of the MTUs that a running guest knows.
pub const NETWORK_SETTINGS: u32 = 5;
/// Added rules for ICMP types and for any IP protocol.
pub const RULE_PROTOCOLS: u32 = 5;
/// Added floating IPs that lead to a virtual address.
pub const VIRTUAL_ADDRESSES: u32 = 5;
/// Added the exclusion of nodes without a packet filter from the overlay.
pub const OVERLAY_EXCLUSION: u32 = 5;
/// Added the host's bridges to a node's report.
pub const REPORTED_BRIDGES: u32 = 5;
/// Added descriptions, hardware and memory to snapshots.
pub const SNAPSHOT_MEMORY: u32 = 5;
/// Added the cluster's settings, and stopped VMs without a reservation.
pub const CLUSTER_SETTINGS: u32 = 5;
/// Added a VM's initial node, start delay and reservation while stopped, disconnected NICs, and a
/// container's entry point, user and shared memory.
pub const VM_ADMINISTRATION: u32 = 5;
/// Added backup policies that name their VMs.
pub const POLICY_VMS: u32 = 5;
/// Added import plans, the source of an imported VM, and the PCI slots of NICs.
pub const BULK_IMPORTS: u32 = 5;
/// Added replicated pools, and the reservations of VMs on the nodes of their other copies.
pub const REPLICATED_POOLS: u32 = 5;
/// Added BMCs and power fencing.
pub const POWER_FENCING: u32 = 5;
/// Added SAN pools.
pub const SAN_POOLS: u32 = 5;
/// Added the check of a remote hypervisor's datastore.
pub const DATASTORE_CHECK: u32 = 5;
/// Added uplinks, and the host's NICs to a node's report.
pub const UPLINKS: u32 = 5;
/// Added the data address of a member.
pub const DATA_NETWORK: u32 = 5;
/// Added memory streams without TLS, between nodes that trust their data network.
pub const CLEARTEXT_MIGRATION: u32 = 5;
/// Added updates and the shutdown of the cluster, the report on a host's operating system, and the
/// marker of guests that run on an outdated QEMU.
pub const HOST_OPERATIONS: u32 = 5;
/// Added the alerts on disks, NICs and clocks, and the route for support bundles.
pub const HOST_HEALTH: u32 = 5;
/// Added LDAP providers.
pub const LDAP: u32 = 5;
/// Added immutable repositories, and the time until which a backup is locked.
pub const IMMUTABLE_BACKUPS: u32 = 5;
/// Added the rotation of the cluster CA.
pub const CA_ROTATION: u32 = 5;
/// Added the encrypted overlay, and the WireGuard keys of members.
pub const ENCRYPTED_OVERLAY: u32 = 5;
/// Added encrypted volumes and their keys.
pub const ENCRYPTED_VOLUMES: u32 = 5;
/// Added Raft's pre-vote, and the resignation of a leader whose disk is full.
pub const PRE_VOTE: u32 = 6;
/// Added the HA timeout, suspensions of HA, and guests that are frozen instead of killed.
pub const FROZEN_GUESTS: u32 = 6;
/// Added the boot in which a replicated copy was last a secondary.
pub const SECONDARY_BOOT: u32 = 6;
/// Added the spec to which a VM returns after a refused snapshot restore.
pub const RESTORE_UNDO: u32 = 6;
/// Added the size of a volume that a search has found.
pub const FOUND_SIZE: u32 = 6;
/// Added what an import has found out about its source's tracking and disks.
pub const IMPORT_FINDINGS: u32 = 6;
/// Added import plans that export a snapshot.
pub const SNAPSHOT_EXPORT: u32 = 6;
/// Added the UIDs behind the names in snapshots, backups and versions of templates.
pub const RECORDED_TARGETS: u32 = 6;
/// Added backup repositories of format 2.
pub const REPOSITORY_FORMAT: u32 = 6;
/// Added the cluster size of volumes, and the file size limit that a volume exceeds.
pub const LARGE_VOLUMES: u32 = 6;
/// Added a VM's freeze and shutdown timeouts.
pub const GUEST_TIMEOUTS: u32 = 6;
/// Added the steps of a backup policy that continue after their run.
pub const BACKGROUND_STEPS: u32 = 6;
/// Added two more NICs, a guest's address bits and NUMA nodes, the memory overhead of guests, and the
/// alert on memory pressure.
pub const LARGE_GUESTS: u32 = 6;
/// Added the alerts on RAID arrays and unavailable disks, and the request to forget such disks.
pub const DISK_ALERTS: u32 = 6;
/// Added ZFS's cache to a node's report, and its record size to that of a pool.
pub const ZFS_REPORTS: u32 = 6;
/// Added the chunk and sector sizes to the report of a replicated pool.
pub const THIN_POOL_GEOMETRY: u32 = 6;
/// Added iSCSI portals that name their own target.
pub const PORTAL_TARGETS: u32 = 6;
/// Added a VM's hardware version, and the time of its latest rollback.
pub const HARDWARE_VERSIONS: u32 = 6;
/// Added pinned machine types, answer files, and the Secure Boot certificates of VMs.
pub const WINDOWS_GUESTS: u32 = 6;
/// Added the DR plans that keep the identity of their VMs.
pub const DR_IDENTITY: u32 = 6;
/// Added the record of an address pool's latest allocation.
pub const POOL_ALLOCATION: u32 = 6;
/// Added the move of a VM to another project.
pub const PROJECT_MOVES: u32 = 6;
/// Added the alerts on failed VMs and on the file systems of guests.
pub const GUEST_ALERTS: u32 = 6;
/// Added the sharing of images and templates, and the copies of shared images.
pub const SHARING: u32 = 6;
/// Added the task that migrates several chosen VMs.
pub const BULK_MIGRATION: u32 = 6;
/// Added the UID of the user or token that has started a task.
pub const TASK_OWNERS: u32 = 6;
/// Added the static IP configuration of NICs.
pub const STATIC_ADDRESSES: u32 = 6;
/// Added the device index, with which a NIC keeps its addresses at another position.
pub const NIC_DEVICE_INDEX: u32 = 6;
/// Added VMs that are suspended to disk.
pub const SUSPEND_TO_DISK: u32 = 6;
/// Added the precondition on the number of index rows, with which an image in use is renamed.
pub const USED_IMAGE_RENAME: u32 = 6;
/// Added validations, and the routes by which members measure their links.
pub const VALIDATIONS: u32 = 6;
/// Added sites, and replications to them.
pub const SITES: u32 = 6;
/// Added isolated networks.
pub const ISOLATED_NETWORKS: u32 = 6;
/// Added the restriction of guests' egress, its reports and the record of protected services.
pub const GUEST_EGRESS: u32 = 7;
/// Added the known defects of QEMU to the reports on nodes, guests and volumes, and the workarounds
/// and offloads to a guest's platform.
pub const QEMU_DEFECTS: u32 = 7;
/// Added the conditions of nodes, the evacuation of impaired ones, further attempts of a failover,
/// the reports on frozen guests, and the announcement of a power-off.
pub const NODE_CONDITIONS: u32 = 7;
/// Added the nodes' reports on the rules of security groups.
pub const RULE_REPORTS: u32 = 7;
/// Added the request with which a leader tests that it receives large packets.
pub const LEADER_PROBE: u32 = 7;
/// Added the alert on recovery verdicts, the HA reserve, spare copies of images, and the protections
/// that a project does without.
pub const RECOVERY: u32 = 7;
/// Added boot tests without a background copy, the space of repositories, the schedule of prunes,
/// restores into another project, and VMs that are not quiesced.
pub const BACKUP_SAFEGUARDS: u32 = 7;
/// Added the checks of standbys, the VMs that have left a replication, the unknown age of a standby's
/// data, guests that are not confirmed to be up, the record of former standbys, and kept DR tests.
pub const SITE_READINESS: u32 = 7;
/// Added the machine type, the CPU model and other settings to the image of an exported VM.
pub const EXPORTED_SETTINGS: u32 = 7;
/// Added snapshots of standbys, and the replications that keep them.
pub const KEPT_POINTS: u32 = 7;
/// Added the VMs that a replication selects by name, and the disks that it excludes.
pub const REPLICATION_SELECTION: u32 = 7;
/// Added fixed MAC addresses on filtered networks.
pub const FILTERED_MAC_ADDRESSES: u32 = 7;
/// Added the cluster's name to its settings.
pub const CLUSTER_NAME: u32 = 7;

/// Key of the record that holds the active version.
pub const ACTIVE: &str = "version/active";

/// The active version. An unreadable record counts as newer than any known version.
pub fn active(state: &State) -> u32 {
    let record = state.records().get(ACTIVE);
    record.map_or(FIRST, |record| record.value.get().parse().unwrap_or(u32::MAX))
}
