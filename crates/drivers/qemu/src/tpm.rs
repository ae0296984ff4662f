//! A guest's TPM: a swtpm process that runs alongside QEMU and exits with it. The two communicate
//! over a socket pair, so they do not depend on the daemon.

use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use novacron_base::file::entry_names;
use novacron_base::process::{Signal, signal_if};
use novacron_model::{Error, Result};
use rustix::io::FdFlags;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use tokio::time::{Instant, sleep};

use super::run_dir::io_failed;
use super::spawn;

const PROGRAM: &str = "swtpm";
/// How long the previous run's swtpm may take to notice that its guest has exited.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether swtpm is installed on this host.
pub(super) fn is_installed() -> bool {
    super::probe::is_in_path(PROGRAM)
}

/// The connected sockets of QEMU and of swtpm.
pub(super) fn sockets() -> Result<(OwnedFd, OwnedFd)> {
    let pair = socketpair(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None);
    pair.map_err(|error| failed(&error.into()))
}

/// Starts swtpm on the directory `state`, which no other process may be using. It serves the socket
/// `remote` and writes its errors to `log`.
pub(super) fn start(state: &Path, remote: &OwnedFd, log: fs::File) -> Result<()> {
    // swtpm's options cannot escape a comma, so such a directory becomes its working directory.
    let (working_directory, state) =
        if has_comma(state) { (state, Path::new(".")) } else { (Path::new("/"), state) };
    let state = state.display();

    let remote_fd = remote.as_raw_fd();
    let mut command = Command::new(PROGRAM);
    command
        .args(["socket", "--tpm2", "--terminate"])
        .args(["--tpmstate", &format!("dir={state},mode=0600")])
        .args(["--ctrl", &format!("type=unixio,clientfd={remote_fd}")])
        .current_dir(working_directory)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);

    // swtpm gets its own session, so that it outlives the daemon, and inherits only its socket.
    // SAFETY: the closure only makes system calls, as required between fork and exec; the
    // descriptor stays open until `spawn` returns.
    unsafe {
        command.pre_exec(move || {
            rustix::process::setsid()?;
            spawn::close_all_at_exec()?;
            rustix::io::fcntl_setfd(spawn::borrow(remote_fd), FdFlags::empty())?;
            Ok(())
        });
    }
    let mut child = command.spawn().map_err(|error| failed(&error))?;
    tracing::debug!(pid = child.id(), "started the TPM emulator");

    // Reap the child. If the daemon dies first, init does.
    thread::Builder::new()
        .name("tpm".to_owned())
        .spawn(move || child.wait())
        .map_err(|error| failed(&error))?;
    Ok(())
}

/// The error for a failed start whose `output` shows that swtpm was the cause.
pub(super) fn start_error(output: &str, data_dir: &Path) -> Option<Error> {
    let mut messages = output.lines().filter_map(|line| line.strip_prefix("swtpm: "));
    // swtpm also reports that a QEMU that failed for another reason has gone.
    let cause = messages.find(|message| !message.contains("disconnected"))?;

    let error = Error::unavailable(format!("the TPM emulator failed: {cause}"));
    if !cause.contains("Permission denied") {
        return Some(error.hint("see the VM's qemu log"));
    }
    Some(error.hint(apparmor_advice(data_dir)))
}

/// How to extend Ubuntu's profile, which confines swtpm to libvirt's directories and sockets.
pub(super) fn apparmor_advice(data_dir: &Path) -> String {
    format!(
        "if AppArmor confines swtpm, add the lines `\"{}/**\" rwk,` and `unix type=stream,` to \
         /etc/apparmor.d/local/usr.bin.swtpm and run `systemctl reload apparmor`",
        data_dir.display()
    )
}

/// Ensures that no process uses this state directory. swtpm exits shortly after its guest, but not
/// if the guest never connected to it. It is killed after [`TIMEOUT`], and is an error after twice
/// that time.
pub(super) async fn stop(state: &Path) -> Result<()> {
    let started = Instant::now();
    loop {
        let pids = processes(state)?;
        if pids.is_empty() {
            return Ok(());
        }

        if started.elapsed() > 2 * TIMEOUT {
            return Err(Error::unavailable(format!(
                "TPM process {} from an earlier start does not exit",
                pids[0]
            )));
        }
        if started.elapsed() > TIMEOUT {
            for pid in pids {
                tracing::info!(pid, "killing a TPM emulator that has outlived its guest");
                // The process is checked again before the signal, as its pid may have been reused.
                let uses_state = || processes(state).is_ok_and(|current| current.contains(&pid));
                // If this fails, the process is found again, and reported in the end.
                let _ = signal_if(pid, Signal::KILL, uses_state);
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The swtpm processes that use this state directory; at most one is expected.
pub(super) fn processes(state: &Path) -> Result<Vec<u32>> {
    // A directory with a comma is the process's working directory instead of an argument.
    let directory = if has_comma(state) { fs::canonicalize(state).ok() } else { None };
    let works_in_directory = |pid: &u32| {
        directory.is_some() && fs::read_link(format!("/proc/{pid}/cwd")).ok() == directory
    };

    let wanted = format!("dir={},", state.display());
    let uses_state = |pid: &u32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut args = line.split(|byte| *byte == 0);
        let is_swtpm = args.next().is_some_and(|program| program.ends_with(PROGRAM.as_bytes()));
        is_swtpm && (args.any(|arg| arg.starts_with(wanted.as_bytes())) || works_in_directory(pid))
    };

    let procfs = Path::new("/proc");
    let names = entry_names(procfs).map_err(|error| io_failed("list", procfs, &error))?;
    let pids = names.iter().filter_map(|name| name.parse::<u32>().ok());
    Ok(pids.filter(uses_state).collect())
}

fn has_comma(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().contains(&b',')
}

fn failed(error: &io::Error) -> Error {
    if error.kind() == io::ErrorKind::NotFound {
        return Error::unsupported("this node has no TPM emulator").hint(
            "install it on the node (sudo apt install swtpm), or remove the TPM from the VM",
        );
    }
    Error::unavailable(format!("the TPM emulator cannot be started: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_state_directory_is_explained_with_the_rule_that_allows_it() {
        let output = "swtpm: Could not open lockfile: Permission denied\n\
            swtpm: Error: Could not initialize libtpms.\nqemu-kvm: tpm-emulator: CMD_INIT: 0x9\n";
        let error = start_error(output, Path::new("/data")).unwrap();
        assert!(error.message.ends_with("lockfile: Permission denied"), "{error}");
        assert!(format!("{error:?}").contains("/data/**"), "{error:?}");
        assert!(start_error("swtpm: Data client disconnected\n", Path::new("/data")).is_none());
    }
}
