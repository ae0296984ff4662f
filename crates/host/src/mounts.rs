//! Finds the mount that holds a directory, and judges whether VMs on it can fail over.

use std::fs;
use std::path::{Path, PathBuf};

use novacron_model::Bytes;
use novacron_model::storage::pool::PoolMount;

/// The mount that holds `path`; `None` if it cannot be determined. Blocks while the file system
/// does not respond.
pub fn containing(path: &Path) -> Option<PoolMount> {
    let mountinfo = fs::read("/proc/self/mountinfo").ok()?;
    let mut mount = find(&String::from_utf8_lossy(&mountinfo), &path.canonicalize().ok()?)?;

    // ZFS gives the dataset's record size as its block size; see its `zfs_vfsops.c`.
    if mount.filesystem == "zfs" {
        mount.record_size_bytes = rustix::fs::statvfs(path).ok().map(|found| Bytes(found.f_bsize));
    }
    Some(mount)
}

/// In `mountinfo` (proc(5)) the fifth field is the mount point; after `-` come the type, the source
/// and the file system's options. A later line hides an earlier one with the same mount point.
fn find(mountinfo: &str, path: &Path) -> Option<PoolMount> {
    let mounts = mountinfo.lines().filter_map(|line| {
        let (mount, kind) = line.split_once(" - ")?;
        let point = unescape(mount.split(' ').nth(4)?);
        path.starts_with(&point).then(|| (point.components().count(), kind))
    });

    let mut fields = mounts.max_by_key(|(depth, _)| *depth)?.1.split(' ');
    let filesystem = fields.next()?;
    let options = fields.nth(1)?;

    let is_nfs = matches!(filesystem, "nfs" | "nfs4");
    let ha_problem = if is_nfs { nfs_problem(options) } else { None };
    Some(PoolMount { filesystem: filesystem.to_owned(), ha_problem, record_size_bytes: None })
}

fn nfs_problem(options: &str) -> Option<String> {
    let value = |name: &str| options.split(',').find_map(|option| option.strip_prefix(name));
    if let Some(version) = value("vers=").filter(|version| !version.starts_with('4')) {
        return Some(format!(
            "it is mounted with NFSv{version}, where a dead node's disk locks never expire; \
             mount it with vers=4"
        ));
    }

    let local = value("local_lock=").filter(|kind| matches!(*kind, "all" | "posix"))?;
    Some(format!(
        "it is mounted with local_lock={local}, which hides disk locks from other nodes; \
         mount it with local_lock=none"
    ))
}

/// The kernel writes blanks and backslashes in octal.
fn unescape(point: &str) -> PathBuf {
    let blanks = point.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
    blanks.replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
        1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
        2 1 0:40 / /mnt/old rw - nfs nas:/a rw,vers=3,hard,mountvers=3,local_lock=none\n\
        3 1 0:41 / /mnt/my\\040vms rw - autofs systemd-1 rw\n\
        4 3 0:42 / /mnt/my\\040vms rw shared:7 - nfs4 nas:/b rw,vers=4.2,hard,local_lock=none\n\
        5 1 0:43 / /mnt/local rw - nfs4 nas:/c rw,vers=4.1,local_lock=all\n";

    fn mount(path: &str) -> PoolMount {
        find(MOUNTS, Path::new(path)).unwrap()
    }

    #[test]
    fn the_innermost_and_latest_mount_holds_a_path() {
        assert_eq!(mount("/mnt/my vms/pool").filesystem, "nfs4");
        assert_eq!(mount("/mnt/older").filesystem, "ext4");
        assert_eq!(containing(Path::new("/proc/self")).unwrap().filesystem, "proc");
    }

    #[test]
    fn failover_needs_version_4_with_locks_on_the_server() {
        assert_eq!(mount("/mnt/my vms").ha_problem, None);
        assert!(mount("/mnt/old/pool").ha_problem.unwrap().contains("NFSv3"));
        assert!(mount("/mnt/local").ha_problem.unwrap().contains("local_lock=all"));
    }
}
