//! Process-wide concerns of the daemon: resource limits, signals and re-execution.

use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::Result;
use novacron_base::task::spawn;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Raises the open file limit to the hard limit. Shells and systemd default to 1024, which a few
/// hundred guests and browsers exhaust.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        warn!(%error, "failed to raise the open file limit");
    }
}

/// Cancelled by SIGTERM or SIGINT.
pub fn shutdown_on_signal() -> Result<CancellationToken> {
    let shutdown = CancellationToken::new();
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut signals = signal(kind)?;
        let shutdown = shutdown.clone();
        spawn(async move {
            signals.recv().await;
            shutdown.cancel();
            // A second signal exits immediately. Committed data is already durable.
            signals.recv().await;
            std::process::exit(130);
        });
    }
    Ok(shutdown)
}

/// Re-executes this process with the same arguments, so that it starts with the identity now stored
/// in its data directory. Guests see an ordinary daemon restart; a service manager sees none.
/// Returns only if the exec fails.
pub fn reexec() -> anyhow::Error {
    // Prefer the file's path, which keeps the process name, unless an upgrade has replaced it.
    let path = std::env::current_exe().ok().filter(|binary| binary.exists());
    let binary = path.unwrap_or_else(|| "/proc/self/exe".into());
    let error = Command::new(binary).args(std::env::args_os().skip(1)).exec();
    anyhow::Error::new(error).context("the daemon cannot restart itself; start it again")
}
