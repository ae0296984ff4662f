//! Watches the guest of a boot test until it is up or the timeout expires.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_driver::Handle;
use novacron_model::backup::boot_test::{BootProbe, BootSignal, BootTestGuest};
use novacron_model::task::step;
use novacron_model::{BootTest, Result, Seconds, Time, Vm};
use novacron_store::{Key, ReadExt, Snapshot, object};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{commit, current, run_while, screenshot};
use crate::compute::vm::handle_of;
use crate::node::{Node, project_of};
use crate::report;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
const SCREENSHOT_TIMEOUT: Duration = Duration::from_secs(15);
/// How much of the latest serial output is searched for a prompt.
const SERIAL_BYTES: u64 = 64 << 10;

/// Watches the test's guest once it exists, and reports whether it has booted.
pub(super) async fn run(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let test = object::by_key::<BootTest>(state, key.as_str())?;
    let Some(test) = test.filter(|test| test.status.probe.is_none()) else { return Ok(()) };
    let Some(guest) = &test.status.guest else { return Ok(()) };

    let uid = test.meta.uid;
    info!(vm = %guest.vm, "waiting for the guest of a boot test");
    node.progress.step(uid, step::BOOT_TEST);
    let is_wanted = |state: &Snapshot| current::<BootTest>(node, state, key, uid).is_some();
    let watched = run_while(node, is_wanted, watch(node, key, guest, test.spec.timeout)).await;
    node.progress.clear(uid);
    let Some(probe) = watched else { return Ok(()) };
    info!(booted = probe.signal.is_some(), boot_ms = probe.boot_ms, "the boot test has ended");

    let state = node.store.snapshot();
    commit(node, &state, key, report::section(&state, key, "probe", &probe)?).await
}

/// Probes the guest until it is up or `limit` has passed since its start. Never returns for a guest
/// that has exited; the controller ends such a test.
async fn watch(node: &Node, key: &Key, guest: &BootTestGuest, limit: Seconds) -> BootProbe {
    loop {
        if let Some((handle, started)) = guest_process(node, key, guest) {
            // A test that is resumed after its deadline still gets one probe.
            let is_last = started.plus(limit) <= node.now();
            let signal = probe_guest(node, &handle).await;
            if signal.is_some() || is_last {
                let boot_ms = node.now().since(started);
                return BootProbe { signal, boot_ms, screenshot: capture(node, &handle).await };
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// The guest's process and its start time.
fn guest_process(node: &Node, key: &Key, guest: &BootTestGuest) -> Option<(Handle, Time)> {
    let state = node.store.snapshot();
    let project = project_of(key).ok()?;
    let vm = object::get::<Vm>(&state, Some(project), guest.vm.as_str()).skip_undecodable()?;
    if vm.meta.uid != guest.uid {
        return None;
    }

    let runtime = vm.status.runtime?;
    Some((handle_of(&runtime)?, runtime.started.unwrap_or(runtime.since)))
}

/// The sign that a guest is up, if there is one: its agent answers, or it shows a login prompt.
pub(crate) async fn probe_guest(node: &Node, handle: &Handle) -> Option<BootSignal> {
    let hypervisor = &node.config.hypervisor;
    if let Some(agent) = hypervisor.guest_agent()
        && let Ok(Ok(_)) = timeout(AGENT_TIMEOUT, agent.info(handle)).await
    {
        return Some(BootSignal::GuestAgent);
    }

    // After a failback, the log still has the prompt of the guest that ran here before.
    let output = hypervisor.serial()?.tail_since_start(handle, SERIAL_BYTES).await.ok()?;
    has_login_prompt(&String::from_utf8_lossy(&output)).then_some(BootSignal::LoginPrompt)
}

/// Finds a line that starts with `login:` or `HOST login:`. Kernel messages may follow it.
fn has_login_prompt(output: &str) -> bool {
    output.split(['\n', '\r']).any(|line| {
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("login:"), None) => true,
            (Some(host), Some(word)) => {
                word.starts_with("login:") && !["Last", "Failed"].contains(&host)
            }
            _ => false,
        }
    })
}

/// The guest's screen as a PNG in base64. A failure is only logged, because a test without a
/// screenshot still has a result.
pub(crate) async fn capture(node: &Node, handle: &Handle) -> Option<String> {
    let screen = node.config.hypervisor.screen()?;
    let png = async { screenshot::take(screen.open(handle).await.ok()?).await.ok() };
    let png = timeout(SCREENSHOT_TIMEOUT, png).await.ok().flatten();
    if png.is_none() {
        warn!(uid = %handle.uid, "cannot take the screenshot of a boot test");
    }
    png.map(|png| STANDARD.encode(png))
}

#[cfg(test)]
mod tests {
    use super::has_login_prompt;

    #[test]
    fn only_a_login_prompt_counts_as_one() {
        for prompt in [
            "Debian GNU/Linux 12 db ttyS0\r\n\r\ndb login: ",
            "\x1b[?7hdb login: [   31.2] cloud-init[512]: finished\r\n",
            "FreeBSD/amd64 (db) (ttyu0)\r\n\r\nlogin: ",
        ] {
            assert!(has_login_prompt(prompt), "{prompt}");
        }
        for other in [
            "",
            "grub rescue> ",
            "Last login: Mon Jan  5\n",
            "[  OK  ] Started systemd-logind.service - User Login Management.\n",
            "login: cannot open /etc/passwd\n",
            "Give root password for maintenance\n(or press Control-D to continue): ",
        ] {
            assert!(!has_login_prompt(other), "{other}");
        }
    }
}
