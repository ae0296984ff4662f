//! The known defects of QEMU that lose data, or crash or hang a guest.
//!
//! The driver chooses its workarounds from this table. `doctor`, the problem list and the admission
//! of migrations explain them from it. Distributions backport fixes without changing the version,
//! so a build counts as affected unless its upstream version has the fix.

/// An upstream version: major, minor and micro.
type Version = [u32; 3];

/// From this micro version on, a build is a snapshot or a release candidate of the next series.
const FIRST_DEVELOPMENT_MICRO: u32 = 50;
/// The start of a defect that is older than every supported QEMU.
const ALWAYS: Version = [0, 0, 0];

/// A defect of QEMU, and what avoids it.
#[derive(Debug, PartialEq, Eq)]
pub struct QemuDefect {
    /// Its name in the API and the manual.
    pub id: &'static str,
    /// What triggers it, and the result.
    pub description: &'static str,
    /// What the driver does on an affected build, if anything.
    pub workaround: Option<&'static str>,
    /// QEMU's commits that fix it, by hash or by subject.
    pub source: &'static str,
    /// Whether ordinary use triggers it, rather than a rare coincidence.
    pub is_likely: bool,
    /// Whether a live migration applies the workaround. Otherwise it takes a cold start.
    pub ends_with_migration: bool,
    since: Version,
    /// The first fixed version of each stable series that got the fix. The last entry is the
    /// release from which all later series have it. The list is empty if no fix is known.
    fixed_in: &'static [Version],
}

pub const SUBCLUSTER_ZERO_WRITE: QemuDefect = QemuDefect {
    id: "subcluster-zero-write",
    description: "after a snapshot, a volume with subclusters loses writes of zeros",
    workaround: Some("a filter writes the zeros in a part of a cluster as data"),
    source: "b8bfb1478d, 1d47eb6898",
    is_likely: true,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[[10, 0, 11], [10, 2, 4], [11, 0, 2], [11, 1, 0]],
};

/// The same race without subclusters, in a cluster that was zeroed before or has a backing image.
pub const PARTIAL_ZERO_WRITE: QemuDefect = QemuDefect {
    id: "partial-zero-write",
    description: "concurrent writes of zeros and of data to one cluster can corrupt a qcow2 volume",
    is_likely: false,
    ..SUBCLUSTER_ZERO_WRITE
};

pub const SATA_TRIM_DEADLOCK: QemuDefect = QemuDefect {
    id: "sata-trim-deadlock",
    description: "a backup, snapshot or pause hangs a guest that is trimming a SATA disk",
    workaround: Some("SATA disks do not offer TRIM"),
    source: "095c08a7ba",
    is_likely: true,
    // The guest keeps what the disk has told it at its boot.
    ends_with_migration: false,
    since: ALWAYS,
    fixed_in: &[[10, 0, 10], [10, 2, 3], [11, 0, 1], [11, 1, 0]],
};

pub const IO_THREAD_RBD_CRASH: QemuDefect = QemuDefect {
    id: "io-thread-rbd-crash",
    description: "a backup or pause crashes a guest that writes to Ceph through an I/O thread",
    workaround: Some(NO_IO_THREADS),
    source: "89d22536d1",
    is_likely: true,
    ends_with_migration: true,
    since: [8, 2, 0],
    fixed_in: &[[10, 0, 7], [10, 1, 3], [10, 2, 0]],
};

/// `blockdev-add` does not lock the I/O thread of the node that it builds on.
pub const IO_THREAD_BACKUP_CRASH: QemuDefect = QemuDefect {
    id: "io-thread-backup-crash",
    description: "a backup crashes a guest that has an I/O thread",
    workaround: Some(NO_IO_THREADS),
    source: "aa269ff888",
    is_likely: true,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[[8, 1, 0]],
};

/// Several races between an I/O thread and the main loop, when that drains a disk or changes the
/// block graph. The 10.0 series has the single fixes, but still drains while it holds the graph lock.
pub const IO_THREAD_RACES: QemuDefect = QemuDefect {
    id: "io-thread-races",
    description: "a backup, snapshot or hot-plug can hang or crash a guest that has an I/O thread",
    workaround: Some(NO_IO_THREADS),
    source: "e3082ab3b3, 8eeaa706ba, 9c8430f5d6, e554413bd2, \
             block: do not drain while holding the graph lock",
    is_likely: false,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[[11, 1, 0]],
};

pub const IO_URING_STALL: QemuDefect = QemuDefect {
    id: "io-uring-stall",
    description: "a request that io_uring has to repeat can hang a guest's disk",
    workaround: Some("disks do not use io_uring"),
    source: "block/io_uring: avoid potentially getting stuck after resubmit",
    is_likely: false,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[[10, 0, 7], [10, 1, 3], [10, 2, 0]],
};

/// A mirror job records no writes until it has scanned its source for allocated clusters.
pub const MIRROR_LOST_WRITE: QemuDefect = QemuDefect {
    id: "mirror-lost-write",
    description: "a live volume move or storage migration loses the writes of its first moments",
    workaround: Some("the guest is paused while the copy scans the volume's tables"),
    source: "0f51f9c342",
    is_likely: true,
    ends_with_migration: true,
    since: [8, 2, 0],
    fixed_in: &[[10, 0, 9], [10, 1, 5], [10, 2, 2], [11, 0, 0]],
};

pub const MIRROR_ZERO_CRASH: QemuDefect = QemuDefect {
    id: "mirror-zero-crash",
    description: "a small write of zeros crashes a guest whose writes wait for a mirror",
    workaround: Some("a volume move or storage migration does not slow the guest's writes"),
    source: "4a7b1bd18d",
    is_likely: true,
    ends_with_migration: true,
    since: [10, 1, 0],
    fixed_in: &[[10, 1, 5], [10, 2, 2], [11, 0, 0]],
};

/// The switch lets the queued writes reach the target before that has the permission to write.
pub const MIRROR_SWITCH_CRASH: QemuDefect = QemuDefect {
    id: "mirror-switch-crash",
    description: "a guest that writes crashes at the end of a live volume move",
    workaround: Some("the guest is paused while it switches to the copy"),
    source: "block: Don't poll in bdrv_replace_child_noperm()",
    is_likely: true,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[[8, 1, 0]],
};

/// An NBD client that finishes its handshake during a drain is not quiesced, so the drain waits until
/// it disconnects.
const NBD_CONNECT_DEADLOCK: QemuDefect = QemuDefect {
    id: "nbd-connect-deadlock",
    description: "a backup that connects during a snapshot, pause or replication hangs the guest",
    workaround: Some("the backup connects again if QEMU stops responding"),
    source: "",
    is_likely: false,
    ends_with_migration: true,
    since: [8, 2, 0],
    fixed_in: &[],
};

/// The event of the VM generation ID is raised before the local APIC of a hot-plugged CPU is loaded.
pub const LOST_ACPI_INTERRUPT: QemuDefect = QemuDefect {
    id: "lost-acpi-interrupt",
    description: "a guest with a hot-plugged CPU can ignore its power button and hot-plug events \
                  after a migration or a restore of its memory",
    workaround: Some("the generation ID's ACPI event is delayed until the guest resumes"),
    source: "d943cef760",
    is_likely: false,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[[10, 2, 0]],
};

/// The defaults of a rare defect for which the driver has no workaround.
const WITHOUT_WORKAROUND: QemuDefect = QemuDefect {
    id: "",
    description: "",
    workaround: None,
    source: "",
    is_likely: false,
    ends_with_migration: true,
    since: ALWAYS,
    fixed_in: &[],
};

/// Leaving out I/O threads would avoid it, but slow every guest for the sake of a rebooting one.
pub const REBOOT_DURING_JOB: QemuDefect = QemuDefect {
    id: "reboot-during-move",
    description: "a guest with an I/O thread can crash if it reboots while its disk is being moved",
    source: "2667133c27",
    fixed_in: &[[10, 0, 14], [11, 1, 2], [11, 2, 0]],
    ..WITHOUT_WORKAROUND
};

const CDROM_READ_DEADLOCK: QemuDefect = QemuDefect {
    id: "cdrom-read-deadlock",
    description: "a pause, snapshot or migration can hang a guest that reads a CD-ROM without DMA",
    source: "hw/ide/atapi: read the whole elementary transfer asynchronously",
    fixed_in: &[[10, 0, 13], [11, 1, 1], [11, 2, 0]],
    ..WITHOUT_WORKAROUND
};

/// Reporting the error would avoid it, but a guest must be paused while the SAN's paths are down.
const SATA_READ_ERROR_CRASH: QemuDefect = QemuDefect {
    id: "sata-read-error-crash",
    description: "a failed read without DMA crashes a guest whose SATA disk is in a SAN pool",
    source: "59c1d31136",
    fixed_in: &[[10, 0, 10], [10, 2, 3], [11, 0, 0]],
    ..WITHOUT_WORKAROUND
};

const SATA_RESET_OVERWRITE: QemuDefect = QemuDefect {
    id: "sata-reset-overwrite",
    description: "a reset of a busy SATA disk can overwrite its first sector",
    source: "hw/ide: reset: cancel async DMA operation before resetting state",
    fixed_in: &[[7, 2, 7], [8, 2, 0]],
    ..WITHOUT_WORKAROUND
};

const SCSI_ABORT_DEADLOCK: QemuDefect = QemuDefect {
    id: "scsi-abort-deadlock",
    description: "a guest with more than twelve disks hangs if it aborts a request to a SCSI disk",
    source: "6910f04aa6",
    since: [10, 0, 0],
    fixed_in: &[[10, 0, 7], [10, 1, 3], [10, 2, 0]],
    ..WITHOUT_WORKAROUND
};

const BACKUP_OVERLAP_CRASH: QemuDefect = QemuDefect {
    id: "backup-overlap-crash",
    description: "overlapping requests of a backup can crash the guest",
    source: "block/reqlist: allow adding overlapping requests",
    fixed_in: &[[7, 2, 15], [9, 2, 0]],
    ..WITHOUT_WORKAROUND
};

const NBD_STOP_CRASH: QemuDefect = QemuDefect {
    id: "nbd-stop-crash",
    description: "the end of a backup can crash the guest",
    source: "CVE-2024-7409",
    fixed_in: &[[7, 2, 14], [9, 1, 0]],
    ..WITHOUT_WORKAROUND
};

const FLASH_MIGRATION: QemuDefect = QemuDefect {
    id: "flash-migration",
    description: "a migration can disturb a guest that is writing a UEFI variable",
    source: "60d010f66f",
    fixed_in: &[[10, 0, 13], [11, 1, 1], [11, 2, 0]],
    ..WITHOUT_WORKAROUND
};

const NO_IO_THREADS: &str = "guests get no I/O threads";

pub const ALL: &[&QemuDefect] = &[
    &SUBCLUSTER_ZERO_WRITE,
    &PARTIAL_ZERO_WRITE,
    &SATA_TRIM_DEADLOCK,
    &IO_THREAD_RBD_CRASH,
    &IO_THREAD_BACKUP_CRASH,
    &IO_THREAD_RACES,
    &IO_URING_STALL,
    &MIRROR_LOST_WRITE,
    &MIRROR_ZERO_CRASH,
    &MIRROR_SWITCH_CRASH,
    &NBD_CONNECT_DEADLOCK,
    &LOST_ACPI_INTERRUPT,
    &REBOOT_DURING_JOB,
    &CDROM_READ_DEADLOCK,
    &SATA_READ_ERROR_CRASH,
    &SATA_RESET_OVERWRITE,
    &SCSI_ABORT_DEADLOCK,
    &BACKUP_OVERLAP_CRASH,
    &NBD_STOP_CRASH,
    &FLASH_MIGRATION,
];

/// `None` for an ID that only a later release knows.
pub fn by_id(id: &str) -> Option<&'static QemuDefect> {
    ALL.iter().copied().find(|defect| defect.id == id)
}

impl QemuDefect {
    /// Whether a QEMU such as `10.0.2` may have the defect. One with an unreadable version may.
    pub fn affects(&self, qemu_version: &str) -> bool {
        let Some(version) = parse_version(qemu_version) else { return true };
        let [major, minor, micro] = version;

        let is_fixed_upstream = self.fixed_in.last().is_some_and(|release| version >= *release);
        let is_fixed_in_series = micro < FIRST_DEVELOPMENT_MICRO
            && self.fixed_in.iter().any(|fix| fix[..2] == [major, minor] && version >= *fix);
        version >= self.since && !is_fixed_upstream && !is_fixed_in_series
    }

    /// The first affected version; `None` if it is older than every supported one.
    pub fn first_version(&self) -> Option<String> {
        (self.since != ALWAYS).then(|| format_version(self.since))
    }

    pub fn has_fix(&self) -> bool {
        !self.fixed_in.is_empty()
    }

    /// The first fixed version of each series: `10.0.7, 10.1.3, 10.2.0`.
    pub fn fixed_versions(&self) -> String {
        self.fixed_in.iter().copied().map(format_version).collect::<Vec<_>>().join(", ")
    }

    /// What gives a running guest the workaround.
    pub fn remedy(&self) -> &'static str {
        if self.ends_with_migration { "live-migrate or restart the VM" } else { "restart the VM" }
    }
}

fn format_version([major, minor, micro]: Version) -> String {
    format!("{major}.{minor}.{micro}")
}

/// Reads the first three numbers. Some distributions append their own, as in `9.1.0-15.el9`.
fn parse_version(text: &str) -> Option<Version> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some([numbers.next()?.ok()?, numbers.next()?.ok()?, numbers.next()?.ok()?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_series_can_lack_the_fix_of_an_earlier_one() {
        for affected in ["7.2.22", "10.0.2", "10.0.10", "10.1.5", "10.2.2", "11.0.1"] {
            assert!(SUBCLUSTER_ZERO_WRITE.affects(affected), "{affected}");
        }
        for fixed in ["10.0.11", "10.0.13", "10.2.4", "11.1.0", "12.0.0"] {
            assert!(!SUBCLUSTER_ZERO_WRITE.affects(fixed), "{fixed}");
        }
    }

    #[test]
    fn a_build_that_is_not_known_to_be_fixed_is_affected() {
        for unknown in ["", "master", "11.1", "10.0.92", "10.1.0-7.el9"] {
            assert!(IO_THREAD_RBD_CRASH.affects(unknown), "{unknown}");
        }
    }

    #[test]
    fn a_build_from_before_a_defect_is_not_affected() {
        assert!(!IO_THREAD_RBD_CRASH.affects("7.2.22"));
    }

    #[test]
    fn the_last_fix_of_each_defect_is_a_main_release() {
        for defect in ALL.iter().filter(|defect| defect.has_fix()) {
            assert!(defect.fixed_in.is_sorted(), "{}", defect.id);
            assert_eq!(defect.fixed_in.last().map(|release| release[2]), Some(0), "{}", defect.id);
        }
    }
}
