//! The lock that keeps users away from a VM while an import plan controls it.

use novacron_model::compute::bulk_import::ImportBoot;
use novacron_model::{Object, Result, Vm};
use novacron_store::Snapshot;

use crate::conflict::{Activity, Subject};

/// A locked VM can be edited while it is stopped, as long as nothing would start it or snapshot it.
pub(crate) fn check_update(state: &Snapshot, old: &Object<Vm>, new: &Object<Vm>) -> Result<()> {
    let is_stopped = old.status.import.as_ref().is_some_and(|lock| lock.boot == ImportBoot::Never);
    let is_harmless = old.spec.run == new.spec.run
        && old.spec.ha == new.spec.ha
        && old.spec.snapshots == new.spec.snapshots
        && old.spec.import_source == new.spec.import_source;
    if old.spec == new.spec || (is_stopped && is_harmless) {
        return Ok(());
    }

    Subject::vm(state, old)?.check_no(Activity::Import)
}
