//! Freezes and thaws a guest's whole process, without its cooperation.
//!
//! `SIGSTOP` freezes it, since that works for any user and on any kernel. But any program can undo
//! that with `SIGCONT`, as service managers do. So a guest with a cgroup of its own in the unified
//! hierarchy is also put in the cgroup's freezer, which ignores that signal.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use novacron_base::process::{Signal, none_if_exited, signal_if, start_ticks};

use super::GuestProcess;

/// Where the unified hierarchy is mounted: alone, or beside those of version 1.
const CGROUP_MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

pub fn is_alive(guest: GuestProcess) -> io::Result<bool> {
    Ok(start_ticks(guest.pid)? == Some(guest.start_ticks))
}

/// Tells every thread to stop, and returns whether none of them can run the guest's code any more.
/// Call it again until it does.
pub fn freeze(guest: GuestProcess) -> io::Result<bool> {
    if !is_alive(guest)? || is_in_freezer(guest) {
        return Ok(true);
    }

    // A signal to the process goes to one thread, and stops nothing while that waits for storage.
    let signalled = threads(guest)?;
    for thread in &signalled {
        if thread_state(guest.pid, *thread)? != Some('T') {
            stop_thread(guest.pid, *thread)?;
        }
    }

    // A thread that waits in the kernel handles its signal before it returns from there.
    for thread in threads(guest)? {
        let state = thread_state(guest.pid, thread)?;
        let has_stopped = matches!(state, None | Some('T' | 't' | 'D' | 'Z' | 'X'));
        if !has_stopped || !signalled.contains(&thread) {
            return Ok(false);
        }
    }

    // The guest has stopped even if this fails.
    if let Some(switch) = freezer_switch(guest).filter(|switch| has_only(switch, &signalled)) {
        let _ = fs::write(switch, "1");
    }
    Ok(true)
}

/// Whether the guest is frozen. It may not be seen while its main thread waits for storage.
pub fn is_frozen(guest: GuestProcess) -> io::Result<bool> {
    let is_stopped = thread_state(guest.pid, guest.pid)? == Some('T');
    Ok((is_stopped || is_in_freezer(guest)) && is_alive(guest)?)
}

pub fn thaw(guest: GuestProcess) -> io::Result<()> {
    if is_in_freezer(guest)
        && let Some(switch) = freezer_switch(guest)
    {
        fs::write(switch, "0")?;
    }
    signal(guest, Signal::CONT)
}

pub fn kill(guest: GuestProcess) -> io::Result<()> {
    signal(guest, Signal::KILL)
}

fn signal(guest: GuestProcess, signal: Signal) -> io::Result<()> {
    let mut check = Ok(false);
    signal_if(guest.pid, signal, || {
        check = is_alive(guest);
        matches!(check, Ok(true))
    })?;
    check.map(drop)
}

fn threads(guest: GuestProcess) -> io::Result<Vec<u32>> {
    let mut threads = Vec::new();
    for entry in
        none_if_exited(fs::read_dir(format!("/proc/{}/task", guest.pid)))?.into_iter().flatten()
    {
        let name = none_if_exited(entry)?.map(|entry| entry.file_name());
        threads.extend(name.and_then(|name| name.to_str()?.parse::<u32>().ok()));
    }
    Ok(threads)
}

fn stop_thread(pid: u32, thread: u32) -> io::Result<()> {
    // SAFETY: the arguments are plain integers, and the signal goes to another process.
    let result = unsafe { libc::syscall(libc::SYS_tgkill, pid, thread, libc::SIGSTOP) };
    if result == 0 {
        Ok(())
    } else {
        none_if_exited::<()>(Err(io::Error::last_os_error())).map(drop)
    }
}

/// The state letter of proc(5); `None` if the thread has exited.
fn thread_state(pid: u32, thread: u32) -> io::Result<Option<char>> {
    let stat = none_if_exited(fs::read_to_string(format!("/proc/{pid}/task/{thread}/stat")))?;
    Ok(stat.and_then(|stat| stat.rsplit_once(") ")?.1.chars().next()))
}

/// Whether a cgroup holds only these threads and the kernel's. Nodes that share a machine also
/// share the cgroup of a VM.
fn has_only(switch: &Path, threads: &[u32]) -> bool {
    let is_harmless = |member: u32| {
        let is_kernel_thread = || fs::read_link(format!("/proc/{member}/exe")).is_err();
        threads.contains(&member) || member != 0 && is_kernel_thread()
    };
    let members = fs::read_to_string(switch.with_file_name("cgroup.threads"));
    members.is_ok_and(|members| members.lines().all(|line| line.parse().is_ok_and(is_harmless)))
}

fn is_in_freezer(guest: GuestProcess) -> bool {
    let switch = freezer_switch(guest).and_then(|switch| fs::read_to_string(switch).ok());
    switch.is_some_and(|switch| switch.trim() == "1")
}

/// The file `cgroup.freeze` of the guest's own cgroup, which is named after its VM.
fn freezer_switch(guest: GuestProcess) -> Option<PathBuf> {
    let memberships = fs::read_to_string(format!("/proc/{}/cgroup", guest.pid)).ok()?;
    let group = Path::new(memberships.lines().find_map(|line| line.strip_prefix("0::/"))?);
    if !group.ends_with(guest.uid.to_string()) {
        return None;
    }

    let switches = CGROUP_MOUNTS.map(|mount| Path::new(mount).join(group).join("cgroup.freeze"));
    switches.into_iter().find(|switch| switch.exists())
}
