//! Checks that trouble is never silent: a VM that should run and does not is named within a minute.

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_model::compute::vm::Run;
use novacron_model::{Object, Time, Vm};
use novacron_store::{Revision, Snapshot, object};
use tokio::time::Instant;
use uuid::Uuid;

use crate::test_cluster::{GuestMonitor, alerts, problems};

const DETECTION_TIME: Duration = Duration::from_mins(1);
/// The clients write all the time, so a cluster without a commit for this long can record nothing.
const COMMIT_GAP_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Outages {
    /// Since when each VM has been down while the cluster could record that.
    down_since: BTreeMap<Uuid, Instant>,
    last_commit: Option<(Revision, Instant)>,
}

impl Outages {
    pub fn check(
        &mut self,
        state: &Snapshot,
        guests: &GuestMonitor,
        now: Time,
    ) -> Result<(), String> {
        match self.last_commit {
            Some((revision, time)) if revision == state.revision() => {
                if time.elapsed() > COMMIT_GAP_MAX {
                    self.down_since.clear();
                }
                return Ok(());
            }
            _ => self.last_commit = Some((state.revision(), Instant::now())),
        }

        for vm in object::list::<Vm>(state, None) {
            if vm.spec.run != Run::Running || guests.is_running(vm.meta.uid) {
                self.down_since.remove(&vm.meta.uid);
                continue;
            }

            let since = self.down_since.entry(vm.meta.uid).or_insert_with(Instant::now);
            if since.elapsed() > DETECTION_TIME {
                check_named(state, &vm, now)?;
                *since = Instant::now();
            }
        }
        Ok(())
    }
}

/// The cause may be the VM's own, or that of its node or of one of its volumes.
fn check_named(state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<(), String> {
    let node = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
    let own_prefix = format!("\"{}", vm.name());
    let is_cause = |text: &String| {
        text.contains(&own_prefix) || node.is_some_and(|node| text.contains(&format!("\"{node}\"")))
    };

    if problems(state, now).iter().any(is_cause) && alerts(state, now).iter().any(is_cause) {
        return Ok(());
    }
    Err(format!("no problem or no alert names VM {}: {}", vm.name(), serde_json::json!(vm.status)))
}
