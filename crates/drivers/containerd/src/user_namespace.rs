//! Runs containers in a user namespace. containerd 1.x leaves the owners of their files to its
//! clients, so the layers are passed to it through an ID-mapped mount.

use std::path::Path;

use novacron_driver_container::engine::{IdRange, UserNamespace};
use novacron_driver_container::{ContainerDir, idmap};
use novacron_model::{Error, Result};

use crate::api::Mount;

/// Above the IDs of people, services and QEMU guests. All containers share the range.
const IDS: IdRange = IdRange { uid: 0x8000_0000, gid: 0x8000_0000, count: 0x7000_0000 };
/// The first kernel whose overlayfs accepts ID-mapped layers.
const KERNEL_MIN: [u32; 2] = [5, 19];

pub fn detect(is_enabled: bool) -> UserNamespace {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    if !is_enabled {
        UserNamespace::Absent("`user_namespaces` under [containers] is off")
    } else if !maps_layers(&read("/proc/sys/kernel/osrelease")) {
        UserNamespace::Absent("the kernel is older than 5.19")
    } else if matches!(read("/proc/sys/user/max_user_namespaces").trim(), "" | "0") {
        UserNamespace::Absent("the sysctl user.max_user_namespaces is 0")
    } else {
        UserNamespace::Mapped(IDS)
    }
}

fn maps_layers(kernel_release: &str) -> bool {
    let mut numbers = kernel_release.split(['.', '-']).map(|part| part.parse().unwrap_or(0_u32));
    [numbers.next(), numbers.next()] >= KERNEL_MIN.map(Some)
}

/// Changes the options of a root file system to use the snapshots through an ID-mapped mount.
pub async fn map_layers(
    socket: &Path,
    dir: &ContainerDir,
    root: &mut [Mount],
    ids: IdRange,
) -> Result<()> {
    let unknown = || Error::unavailable("containerd's root file system is not an overlay");
    let options = &mut root.first_mut().ok_or_else(unknown)?.options;
    // Every layer is SNAPSHOTS/NUMBER/fs.
    let upper = options.iter().find_map(|option| option.strip_prefix("upperdir="));
    let snapshots = upper.and_then(|upper| Path::new(upper).ancestors().nth(2));
    let snapshots = snapshots.ok_or_else(unknown)?.to_owned();

    let source = idmap::MountSource::Directory(snapshots.clone());
    let mapped = idmap::mount(socket, dir, "layers", source, ids).await?;
    for option in options {
        *option = option.replace(&*snapshots.to_string_lossy(), &mapped.to_string_lossy());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_recent_kernel_maps_layers() {
        let releases = ["5.14.0-427.el9", "5.19-rc1", "6.1.0-18-amd64", "4.20.1", ""];
        assert_eq!(releases.map(super::maps_layers), [false, true, true, false, false]);
    }
}
