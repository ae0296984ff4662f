//! One cluster goes through 42 random faults. `NOVACRON_SEED=17` selects them; the default is the
//! number of the day.

use std::time::{Instant, SystemTime};

use novacron_raft_sim::Rng;

use super::fault::Fault;
use super::site::{HOSTS, Site};
use crate::hosts::fixture::NODES;
use crate::release::compatibility::{Release, V0_3, V0_4};
use crate::release::previous::binary_of;

const FAULTS: u64 = 42;
const KINDS: u64 = 14;

fn endure(site: &mut Site, seed: u64) {
    println!("seed {seed}");
    let started = Instant::now();
    let mut rng = Rng::new(seed);

    // Every kind occurs equally often, in a random order.
    let mut kinds: Vec<u64> = (0..FAULTS).map(|number| number % KINDS).collect();
    kinds.sort_by_cached_key(|_| rng.below(u64::MAX));
    let mut outages = [120, 1 + rng.below(5), 6 + rng.below(45)].into_iter();

    for (number, kind) in kinds.into_iter().enumerate() {
        let leader = site.leader();
        let host = if rng.below(3) == 0 { leader } else { rng.pick(&HOSTS) };
        let others: Vec<_> = HOSTS.into_iter().filter(|other| *other != host).collect();
        // Nobody connects to an idle worker.
        let voter = if NODES.contains(&host) { host } else { leader };
        let fault = match kind {
            0 => Fault::PowerCut(host),
            1 => Fault::DaemonCrash(host),
            2 => Fault::CableOut(host),
            3 => Fault::OneWayLink(host, rng.pick(&others)),
            4 => Fault::SwitchOutage(outages.next().unwrap()),
            5 => Fault::StalledDisk(host),
            6 => Fault::FullDisk(host),
            7 => Fault::HungTools(host),
            8 => Fault::HungMount(host),
            9 => Fault::Firewall(voter),
            10 => Fault::DroppedJumboFrames(voter),
            11 => Fault::BrokenQemu(host),
            12 => Fault::FrontCableOut(host),
            _ => Fault::ClockStep(host, rng.pick(&["-60d", "-1h", "+1h", "+3d", "+730d"])),
        };

        println!("{:>5} s, fault {number}: {fault:?}; {leader} leads", started.elapsed().as_secs());
        fault.run(site);
    }
    site.hosts.api("a").run(&["audit", "verify"]);
}

#[test]
fn no_healthy_guest_stops_and_no_trouble_is_silent() {
    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    let seed = std::env::var("NOVACRON_SEED").map_or(today, |text| text.parse().unwrap());
    endure(&mut Site::start(), seed);
}

/// That release kills a guest when its lease expires. It has no problem list to check.
#[test]
fn the_checks_fail_on_release_0_3() {
    let failure = failure_on(V0_3, |site| drop(Fault::SwitchOutage(30).check_guests(site)));
    assert!(failure.contains("the outage has restarted a guest"), "{failure}");
}

/// That release takes a node that renews its lease for healthy.
#[test]
fn the_checks_fail_on_release_0_4() {
    let failure = failure_on(V0_4, |site| endure(site, 1));
    let expected = ["a healthy guest was stopped", "trouble is silent"];
    assert!(expected.iter().any(|text| failure.contains(text)), "{failure}");
}

/// The message with which `check` fails on a cluster of that release.
fn failure_on(release: Release, check: impl FnOnce(&mut Site)) -> String {
    let mut site = Site::start_with(&binary_of(release));
    let run = std::panic::AssertUnwindSafe(|| check(&mut site));
    *std::panic::catch_unwind(run).unwrap_err().downcast().unwrap()
}
