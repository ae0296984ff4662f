//! Spawns QEMU so that it outlives the daemon: in its own session, with only the given descriptors
//! inherited from the daemon, and with its output in a bounded log.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, OFlags, RawDir};
use rustix::io::FdFlags;
use rustix::process::{Resource, Rlimit};
use rustix::thread::CpuSet;

/// The parameters of a new QEMU process.
pub(super) struct Launch<'a> {
    pub binary: &'a Path,
    pub arguments: &'a [OsString],
    /// Its working directory.
    pub dir: &'a Path,
    /// Its group id; `None` keeps that of this process.
    pub group: Option<u32>,
    /// The initial CPU affinity; `None` does not restrict it.
    pub cpus: Option<CpuSet>,
    /// Whether the process gets a private userfaultfd device.
    pub private_userfaultfd: bool,
    /// Whether the process may lock any amount of memory.
    pub locks_memory: bool,
    /// Receives standard output and standard error.
    pub log: File,
    /// Sockets, taps and pipes, kept open under the same numbers.
    pub descriptors: Vec<OwnedFd>,
}

impl Launch<'_> {
    /// Spawns QEMU in its own session, so that it outlives the daemon, and returns its pid. Of the
    /// daemon's open files, it inherits only the log and `descriptors`. The caller must reap it.
    pub fn start(self) -> io::Result<u32> {
        let mut command = Command::new(self.binary);
        command
            .args(self.arguments)
            .current_dir(self.dir)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            // Some guests' clocks use the daemon's local time.
            .envs(std::env::var_os("TZ").map(|zone| ("TZ", zone)))
            .stdin(Stdio::null())
            .stdout(self.log.try_clone()?)
            .stderr(self.log);
        if let Some(group) = self.group {
            command.gid(group);
        }

        let descriptors: Vec<RawFd> = self.descriptors.iter().map(AsRawFd::as_raw_fd).collect();
        let cpus = self.cpus;
        let private_userfaultfd = self.private_userfaultfd;
        // SAFETY: both hooks only make system calls; they neither allocate nor take locks, as
        // required between fork and exec. The descriptors stay open until `spawn` returns.
        unsafe {
            if self.locks_memory {
                // VFIO pins all guest memory. `None` lifts the limit of the calling process, the
                // child.
                command.pre_exec(|| super::passthrough::allow_locked_memory(None));
            }
            command.pre_exec(move || {
                detach_and_restrict_child(&descriptors, cpus.as_ref(), private_userfaultfd)
            });
        }

        let child = command.spawn()?;
        Ok(child.id())
    }
}

/// Detaches the child from the daemon, and leaves only `descriptors` open for QEMU. Runs between
/// fork and exec, so it must not allocate or log.
fn detach_and_restrict_child(
    descriptors: &[RawFd],
    cpus: Option<&CpuSet>,
    private_userfaultfd: bool,
) -> io::Result<()> {
    rustix::process::setsid()?;

    if let Some(cpus) = cpus {
        // An invalid CPU set is reported later, when the threads are pinned.
        let _ = rustix::thread::sched_setaffinity(None, cpus);
    }
    if private_userfaultfd {
        // This mounts a device node that the guest's user can open over `/dev/userfaultfd`. A
        // failure is ignored: only post-copy migration needs the device, and it reports the absence
        // before it starts.
        let _ = super::user::use_device();
    }

    // A core file would hold the guest's memory.
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    rustix::process::setrlimit(Resource::Core, none)?;

    close_all_at_exec()?;
    for descriptor in descriptors {
        rustix::io::fcntl_setfd(borrow(*descriptor), FdFlags::empty())?;
    }
    Ok(())
}

/// Marks all descriptors above stderr close-on-exec, including any the daemon inherited
/// unknowingly.
pub(super) fn close_all_at_exec() -> io::Result<()> {
    let flags = libc::CLOSE_RANGE_CLOEXEC.cast_signed();
    // SAFETY: the arguments are plain integers; nothing is closed before exec.
    let done = unsafe { libc::close_range(3, libc::c_uint::MAX, flags) };
    // Linux before 5.11 does not know the flag, and a container's seccomp policy may deny the call.
    if done == 0 { Ok(()) } else { close_listed_at_exec() }
}

/// The same, one descriptor at a time. Does not allocate.
fn close_listed_at_exec() -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let listing = rustix::fs::open(c"/proc/self/fd", flags, Mode::empty())?;

    let mut buffer = [MaybeUninit::uninit(); 2048];
    let mut entries = RawDir::new(&listing, &mut buffer);
    while let Some(entry) = entries.next() {
        let fd = entry?.file_name().to_str().ok().and_then(|name| name.parse::<RawFd>().ok());
        if let Some(fd) = fd.filter(|fd| *fd > 2) {
            rustix::io::fcntl_setfd(borrow(fd), FdFlags::CLOEXEC)?;
        }
    }
    Ok(())
}

pub(super) fn borrow<'a>(fd: RawFd) -> BorrowedFd<'a> {
    // SAFETY: the descriptors' owners live until the child has been spawned.
    unsafe { BorrowedFd::borrow_raw(fd) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherited_descriptors_are_closed_without_close_range() {
        let file = File::open("/dev/null").unwrap();
        rustix::io::fcntl_setfd(&file, FdFlags::empty()).unwrap();
        let mut test = Command::new("test");
        test.arg("-e").arg(format!("/proc/self/fd/{}", file.as_raw_fd()));
        assert!(test.status().unwrap().success());
        // SAFETY: the function only makes system calls.
        unsafe { test.pre_exec(close_listed_at_exec) };
        assert!(!test.status().unwrap().success());
    }
}
