//! Compares the verdicts of `network check` with real packets, for random rules and topologies.
//!
//! `NOVACRON_SEED=N` selects other ones.

mod packets;
mod topology;

use std::collections::BTreeSet;
use std::net::IpAddr;

use novacron_raft_sim::Rng;

use self::packets::Traffic;
use self::topology::{PORTS, Topology};
use super::fixture::{OUTSIDE, words};

const ROUNDS: u8 = 10;
const PROBES_PER_ROUND: usize = 100;
const OUTSIDE_ADDRESS: &str = "10.89.0.4";

struct Probe {
    /// The index of a guest; `None` for the machine outside.
    from: Option<usize>,
    /// The destination as `network check` gets it.
    to: String,
    address: IpAddr,
    traffic: Traffic,
}

#[test]
fn the_check_agrees_with_real_packets() {
    let seed = std::env::var("NOVACRON_SEED").map_or(1, |seed| seed.parse().unwrap());
    let rounds = if std::env::var_os("NOVACRON_NIGHTLY").is_some() { ROUNDS } else { 1 };
    let mut rng = Rng::new(seed);
    let mut topology = Topology::build(&mut rng);
    topology.site.lab().enter(OUTSIDE, packets::serve_ports).unwrap();
    let mut disagreements = Vec::new();
    let mut passed = 0;
    for round in 0..rounds {
        // An IP protocol has one tracked connection for two addresses, so none is used again.
        let protocols = [200 + 2 * round, 201 + 2 * round];
        let script = topology.shuffle(&mut rng, protocols);
        let probes = random_probes(&mut rng, &topology, protocols);
        let verdicts: Vec<_> = probes.iter().map(|probe| verdict(&topology, probe)).collect();
        let Topology { site, guests, .. } = &mut topology;
        let sockets = probes.iter().map(|probe| {
            let open = || packets::send(probe.address, probe.traffic);
            match probe.from {
                Some(guest) => guests[guest].stand_in.netns.enter(open).unwrap(),
                None => site.lab().enter(OUTSIDE, open).unwrap(),
            }
        });
        let expected: Vec<bool> = verdicts.iter().map(|(passes, _)| *passes).collect();
        let answered = packets::collect(&sockets.collect::<Vec<_>>(), &expected);
        passed += answered.iter().filter(|answered| **answered).count();
        let wrong = verdicts.iter().zip(answered).filter(|((passes, _), real)| passes != real);
        let wrong: Vec<&str> = wrong.map(|((_, text), _)| text.as_str()).collect();
        if !wrong.is_empty() {
            disagreements.push(format!("{script}\nThe packets disagree with:\n{}", wrong.concat()));
        }
    }
    assert!(disagreements.is_empty(), "seed {seed}:\n{}", disagreements.join("\n"));
    let total = usize::from(rounds) * PROBES_PER_ROUND;
    println!("{passed} of {total} probes passed");
    assert!((total / 10..total * 9 / 10).contains(&passed), "{passed} of {total} probes passed");
}

fn verdict(topology: &Topology, probe: &Probe) -> (bool, String) {
    let from = probe.from.map_or(OUTSIDE_ADDRESS, |guest| &topology.guests[guest].name);
    let line = format!("network check {from} {} {}", probe.to, probe.traffic.flags());
    let output = topology.site.api.cli(&words(&line));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("path"), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    (output.status.success(), text)
}

fn random_probes(rng: &mut Rng, topology: &Topology, protocols: [u8; 2]) -> Vec<Probe> {
    let indexes: Vec<usize> = (0..topology.guests.len()).collect();
    let mut tracked = BTreeSet::new();
    let mut probes = Vec::new();
    while probes.len() < PROBES_PER_ROUND {
        let [source, target] = [(); 2].map(|()| rng.pick(&indexes));
        let guest = &topology.guests[target];
        let by_address = |address: IpAddr| (address.to_string(), address);
        let kind = rng.below(20);
        let (to, address) = match kind {
            0..=5 => (guest.name.clone(), guest.stand_in.address.into()),
            6..=8 => by_address(guest.stand_in.address.into()),
            9..=11 => by_address(guest.ipv6),
            12..=16 => by_address(rng.pick(&topology.floating_ips)),
            17..=18 => by_address(OUTSIDE_ADDRESS.parse().unwrap()),
            _ => by_address([10, 89, 0, rng.pick(&[1, 2, 3])].into()),
        };
        let is_direct = kind <= 11;
        let traffic = match rng.below(10) {
            0..=3 => Traffic::Tcp(rng.pick(&PORTS)),
            4..=6 => Traffic::Udp(rng.pick(&PORTS)),
            7 if is_direct => Traffic::Other(rng.pick(&protocols)),
            8 if address.is_ipv4() => Traffic::Timestamp,
            _ => Traffic::Ping,
        };
        let is_tracked = matches!(traffic, Traffic::Other(number)
            if !tracked.insert((source.min(target), source.max(target), address.is_ipv4(), number)));
        // Such an address is one outside, where the check cannot know that no host has it.
        let is_elsewhere = (6..=11).contains(&kind) && !topology.are_connected(source, target);
        if !is_tracked && !is_elsewhere {
            let from = (!(15..=16).contains(&kind)).then_some(source);
            probes.push(Probe { from, to, address, traffic });
        }
    }
    probes
}
