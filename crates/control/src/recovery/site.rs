//! Whether a VM could start at another site, from the recorded state of its replication.

use novacron_model::recovery::{RecoveryRisk as Risk, RecoveryVerdict as Verdict};
use novacron_model::site::replication::{ReplicatedVmHealth, ReplicationState as State};
use novacron_model::text::count;
use novacron_model::{Object, Replication, Result, Vm};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

/// The replications of one project.
pub(super) struct SiteEvidence(Vec<Object<Replication>>);

impl SiteEvidence {
    pub fn read(state: &Snapshot, project: Uuid) -> Result<Self> {
        object::try_list(state, Some(project)).map(Self)
    }

    pub fn verdict(&self, vm: &Object<Vm>) -> Verdict {
        for replication in &self.0 {
            let Some(health) = &replication.status.health else { continue };
            if let Some(entry) = health.vms.iter().find(|entry| entry.name == vm.name()) {
                return replicated(replication, &health.vms, entry);
            }
        }
        not_set_up()
    }
}

fn not_set_up() -> Verdict {
    Verdict::not_set_up("no replication", "create one (CLI: `novacron replication create --help`)")
}

fn replicated(
    replication: &Object<Replication>,
    all: &[ReplicatedVmHealth],
    vm: &ReplicatedVmHealth,
) -> Verdict {
    // A state that is worse than that of every VM has its cause in the replication itself.
    let status = &replication.status;
    let (state, cause) = if all.iter().all(|other| other.state < status.state) {
        (status.state, &status.reason)
    } else {
        (vm.state, &vm.reason)
    };

    let (risk, summary) = match state {
        State::Current => return current(replication, vm),
        State::Deleting => return not_set_up(),
        State::Pending | State::Syncing => (Risk::ReplicationPending, "no complete copy yet"),
        State::FailingOver => (Risk::ReplicationPending, "failing over"),
        State::Behind => (Risk::ReplicationFailing, "misses its RPO"),
        State::Failed => (Risk::ReplicationFailing, "replication failed"),
        State::Diverged => (Risk::ReplicationFailing, "sites have diverged"),
    };

    let name = replication.name();
    let remedy = format!("see its state (CLI: `novacron replication show {name}`)");
    let cause = cause.as_deref().unwrap_or(summary);
    Verdict::at_risk(risk, summary, remedy).because(format!("replication \"{name}\": {cause}"))
}

/// The verdict of a VM whose standby has recent data.
fn current(replication: &Object<Replication>, vm: &ReplicatedVmHealth) -> Verdict {
    if let Some(obstacle) = vm.start_error() {
        let remedy = "give the standby site what the VM needs, or change the standby VM";
        let verdict = Verdict::at_risk(Risk::NoNode, "the standby would not start", remedy);
        return verdict.because(format!("its standby would not start: {obstacle}"));
    }

    let lag = format!("at most {} s behind", replication.spec.rpo.0);
    match &vm.standby {
        None => {
            let remedy = "if this lasts, upgrade both sites, and activate cluster version 7";
            Verdict::at_risk(Risk::ReplicationPending, "start not checked", remedy)
                .because("the standby has not checked that it could start the VM")
        }
        Some(check) if check.differences.is_empty() => Verdict::ready(lag),
        Some(check) => {
            let summary = format!("{lag}, {}", count(check.differences.len(), "difference"));
            Verdict::ready(summary)
                .because(format!("at the standby, {}", check.differences.join("; ")))
        }
    }
}
