//! Runs a command while a fault is injected.

use std::fs;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use super::{Fault, SETTLE_TIMEOUT, Site};

/// How long an operation may act on storage that is not mounted.
const UNMOUNTED_TIME: Duration = Duration::from_secs(1);

impl Site {
    pub fn run_with(&mut self, fault: Fault, line: &str) -> Result<bool, String> {
        let hidden = match fault {
            Fault::UnmountPool | Fault::StartWithoutPool => Some(self.path("cold")),
            Fault::UnmountRepository => Some(self.path("vault")),
            Fault::HideBackups => {
                Some(self.path("vault/namespaces").join(self.key.namespace_id()).join("backups"))
            }
            Fault::None | Fault::Kill(_) | Fault::SaveState | Fault::ClockAhead => None,
        };
        let steps_clock = fault == Fault::ClockAhead && self.clock.is_empty();
        if steps_clock {
            self.step_clock("+365d");
        }
        let disk = self.path("disk");
        if let Some(mount_point) = &hidden {
            fs::rename(mount_point, &disk).unwrap();
            fs::create_dir(mount_point).unwrap();
        }
        if fault == Fault::StartWithoutPool {
            self.kill_daemon();
            self.start_daemon();
        }
        let mut command = self.daemon.command();
        command.args(line.split(' ')).stdin(Stdio::null()).stdout(Stdio::null());
        let errors = fs::File::create(self.path("errors")).unwrap();
        let mut child = command.stderr(errors).spawn().unwrap();
        let succeeded = match fault {
            Fault::None | Fault::ClockAhead => wait(&mut child, SETTLE_TIMEOUT),
            Fault::Kill(after) => wait(&mut child, Duration::from_millis(after)),
            Fault::SaveState => {
                self.save_state_in_mid_operation(&mut child);
                wait(&mut child, SETTLE_TIMEOUT)
            }
            _ => wait(&mut child, UNMOUNTED_TIME),
        };
        self.record(fault, line, succeeded);
        let restarts = match fault {
            Fault::Kill(_) | Fault::UnmountPool | Fault::StartWithoutPool => true,
            Fault::UnmountRepository | Fault::HideBackups => !self.running_tasks().is_empty(),
            Fault::None | Fault::SaveState | Fault::ClockAhead => false,
        };
        if restarts {
            self.kill_daemon();
        }
        if let Some(mount_point) = &hidden {
            // The disk hides whatever was written to its mount point.
            fs::remove_dir_all(mount_point).unwrap();
            fs::rename(&disk, mount_point).unwrap();
        }
        if restarts {
            self.start_daemon();
        }
        self.settle()?;
        if steps_clock {
            self.step_clock("");
        }
        Ok(succeeded)
    }

    fn record(&mut self, fault: Fault, line: &str, succeeded: bool) {
        let mut notes = Vec::new();
        if fault != Fault::None {
            notes.push(format!("{fault:?}"));
        }
        if !succeeded {
            let errors = fs::read_to_string(self.path("errors")).unwrap();
            let error = errors.lines().find(|line| line.starts_with("error"));
            notes.push(error.unwrap_or("interrupted").to_owned());
        }
        let comment = if notes.is_empty() { "" } else { "  # " };
        self.script.push(format!("novacron {line}{comment}{}", notes.join("; ")));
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
