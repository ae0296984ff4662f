//! Network namespaces: where the one of a network is found, and how to run code and programs in it.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_base::tool;
use novacron_model::{Error, Reason, Result};
use uuid::Uuid;

/// The bridge in a network's namespace that taps are attached to.
pub const BRIDGE: &str = "br0";

const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The directory with one subdirectory per network.
pub(crate) fn networks_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("networks")
}

/// The namespace file of a network on this node, for `setns` and `nsenter --net`.
pub fn path(data_dir: &Path, network: Uuid) -> PathBuf {
    networks_dir(data_dir).join(network.to_string()).join("ns")
}

/// The path of a system program, if it is installed.
pub fn find_program(name: &str) -> Option<PathBuf> {
    SEARCH_PATH.split(':').map(|dir| Path::new(dir).join(name)).find(|path| path.is_file())
}

/// An open network namespace, or that of this process.
#[derive(Debug)]
pub struct Namespace(Option<File>);

impl Namespace {
    pub const HOST: Self = Self(None);

    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(|file| Self(Some(file)))
    }

    /// Creates an empty namespace, which exists while this value does.
    pub(crate) fn create() -> io::Result<Self> {
        let create = || {
            // SAFETY: the call takes only flags, and this flag affects only the calling thread.
            if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
                return Err(io::Error::last_os_error());
            }
            Self::open(Path::new("/proc/thread-self/ns/net"))
        };
        std::thread::spawn(create).join().unwrap_or_else(|_| Err(thread_panicked()))
    }

    pub(crate) fn descriptor(&self) -> Option<RawFd> {
        self.0.as_ref().map(AsRawFd::as_raw_fd)
    }

    /// Runs `work` on a thread inside the namespace. Sockets and taps that it opens stay there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let Some(fd) = self.descriptor() else { return work() };
        std::thread::scope(|scope| scope.spawn(move || join(fd).and_then(|()| work())).join())
            .unwrap_or_else(|_| Err(thread_panicked()))
    }

    /// A command that runs a system program in the namespace. The namespace must stay open until
    /// the command has been spawned.
    pub fn command(&self, program: &str) -> Command {
        // To search another `PATH`, the standard library would fork the whole daemon. With a full path
        // it uses `posix_spawn`, which copies no page tables.
        let mut command = Command::new(find_program(program).unwrap_or_else(|| program.into()));
        command.arg0(program).env_clear().env("PATH", SEARCH_PATH).current_dir("/");
        if let Some(fd) = self.descriptor() {
            // SAFETY: `join` only makes a system call, as required between fork and exec.
            unsafe { command.pre_exec(move || join(fd)) };
        }
        command
    }

    /// Runs a program with this input, and returns its output.
    pub fn run(&self, program: &str, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = self.command(program);
        command.args(arguments);
        let output = tool::run_blocking(command, input.as_bytes(), tool::QUICK);
        let output = output
            .map_err(|error| program_error(program, &error.to_string()).with_source(error))?;

        if output.status.success() {
            return Ok(output.stdout_text());
        }
        let lines = output.stderr.lines().map(str::trim).filter(|line| !line.is_empty());
        Err(program_error(program, &lines.take(2).collect::<Vec<_>>().join("; ")))
    }

    /// Runs commands of `ip` or `bridge` in one process. `options` come before them.
    pub(crate) fn batch(&self, program: &str, options: &[&str], commands: &[String]) -> Result<()> {
        if commands.is_empty() {
            return Ok(());
        }

        let arguments = [options, &["-batch", "-"][..]].concat();
        self.run(program, &arguments, &(commands.join("\n") + "\n")).map(drop)
    }

    /// The items that `ip -json` or `bridge -json` lists.
    pub(crate) fn list(&self, program: &str, arguments: &[&str]) -> Result<Vec<serde_json::Value>> {
        let output = self.run(program, &[&["-json"][..], arguments].concat(), "")?;
        serde_json::from_str(&output)
            .map_err(|error| Error::unavailable(format!("cannot read {program}'s list: {error}")))
    }

    /// Writes a setting below `/proc/sys/net`, unless it has the value already.
    pub(crate) fn sysctl(&self, settings: &[(&str, &str)]) -> Result<()> {
        let write_all = || {
            settings.iter().try_for_each(|(name, value)| {
                let path = Path::new("/proc/sys/net").join(name);
                if std::fs::read_to_string(&path).is_ok_and(|current| current.trim() == *value) {
                    return Ok(());
                }
                std::fs::write(&path, value)
                    .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
            })
        };
        self.enter(write_all).map_err(|error| Error::unavailable(format!("cannot set {error}")))
    }
}

fn thread_panicked() -> io::Error {
    io::Error::other("the namespace thread panicked")
}

/// Moves the calling thread into a network namespace.
fn join(fd: RawFd) -> io::Result<()> {
    // SAFETY: the arguments are plain integers; a wrong descriptor makes the call fail.
    let result = unsafe { libc::setns(fd, libc::CLONE_NEWNET) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The error for a program that failed. `ip` reports the kernel's errno only as text.
fn program_error(program: &str, cause: &str) -> Error {
    let error = Error::unavailable(format!("{program} failed: {cause}"));
    if cause.contains("in use") { error.with_reason(Reason::InUse) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_in_use_is_recognized() {
        let reason = |cause: &str| program_error("ip", cause).reason;
        assert_eq!(reason("RTNETLINK answers: Address already in use"), Some(Reason::InUse));
        assert_eq!(reason("RTNETLINK answers: Operation not permitted"), None);
    }
}
