//! `novacron keeper`: the fencing watchdog, which stops HA guests when their node's lease expires.
//! The server starts it, and it outlives the server. [`novacron_host::watchdog`] implements it.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use clap::Args as ClapArgs;
use novacron_host::watchdog::{
    CLAIM_WATCHER_SLOT, HostReset, NoReset, SysrqReset, watch, watch_claims,
};
use tokio::process::Command;

/// The process name differs from the server's, so that killing the server by name spares the
/// watchdogs.
const NAME: &str = "novacron-keeper";

#[derive(ClapArgs)]
pub struct Args {
    /// Directory where the server records its lease and guests
    #[arg(long)]
    dir: PathBuf,
    /// Index of this watchdog
    #[arg(long = "place", value_name = "PLACE")]
    index: u8,
    /// Reset the machine if a guest cannot be stopped
    #[arg(long)]
    reset: bool,
}

pub fn run(args: &Args) -> ExitCode {
    // Best effort. The second write needs privileges; it shields the watchdog from the OOM killer.
    let _ = std::fs::write("/proc/self/comm", NAME);
    let _ = std::fs::write("/proc/self/oom_score_adj", "-900");
    // Fails harmlessly if the process is already a session leader.
    let _ = rustix::process::setsid();

    if args.index == CLAIM_WATCHER_SLOT {
        return match watch_claims(&args.dir) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => report_failure(&error),
        };
    }

    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report_failure(&error),
    };
    let host_reset: &dyn HostReset = if args.reset { &SysrqReset } else { &NoReset };
    let start = |index| start(&args.dir, index, args.reset);
    match runtime.block_on(watch(&args.dir, args.index, host_reset, &start)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_failure(&error),
    }
}

fn report_failure(error: &io::Error) -> ExitCode {
    eprintln!("novacron keeper: {error}");
    ExitCode::FAILURE
}

/// Starts watchdog number `index` in its own process group. Must be called within a Tokio runtime,
/// which reaps the process.
pub fn start(dir: &Path, index: u8, reset: bool) -> io::Result<()> {
    // The running executable, even if an upgrade has replaced the file on disk.
    let mut command = Command::new("/proc/self/exe");
    command.arg("keeper").arg("--dir").arg(dir).args(["--place", &index.to_string()]);
    if reset {
        command.arg("--reset");
    }
    command.env_clear().current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
    command.process_group(0).spawn().map(drop)
}
