//! Under emulation on a busy machine, about one Linux boot in 200 hangs before init, because the
//! guest's first CPU stops receiving timer interrupts. The fixtures reset such a guest once.

use std::time::{Duration, Instant};

use super::daemon::Daemon;

/// Part of each of Linux's reports of an RCU stall.
const STALL: &str = "detected stall";
/// What the test guests print once they have booted.
const BANNERS: [&str; 2] = ["guest is up", "login:"];
/// Linux reports no stall that is shorter.
const STALL_TIMEOUT: Duration = Duration::from_secs(21);

/// The deadline of a wait for a guest.
pub struct BootWait<'a> {
    vm: &'a str,
    /// The boot that is awaited, from 1. A stall after it is a fault of the product.
    boot: usize,
    timeout: Duration,
    started: Instant,
    was_reset: bool,
}

impl<'a> BootWait<'a> {
    pub fn new(vm: &'a str, boot: usize, timeout: Duration) -> Self {
        Self { vm, boot, timeout, started: Instant::now(), was_reset: false }
    }

    /// Resets the guest and restarts the timeout if the boot has stalled. Prints the serial log
    /// when the timeout expires.
    pub fn has_time_left(&mut self, node: &Daemon) -> bool {
        if self.started.elapsed() < STALL_TIMEOUT {
            return true;
        }
        let log = String::from_utf8_lossy(&node.cli(&["logs", self.vm]).stdout).into_owned();
        if !self.was_reset && has_stalled(&log, self.boot) {
            eprintln!("the boot of {} has stalled; resetting it", self.vm);
            node.run(&["vm", "reset", self.vm, "--yes"]);
            self.was_reset = true;
            self.started = Instant::now();
        }
        let has_time_left = self.started.elapsed() < self.timeout;
        if !has_time_left {
            eprintln!("the serial log of {}:\n{log}", self.vm);
        }
        has_time_left
    }
}

fn has_stalled(log: &str, boot: usize) -> bool {
    let banners = BANNERS.iter().flat_map(|banner| log.match_indices(banner));
    let positions: Vec<usize> = banners.map(|(position, _)| position).collect();
    let last = positions.iter().max().copied().unwrap_or(0);
    positions.len() < boot && log[last..].contains(STALL)
}

#[test]
fn only_a_stall_of_the_awaited_boot_counts() {
    let stall = format!("rcu: INFO: rcu_preempt {STALL}s on CPUs/tasks:\n");
    let booted = "micro guest is up: web\n";
    assert!(has_stalled(&stall, 1));
    assert!(has_stalled(&format!("{booted}{stall}"), 2));
    assert!(!has_stalled("", 1));
    assert!(!has_stalled(&format!("{booted}{stall}"), 1));
    assert!(!has_stalled(&format!("{stall}{booted}"), 2));
}
