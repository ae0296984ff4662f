//! What goes wrong on a bad day, and what operators do meanwhile.

use std::time::Duration;

use novacron_control::cluster::member::{demote, promote};
use novacron_model::Member;
use novacron_model::cluster::member::MemberRole;
use novacron_raft_sim::{Faults, Rng};

use super::oracle::Oracle;
use crate::fencing::fence;
use crate::lab::{Lab, name};

/// Clocks are set wrong by so many milliseconds at most.
const HOUR: u64 = 3_600_000;

#[derive(Debug, Clone, Copy)]
enum Strike {
    Kill,
    Stop,
    PowerCut,
    /// All machines lose their power, and have it back at once.
    Blackout,
    Pause,
    Isolate,
    /// Two reach each other and nobody else.
    Split,
    /// Two reach everybody but each other.
    Part,
    /// The other one hears, and is not heard.
    OneWay,
    FlakyLines,
    SlowLines,
    SlowDisk,
    FailingDisk,
    ClockJump,
    Promote,
    Demote,
    /// A witness joins, or is removed if there is one.
    Witness,
    Fence,
}

const STRIKES: [Strike; 20] = [
    Strike::Kill,
    Strike::Stop,
    Strike::PowerCut,
    Strike::Blackout,
    Strike::Pause,
    Strike::Isolate,
    Strike::Isolate,
    Strike::Split,
    Strike::Part,
    Strike::OneWay,
    Strike::FlakyLines,
    Strike::SlowLines,
    Strike::SlowDisk,
    Strike::FailingDisk,
    Strike::ClockJump,
    Strike::Promote,
    Strike::Demote,
    Strike::Witness,
    Strike::Witness,
    Strike::Fence,
];

/// One more thing happens, more often to the leader than to others.
pub async fn strike(lab: &mut Lab, oracle: &Oracle, chance: &mut Rng) {
    let all: Vec<u64> = lab.machines.keys().copied().collect();
    let (anyone, other, at_leader) = (chance.pick(&all), chance.pick(&all), chance.below(3) == 0);
    let leader = lab.store.leader().map(|leader| leader.number());
    let (own, strike) = (leader.filter(|_| at_leader).unwrap_or(anyone), chance.pick(&STRIKES));
    oracle.note(&format!("{strike:?} of n{own} (and n{other}); {leader:?} leads"));
    match strike {
        Strike::Kill => lab.kill(own).await,
        Strike::Stop => lab.stop(own).await,
        Strike::PowerCut => lab.cut_power(own).await,
        Strike::Blackout => black_out(lab, &all).await,
        Strike::Pause => lab.pause(own, Duration::from_millis(chance.below(12_000))),
        Strike::Isolate => lab.board.isolate(own),
        Strike::Split => part(lab, &[own, other], &all),
        Strike::Part => part(lab, &[own], &[other]),
        Strike::OneWay => lab.board.cut(other, own),
        Strike::FlakyLines => lab.board.lose_one_in(2 + chance.below(12)),
        Strike::SlowLines => lab.board.delay(20 + chance.below(500)),
        Strike::SlowDisk => {
            lab.set_disk(own, Faults { slow: chance.below(800), ..Faults::default() });
        }
        Strike::FailingDisk => lab
            .set_disk(own, Faults { fail_sync_after: Some(chance.below(5)), ..Faults::default() }),
        Strike::ClockJump => {
            lab.machines[&own].clock.set(chance.below(2 * HOUR).cast_signed() - HOUR.cast_signed());
            lab.board.leap(own);
        }
        // What operators ask for may be refused.
        Strike::Promote => drop(lab.hand.act::<Member>(name(own).as_str(), promote).await),
        Strike::Demote => drop(lab.hand.act::<Member>(name(own).as_str(), demote).await),
        Strike::Witness => change_witness(lab).await,
        Strike::Fence => {
            for own in all.into_iter().filter(|own| lab.machines[own].is_off()) {
                drop(fence(lab, own).await);
            }
        }
    }
}

async fn black_out(lab: &mut Lab, all: &[u64]) {
    for own in all {
        lab.cut_power(*own).await;
    }
    for own in all {
        lab.start(*own).await;
    }
}

fn part(lab: &Lab, some: &[u64], from: &[u64]) {
    for other in from.iter().filter(|other| !some.contains(other)) {
        for own in some {
            lab.board.cut(*own, *other);
            lab.board.cut(*other, *own);
        }
    }
}

async fn change_witness(lab: &mut Lab) {
    let last = |lab: &Lab| lab.store.listed().iter().map(|member| member.number).max().unwrap();
    if last(lab) > lab.hosts {
        drop(lab.hand.delete::<Member>(name(last(lab)).as_str(), false).await);
    } else if lab.enlist(MemberRole::Witness).await {
        lab.start(last(lab)).await;
    }
}
