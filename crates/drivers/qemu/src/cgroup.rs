//! Puts each guest in its own cgroup. Supports cgroup v2 and the `name=systemd` hierarchy of v1.
//!
//! If systemd has delegated a cgroup to the daemon's service, the guests' cgroups are its children;
//! the unit's `KillMode=process` spares them. Otherwise they are in `/novacron`, so that a service
//! manager that kills the daemon's cgroup does not kill guests.
//!
//! A guest starts in the daemon's cgroup and is moved once it responds, because a process cannot
//! create threads while the kernel moves it. If the daemon dies in between, the next one moves it.

mod cpu;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use novacron_model::compute::profile::ProfileSpec;
use uuid::Uuid;

use cpu::CpuController;

const UNDELEGATED: &str = "novacron";
/// The child of a delegated cgroup in which systemd runs commands such as `ExecStopPost`.
const CONTROL: &str = ".control";

#[derive(Debug, Clone, Default)]
pub(super) struct Cgroups {
    /// The parent of the guests' cgroups in each hierarchy that service managers use to kill
    /// processes.
    parents: Vec<PathBuf>,
    /// `<mount>/novacron` in the hierarchies with a delegated cgroup. Adopted guests may come from
    /// there.
    undelegated: Vec<PathBuf>,
    cpu: Option<CpuController>,
}

impl Cgroups {
    /// Finds the hierarchies in which this process may create cgroups, and creates the parent of
    /// the guests' cgroups in each. It finds none if `/proc` cannot be read.
    pub fn probe() -> Self {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let trees = trees(&mounts);

        // The parent is the cgroup of the daemon's service, if systemd has delegated it
        // (`Delegate=yes`). Otherwise it is a cgroup of our own at the root.
        let delegated_service = own_service(&memberships)
            .filter(|service| trees.iter().any(|tree| is_delegated(&tree.mount.join(service))));

        let mut seen = BTreeSet::new();
        let mut cgroups = Self::default();
        for Tree { device, mount } in trees {
            let parent = mount.join(delegated_service.unwrap_or(UNDELEGATED));
            // A hierarchy (identified by `device`) may be mounted several times, also read-only.
            // `usable` creates the parent and tests it for writing, so the first writable mount is
            // used.
            if !seen.contains(&device) && usable(&parent) {
                seen.insert(device);
                cgroups.parents.push(parent);
                // Guests that started before the service was delegated have their cgroups under the
                // other parent. It is recorded so that their cleanup finds them.
                if delegated_service.is_some() {
                    cgroups.undelegated.push(mount.join(UNDELEGATED));
                }
            }
        }

        cgroups.cpu = CpuController::probe(&cgroups.parents, &mounts, &memberships);
        // systemd needs a cgroup beside those of the guests for commands such as `ExecStopPost`.
        for parent in &cgroups.parents {
            make_systemd_command_group(parent);
        }
        cgroups
    }

    pub fn has_cpu_controller(&self) -> bool {
        self.cpu.is_some()
    }

    /// Sets the CPU weight and limit of a guest after [`Self::add_process`].
    pub fn limit_cpu(
        &self,
        uid: Uuid,
        pid: u32,
        tuning: &ProfileSpec,
        is_alive: impl Fn() -> bool,
    ) {
        let Some(cpu) = &self.cpu else { return };
        // The pid of a process that has exited may have been reused.
        if !is_alive() {
            return;
        }

        let Err(error) = cpu.apply(uid, pid, tuning) else { return };
        if is_alive() {
            tracing::warn!(%uid, %error, "cannot set the guest's CPU weight and limit");
        }
        // This succeeds only if the process has exited.
        let _ = fs::remove_dir(cpu.group(uid));
    }

    /// Creates a guest's cgroup. A delegated cgroup holds the daemon itself, and systemd starts the
    /// next daemon in it. Such a cgroup can pass the CPU controller only to threaded children.
    fn make_group(&self, parent: &Path, group: &Path) -> io::Result<()> {
        make(group)?;
        let has_controller = matches!(&self.cpu, Some(CpuController::V2(cpu)) if cpu == parent);
        let is_delegated = !self.undelegated.is_empty();
        if has_controller && is_delegated {
            fs::write(group.join("cgroup.type"), "threaded")?;
            make_systemd_command_group(parent);
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.parents.is_empty()
    }

    /// Moves a guest's process into its own cgroup in each hierarchy, unless it is already there.
    /// This lets it outlive the daemon's service. Failures are ignored: the guest then stays in the
    /// daemon's cgroup. A move can take ten milliseconds or more, so callers should not wait for
    /// it. `is_alive` is checked just before the move, to guard against pid reuse.
    pub fn add_process(&self, uid: Uuid, pid: u32, is_alive: impl Fn() -> bool) {
        for parent in &self.parents {
            let group = parent.join(uid.to_string());
            if !is_alive() || has_process(&group, pid) {
                continue;
            }

            let moved = self
                .make_group(parent, &group)
                .and_then(|()| fs::write(group.join("cgroup.procs"), format!("{pid}\n")));
            if let Err(error) = moved {
                tracing::debug!(%uid, %error, group = %group.display(), "no cgroup for the guest");
                // The process has most likely just exited, and nothing else would remove the
                // cgroup.
                let _ = fs::remove_dir(&group);
            }

            // The fencing watchdog may have frozen this cgroup for the VM's previous QEMU process,
            // which would freeze the new one too. Thawing does not resume a fenced process, because
            // the watchdog also stops it with `SIGSTOP`.
            let freezer = group.join("cgroup.freeze");
            if fs::read_to_string(&freezer).is_ok_and(|state| state.trim() == "1") {
                tracing::debug!(%uid, pid, "thawing the cgroup of the VM's previous guest");
                let _ = fs::write(freezer, "0");
            }
        }
    }

    /// Removes the guest's cgroups. Its process must have exited.
    pub fn remove(&self, uid: Uuid) {
        if let Some(cpu @ CpuController::V1(_)) = &self.cpu {
            let _ = fs::remove_dir(cpu.group(uid));
        }
        for parent in self.parents.iter().chain(&self.undelegated) {
            // Fails while the kernel is still tearing down the process, or if the cgroup does not
            // exist. An empty cgroup is harmless and is reused at the next start.
            let _ = fs::remove_dir(parent.join(uid.to_string()));
        }
    }
}

/// This process's cgroup, relative to the mount, if it is that of a systemd service.
fn own_service(memberships: &str) -> Option<&str> {
    memberships.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let is_service = Path::new(path).extension().is_some_and(|kind| kind == "service");
        (matches!(controllers, "" | "name=systemd") && is_service).then_some(path)
    })
}

/// systemd marks the cgroups of units with `Delegate=yes`.
fn is_delegated(group: &Path) -> bool {
    ["trusted.delegate", "user.delegate"].into_iter().any(|name| {
        let mut value = [0_u8; 1];
        rustix::fs::getxattr(group, name, &mut value[..]).is_ok() && value == *b"1"
    })
}

/// Creates [`CONTROL`] as a threaded cgroup. systemd would create a domain cgroup, which can hold
/// no process beside the guests' threaded ones. It removes the cgroup whenever the service stops.
fn make_systemd_command_group(parent: &Path) {
    let kind = fs::read_to_string(parent.join("cgroup.type")).unwrap_or_default();
    if kind.trim() != "domain threaded" {
        return;
    }

    let group = parent.join(CONTROL);
    let made = make(&group).and_then(|()| fs::write(group.join("cgroup.type"), "threaded"));
    if let Err(error) = made {
        tracing::warn!(%error, group = %group.display(), "no cgroup for the service's commands");
    }
}

fn has_process(group: &Path, pid: u32) -> bool {
    // A threaded cgroup lists only threads.
    let read = |file| fs::read_to_string(group.join(file));
    let members = read("cgroup.procs").or_else(|_| read("cgroup.threads")).unwrap_or_default();
    members.lines().any(|member| member == pid.to_string())
}

fn usable(parent: &Path) -> bool {
    make(parent).is_ok() && File::options().write(true).open(parent.join("cgroup.procs")).is_ok()
}

fn make(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// A mounted hierarchy.
#[derive(Debug, PartialEq, Eq)]
struct Tree {
    /// The same for all mounts of one hierarchy.
    device: String,
    mount: PathBuf,
}

/// Mounts of version 2 and of version 1's `name=systemd` in `/proc/self/mountinfo` (proc(5): the
/// third field is the device, the fifth the mount point; after `-` come type, source and super
/// options).
fn trees(mountinfo: &str) -> Vec<Tree> {
    let tree = |line: &str| {
        let (mount, kind) = line.split_once(" - ")?;
        let mount: Vec<&str> = mount.split(' ').collect();
        let device = *mount.get(2)?;
        let point = *mount.get(4)?;

        let mut kind = kind.split(' ');
        let wanted = match kind.next()? {
            "cgroup2" => true,
            "cgroup" => kind.nth(1)?.split(',').any(|option| option == "name=systemd"),
            _ => false,
        };
        wanted.then(|| Tree { device: device.to_owned(), mount: PathBuf::from(point) })
    };
    mountinfo.lines().filter_map(tree).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_service_can_have_a_delegated_cgroup() {
        let service = "4:cpu,cpuacct:/\n0::/system.slice/novacron.service\n";
        assert_eq!(own_service(service), Some("system.slice/novacron.service"));
        assert_eq!(own_service("0::/user.slice/user@0.service/app.slice/shell.scope\n"), None);
        assert_eq!(own_service("0::/\n"), None);
    }

    #[test]
    fn both_versions_are_found_among_mounts() {
        let mounts = "\
            25 24 0:22 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
            26 25 0:23 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu\n\
            27 25 0:24 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
            28 25 0:25 / /sys/fs/cgroup/unified rw shared:9 - cgroup2 cgroup2 rw\n\
            99 90 0:25 / /srv/chroot/sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
        let expected = [
            ("0:24", "/sys/fs/cgroup/systemd"),
            ("0:25", "/sys/fs/cgroup/unified"),
            ("0:25", "/srv/chroot/sys/fs/cgroup"),
        ];
        let expected = expected
            .map(|(device, mount)| Tree { device: device.to_owned(), mount: PathBuf::from(mount) });
        assert_eq!(trees(mounts), expected);
    }
}
