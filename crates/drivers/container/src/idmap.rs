//! ID-mapped mounts, through which a container in a user namespace owns its files. The IDs on disk
//! stay those that the container sees, so nothing is copied and no file changes its owner.
//!
//! The mounts are made in the engine's mount namespace, and only last until the container has its
//! own. They are not below the data directory, whose removal must never reach into them.

use std::ffi::CString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use novacron_model::{Error, Result};
use novacron_network::namespace::Namespace;
use tokio::net::UnixStream;

use crate::engine::IdRange;
use crate::{ContainerDir, blocking};

const ROOT: &str = "/run/novacron-mounts";

/// What an ID-mapped mount shows.
pub enum MountSource {
    Directory(PathBuf),
    /// A block device with ext4.
    Device(PathBuf),
}

/// Mounts `source` for the engine that listens on `socket`, and returns the mount point.
pub async fn mount(
    socket: &Path,
    dir: &ContainerDir,
    name: &str,
    source: MountSource,
    ids: IdRange,
) -> Result<PathBuf> {
    let target = directory(dir).join(name);
    let mounted = in_engine(socket, move || {
        DirBuilder::new().recursive(true).mode(0o700).create(&target)?;
        let tree = match &source {
            MountSource::Directory(path) => clone_mount(path)?,
            MountSource::Device(device) => mount_device(device, &target)?,
        };

        let mapped = user_namespace(ids).and_then(|namespace| map_ids(&tree, &namespace));
        Ok(mapped.and_then(|()| attach(&tree, &target)).map(|()| target))
    });

    let failed =
        |error| Error::unavailable(format!("cannot mount the container's {name}: {error}"));
    mounted.await?.map_err(failed)?.map_err(|error| {
        let hint = "use ext4, XFS or Btrfs; or turn off `user_namespaces` under [containers], or \
                    Docker's `userns-remap`";
        Error::unavailable(format!("cannot map the owners of the container's {name}: {error}"))
            .hint(hint)
    })
}

/// Removes the container's mounts, if it has any.
pub(crate) async fn unmount_all(socket: &Path, dir: &ContainerDir) -> Result<()> {
    let directory = directory(dir);
    let unmounted = in_engine(socket, move || {
        if !directory.exists() {
            return Ok(());
        }

        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            // A start that was interrupted leaves any number of mounts.
            while unmount(&path).is_ok() {}
            fs::remove_dir(path)?;
        }
        fs::remove_dir(directory)
    });

    let failed = |error| Error::unavailable(format!("cannot remove a container's mounts: {error}"));
    unmounted.await?.map_err(failed)
}

fn directory(dir: &ContainerDir) -> PathBuf {
    Path::new(ROOT).join(dir.uid.to_string())
}

/// Runs `work` on a thread in the mount namespace of the process that listens on `socket`.
async fn in_engine<T: Send + 'static>(
    socket: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<io::Result<T>> {
    let failed = |error: io::Error| {
        Error::unavailable(format!("cannot find the engine at {}: {error}", socket.display()))
    };
    let peer = UnixStream::connect(socket).await.and_then(|stream| stream.peer_cred());
    let pid = peer.map_err(failed)?.pid().unwrap_or_default();
    let namespace = File::open(format!("/proc/{pid}/ns/mnt")).map_err(failed)?;

    let inside = move || {
        // SAFETY: both calls take only integers, and affect only this thread, which then ends.
        check(unsafe { libc::unshare(libc::CLONE_FS) })?;
        // SAFETY: as above.
        check(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNS) })?;
        work()
    };

    let panicked = |_| Error::internal("the thread in the engine's namespace panicked");
    blocking(move || std::thread::spawn(inside).join().map_err(panicked)).await
}

/// A user namespace that only describes the mapping. The host's root gets the first ID beyond the
/// container's, because overlayfs creates its own files as that user.
fn user_namespace(IdRange { uid, gid, count }: IdRange) -> io::Result<File> {
    let mut command = Namespace::HOST.command("cat");
    // SAFETY: the closure only makes a system call, as required between fork and exec.
    unsafe { command.pre_exec(|| check(libc::unshare(libc::CLONE_NEWUSER)).map(drop)) };
    let mut child = command.stdin(Stdio::piped()).spawn()?;

    let process = PathBuf::from(format!("/proc/{}", child.id()));
    let write =
        |name, first| fs::write(process.join(name), format!("0 {first} {count}\n{count} 0 1"));
    let mapped = write("uid_map", uid).and_then(|()| write("gid_map", gid));
    let namespace = mapped.and_then(|()| File::open(process.join("ns/user")));

    child.kill()?;
    child.wait()?;
    namespace
}

/// Returns a detached mount. `scratch` is an empty directory.
fn mount_device(device: &Path, scratch: &Path) -> io::Result<OwnedFd> {
    let source = text(device)?;
    let target = text(scratch)?;
    let flags = libc::MS_NOSUID | libc::MS_NODEV;
    let kind = c"ext4".as_ptr();
    let no_options = std::ptr::null();

    // SAFETY: the strings outlive the call.
    check(unsafe { libc::mount(source.as_ptr(), target.as_ptr(), kind, flags, no_options) })?;

    let tree = clone_mount(scratch);
    unmount(scratch).and(tree)
}

fn clone_mount(path: &Path) -> io::Result<OwnedFd> {
    let path = text(path)?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the string outlives the call.
    let fd =
        check(unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) })?;
    let fd = RawFd::try_from(fd).map_err(io::Error::other)?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// It also makes the mount private, so that its removal does not propagate to the container's.
fn map_ids(tree: &OwnedFd, namespace: &File) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: libc::MS_PRIVATE,
        userns_fd: namespace.as_raw_fd().cast_unsigned().into(),
    };

    let call = libc::SYS_mount_setattr;
    let fd = tree.as_raw_fd();
    let size = size_of_val(&attributes);
    let path = c"".as_ptr();
    let flags = libc::AT_EMPTY_PATH;
    // SAFETY: the attributes outlive the call, and have this size.
    check(unsafe { libc::syscall(call, fd, path, flags, &raw const attributes, size) }).map(drop)
}

fn attach(tree: &OwnedFd, target: &Path) -> io::Result<()> {
    let target = text(target)?;
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH;
    let call = libc::SYS_move_mount;
    let fd = tree.as_raw_fd();
    let empty = c"".as_ptr();
    // SAFETY: the strings outlive the call.
    check(unsafe { libc::syscall(call, fd, empty, libc::AT_FDCWD, target.as_ptr(), flags) })
        .map(drop)
}

fn unmount(path: &Path) -> io::Result<()> {
    let path = text(path)?;
    // SAFETY: the string outlives the call.
    check(unsafe { libc::umount2(path.as_ptr(), libc::MNT_DETACH | libc::UMOUNT_NOFOLLOW) })
        .map(drop)
}

fn text(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn check(result: impl Into<i64>) -> io::Result<i64> {
    Some(result.into()).filter(|result| *result >= 0).ok_or_else(io::Error::last_os_error)
}
