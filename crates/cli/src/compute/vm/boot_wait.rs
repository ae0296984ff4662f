//! Waits for a guest that is still booting, before `exec`, `file` and `ssh` use it.

use std::time::Duration;

use clap::Args;
use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::{CloudInit, Run, VmState};
use novacron_model::{Object, Seconds, Vm};
use tokio::time::{Instant, sleep};

use super::NOUN;
use crate::args::typed;
use crate::client::now;
use crate::client::text::one_line;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::task::progress::Progress;

/// How long after its start a guest counts as booting.
const BOOT_TIME: Duration = Duration::from_mins(3);
/// The same for a guest that may have to install its agent first.
const BOOT_AND_INSTALLATION_TIME: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Default, Args)]
pub struct BootWaitArgs {
    /// How long to wait for a guest that is booting; 0 does not wait [default: until 3m after its
    /// start, or 10m if it installs its guest agent]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    pub boot_timeout: Option<Seconds>,
}

impl BootWaitArgs {
    /// Waits until the guest agent responds or the time is up. The caller's request then reports
    /// whatever else is wrong. Without `--boot-timeout`, `limit` bounds the wait.
    pub async fn agent(&self, session: &Session, name: &str, limit: Option<Seconds>) -> Result<()> {
        // The caller may lack the permission to read the VM, and other drivers need no agent.
        let Ok(vm) = session.get(&NOUN, name).await else { return Ok(()) };
        if vm.spec.driver != Driver::Qemu {
            return Ok(());
        }
        let vm = Box::pin(self.until(session, vm, limit, async |vm| has_agent(vm))).await?;
        let Some(error) = installation_error(&vm) else { return Ok(()) };
        let message = format!("VM \"{name}\" cannot install its guest agent: {error}");
        Err(Failure::unreachable(message).hint(
            "the guest keeps trying; check that it reaches its package mirror, and see `novacron \
             network list`",
        ))
    }

    /// Waits while the guest is booting and `is_ready` is false, and returns the VM as last seen.
    pub async fn until(
        &self,
        session: &Session,
        mut vm: Object<Vm>,
        limit: Option<Seconds>,
        mut is_ready: impl AsyncFnMut(&Object<Vm>) -> bool,
    ) -> Result<Object<Vm>> {
        let started = Instant::now();
        let mut progress = None;
        while !is_ready(&vm).await && self.keeps_waiting(&vm, started.elapsed(), limit) {
            let title = NOUN.display_name(vm.name());
            progress.get_or_insert_with(|| Progress::new(title)).at(&step(&vm), 0, 0);
            sleep(POLL_INTERVAL).await;
            vm = session.get(&NOUN, vm.name()).await?;
        }
        Ok(vm)
    }

    fn keeps_waiting(&self, vm: &Object<Vm>, waited: Duration, limit: Option<Seconds>) -> bool {
        let is_before = |limit: Seconds| waited < Duration::from_secs(limit.0);
        let is_coming_up = vm.spec.run == Run::Running
            && matches!(
                vm.status.state,
                VmState::Pending | VmState::Creating | VmState::Starting | VmState::Running
            );
        if let Some(timeout) = self.boot_timeout {
            return is_coming_up && is_before(timeout);
        }

        let installs = vm.spec.cloud_init.as_ref().is_some_and(CloudInit::installs_guest_agent);
        let boot_time = if installs { BOOT_AND_INSTALLATION_TIME } else { BOOT_TIME };
        let started = vm.status.runtime.as_ref().and_then(|runtime| runtime.started);
        let uptime = Duration::from_millis(started.map_or(0, |started| now().since(started)));

        // `waited` also ends the wait if this machine's clock is behind the node's.
        is_coming_up && uptime.max(waited) < boot_time && limit.is_none_or(is_before)
    }
}

pub fn has_agent(vm: &Object<Vm>) -> bool {
    vm.status.runtime.as_ref().is_some_and(|runtime| runtime.agent.is_some())
}

fn installation_error(vm: &Object<Vm>) -> Option<String> {
    let installation = vm.status.runtime.as_ref()?.agent_installation.as_ref()?;
    installation.error.as_deref().map(one_line)
}

/// The state of an unfinished installation of the guest agent.
pub fn installation_text(vm: &Object<Vm>) -> Option<String> {
    vm.status.runtime.as_ref()?.agent_installation.as_ref()?;
    Some(match installation_error(vm) {
        Some(error) => format!("installation failed and is retried: {error}"),
        None => "installing".to_owned(),
    })
}

fn step(vm: &Object<Vm>) -> String {
    if let Some(installation) = installation_text(vm) {
        return format!("waiting for the guest agent: {installation}");
    }
    match (vm.status.state, &vm.status.reason) {
        (VmState::Running, _) | (_, None) => "waiting for the guest to boot".to_owned(),
        (_, Some(reason)) => format!("waiting for its start: {}", one_line(reason)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::decode::fixture;

    fn vm(state: &str, uptime_minutes: i64, cloud_init: &Value) -> Object<Vm> {
        let started = novacron_model::Time(now().0 - uptime_minutes * 60_000);
        fixture(json!({
            "spec": {"run": "running", "cloud_init": cloud_init},
            "status": {"state": state, "runtime": {"state": state, "since": started,
                "started": started, "observed_generation": 1}},
        }))
    }

    #[test]
    fn only_a_guest_that_has_just_started_is_waited_for() {
        let installs = json!({"guest_agent": "install"});
        let waits = |vm| BootWaitArgs::default().keeps_waiting(&vm, Duration::ZERO, None);
        assert!(waits(vm("running", 1, &Value::Null)) && waits(vm("running", 5, &installs)));
        assert!(!waits(vm("running", 5, &Value::Null)) && !waits(vm("running", 11, &installs)));
        assert!(!waits(vm("failed", 0, &installs)) && !waits(vm("paused", 0, &installs)));

        let old = vm("running", 60, &Value::Null);
        let asked = BootWaitArgs { boot_timeout: Some(Seconds(5)) };
        assert!(asked.keeps_waiting(&old, Duration::from_secs(4), None));
        assert!(!asked.keeps_waiting(&old, Duration::from_secs(5), None));
        let new = vm("running", 0, &Value::Null);
        assert!(!BootWaitArgs::default().keeps_waiting(
            &new,
            Duration::from_secs(2),
            Some(Seconds(2))
        ));
    }
}
