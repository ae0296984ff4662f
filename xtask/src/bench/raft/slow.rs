//! Simulates a slow disk for any process: the kernel blocks each fsync and fdatasync until this
//! process releases it (`seccomp_unotify(2)`). No library is involved, so every program is affected
//! alike.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

/// How many calls of one process may wait at the same time.
const AT_ONCE: usize = 4;
/// The descriptor at which the child holds its seccomp listener.
const LISTENER: RawFd = 100;
/// BPF opcodes (`linux/bpf_common.h`).
const LOAD: u16 = 0x20;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
/// Lets the blocked call proceed normally (`linux/seccomp.h`).
const CONTINUE: u32 = 1;

/// Starts a process whose syncs take this much longer.
pub fn spawn(mut command: Command, delay: Duration) -> Result<Child> {
    if delay.is_zero() {
        return Ok(command.spawn()?);
    }
    // SAFETY: between fork and exec it makes system calls only, and allocates nothing.
    unsafe { command.pre_exec(hold_syncs) };
    let child = command.spawn()?;
    let process = rustix::process::Pid::from_child(&child);
    let process = pidfd_open(process, PidfdFlags::empty())?;
    let listener = Arc::new(pidfd_getfd(process, LISTENER, PidfdGetfdFlags::empty())?);
    for _ in 0..AT_ONCE {
        let listener = listener.clone();
        // The threads exit when the child does.
        std::thread::spawn(move || while delay_one_call(&listener, delay).is_ok() {});
    }
    Ok(child)
}

/// Installs a filter that blocks this process's syncs until the listener releases them.
fn hold_syncs() -> io::Result<()> {
    let [sync, data_sync] =
        [libc::SYS_fsync, libc::SYS_fdatasync].map(|call| u32::try_from(call).unwrap_or(0));
    let step = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    // The system call number is the first word of `seccomp_data`.
    let mut steps = [
        step(LOAD, 0, 0, 0),
        step(JUMP_IF_EQUAL, 2, 0, sync),
        step(JUMP_IF_EQUAL, 1, 0, data_sync),
        step(RETURN, 0, 0, libc::SECCOMP_RET_ALLOW),
        step(RETURN, 0, 0, libc::SECCOMP_RET_USER_NOTIF),
    ];
    let filter = libc::sock_fprog { len: 5, filter: steps.as_mut_ptr() };
    // SAFETY: the filter outlives the call, which copies it.
    let listener = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
            &raw const filter,
        )
    };
    let listener = RawFd::try_from(listener).unwrap_or(-1);
    // SAFETY: no descriptor of that number is in use in a process that has just been forked.
    if listener < 0 || unsafe { libc::dup2(listener, LISTENER) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Waits for a blocked call and releases it after `delay`.
fn delay_one_call(listener: &OwnedFd, delay: Duration) -> io::Result<()> {
    // SAFETY: the struct has only integers, and the kernel requires it to be zeroed.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    control(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call)?;
    std::thread::sleep(delay);
    let mut go = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: CONTINUE };
    match control(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut go) {
        // The calling thread was killed in the meantime.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn control<T>(listener: &OwnedFd, request: libc::Ioctl, argument: *mut T) -> io::Result<()> {
    // SAFETY: each request is called with the structure that it is defined for.
    match unsafe { libc::ioctl(listener.as_raw_fd(), request, argument) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
