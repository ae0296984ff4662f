//! `novacron file-reader`: reads files from one disk of a backup, for the daemon that started it.
//!
//! It parses what a guest wrote. So it gets no keys, and first gives up everything but its standard
//! input and output and a limited amount of memory.

use std::io;
use std::process::ExitCode;

use anyhow::Result;
use rustix::process::{Gid, Resource, Rlimit, Signal, Uid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

const NOBODY: u32 = 65534;
const MEMORY_MAX: u64 = 512 << 20;
const ALLOWED_CALLS: [i64; 15] = [
    libc::SYS_read,
    libc::SYS_write,
    libc::SYS_brk,
    libc::SYS_mmap,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_mprotect,
    libc::SYS_madvise,
    libc::SYS_futex,
    libc::SYS_getrandom,
    libc::SYS_clock_gettime,
    libc::SYS_sigaltstack,
    // A crash must restore the default action of its signal, or it repeats forever.
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigreturn,
    libc::SYS_exit_group,
];

pub fn run() -> ExitCode {
    let served = confine().and_then(|()| {
        Ok(novacron_guestfs::protocol::serve(Box::new(io::stdin().lock()), Box::new(io::stdout()))?)
    });
    if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The process must have only one thread.
fn confine() -> Result<()> {
    for (resource, limit) in [(Resource::Core, 0), (Resource::Data, MEMORY_MAX)] {
        rustix::process::setrlimit(
            resource,
            Rlimit { current: Some(limit), maximum: Some(limit) },
        )?;
    }

    if rustix::process::geteuid().is_root() {
        // It fails in a user namespace that maps only root, which has no privileges on the host.
        let _ = set_thread_groups(&[])
            .and_then(|()| set_thread_gid(Gid::from_raw(NOBODY)))
            .and_then(|()| set_thread_uid(Uid::from_raw(NOBODY)));
    }

    // After the change of user, which clears it.
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;

    let filter = SeccompFilter::new(
        ALLOWED_CALLS.into_iter().map(|call| (call, Vec::new())).collect(),
        SeccompAction::Errno(libc::EPERM.cast_unsigned()),
        SeccompAction::Allow,
        std::env::consts::ARCH.try_into()?,
    )?;
    Ok(seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?)
}
