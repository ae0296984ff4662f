//! Runs a command while a fault is injected.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use super::{COLD_POOL, Fault, SETTLE_TIMEOUT, Site, view};

/// How long an operation may act on storage that is full or not mounted.
const BROKEN_STORAGE_TIME: Duration = Duration::from_secs(1);

impl Site {
    /// Like [`Self::run`]. The fault is repaired before this returns.
    pub fn run_with(&mut self, fault: Fault, line: &str) -> Result<bool, String> {
        let steps_clock = fault == Fault::ClockAhead && self.clock.is_empty();
        if steps_clock {
            self.step_clock("+365d");
        }
        self.break_storage(fault);

        let mut child = self.spawn(line);
        if fault == Fault::SaveState {
            self.save_state_in_mid_operation(&mut child);
        }
        let succeeded = self.finish(child, fault, line)?;

        self.repair(fault);
        self.settle(line)?;
        if steps_clock {
            self.step_clock("");
        }
        Ok(succeeded)
    }

    /// Runs two commands at once, and returns whether `line` succeeded. `timing` chooses which one
    /// begins, and by how much.
    pub fn run_together(&mut self, line: &str, other: &str, timing: u8) -> Result<bool, String> {
        let lines = if timing.is_multiple_of(2) { [line, other] } else { [other, line] };
        let delay = Duration::from_millis(u64::from(timing / 4));
        self.script.push(format!("# the next two commands begin {delay:?} apart"));

        let first = self.spawn(lines[0]);
        std::thread::sleep(delay);
        let second = self.spawn(lines[1]);

        let first = self.finish(first, Fault::None, lines[0]);
        let second = self.finish(second, Fault::None, lines[1])?;
        let first = first?;

        self.settle(line)?;
        Ok(if lines[0] == line { first } else { second })
    }

    fn spawn(&self, line: &str) -> Child {
        let mut command = self.daemon.command();
        command.args(line.split(' ')).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Waits for a command as long as the fault allows, and adds it to the script.
    fn finish(&mut self, mut child: Child, fault: Fault, line: &str) -> Result<bool, String> {
        let limit = match fault {
            Fault::None | Fault::ClockAhead | Fault::SaveState | Fault::Overlap(_) => {
                SETTLE_TIMEOUT
            }
            Fault::Kill(after) => Duration::from_millis(after),
            _ => BROKEN_STORAGE_TIME,
        };
        let started_at = Instant::now();
        let succeeded = wait(&mut child, limit);

        let mut notes = Vec::new();
        if fault != Fault::None {
            notes.push(format!("{fault:?}"));
        }
        if !succeeded {
            let errors = std::io::read_to_string(child.stderr.unwrap()).unwrap();
            let error = errors.lines().find(|line| line.starts_with("error"));
            notes.push(error.unwrap_or("interrupted").to_owned());
        }
        let comment = if notes.is_empty() { "" } else { "  # " };
        self.script.push(format!("novacron {line}{comment}{}", notes.join("; ")));

        if !succeeded && started_at.elapsed() >= SETTLE_TIMEOUT {
            // A task that does not end tells more than its command.
            self.settle(line)?;
            return Err(format!("`{line}` hangs"));
        }
        Ok(succeeded)
    }

    /// The directory that a fault makes look empty, and the place of its content meanwhile.
    fn hidden_directory(&self, fault: Fault) -> Option<(PathBuf, PathBuf)> {
        let backups = format!("vault/namespaces/{}/backups", self.key.namespace_id());
        let (mount_point, disk) = match fault {
            Fault::UnmountPool | Fault::StartWithoutPool => (COLD_POOL, "small/disk"),
            Fault::UnmountRepository => ("vault", "disk"),
            Fault::HideBackups => (backups.as_str(), "disk"),
            _ => return None,
        };
        Some((self.path(mount_point), self.path(disk)))
    }

    fn break_storage(&mut self, fault: Fault) {
        if let Fault::FullPool(kib) = fault {
            self.small_disk.fill(kib << 10);
        }
        if let Some((mount_point, disk)) = self.hidden_directory(fault) {
            fs::rename(&mount_point, disk).unwrap();
            fs::create_dir(mount_point).unwrap();
        }
        if fault == Fault::StartWithoutPool {
            self.kill_daemon();
            self.start_daemon();
        }
    }

    fn repair(&mut self, fault: Fault) {
        let restarts = match fault {
            Fault::Kill(after) if self.has_second_node() => {
                return self.crash_a_daemon(after.is_multiple_of(2));
            }
            Fault::Kill(_) | Fault::UnmountPool | Fault::StartWithoutPool | Fault::FullPool(_) => {
                true
            }
            Fault::UnmountRepository | Fault::HideBackups => !self.running_tasks().is_empty(),
            Fault::None | Fault::SaveState | Fault::ClockAhead | Fault::Overlap(_) => false,
        };
        if restarts {
            self.kill_daemon();
        }

        if let Fault::FullPool(_) = fault {
            self.small_disk.free_space();
        }
        if let Some((mount_point, disk)) = self.hidden_directory(fault) {
            // The disk hides whatever was written to its mount point.
            fs::remove_dir_all(&mount_point).unwrap();
            fs::rename(disk, mount_point).unwrap();
        }

        if restarts {
            self.start_daemon();
        }
    }

    /// Its guests keep running.
    fn crash_a_daemon(&mut self, is_first: bool) {
        let daemon = self.second_node.as_mut().filter(|_| !is_first).unwrap_or(&mut self.daemon);
        daemon.kill();
        daemon.up();

        self.daemon.until(&["node", "list"], "ready", |nodes| {
            nodes.as_array().unwrap().iter().all(|node| view::state(node) == "ready")
        });
    }

    fn save_state_in_mid_operation(&mut self, child: &mut Child) {
        while self.running_tasks().is_empty() && child.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(2));
        }
        self.save_state();
    }
}

/// Whether the command succeeds in time. It is killed otherwise.
fn wait(child: &mut Child, limit: Duration) -> bool {
    let deadline = Instant::now() + limit;
    while child.try_wait().unwrap().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(3));
    }
    child.kill().unwrap();
    child.wait().unwrap().success()
}
