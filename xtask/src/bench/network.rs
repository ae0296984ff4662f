//! Managed networks on three real nodes in network namespaces: throughput, the delay of a rule
//! change, and the outages of a migration and of a failover.

mod encrypted;
mod outage;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use novacron_lab::{Lab, Netns, StandInGuest};
use serde_json::json;

use super::daemon::binary;
use super::http::Client;
use super::report::{Report, median};

const ROUNDS: usize = 7;
const TRANSFER_TIME: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_mins(2);
const PROJECT: &str = "/v1/projects/default";

pub fn measure_throughput(report: &mut Report) -> Result<()> {
    in_lab(report, throughput)
}

pub fn measure_encryption(report: &mut Report) -> Result<()> {
    in_lab(report, encrypted::measure)
}

pub fn measure_rule_changes(report: &mut Report) -> Result<()> {
    in_lab(report, rule_changes)
}

pub fn measure_outages(report: &mut Report) -> Result<()> {
    in_lab(report, outage::measure)
}

/// Runs a benchmark on a new cluster that has the network and its security group.
fn in_lab(report: &mut Report, measure: fn(&mut Report, &mut Lab) -> Result<()>) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("network: skipped, because network namespaces need root");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let mut lab = Lab::create(&dir.path().join("lab"), "novacron-net", &binary(), false)?;
    let measured = set_up(&mut lab).and_then(|()| measure(report, &mut lab));
    lab.down()?;
    measured
}

fn run(lab: &Lab, line: &str) -> Result<String> {
    Ok(lab.run("a", &line.split_whitespace().collect::<Vec<_>>())?)
}

fn set_up(lab: &mut Lab) -> Result<()> {
    lab.form(3)?;
    for node in ["a", "b", "c"] {
        run(lab, &format!("node set {node} --label host={node} --cpu-overcommit 64"))?;
    }
    run(lab, "network create app --subnet 10.10.0.0/21")?;
    let others = (1000..1099).map(|port| format!("--allow tcp:{port}:from=group:web"));
    let others = others.collect::<Vec<_>>().join(" ");
    run(lab, &format!("security-group create web {others} --allow tcp:80")).map(drop)
}

/// A namespace in the group `web`. Its address is in the first /24 of the subnet.
fn guest(lab: &Lab, node: &str, host: u8) -> Result<StandInGuest> {
    let place = format!("--node-label host={node} --network app --ip 10.10.0.{host}");
    run(lab, &format!("create on-{node} --cpus 1 --memory 32MiB {place} --security-group web"))?;
    Ok(lab.stand_in("default", &format!("on-{node}"))?)
}

fn throughput(report: &mut Report, lab: &mut Lab) -> Result<()> {
    let (client, server) = (guest(lab, "a", 5)?, guest(lab, "b", 6)?);
    // On the nodes, the bridge's VXLAN packets pass the node's table and connection tracking too.
    let on_nodes = [plain_guest(lab, "a", 1, 2)?, plain_guest(lab, "b", 2, 1)?];
    lab.add("d")?;
    lab.add("e")?;
    let on_bare_hosts = [plain_guest(lab, "d", 4, 5)?, plain_guest(lab, "e", 5, 4)?];
    let (mut ours, mut plain, mut bare) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(transfer(&client.netns, &server.netns, server.address)?);
        plain.push(transfer(&on_nodes[0], &on_nodes[1], Ipv4Addr::new(10, 11, 0, 2))?);
        bare.push(transfer(&on_bare_hosts[0], &on_bare_hosts[1], Ipv4Addr::new(10, 11, 0, 5))?);
    }
    let (ours, plain, bare) = (median(&mut ours), median(&mut plain), median(&mut bare));
    let details = format!(
        "{ours:.1} against {plain:.1} Gbit/s, and {bare:.1} on hosts without nftables; \
         medians of {ROUNDS}"
    );
    let title = "TCP throughput with 100 rules, against a VXLAN bridge without rules";
    report.with_runs(ROUNDS).at_least(title, ours / plain, 0.95, "×", &details);
    Ok(())
}

/// A namespace on a hand-made VXLAN bridge between the lab's machines `number` and `peer`.
fn plain_guest(lab: &Lab, node: &str, number: u8, peer: u8) -> Result<Netns> {
    let netns = Netns::create()?;
    let name = netns.name();
    let script = format!(
        "ip link add plain up type bridge nf_call_iptables 0
         echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables
         ip link add plain-vx master plain up type vxlan id 7 dstport 4790 remote 10.89.0.{peer}
         ip link add plain-tap master plain up type veth peer name eth0 netns {name}"
    );
    lab.shell(node, &script)?;
    netns.run(&format!(
        "ip link set eth0 mtu 1450 up; ip address add 10.11.0.{number}/24 dev eth0"
    ))?;
    Ok(netns)
}

/// The rate of one TCP connection in Gbit/s.
fn transfer(client: &Netns, server: &Netns, address: Ipv4Addr) -> Result<f64> {
    let listener = server.enter(|| TcpListener::bind((address, 80)))?;
    let mut sender = client.enter(|| std::net::TcpStream::connect((address, 80)))?;
    let (mut receiver, started) = (listener.accept()?.0, Instant::now());
    std::thread::spawn(move || {
        let block = vec![0; 1 << 17];
        while started.elapsed() < TRANSFER_TIME && sender.write_all(&block).is_ok() {}
    });
    let (mut buffer, mut bytes) = (vec![0; 1 << 17], 0.0);
    loop {
        match receiver.read(&mut buffer)? {
            0 => return Ok(bytes * 8e-9 / started.elapsed().as_secs_f64()),
            count => bytes += f64::from(u32::try_from(count)?),
        }
    }
}

/// The time from a request that adds a rule until a datagram passes it on each of three nodes.
fn rule_changes(report: &mut Report, lab: &mut Lab) -> Result<()> {
    let guests = [guest(lab, "a", 5)?, guest(lab, "b", 6)?, guest(lab, "c", 7)?];
    let mut api = Client::connect(&lab.data("a").join("api.sock"))?;
    let group = format!("{PROJECT}/security-groups/web");
    let (mut existing, mut port) = (guests.len(), 2000_u16);
    // A thousand VMs would not fit on three small nodes, so the later ones have several NICs.
    for (count, nics_per_vm) in [(100, 1), (1000, 4)] {
        for number in (existing..count).step_by(nics_per_vm) {
            let nics = vec![json!({"network": "app", "security_groups": ["web"]}); nics_per_vm];
            let spec = json!({"cpus": 1, "memory": 16 << 20, "nics": nics});
            let draft = json!({"meta": {"name": format!("vm{number}")}, "spec": spec});
            api.post(&format!("{PROJECT}/vms"), &draft)?;
        }
        existing = count;
        lab.stand_in("default", &format!("vm{}", count - nics_per_vm))?;
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            port += 1;
            let mut rules = api.get(&group)?["spec"]["rules"].take();
            rules[0] = json!({"protocol": "udp", "port": port, "group": "web"});
            let started = Instant::now();
            api.patch(&group, &json!({"spec": {"rules": rules}}))?;
            for (index, to) in guests.iter().enumerate() {
                wait_for_datagram(&guests[(index + 1) % guests.len()], to, port)?;
            }
            times.push(started.elapsed().as_secs_f64());
        }
        let title = format!("rule change in effect on three nodes, {count} ports");
        report.with_runs(ROUNDS).at_most(
            &title,
            median(&mut times),
            1.0,
            "s",
            &format!("median of {ROUNDS}"),
        );
    }
    Ok(())
}

fn wait_for_datagram(from: &StandInGuest, to: &StandInGuest, port: u16) -> Result<()> {
    let receiver = to.netns.enter(|| UdpSocket::bind((to.address, port)))?;
    let sender = from.netns.enter(|| UdpSocket::bind((from.address, 0)))?;
    receiver.set_read_timeout(Some(Duration::from_millis(5)))?;
    let started = Instant::now();
    loop {
        sender.send_to(b"probe", (to.address, port))?;
        if receiver.recv(&mut [0; 8]).is_ok() {
            return Ok(());
        }
        ensure!(started.elapsed() < TIMEOUT, "the rule for port {port} never took effect");
    }
}
