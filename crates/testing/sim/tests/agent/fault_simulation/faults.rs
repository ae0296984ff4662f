//! The injected faults and concurrent operator actions.

use std::time::Duration;

use novacron_control::cluster::ha_suspension;
use novacron_control::cluster::member::{demote, promote};
use novacron_model::cluster::ha::SuspendHaRequest;
use novacron_model::cluster::member::MemberRole;
use novacron_model::{Member, Seconds};
use novacron_raft_sim::{Faults, Rng};

use super::oracle::Oracle;
use crate::fencing::fence;
use crate::test_cluster::{PartialFault, TestCluster, name};

/// The maximum clock step, in milliseconds.
const HOUR: u64 = 3_600_000;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Stop,
    PowerCut,
    /// All machines lose their power, and have it back at once.
    Blackout,
    Pause,
    Isolate,
    /// Two members are partitioned from the rest.
    Split,
    /// The link between two members is cut.
    CutLink,
    /// A link is cut in one direction.
    OneWay,
    PacketLoss,
    SlowNetwork,
    SlowDisk,
    FailingDisk,
    /// The disk under a node's replicated volumes fails.
    FailingVolumeDisk,
    /// Only the replication links of a node are cut.
    CutReplication,
    ClockJump,
    Promote,
    Demote,
    /// A witness joins, or is removed if there is one.
    Witness,
    Fence,
    /// No member reaches any other.
    SwitchOutage,
    SetHaTimeout,
    SuspendHa,
    ResumeHa,
    Partial(PartialFault),
}

const FAULTS: [Fault; 31] = [
    Fault::Kill,
    Fault::Stop,
    Fault::PowerCut,
    Fault::Blackout,
    Fault::Pause,
    Fault::Isolate,
    Fault::Isolate,
    Fault::Split,
    Fault::CutLink,
    Fault::OneWay,
    Fault::PacketLoss,
    Fault::SlowNetwork,
    Fault::SlowDisk,
    Fault::FailingDisk,
    Fault::FailingVolumeDisk,
    Fault::CutReplication,
    Fault::ClockJump,
    Fault::Promote,
    Fault::Demote,
    Fault::Witness,
    Fault::Witness,
    Fault::Fence,
    Fault::SwitchOutage,
    Fault::SetHaTimeout,
    Fault::SuspendHa,
    Fault::ResumeHa,
    Fault::Partial(PartialFault::Firewall),
    Fault::Partial(PartialFault::DroppedJumboFrames),
    Fault::Partial(PartialFault::BrokenDriver),
    Fault::Partial(PartialFault::LostPool),
    Fault::Partial(PartialFault::PulledFrontCable),
];

/// Injects one random fault, more often on the leader than on other members.
pub async fn inject(cluster: &mut TestCluster, oracle: &Oracle, rng: &mut Rng) {
    let all: Vec<u64> = cluster.machines.keys().copied().collect();
    let (random_member, other, at_leader) = (rng.pick(&all), rng.pick(&all), rng.below(3) == 0);
    let leader = cluster.store.leader().map(|leader| leader.number());
    let (member_id, fault) =
        (leader.filter(|_| at_leader).unwrap_or(random_member), rng.pick(&FAULTS));
    oracle.note(&format!("{fault:?} of n{member_id} (and n{other}); {leader:?} leads"));
    match fault {
        Fault::Kill => cluster.kill(member_id).await,
        Fault::Stop => cluster.stop(member_id).await,
        Fault::PowerCut => cluster.cut_power(member_id).await,
        Fault::Blackout => black_out(cluster, &all).await,
        Fault::Pause => cluster.pause(member_id, Duration::from_millis(rng.below(12_000))),
        Fault::Isolate => cluster.network.isolate(member_id),
        Fault::SwitchOutage => all.iter().for_each(|member_id| cluster.network.isolate(*member_id)),
        Fault::Split => partition(cluster, &[member_id, other], &all),
        Fault::CutLink => partition(cluster, &[member_id], &[other]),
        Fault::OneWay => cluster.network.cut(other, member_id),
        Fault::PacketLoss => cluster.network.lose_one_in(2 + rng.below(12)),
        Fault::SlowNetwork => cluster.network.delay(20 + rng.below(500)),
        Fault::SlowDisk => {
            cluster.set_disk(member_id, Faults { slow: rng.below(800), ..Faults::default() });
        }
        Fault::FailingDisk => cluster.set_disk(
            member_id,
            Faults { fail_sync_after: Some(rng.below(5)), ..Faults::default() },
        ),
        Fault::FailingVolumeDisk => cluster.drbd().break_disk(&name(member_id), true),
        Fault::CutReplication => cluster.cut_replication(member_id),
        Fault::Partial(fault) => cluster.impair(member_id, fault),
        Fault::ClockJump => {
            cluster.machines[&member_id]
                .clock
                .set(rng.below(2 * HOUR).cast_signed() - HOUR.cast_signed());
            cluster.network.jump_clock(member_id);
        }
        // Operator requests may be refused.
        Fault::Promote => drop(cluster.user.act::<Member>(name(member_id).as_str(), promote).await),
        Fault::Demote => drop(cluster.user.act::<Member>(name(member_id).as_str(), demote).await),
        Fault::SetHaTimeout => {
            drop(cluster.set_ha_timeout(Seconds(rng.pick(&[5, 5, 15, 25]))).await);
        }
        Fault::SuspendHa => suspend_ha(cluster, Seconds(1 + rng.below(40))).await,
        Fault::ResumeHa => drop(cluster.user.admit(|request| ha_suspension::resume(request)).await),
        Fault::Witness => change_witness(cluster).await,
        Fault::Fence => {
            for member_id in
                all.into_iter().filter(|member_id| cluster.machines[member_id].is_off())
            {
                drop(fence(cluster, member_id).await);
            }
        }
    }
}

async fn suspend_ha(cluster: &TestCluster, duration_seconds: Seconds) {
    let body = SuspendHaRequest { duration_seconds };
    drop(cluster.user.admit(|request| ha_suspension::suspend(request, body)).await);
}

async fn black_out(cluster: &mut TestCluster, all: &[u64]) {
    for member_id in all {
        cluster.cut_power(*member_id).await;
    }
    for member_id in all {
        cluster.start(*member_id).await;
    }
}

fn partition(cluster: &TestCluster, some: &[u64], from: &[u64]) {
    for other in from.iter().filter(|other| !some.contains(other)) {
        for member_id in some {
            cluster.network.cut(*member_id, *other);
            cluster.network.cut(*other, *member_id);
        }
    }
}

async fn change_witness(cluster: &mut TestCluster) {
    let last = |cluster: &TestCluster| {
        cluster.store.listed().iter().map(|member| member.number).max().unwrap()
    };
    if last(cluster) > cluster.hosts {
        drop(cluster.user.delete::<Member>(name(last(cluster)).as_str(), false).await);
    } else if cluster.add_member(MemberRole::Witness).await {
        cluster.start(last(cluster)).await;
    }
}
