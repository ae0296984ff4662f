//! Controls the writers in the guest, which `xtask/src/guest/fio/` defines, and has them check copies.

use std::cell::Cell;
use std::time::Instant;

use serde::Deserialize;

use super::configuration::{Bus, Qemu};
use super::fixture::{Fixture, wait_for_device};
use crate::support::daemon::eventually;

/// The number of steps that the dedicated writer has made in each of its regions.
type Steps = [u64; 3];

#[derive(Debug, Deserialize)]
struct Progress {
    steps: Steps,
    /// Of the first region, whose writes race.
    steps_per_pass: u64,
    offers_trim: bool,
    has_trimmed: bool,
}

/// The writer's steps before and after an operation. A copy that it has made must lie in between.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    pub before: Steps,
    pub after: Steps,
}

impl Window {
    fn contains(&self, steps: Steps) -> bool {
        // A copy also counts a step that has only begun.
        (0..steps.len()).all(|at| (self.before[at]..=self.after[at] + 1).contains(&steps[at]))
    }
}

pub struct Load<'a> {
    fixture: &'a Fixture,
    started: Instant,
}

impl<'a> Load<'a> {
    /// Starts the dedicated writer, and waits until it has filled its regions.
    pub fn start(fixture: &'a Fixture) -> Self {
        let load = Self { fixture, started: Instant::now() };
        let cluster_bytes = fixture.configuration.layout.cluster_bytes();
        load.exec("default", &format!("load writer {} {cluster_bytes}", fixture.device()));

        eventually("the writer's first pass", || load.exec("default", "load status") != "null");
        load
    }

    pub fn start_fio(&self) {
        self.exec("default", &format!("load fio {}", self.fixture.device()));
    }

    /// Runs a command line, and waits until the guest has verified and changed its disk since. Fails
    /// if the command or the guest does, or hangs.
    pub fn during(&self, line: &str) -> Window {
        self.during_call(line, || drop(self.fixture.run(&format!("{line} --timeout 1m"))))
    }

    pub fn during_call(&self, what: &str, operation: impl FnOnce()) -> Window {
        let before = self.progress().steps;
        eprintln!("{:.1?}, steps {before:?}: {what}", self.started.elapsed());
        operation();

        let ended = self.progress();
        let after = Cell::new(ended.steps);
        eventually("another pass of the writer", || {
            after.set(self.progress().steps);
            let [race, slow, trim] = after.get();
            race > ended.steps[0] + ended.steps_per_pass
                && slow > ended.steps[1]
                && trim > ended.steps[2]
        });
        Window { before, after: after.into_inner() }
    }

    /// Ends the writers, and checks the disk once more.
    pub fn stop(&self) {
        let last: Progress = serde_json::from_str(&self.exec("default", "load stop")).unwrap();
        let steps = self.check("default", self.fixture.device());
        assert!(steps.iter().zip(last.steps).all(|(found, done)| *found >= done), "{steps:?}");

        // Only a SATA disk loses its TRIM, on the builds in which that can hang the guest.
        let configuration = self.fixture.configuration;
        let may_lack_trim = configuration.bus == Bus::Sata && configuration.qemu != Qemu::Trixie;
        assert!(last.offers_trim || may_lack_trim, "the disk offers no trim");
        assert_eq!(last.has_trimmed, last.offers_trim, "no trim has had an effect");
    }

    pub fn fio_rounds(&self) -> u32 {
        self.exec("default", "cat /run/load/rounds").parse().unwrap()
    }

    /// Hot-plugs a volume, and returns the guest's name for it.
    pub fn attach(&self, volume: &str) -> String {
        let before = self.exec("default", "ls /sys/block");
        self.fixture.run(&format!("volume attach {volume} web --bus virtio"));

        let new_disk = || {
            let disks = self.exec("default", "ls /sys/block");
            let name = disks.lines().find(|name| before.lines().all(|known| known != *name))?;
            Some(format!("/dev/{name}"))
        };
        eventually("the new disk", || new_disk().is_some());
        new_disk().unwrap()
    }

    /// Checks that a disk of the project's VM `web` is as the volume `data` was at one instant in the
    /// window.
    pub fn assert_is_copy(&self, project: &str, device: &str, window: Window) {
        let steps = self.check(project, device);
        assert!(window.contains(steps), "the copy is at {steps:?}, outside {window:?}");
    }

    fn check(&self, project: &str, device: &str) -> Steps {
        let cluster_bytes = self.fixture.configuration.layout.cluster_bytes();
        let line = format!("{}; writer check {device} {cluster_bytes}", wait_for_device(device));
        serde_json::from_str(&self.exec(project, &line)).unwrap()
    }

    fn progress(&self) -> Progress {
        serde_json::from_str(&self.exec("default", "load status")).unwrap()
    }

    /// Unlike `Daemon::sh`, this fails if a guest that has booted does not answer.
    fn exec(&self, project: &str, line: &str) -> String {
        let exec = ["exec", "web", "-n", "--timeout", "1m", "--", "sh", "-c", line];
        self.fixture.node.run(&[&["--project", project][..], &exec].concat()).trim().to_owned()
    }
}

impl Drop for Load<'_> {
    /// Shows whether a writer that has stopped waits for its disk, or for something else.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }

        let script = "dmesg | tail -40; load status; grep . /sys/block/*/inflight; \
                      grep -a . /proc/[0-9]*/task/*/wchan";
        for args in [&["logs", "web"][..], &["exec", "web", "-n", "--", "sh", "-c", script]] {
            if let Ok(output) = self.fixture.node.command().args(args).output() {
                eprintln!("--- {}\n{}", args[0], String::from_utf8_lossy(&output.stdout));
            }
        }
    }
}
