//! Terabyte disks and guests, with stand-ins that need neither the space nor the memory.

mod backups;
mod disks;
mod guests;
mod hosts;

use crate::support::daemon::{Daemon, run_on_host};

/// Runs a command line whose arguments have no spaces.
pub fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&line.split(' ').collect::<Vec<_>>())
}

/// The file of a qcow2 volume in the default pool.
pub fn volume_file(daemon: &Daemon, volume: &str) -> String {
    let volume = daemon.json(&["volume", "show", volume]);
    let uid = volume["meta"]["uid"].as_str().unwrap();
    format!("{}/pools/default/volumes/{uid}.qcow2", daemon.data().display())
}

/// Fails if the command does, as `read -P` does for other content.
pub fn qemu_io(daemon: &Daemon, volume: &str, command: &str) {
    run_on_host("qemu-io", &["-f", "qcow2", "-c", command, &volume_file(daemon, volume)]);
}

/// A daemon with the image `micro` and the repository `vault`.
fn daemon_with_repository() -> (Daemon, tempfile::TempDir) {
    add_repository(Daemon::start())
}

pub fn add_repository(daemon: Daemon) -> (Daemon, tempfile::TempDir) {
    let vault = tempfile::tempdir().unwrap();
    daemon.import_micro();
    crate::backup::fixture::create_repository(&daemon, vault.path());
    (daemon, vault)
}
