//! A process identified by pid and start time, and held by a pidfd.
//!
//! The daemon is not always its parent: after a daemon restart, guests are children of init.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::io::Errno;
pub use rustix::process::Signal;
use rustix::process::{
    Pid, PidfdFlags, WaitId, WaitIdOptions, WaitIdStatus, getpid, getppid, pidfd_open,
    pidfd_send_signal, set_parent_process_death_signal, waitid,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::process::Command;

/// A live process. The pidfd ensures that signals never reach another process with the same pid.
pub struct Process {
    pub pid: u32,
    /// Field 22 of `/proc/PID/stat`.
    pub start_ticks: u64,
    pidfd: AsyncFd<OwnedFd>,
}

impl Process {
    /// Opens the live process with this pid; `None` if there is none or it is a zombie. A failed
    /// check (out of descriptors, for example) is an error: treating it as an exit would start the
    /// guest twice.
    pub fn open(pid: u32) -> io::Result<Option<Self>> {
        let Some(pidfd) = open_pidfd(pid)? else { return Ok(None) };
        // Read this after opening the pidfd. If the process exited in between, its entry is gone or
        // its start time differs from the handle's.
        let Some(start_ticks) = start_ticks(pid)? else { return Ok(None) };
        // SAFETY: an `OwnedFd` keeps its one descriptor open for as long as it lives.
        let pidfd = unsafe { AsyncFd::register_with_interest(pidfd, Interest::READABLE) };
        Ok(Some(Self { pid, start_ticks, pidfd: pidfd? }))
    }

    /// Whether the command line contains `word`. That of a process that has exited is empty.
    pub fn mentions(&self, word: &str) -> io::Result<bool> {
        match fs::read(format!("/proc/{}/cmdline", self.pid)) {
            Ok(line) => Ok(line.windows(word.len()).any(|window| window == word.as_bytes())),
            Err(_) if start_ticks(self.pid)?.is_none() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Waits for the process to exit. If this daemon is the parent, returns words that follow its
    /// name, such as "exited with status 1".
    pub async fn ended(&self) -> Option<String> {
        // The descriptor becomes readable at exit; an error here would mean that it is not a pidfd.
        let _ = self.pidfd.readable().await;
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        let status = waitid(WaitId::PidFd(self.pidfd.get_ref().as_fd()), options).ok()??;
        Some(describe(&status))
    }

    /// Sends SIGKILL. Succeeds if the process has already exited.
    pub fn kill(&self) -> io::Result<()> {
        self.signal(Signal::KILL.as_raw())
    }

    /// Sends the signal with this number. Succeeds if the process has already exited.
    pub fn signal(&self, number: i32) -> io::Result<()> {
        if !(1..=64).contains(&number) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        // SAFETY: the number is not zero, and the signal goes to another process, so it cannot
        // interfere with those that this process's C library reserves.
        let signal = unsafe { Signal::from_raw_unchecked(number) };
        send(self.pidfd.get_ref(), signal)
    }
}

/// When the live process with this pid started; `None` if there is none or it is a zombie.
pub fn start_ticks(pid: u32) -> io::Result<Option<u64>> {
    let stat = none_if_exited(fs::read_to_string(stat_path(pid)))?;
    Ok(stat.as_deref().and_then(live_start_ticks))
}

/// Signals the process with this pid, if `is_target` then confirms that it is the intended one.
/// The signal cannot reach a later process with the same pid. Succeeds if there is no such process.
pub fn signal_if(pid: u32, signal: Signal, is_target: impl FnOnce() -> bool) -> io::Result<()> {
    match open_pidfd(pid)? {
        Some(pidfd) if is_target() => send(&pidfd, signal),
        _ => Ok(()),
    }
}

/// Kills the child when this process exits for any reason, so that it holds nothing that the next
/// daemon needs. The kernel ties the signal to the spawning thread, which must outlive the child.
pub fn die_with_parent(command: &mut Command) {
    let parent = getpid();
    let request_signal = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have exited before the signal was requested.
        if getppid() == Some(parent) { Ok(()) } else { Err(Errno::SRCH.into()) }
    };
    // SAFETY: between fork and exec `request_signal` does two system calls, and neither allocates
    // nor locks.
    unsafe {
        command.pre_exec(request_signal);
    }
}

/// A handle that never refers to a later process; `None` if there is no such process.
pub fn open_pidfd(pid: u32) -> io::Result<Option<OwnedFd>> {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return Ok(None) };
    none_if_exited(pidfd_open(pid, PidfdFlags::empty()).map_err(io::Error::from))
}

fn send(pidfd: &OwnedFd, signal: Signal) -> io::Result<()> {
    match pidfd_send_signal(pidfd, signal) {
        Err(Errno::SRCH) | Ok(()) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Maps "no such process" errors to `None`.
pub fn none_if_exited<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    let no_such_process = [Errno::SRCH, Errno::NOENT].map(Errno::raw_os_error);
    match result {
        Err(error) if error.raw_os_error().is_some_and(|code| no_such_process.contains(&code)) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn describe(status: &WaitIdStatus) -> String {
    match (status.terminating_signal(), status.exit_status()) {
        (Some(signal), _) => format!("was killed by signal {signal}"),
        (_, Some(code)) => format!("exited with status {code}"),
        _ => "exited".to_owned(),
    }
}

fn stat_path(pid: u32) -> String {
    format!("/proc/{pid}/stat")
}

/// Field 22 of a stat line, unless the process is dead. The second field, the program's name, may
/// hold blanks and parentheses; fields are therefore counted from the last parenthesis.
fn live_start_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace();
    match fields.next()? {
        "Z" | "X" | "x" => None,
        _ => fields.nth(18)?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    const STAT: &str = "7 (a ) b) S 1 7 7 0 -1 4194560 1 0 0 0 1 2 0 0 20 0 4 0 4711 1 2 3";

    #[test]
    fn a_program_name_with_parentheses_does_not_shift_fields() {
        assert_eq!(live_start_ticks(STAT), Some(4711));
    }

    #[tokio::test]
    async fn inspection_error_is_not_treated_as_exit() {
        let own = Process::open(std::process::id()).unwrap();
        assert!(own.is_some());
        assert!(Process::open(i32::MAX.unsigned_abs()).unwrap().is_none());
        let full: io::Result<()> = Err(Errno::MFILE.into());
        assert!(none_if_exited(full).is_err());
    }

    #[test]
    fn only_a_confirmed_process_is_signalled() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        signal_if(child.id(), Signal::KILL, || false).unwrap();
        signal_if(child.id(), Signal::TERM, || true).unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
    }

    #[tokio::test]
    async fn a_child_dies_with_the_thread_that_started_it() {
        let runtime = tokio::runtime::Handle::current();
        let start = move || {
            let _entered = runtime.enter();
            let mut command = Command::new("sleep");
            die_with_parent(command.arg("60"));
            command.spawn().unwrap()
        };
        let mut child = std::thread::spawn(start).join().unwrap();
        assert_eq!(child.wait().await.unwrap().signal(), Some(Signal::KILL.as_raw()));
    }

    #[test]
    fn a_zombie_is_no_live_process() {
        assert_eq!(live_start_ticks(&STAT.replace(" S ", " Z ")), None);
        assert_eq!(live_start_ticks("garbage"), None);
    }
}
