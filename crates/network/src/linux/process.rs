//! The process that keeps a network's namespace alive. A bind mount would vanish with the daemon's
//! mount namespace, so `cat` waits on a FIFO in the network's directory instead. Its command line
//! identifies it.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use novacron_base::process::{Signal, signal_if};
use novacron_model::{Error, Result};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::io_failed;
use crate::namespace::Namespace;

const FIFO: &str = "namespace-holder";

pub(super) struct Holder {
    pub namespace: Namespace,
    pub pid: u32,
    fifo: PathBuf,
    /// Set if this daemon started the process and must reap it.
    child: Option<Child>,
}

impl Holder {
    /// Finds the holder that an earlier daemon started.
    pub fn adopt(dir: &Path) -> Option<Self> {
        let link = fs::read_link(dir.join("ns")).ok()?;
        let pid = link.to_str()?.split('/').nth(2)?.parse().ok()?;
        let namespace = Namespace::open(&link).ok()?;
        Some(Self { namespace, pid, fifo: dir.join(FIFO), child: None }).filter(Self::is_alive)
    }

    /// Starts a holder unless one runs. It joins the network's namespace if that is still open in
    /// `lost` or in the process `resident`, so that running guests stay connected.
    pub fn adopt_or_start(dir: &Path, lost: Option<Self>, resident: Option<u32>) -> Result<Self> {
        if let Some(holder) = Self::adopt(dir) {
            return Ok(holder);
        }

        let surviving = match lost {
            Some(Self { namespace, child, .. }) => {
                reap(child);
                Some(namespace)
            }
            None => resident.and_then(|pid| Namespace::open(&namespace_of(pid)).ok()),
        };

        fs::create_dir_all(dir).map_err(|error| io_failed(dir, &error))?;
        Self::start(dir, surviving.as_ref()).map_err(|error| {
            Error::unavailable(format!("cannot create a network namespace: {error}"))
        })
    }

    /// Starts a holder in the `surviving` namespace or in a new one, and points the link `ns` in
    /// `dir` at that namespace.
    fn start(dir: &Path, surviving: Option<&Namespace>) -> io::Result<Self> {
        let fifo = dir.join(FIFO);
        if !fifo.exists() {
            mknodat(CWD, &fifo, FileType::Fifo, Mode::RUSR, 0)?;
        }

        let mut command = surviving.unwrap_or(&Namespace::HOST).command("cat");
        command.arg(&fifo).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let is_new = surviving.is_none();
        // SAFETY: `detach` only makes system calls, as required between fork and exec.
        unsafe { command.pre_exec(move || detach(is_new)) };
        let child = command.spawn()?;
        let pid = child.id();

        let target = namespace_of(pid);
        let staged = dir.join("ns.new");
        // The staged link is left over only after a crash.
        let _ = fs::remove_file(&staged);
        let published =
            symlink(&target, &staged).and_then(|()| fs::rename(&staged, dir.join("ns")));
        match published.and_then(|()| Namespace::open(&target)) {
            Ok(namespace) => Ok(Self { namespace, pid, fifo, child: Some(child) }),
            Err(error) => {
                reap(Some(child));
                Err(error)
            }
        }
    }

    pub fn is_alive(&self) -> bool {
        match self.child {
            // The pid is not reused before the child is reaped, and a dead child has no namespace.
            Some(_) => fs::read_link(namespace_of(self.pid)).is_ok(),
            None => has_argument(self.pid, &self.fifo),
        }
    }

    pub fn stop(self) {
        if self.child.is_none() {
            signal(self.pid, &self.fifo, Signal::KILL);
        }
        reap(self.child);
    }
}

fn namespace_of(pid: u32) -> PathBuf {
    format!("/proc/{pid}/ns/net").into()
}

/// Runs in the child: leaves the daemon's session, and creates the namespace if it is new.
fn detach(is_new: bool) -> io::Result<()> {
    rustix::process::setsid()?;
    // SAFETY: the call takes only flags, and this flag does not affect descriptors.
    if is_new && unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

fn reap(child: Option<Child>) {
    if let Some(mut child) = child {
        // Both fail only if the process is gone already.
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// Whether a process is alive and has an argument that ends with this path.
pub(super) fn has_argument(pid: u32, path: &Path) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    line.split(|byte| *byte == 0).any(|word| word.ends_with(path.as_os_str().as_encoded_bytes()))
}

/// Signals a process that still has an argument that ends with this path.
pub(super) fn signal(pid: u32, path: &Path, signal: Signal) {
    if let Err(error) = signal_if(pid, signal, || has_argument(pid, path)) {
        tracing::warn!(pid, %error, "cannot signal a process of a network");
    }
}
