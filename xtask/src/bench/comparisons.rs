//! Selects the results that users choose by, for `docs/benchmarks.md`.

use super::results::Entry;

/// A section of the page, with one table.
pub struct Section {
    /// The anchor of the section's heading, and the name of its table.
    pub anchor: &'static str,
    pub rows: &'static [Row],
}

/// A stored result, and its label for readers who do not know the method.
pub struct Row {
    pub benchmark: &'static str,
    pub title: &'static str,
    pub label: &'static str,
}

/// The section that shows a result, if any does.
pub fn section_with(entry: &Entry) -> Option<&'static Section> {
    let is_entry = |row: &Row| row.benchmark == entry.benchmark && row.title == entry.title;
    SECTIONS.iter().find(|section| section.rows.iter().any(is_entry))
}

pub const SECTIONS: &[Section] = &[
    Section {
        anchor: "compute",
        rows: &[
            Row {
                benchmark: "create",
                title: "create → running vs. plain QEMU",
                label: "Time to create and start a VM, against plain QEMU",
            },
            Row {
                benchmark: "create",
                title: "create → running vs. virsh create",
                label: "Time to create and start a VM, against libvirt",
            },
            Row {
                benchmark: "containers",
                title: "container create → running vs. docker run",
                label: "Time to create and start a container, against `docker run`",
            },
            Row {
                benchmark: "hotplug",
                title: "memory hot-add vs. QMP",
                label: "Time to add memory to a running VM, against plain QEMU",
            },
            Row {
                benchmark: "import",
                title: "OVA import vs. tar and qemu-img convert",
                label: "Time to import an OVA, against `tar` and `qemu-img convert`",
            },
        ],
    },
    Section {
        anchor: "live-migration",
        rows: &[
            Row {
                benchmark: "migration",
                title: "migration time vs. plain QEMU with TLS",
                label: "Time, against plain QEMU with TLS",
            },
            Row {
                benchmark: "migration",
                title: "migration downtime minus that of plain QEMU with TLS",
                label: "Additional downtime, against plain QEMU with TLS",
            },
            Row {
                benchmark: "migration",
                title: "migration time vs. plain QEMU without TLS",
                label: "Time with encryption, against plain QEMU without it",
            },
            Row {
                benchmark: "migration-trusted",
                title: "migration time vs. plain QEMU without TLS",
                label: "Time on a trusted network, against plain QEMU, both without encryption",
            },
        ],
    },
    Section {
        anchor: "high-availability",
        rows: &[
            Row {
                benchmark: "failover",
                title: "HA restart after the loss of a follower",
                label: "Restart with a shared directory, timeout of 15 s",
            },
            Row {
                benchmark: "failover",
                title: "HA restart after the loss of the leader",
                label: "The same, if the lost host was the cluster's leader",
            },
            Row {
                benchmark: "nfs-journey",
                title: "HA restart on NFS after a power cut",
                label: "Restart with NFS, after a power cut",
            },
            Row {
                benchmark: "replication-power-cuts",
                title: "power cut → VM running on the other host",
                label: "Restart with a replicated pool, after a power cut",
            },
            Row {
                benchmark: "replication-power-cuts",
                title: "acknowledged writes lost in power cuts",
                label: "Acknowledged writes that a replicated pool lost in power cuts",
            },
        ],
    },
    Section {
        anchor: "storage",
        rows: &[
            Row {
                benchmark: "snapshot",
                title: "guest pause of a live snapshot minus that of plain QEMU",
                label: "Additional guest pause in a snapshot, against plain QEMU",
            },
            Row {
                benchmark: "volume-move",
                title: "volume move vs. QEMU's mirror by hand",
                label: "Time to move a running VM's disk, against plain QEMU",
            },
            Row {
                benchmark: "replication-writes",
                title: "synced writes vs. a DRBD resource set up by hand",
                label: "Rate of synced writes to a replicated pool, against plain DRBD",
            },
        ],
    },
    Section {
        anchor: "backup",
        rows: &[
            Row {
                benchmark: "backup-restic",
                title: "full backup vs. restic",
                label: "Time of a full backup, against restic",
            },
            Row {
                benchmark: "backup-restic",
                title: "backup after 1 % scattered writes vs. restic",
                label: "Time of a backup after 1 % has changed, against restic",
            },
            Row {
                benchmark: "backup-restic",
                title: "data stored after 1 % scattered writes vs. restic",
                label: "Data that this backup stores, against restic",
            },
            Row {
                benchmark: "backup-restic",
                title: "restore vs. restic",
                label: "Time of a restore, against restic",
            },
            Row {
                benchmark: "backup-instant",
                title: "instant restore vs. a normal boot",
                label: "Time to boot a VM straight from its backup, against a normal boot",
            },
        ],
    },
    Section {
        anchor: "replication-between-sites",
        rows: &[
            Row {
                benchmark: "sites-power-cuts",
                title: "worst age of the recovered point after a power cut",
                label: "Worst age of the recovered data after a power cut",
            },
            Row {
                benchmark: "sites-planned",
                title: "acknowledged writes lost in planned failovers",
                label: "Acknowledged writes lost in planned failovers",
            },
            Row {
                benchmark: "sites-failback",
                title: "bytes sent to fail back after a power cut and changes to 1 %",
                label: "Data sent to fail back after a power cut, when 1 % has changed",
            },
            Row {
                benchmark: "sites-cycles",
                title: "a cycle without changes, 1 TiB vs. 100 GiB",
                label: "Time of a cycle without changes, 1 TiB against 100 GiB",
            },
            Row {
                benchmark: "sites-writes",
                title: "guest writes of 4 KiB vs. no replication",
                label: "A guest's rate of 4 KiB writes, against no replication",
            },
            Row {
                benchmark: "sites-writes",
                title: "guest writes of 64 KiB vs. no replication",
                label: "A guest's rate of 64 KiB writes, against no replication",
            },
        ],
    },
    Section {
        anchor: "networking",
        rows: &[
            Row {
                benchmark: "network-throughput",
                title: "TCP throughput with 100 rules, against a VXLAN bridge without rules",
                label: "Throughput of a managed network with 100 rules, against plain VXLAN",
            },
            Row {
                benchmark: "network-encryption",
                title: "TCP throughput of the encrypted overlay, against VXLAN over WireGuard by \
                        hand",
                label: "Throughput of the encrypted overlay, against VXLAN over WireGuard",
            },
            Row {
                benchmark: "proxy-load",
                title: "HTTP/1.1 requests/s",
                label: "Load balancer: HTTP/1.1 requests per second",
            },
            Row {
                benchmark: "proxy-load",
                title: "HTTP/2 over TLS requests/s",
                label: "Load balancer: HTTP/2 requests per second, with TLS",
            },
            Row {
                benchmark: "proxy-load",
                title: "TCP throughput, MiB/s",
                label: "Load balancer: TCP throughput in MiB/s",
            },
        ],
    },
    Section {
        anchor: "resource-use",
        rows: &[
            Row {
                benchmark: "stored-vms",
                title: "memory, idle",
                label: "Memory of an idle daemon",
            },
            Row {
                benchmark: "metrics",
                title: "memory of the daemon",
                label: "Memory of the daemon with VMs",
            },
            Row {
                benchmark: "metrics",
                title: "daemon CPU, share of one core",
                label: "CPU use of the daemon with VMs, as a share of one core",
            },
            Row {
                benchmark: "scale",
                title: "voter with many workers, cores in use",
                label: "Cores that one voter uses in a large cluster",
            },
            Row {
                benchmark: "scale",
                title: "voter with many workers, memory",
                label: "Memory of that voter",
            },
        ],
    },
];
