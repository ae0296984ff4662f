//! The faults of a [`Site`], and what must hold during each.

use std::fs;
use std::process::Command;
use std::time::Instant;

use super::partial;
use super::site::{Guest, HOSTS, Site};
use crate::network::fixture::words;
use crate::support::daemon::run_on_host;

/// Longer than the default HA timeout.
const FAULT_SECONDS: u64 = 20;

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    PowerCut(&'static str),
    /// The daemon dies and stays away. The host's guests and watchdogs remain.
    DaemonCrash(&'static str),
    CableOut(&'static str),
    /// The first host receives nothing from the second.
    OneWayLink(&'static str, &'static str),
    /// No host reaches any other for this many seconds.
    SwitchOutage(u64),
    StalledDisk(&'static str),
    FullDisk(&'static str),
    HungTools(&'static str),
    /// The shared pool does not respond on this host.
    HungMount(&'static str),
    ClockStep(&'static str, &'static str),
    /// A voter opens connections to the other members, and accepts none.
    Firewall(&'static str),
    /// A voter receives only small packets.
    DroppedJumboFrames(&'static str),
    BrokenQemu(&'static str),
    /// The link of the default route is down, and that of the cluster is not.
    FrontCableOut(&'static str),
}

impl Fault {
    /// The hosts whose guests may be frozen.
    fn affected_hosts(self) -> Vec<&'static str> {
        match self {
            Self::SwitchOutage(..=5)
            | Self::HungTools(_)
            | Self::ClockStep(..)
            | Self::Firewall(_) => Vec::new(),
            Self::SwitchOutage(_) => HOSTS.into(),
            Self::OneWayLink(deaf, other) => vec![deaf, other],
            Self::PowerCut(host)
            | Self::DaemonCrash(host)
            | Self::CableOut(host)
            | Self::StalledDisk(host)
            | Self::FullDisk(host)
            | Self::DroppedJumboFrames(host)
            | Self::BrokenQemu(host)
            | Self::FrontCableOut(host)
            | Self::HungMount(host) => vec![host],
        }
    }

    /// Injects the fault, repairs it, and waits until the cluster is as it was.
    pub fn run(self, site: &mut Site) {
        let old_problems = partial::problems(site).unwrap();
        let protected = self.check_guests(site);

        partial::wait_for_no_new_problems(site, &old_problems, &protected);
        site.settle();
    }

    /// Injects the fault, repairs it, and waits until each VM runs. Returns the guests that the
    /// fault was not allowed to stop.
    pub fn check_guests(self, site: &mut Site) -> Vec<Guest> {
        let before = site.running_guests();
        let mut protected = before.clone();
        protected.retain(|guest| !self.affected_hosts().contains(&guest.host));

        self.inject_and_repair(site, &protected);
        site.wait_for_recovery(&protected);

        if let Self::SwitchOutage(_) = self {
            assert_eq!(site.running_guests(), before, "the outage has restarted a guest");
        }
        protected
    }

    fn inject_and_repair(self, site: &mut Site, protected: &[Guest]) {
        match self {
            Self::PowerCut(host) => {
                let started = Instant::now();
                site.hosts.cut_power(host);
                wait_for_failover(site, host, protected);
                partial::wait_until_named(site, host, started, protected);
                site.hosts.power_on(host);
            }
            Self::DaemonCrash(host) => {
                site.hosts.lab().kill(host).unwrap();
                wait_for_failover(site, host, protected);
            }
            Self::CableOut(host) => {
                site.hosts.lab().cut(&[host]).unwrap();
                wait_for_failover(site, host, protected);
                site.hosts.lab().heal().unwrap();
            }
            Self::OneWayLink(deaf, other) => {
                let number = 1 + HOSTS.iter().position(|host| *host == other).unwrap();
                drop_packets(site, &[deaf], &format!("ip saddr 10.89.0.{number}"));
                site.watch_for(protected, FAULT_SECONDS);
                pass_packets(site, &[deaf]);
            }
            Self::SwitchOutage(seconds) => {
                drop_packets(site, &HOSTS, "iifname eth0");
                site.watch_for(protected, seconds);
                pass_packets(site, &HOSTS);
            }
            Self::StalledDisk(host) => {
                run_on_host("fsfreeze", &["--freeze", site.disk(host)]);
                watch_under_writes(site, host, protected);
                run_on_host("fsfreeze", &["--unfreeze", site.disk(host)]);
            }
            Self::FullDisk(host) => {
                let filler = fill_disk(site, host);
                watch_under_writes(site, host, protected);
                fs::remove_file(filler).unwrap();
            }
            Self::HungTools(host) => hang_tools(site, host, protected),
            Self::HungMount(host) => partial::hang_mount(site, host, protected),
            Self::Firewall(host) => {
                partial::filter_packets(site, host, "tcp dport 7601", protected);
            }
            Self::DroppedJumboFrames(host) => {
                partial::filter_packets(site, host, "meta length gt 1000", protected);
            }
            Self::BrokenQemu(host) => partial::break_qemu(site, host, protected),
            Self::FrontCableOut(host) => partial::pull_front_cable(site, host, protected),
            Self::ClockStep(host, offset) => {
                site.set_clock(host, offset);
                site.watch_for(protected, FAULT_SECONDS / 2);
                site.set_clock(host, "+0");
                site.watch_for(protected, 2);
            }
        }
    }
}

/// Waits until the VM of a host runs on another one.
pub fn wait_for_failover(site: &Site, host: &str, protected: &[Guest]) {
    let started = Instant::now();
    site.watch(protected, |running| {
        running.iter().any(|guest| guest.vm == host && guest.host != host)
    });
    println!("  the VM of {host} failed over in {:.1?}", started.elapsed());
}

pub fn drop_packets(site: &mut Site, hosts: &[&str], selector: &str) {
    let script = format!(
        "nft 'table inet fault {{ chain input {{ type filter hook input priority -500; \
         {selector} drop; }}; }}'"
    );
    for host in hosts {
        site.hosts.lab().shell(host, &script).unwrap();
    }
}

pub fn pass_packets(site: &mut Site, hosts: &[&str]) {
    for host in hosts {
        site.hosts.lab().shell(host, "nft delete table inet fault").unwrap();
    }
}

/// Returns the path of the file that fills the disk.
pub fn fill_disk(site: &Site, host: &str) -> String {
    let filler = format!("{}/filler", site.disk(host));
    let script = "fallocate -l 4G $0; cat /dev/zero >>$0";
    let output = Command::new("sh").args(["-c", script, &filler]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("No space left"), "{output:?}");
    filler
}

/// An idle cluster would not notice a bad disk.
fn watch_under_writes(site: &Site, host: &str, protected: &[Guest]) {
    let api = site.api_without(host);
    let label = format!("writer={host}-{}", novacron_cluster::clock::now().0);
    let mut command = api.command();
    let mut writer = command.args(["node", "set", host, "--label", &label]).spawn().unwrap();

    site.watch_for(protected, FAULT_SECONDS);
    // It may still be waiting for the leader.
    let _ = writer.kill();
    writer.wait().unwrap();
}

/// Makes the host run more hanging tools than it has threads.
fn hang_tools(site: &Site, host: &str, protected: &[Guest]) {
    let api = site.api_without(host);
    let marker = site.hosts.file(host, "bin").join("hang");
    let names: Vec<String> = (0..8).map(|number| format!("scratch-{number}")).collect();

    fs::write(&marker, "").unwrap();
    for name in &names {
        api.run(&words(&format!(
            "create {name} --node {host} --memory 32MiB --disk 1MiB --no-wait"
        )));
    }
    site.watch_for(protected, FAULT_SECONDS);

    fs::remove_file(marker).unwrap();
    for name in &names {
        api.run(&["delete", name, "--force", "--yes"]);
    }
}
