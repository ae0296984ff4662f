//! Lets a test run itself again in a child process: on a small disk, or to be killed.

use std::path::Path;
use std::process::{Command, Stdio};

/// The variable that holds the child's working directory.
const TEST_DIR: &str = "NOVACRON_TEST_PLACE";

/// The working directory of the child process; `None` in the parent.
pub fn child_dir() -> Option<std::path::PathBuf> {
    std::env::var_os(TEST_DIR).map(Into::into)
}

/// A command that runs the test `name` in `test_dir`.
pub fn command(name: &str, test_dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", name, "--nocapture", "--test-threads=1"]);
    command.env(TEST_DIR, test_dir).stdin(Stdio::null());
    command
}

/// Runs the test `name` on a private tmpfs of `mib` MiB. Without root, uses a user namespace.
pub fn rerun_on_small_disk(name: &str, mib: u32) {
    mounted(name, &format!("-t tmpfs -o size={mib}m tmpfs"));
}

/// Runs the test `name` on the file system in this file. Needs root.
pub fn rerun_on_file_system(name: &str, disk: &Path) {
    mounted(name, &format!("-o loop '{}'", disk.display()));
}

fn mounted(name: &str, what: &str) {
    let dir = tempfile::tempdir().unwrap();
    let inner = command(name, dir.path());
    let mut outer = Command::new("unshare");
    outer.args(["--mount", "--propagation", "private"]);
    if !rustix::process::geteuid().is_root() {
        outer.args(["--user", "--map-root-user"]);
    }
    let script = format!("mount {what} \"$0\" && exec \"$@\"");
    outer.args(["sh", "-c", &script]).arg(dir.path());
    outer.arg(inner.get_program()).args(inner.get_args()).env(TEST_DIR, dir.path());
    let output = outer.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
}
