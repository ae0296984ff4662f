//! Notices that the copies of a deleted replication run, so that a source which has not heard of the
//! deletion does not run the originals beside them.
//!
//! The report presents that as an unplanned failover. Every release stops its guests for one.

use novacron_model::compute::vm::Run;
use novacron_model::site::replication::ReplicationRole;
use novacron_model::site::report::EndedReplication;
use novacron_model::{Object, Result, Time, Vm, key};
use novacron_store::version::SITE_READINESS;
use novacron_store::{Snapshot, object};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::replication::TAKEOVER_STEP;
use crate::cluster::member::version;
use crate::controller::Controller;
use crate::index::{self, Row, row};

/// The hidden section of a VM with its [`FormerStandby`].
const SECTION: &str = "former_standby";

#[derive(Serialize, Deserialize)]
struct FormerStandby {
    /// When its last guest had exited, while it was still a standby.
    exited_at: Option<Time>,
}

/// The other site chooses a replication's ID, so that alone could be the ID of another tenant's.
fn index_row(site_uid: Uuid, replication_id: Uuid) -> Row {
    row(index::FORMER_STANDBY, &format!("{site_uid}/{replication_id}"))
}

fn exited_at(vm: &Object<Vm>) -> Option<Time> {
    Some(vm.status.runtime.as_ref()?.exit.as_ref()?.time)
}

/// Records that a standby becomes an ordinary VM, because its replication is deleted.
pub(super) fn mark(controller: &mut Controller<'_>, vm: &Object<Vm>) -> Result<()> {
    let state = controller.state;
    let section = vm.status.replication.as_ref();
    let Some(section) = section.filter(|_| version::is_active(state, SITE_READINESS)) else {
        return Ok(());
    };

    let vm_key = key::object::<Vm>(Some(controller.scope()), vm.name());
    let former = FormerStandby { exited_at: exited_at(vm) };
    let rows = vec![index_row(section.site_uid, section.replication_id)];
    object::put_section(&mut controller.txn, state, &vm_key, SECTION, &former, rows)
}

/// What to report for a replication that is deleted, or is being deleted.
pub(super) fn as_reported(
    state: &Snapshot,
    site_uid: Uuid,
    ended: EndedReplication,
) -> Result<EndedReplication> {
    if ended.role != ReplicationRole::Standby {
        return Ok(ended);
    }

    let (index, value) = index_row(site_uid, ended.id);
    for vm_key in state.indexed(&index, &value, "") {
        if has_run(state, vm_key.as_str())? {
            let epoch = ended.epoch + TAKEOVER_STEP;
            return Ok(EndedReplication { role: ReplicationRole::Source, epoch, ..ended });
        }
    }
    Ok(ended)
}

/// Whether a former standby has had a guest since. Its data is then newer, even if it is stopped now.
fn has_run(state: &Snapshot, vm_key: &str) -> Result<bool> {
    let Some(vm) = object::by_key::<Vm>(state, vm_key)? else { return Ok(false) };
    let former = object::section::<FormerStandby>(state, vm_key, SECTION)?;
    let has_exited = former.is_some_and(|former| former.exited_at != exited_at(&vm));
    Ok(vm.spec.run != Run::Stopped || has_exited)
}
