//! The cgroup CPU controller, which enforces a guest's weight and limit.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use novacron_model::compute::profile::ProfileSpec;
use uuid::Uuid;

use super::{UNDELEGATED, make, usable};

/// The period of a CPU limit, in microseconds.
const PERIOD: u64 = 100_000;

/// The parent of the guests' cgroups in the hierarchy that has the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CpuController {
    V2(PathBuf),
    /// Version 1 has a separate hierarchy for the controller.
    V1(PathBuf),
}

impl CpuController {
    /// `parents` are those of the guests' cgroups.
    pub fn probe(parents: &[PathBuf], mountinfo: &str, memberships: &str) -> Option<Self> {
        let has_controller = |parent: &&PathBuf| {
            let listed = fs::read_to_string(parent.join("cgroup.controllers")).unwrap_or_default();
            listed.split_whitespace().any(|controller| controller == "cpu")
        };
        if let Some(parent) = parents.iter().find(has_controller) {
            return Some(Self::V2(parent.clone()));
        }

        let parent = own_v1_cgroup(mountinfo, memberships)?.join(UNDELEGATED);
        usable(&parent).then_some(Self::V1(parent))
    }

    /// Sets the weight and the limit of a guest that is in its own cgroup.
    pub fn apply(&self, uid: Uuid, pid: u32, tuning: &ProfileSpec) -> io::Result<()> {
        let quota = (tuning.cpu_limit > 0).then(|| u64::from(tuning.cpu_limit) * PERIOD / 100);
        let group = self.group(uid);
        match self {
            Self::V2(parent) => {
                fs::write(parent.join("cgroup.subtree_control"), "+cpu")?;
                fs::write(group.join("cpu.weight"), tuning.cpu_weight.to_string())?;
                let quota = quota.map_or_else(|| "max".to_owned(), |quota| quota.to_string());
                fs::write(group.join("cpu.max"), format!("{quota} {PERIOD}"))
            }
            Self::V1(_) => {
                make(&group)?;
                // The default weight is 100 in version 2, and 1024 in version 1.
                fs::write(group.join("cpu.shares"), (tuning.cpu_weight * 1024 / 100).to_string())?;
                fs::write(group.join("cgroup.procs"), pid.to_string())?;
                let quota = quota.map_or_else(|| "-1".to_owned(), |quota| quota.to_string());
                fs::write(group.join("cpu.cfs_quota_us"), quota)
            }
        }
    }

    pub fn group(&self, uid: Uuid) -> PathBuf {
        let (Self::V1(parent) | Self::V2(parent)) = self;
        parent.join(uid.to_string())
    }
}

/// This process's directory in version 1's `cpu` hierarchy.
fn own_v1_cgroup(mountinfo: &str, memberships: &str) -> Option<PathBuf> {
    let has_cpu = |list: &str| list.split(',').any(|name| name == "cpu");
    let mount = mountinfo.lines().find_map(|line| {
        let (mount, kind) = line.split_once(" - cgroup ")?;
        let options = kind.split(' ').nth(1)?;
        if has_cpu(options) { mount.split(' ').nth(4) } else { None }
    })?;

    let own = memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        has_cpu(controllers).then_some(path)
    })?;
    Some(Path::new(mount).join(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_hierarchy_is_not_confused_with_cpuset() {
        let mounts = "1 0 0:1 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n\
            2 0 0:2 / /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n";
        let own = own_v1_cgroup(mounts, "3:cpuset:/other\n2:cpu,cpuacct:/daemon\n");
        assert_eq!(own.unwrap(), Path::new("/cg/cpu/daemon"));
    }
}
