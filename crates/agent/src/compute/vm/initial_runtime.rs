//! Which parts of the previous node's runtime report carry over to the next node. Pure.

use novacron_model::compute::vm::{CompletedRequests, Runtime};
use novacron_model::{Object, Vm};

/// An actor's initial runtime. It is the last report if that belongs to this placement, or if the
/// guest itself migrated here. Otherwise only the VM's completed commands remain: the process,
/// failures and back-off were specific to the previous node. So was that node's hold.
pub(super) fn for_vm(vm: &Object<Vm>) -> Runtime {
    let last = vm.status.runtime.clone().unwrap_or_default();
    let placement = vm.status.placement.as_ref();
    if !placement.is_some_and(|current| last.is_stale(current)) {
        return last;
    }

    let done = CompletedRequests { hold: 0, ..last.done };
    if vm.status.is_switched_over() {
        return Runtime { done, ..last };
    }
    Runtime { observed_generation: last.observed_generation, done, ..Runtime::default() }
}
