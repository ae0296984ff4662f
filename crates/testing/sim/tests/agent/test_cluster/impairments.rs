//! Faults that leave a host running and renewing its lease, and the problems that an operator sees.

use std::collections::BTreeSet;

use novacron_control::monitoring::built_in::{self, Check};
use novacron_control::monitoring::problems::{self, ReadAccess};
use novacron_model::{KindId, Time};
use novacron_store::{Key, Put, Snapshot, Store, Txn};

use super::{Machine, TestCluster};

#[derive(Debug, Clone, Copy)]
pub enum PartialFault {
    /// The host opens connections, and accepts none.
    Firewall,
    /// Only small messages reach or leave the host.
    DroppedJumboFrames,
    /// No guest can start.
    BrokenDriver,
    /// The shared pool fails on this host alone.
    LostPool,
    /// The link of the default route has no carrier. The cluster's network still works.
    PulledFrontCable,
}

struct Administrator;

impl ReadAccess for Administrator {
    fn can_list(&self, _kind: KindId, _project: Option<&str>) -> bool {
        true
    }

    fn can_see_object(&self, _kind: KindId, _name: &str, _record: &str) -> bool {
        true
    }

    fn can_see_details(&self, _kind: KindId) -> bool {
        true
    }
}

impl TestCluster {
    /// The fault lasts until [`TestCluster::heal`].
    pub fn impair(&self, member_id: u64, fault: PartialFault) {
        let Machine { node, front_link, .. } = &self.machines[&member_id];
        match fault {
            PartialFault::Firewall => self.network.block_inbound(member_id),
            PartialFault::DroppedJumboFrames => self.network.drop_large_messages(member_id),
            PartialFault::BrokenDriver => node.world.break_driver(true),
            PartialFault::LostPool => {
                node.pools.unmount(true);
                node.world.stall_disks(true);
            }
            PartialFault::PulledFrontCable => front_link.set_carrier(false),
        }
    }

    pub(super) fn repair_hosts(&self) {
        for machine in self.machines.values() {
            machine.node.world.break_driver(false);
            machine.node.world.stall_disks(false);
            machine.node.pools.unmount(false);
            machine.front_link.set_carrier(true);
        }
    }

    /// Begins a commit that does not fit into one frame.
    pub fn write_large_record(&self) {
        let mut txn = Txn::new();
        txn.puts.push(Put::json(Key::new("test/large"), &"x".repeat(4096)).unwrap());
        let store = self.store.clone();
        tokio::spawn(async move { store.commit(txn).await });
    }

    pub fn problems(&self) -> Vec<String> {
        problems(&self.store.snapshot(), self.user.clock.now())
    }
}

/// The messages of the problem list.
pub fn problems(state: &Snapshot, now: Time) -> Vec<String> {
    let listed = problems::list(state, &Administrator, &BTreeSet::new(), &[], now);
    listed.into_iter().map(|problem| problem.message).collect()
}

/// The summaries of the alerts that the built-in rules would raise without metrics.
pub fn alerts(state: &Snapshot, now: Time) -> Vec<String> {
    let findings = built_in::ALL.iter().flat_map(|rule| match rule.check {
        Check::State(check) => check(state, now),
        Check::Vm(_) | Check::Query { .. } | Check::Source => Vec::new(),
    });
    let of_vms = built_in::check_vms(state).into_values().flatten();
    findings.chain(of_vms).map(|finding| finding.summary).collect()
}
