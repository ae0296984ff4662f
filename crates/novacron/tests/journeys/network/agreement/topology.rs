//! Guests on three networks and three nodes, whose routers, groups and floating IPs are shuffled.

use std::net::IpAddr;

use novacron_lab::StandInGuest;
use novacron_raft_sim::Rng;

use super::packets;
use crate::network::fixture::Site;
use crate::support::daemon::eventually;

/// The TCP and UDP ports on which every machine answers.
pub const PORTS: [u16; 4] = [80, 81, 90, 443];
const NODES: [&str; 3] = ["a", "b", "c"];
const GROUPS: [&str; 4] = ["g0", "g1", "g2", "g3"];
const NETWORKS: usize = 3;
const GUESTS: usize = 9;
const FLOATING_IPS: usize = 3;

pub struct Guest {
    pub name: String,
    pub stand_in: StandInGuest,
    pub ipv6: IpAddr,
    network: usize,
}

pub struct Topology {
    pub guests: Vec<Guest>,
    pub floating_ips: Vec<IpAddr>,
    routers: [Option<&'static str>; NETWORKS],
    /// One guest on each node, whose rule shows how far the node is.
    markers: [StandInGuest; 3],
    marks: u16,
    pub site: Site,
}

impl Topology {
    pub fn build(rng: &mut Rng) -> Self {
        let mut site = Site::start();
        for number in 0..NETWORKS {
            let subnets = format!("--subnet 10.1{number}.0.0/24 --subnet fd1{number}::/64");
            site.run(&format!("network create n{number} {subnets}"));
        }
        for group in GROUPS.into_iter().chain(["marker"]) {
            site.run(&format!("security-group create {group}"));
        }
        site.run("network create marker --subnet 10.99.0.0/24");
        let markers =
            NODES.map(|node| site.guest_on("marker", node, node, "--security-group marker"));
        let guests =
            (0..GUESTS).map(|index| add_guest(&mut site, index, rng.pick(&NODES))).collect();
        let floating_ips = (0..FLOATING_IPS).map(|index| {
            let address = IpAddr::from([10, 89, 0, 100 + u8::try_from(index).unwrap()]);
            site.run(&format!("floating-ip create f{index} --address {address}"));
            address
        });
        let floating_ips = floating_ips.collect();
        Self { guests, floating_ips, routers: [None; NETWORKS], markers, marks: 0, site }
    }

    /// Whether two guests are on one network or on networks with one router.
    pub fn are_connected(&self, one: usize, other: usize) -> bool {
        let [one, other] = [one, other].map(|guest| self.guests[guest].network);
        one == other || (self.routers[one].is_some() && self.routers[one] == self.routers[other])
    }

    /// Changes everything, waits until all nodes have applied that, and returns the commands.
    pub fn shuffle(&mut self, rng: &mut Rng, protocols: [u8; 2]) -> String {
        let mut script = Vec::new();
        for (number, router) in self.routers.iter_mut().enumerate() {
            *router = rng.pick(&[None, Some("spare"), Some("main"), Some("main"), Some("main")]);
            let flag = router.map_or("--no-router".to_owned(), |name| format!("--router {name}"));
            script.push(format!("network set n{number} {flag}"));
        }
        for group in GROUPS {
            let rules: Vec<_> = (0..=rng.below(5)).map(|_| self.rule(rng, protocols)).collect();
            script.push(format!("security-group set {group} --allow {}", rules.join(" --allow ")));
        }
        for guest in &self.guests {
            for number in protocols {
                guest.stand_in.netns.enter(|| packets::serve_protocol(number)).unwrap();
            }
            let groups: Vec<_> = GROUPS.into_iter().filter(|_| rng.below(3) == 0).collect();
            script.push(match groups.join(" --security-group ") {
                list if list.is_empty() => format!("set {} --no-security-groups", guest.name),
                list => format!("set {} --security-group {list}", guest.name),
            });
        }
        for index in 0..FLOATING_IPS {
            let first = usize::try_from(rng.below(GUESTS as u64)).unwrap();
            // The guests of one network have the same remainder.
            let second = (first + NETWORKS) % GUESTS;
            let [port, guest_port] = [(); 2].map(|()| rng.pick(&PORTS));
            let forward = format!("{port}:vm{second}:{guest_port}{}", rng.pick(&["", "/udp"]));
            script.push(format!("floating-ip set f{index} --no-forwards"));
            script.push(format!("floating-ip attach vm{first} f{index}"));
            script.push(format!("floating-ip set f{index} --forward {forward}"));
            script.extend((rng.below(4) == 0).then(|| format!("floating-ip detach vm{first}")));
        }
        for line in &script {
            self.site.run(line);
        }
        // A node that has applied the second mark has finished the pass with the first.
        self.mark();
        self.mark();
        script.join("\n")
    }

    fn rule(&self, rng: &mut Rng, protocols: [u8; 2]) -> String {
        let guest = &self.guests[usize::try_from(rng.below(GUESTS as u64)).unwrap()];
        let peer = match rng.below(10) {
            0..=2 => "any".to_owned(),
            3..=5 => format!("group:{}", rng.pick(&GROUPS)),
            6 => format!("10.1{}.0.0/24", guest.network),
            7 => format!("fd1{}::/64", guest.network),
            8 => guest.stand_in.address.to_string(),
            _ => {
                rng.pick(&["10.89.0.0/29", "10.89.0.96/28", "10.89.0.100", "0.0.0.0/0"]).to_owned()
            }
        };
        let other = format!("ip:{}", rng.pick(&protocols));
        let mut choices = vec![
            "any",
            "tcp",
            "udp",
            "icmp",
            "tcp:80,443",
            "tcp:81-90",
            "udp:80-81",
            "udp:90",
            &other,
        ];
        if !peer.starts_with("fd") {
            choices.extend(["icmp:echo-request", "icmp:13/0", "icmp:8/1"]);
        }
        if !peer.starts_with(|first: char| first.is_ascii_digit()) {
            choices.extend(["icmpv6", "icmpv6:128"]);
        }
        format!("{}:{}={peer}", rng.pick(&choices), rng.pick(&["from", "from", "from", "to"]))
    }

    fn mark(&mut self) {
        self.marks += 1;
        let port = 1000 + self.marks;
        self.site.run(&format!("security-group set marker --allow tcp:{port}"));
        let lab = &*self.site.lab();
        for marker in &self.markers {
            eventually("a node to apply the mark", || {
                let listed = lab.shell_at_port(&marker.port, "nft list ruleset").unwrap();
                listed.contains(&format!("dport {port} "))
            });
        }
    }
}

fn add_guest(site: &mut Site, index: usize, node: &str) -> Guest {
    let name = format!("vm{index}");
    let network = index % NETWORKS;
    let flags = format!("--ip 10.1{network}.0.{}", 10 + index);
    let stand_in = site.guest_on(&format!("n{network}"), &name, node, &flags);
    let ipv6: IpAddr = stand_in.port["spec"]["ipv6"].as_str().unwrap().parse().unwrap();
    let configure = format!(
        "ip address replace {ipv6}/64 dev eth0 nodad
         ip route replace default via fd1{network}::1 metric 1"
    );
    stand_in.netns.run(&configure).unwrap();
    eventually("the IPv6 address", || {
        stand_in.netns.run("ip address show tentative").unwrap().is_empty()
    });
    stand_in.netns.enter(packets::serve_ports).unwrap();
    Guest { name, stand_in, ipv6, network }
}
