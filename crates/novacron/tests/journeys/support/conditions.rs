//! Read-only waits for what a command needs. A journey waits, and then runs the command once:
//! repeating it until it succeeds would let an intermittent fault pass.

use std::time::Duration;

use serde_json::Value;

use super::cluster::read;
use super::daemon::{Daemon, TIMEOUT, eventually};
use super::stalled_boot::BootWait;

impl Daemon {
    /// Waits until a quorum confirms a leader, and this node has applied all that it has committed.
    pub fn wait_for_leader(&self) {
        eventually("a leader", || read(self, "/v1/projects?consistent=true").0 == 200);
    }

    /// Waits until the node exists and has this state.
    pub fn wait_for_node_state(&self, node: &str, state: &str) {
        self.until(&["node", "list"], &format!("node {node} to be {state}"), |list| {
            find(list, node).is_some_and(|node| node["status"]["state"] == state)
        });
    }

    /// Waits until the leader has stored a built-in alert rule.
    pub fn wait_for_alert_rule(&self, rule: &str) {
        self.until(&["alert-rule", "list"], rule, |list| find(list, rule).is_some());
    }

    /// Waits until the guest agent runs programs.
    pub fn wait_for_agent(&self, timeout: Duration, vm: &str) {
        let mut wait = BootWait::new(vm, 1, timeout);
        loop {
            let output = self.cli(&["exec", vm, "--", "true"]);
            if output.status.success() {
                return;
            }

            let message = String::from_utf8_lossy(&output.stderr);
            assert!(wait.has_time_left(self), "{vm} has no agent: {message}\n{}", self.log());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until a shell command that changes nothing succeeds in the guest, and returns its
    /// output. The loop runs in the guest, so a failure of `exec` itself fails the test.
    pub fn wait_in_guest(&self, vm: &str, condition: &str) -> String {
        self.wait_in_guest_within(TIMEOUT, vm, condition)
    }

    /// Like [`Self::wait_in_guest`], with another time limit for the boot and for the condition.
    pub fn wait_in_guest_within(&self, timeout: Duration, vm: &str, condition: &str) -> String {
        self.wait_for_agent(timeout, vm);

        let script = format!("until output=$({condition}); do sleep 1; done; echo \"$output\"");
        let limit = format!("{}s", timeout.as_secs());
        self.run(&["exec", vm, "--timeout", &limit, "--", "sh", "-c", &script])
    }
}

fn find<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list.as_array().unwrap().iter().find(|object| object["meta"]["name"] == name)
}
