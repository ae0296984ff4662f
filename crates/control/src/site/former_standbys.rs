//! Notices that the copies of a deleted replication run, so that a source which has not heard of the
//! deletion does not run the originals beside them.
//!
//! The report presents that as an unplanned failover. Every release stops its guests for one.

use novacron_model::compute::vm::Run;
use novacron_model::site::replication::ReplicationRole;
use novacron_model::{Result, Vm};
use novacron_store::version::SITE_READINESS;
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::replication::TAKEOVER_STEP;
use crate::cluster::member::version;
use crate::index::{self, row};

/// The hidden section of a VM with the ID of the replication whose standby it was.
const SECTION: &str = "former_standby";

/// Records that a standby becomes an ordinary VM, because its replication is deleted.
pub(super) fn mark(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    replication_id: Uuid,
) -> Result<()> {
    if !version::is_active(state, SITE_READINESS) {
        return Ok(());
    }

    let rows = vec![row(index::FORMER_STANDBY, &replication_id)];
    object::put_section(txn, state, vm_key, SECTION, &replication_id, rows)
}

/// The role and the epoch to report for a replication that is deleted, or is being deleted.
pub(super) fn reported_ownership(
    state: &Snapshot,
    replication_id: Uuid,
    role: ReplicationRole,
    epoch: u64,
) -> Result<(ReplicationRole, u64)> {
    if role == ReplicationRole::Standby {
        for vm_key in state.indexed(index::FORMER_STANDBY, &replication_id.to_string(), "") {
            let vm = object::get_spec::<Vm>(state, vm_key.as_str())?;
            if vm.is_some_and(|vm| vm.spec.run != Run::Stopped) {
                return Ok((ReplicationRole::Source, epoch + TAKEOVER_STEP));
            }
        }
    }
    Ok((role, epoch))
}
