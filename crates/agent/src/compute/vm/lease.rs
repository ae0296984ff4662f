//! Binds guests to the node's lease. Pure.
//!
//! A VM that is restarted elsewhere when its node is lost runs here only under the node's lease.
//! `runtime.leased` is set only while that holds for every process of the VM. So when a running VM
//! gets `ha: restart`, its guest is bound before the report; when it loses the setting, the report
//! comes first.

use novacron_model::compute::vm::Runtime;

use super::view::{Effect, GuestLease};
use crate::cluster::lease::LeaseState;

/// `fails_over` says that the VM restarts elsewhere as soon as its node is lost.
pub(super) fn for_guest(lease_state: LeaseState, fails_over: bool, guarded: bool) -> GuestLease {
    let held = match lease_state {
        LeaseState::Leased(lease) => Some(lease.number),
        LeaseState::Alone | LeaseState::Missing => None,
    };
    GuestLease { needed: fails_over && lease_state != LeaseState::Alone, held, guarded }
}

/// Binds a live guest to the lease, or releases it.
pub(super) fn sync_watchdog_registration(
    lease: GuestLease,
    runtime: &mut Runtime,
) -> Option<Effect> {
    match (lease.needed, lease.guarded) {
        (true, false) => lease.held.map(|_| Effect::RegisterWithWatchdog),
        (false, true) => {
            runtime.leased = false;
            Some(Effect::UnregisterFromWatchdog)
        }
        (bound, _) => {
            runtime.leased = bound;
            None
        }
    }
}
