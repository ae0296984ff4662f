//! Packing quality: compares the scheduler's `binpack` with standard heuristics on the same
//! arrivals.
//!
//! A VM that fits on no host is rejected. The cluster starts empty, and measurement starts after
//! the first VMs with the longest lifetime have left.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use anyhow::Result;
use serde_json::{Value, json};

use crate::rule::{CPUS, HOSTS, Host, Rule};
use crate::trace::{Arrival, Arrivals};

const SEEDS: u64 = 10;
/// The measured interval, in hours.
const FROM: f64 = 800.0;
const UPTO: f64 = 2400.0;

/// Per rule and seed: the percentage of hosts in use at 70 % load, and of CPUs allocated at 130 %.
pub fn compare() -> Result<Value> {
    let mut results = json!({});
    for name in Rule::NAMES {
        let (mut hosts, mut cpus) = (Vec::new(), Vec::new());
        for seed in 1..=SEEDS {
            hosts.push(run(seed, 0.7, Rule::new(name)?)?.hosts);
            cpus.push(run(seed, 1.3, Rule::new(name)?)?.cpus);
        }
        results[name] = json!({"hosts_in_use": hosts, "cpus_allocated": cpus});
    }
    Ok(results)
}

/// Utilization in percent: integrated over time during a run, and averaged in its result.
#[derive(Debug, Default, Clone, Copy)]
struct Used {
    hosts: f64,
    cpus: f64,
}

fn run(seed: u64, load: f64, rule: Rule) -> Result<Used> {
    let mut cluster = Cluster::new(rule);
    let cpus = load * f64::from(CPUS) * f64::from(HOSTS);
    for arrival in Arrivals::new(seed, cpus).take_while(|arrival| arrival.time < UPTO) {
        cluster.advance(arrival.time)?;
        cluster.place(arrival)?;
    }
    cluster.advance(UPTO)?;
    let Used { hosts, cpus } = cluster.used;
    Ok(Used { hosts: hosts / (UPTO - FROM), cpus: cpus / (UPTO - FROM) })
}

struct Cluster {
    rule: Rule,
    hosts: Vec<Host>,
    time: f64,
    used: Used,
    vms: Vec<(Arrival, usize)>,
    /// Departure time and index of each VM. Positive floats sort like their bit patterns.
    leaving: BinaryHeap<Reverse<(u64, usize)>>,
}

impl Cluster {
    fn new(rule: Rule) -> Self {
        let hosts = vec![Host::default(); HOSTS as usize];
        let (vms, leaving) = (Vec::new(), BinaryHeap::new());
        Self { rule, hosts, time: 0.0, used: Used::default(), vms, leaving }
    }

    fn place(&mut self, vm: Arrival) -> Result<()> {
        let Some(host) = self.rule.choose(&self.hosts, &vm)? else { return Ok(()) };
        self.hosts[host].add(&vm);
        self.leaving.push(Reverse(((vm.time + vm.lifetime).to_bits(), self.vms.len())));
        self.vms.push((vm, host));
        Ok(())
    }

    /// Advances the clock and removes the VMs whose lifetime has expired.
    fn advance(&mut self, upto: f64) -> Result<()> {
        while let Some(Reverse((end, number))) = self.leaving.peek().copied() {
            if f64::from_bits(end) > upto {
                break;
            }
            self.leaving.pop();
            self.count(f64::from_bits(end));
            let (vm, host) = self.vms[number];
            self.hosts[host].remove(&vm);
            self.rule.forget(host, &vm)?;
        }
        self.count(upto);
        Ok(())
    }

    fn count(&mut self, upto: f64) {
        let hours = (upto - self.time.max(FROM)).max(0.0);
        self.time = upto;
        if hours > 0.0 {
            let busy: u32 = self.hosts.iter().map(|host| host.vms.min(1)).sum();
            let cpus: u32 = self.hosts.iter().map(|host| host.cpus).sum();
            self.used.hosts += hours * 100.0 * f64::from(busy) / f64::from(HOSTS);
            self.used.cpus += hours * 100.0 * f64::from(cpus) / f64::from(CPUS * HOSTS);
        }
    }
}
