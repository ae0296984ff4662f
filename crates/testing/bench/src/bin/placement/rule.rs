//! The placement rules to compare.

use anyhow::{Context, Result, bail};
use novacron_control::compute::scheduler::Simulation;
use novacron_model::tenancy::project::PlacementPolicy;
use novacron_model::{Bytes, Object, Vm};

use crate::fleet::{self, Size};
use crate::trace::Arrival;

pub const HOSTS: u32 = 100;
pub const CPUS: u32 = 64;
const MEMORY: Bytes = Bytes::gib(256);

#[derive(Debug, Clone, Copy, Default)]
pub struct Host {
    pub cpus: u32,
    pub memory: Bytes,
    pub vms: u32,
}

impl Host {
    pub fn add(&mut self, vm: &Arrival) {
        self.cpus += vm.cpus;
        self.memory.0 += vm.memory.0;
        self.vms += 1;
    }

    pub fn remove(&mut self, vm: &Arrival) {
        self.cpus -= vm.cpus;
        self.memory.0 -= vm.memory.0;
        self.vms -= 1;
    }

    fn fits(&self, vm: &Arrival) -> bool {
        self.cpus + vm.cpus <= CPUS && self.memory.0 + vm.memory.0 <= MEMORY.0
    }

    /// The free CPUs and memory, as fractions of a host.
    fn free(&self) -> [f64; 2] {
        let of = host_fraction(self.cpus, self.memory);
        [1.0 - of[0], 1.0 - of[1]]
    }
}

#[expect(clippy::cast_precision_loss, reason = "memory is far below 2^53 bytes")]
fn host_fraction(cpus: u32, memory: Bytes) -> [f64; 2] {
    [f64::from(cpus) / f64::from(CPUS), memory.0 as f64 / MEMORY.0 as f64]
}

pub enum Rule {
    /// NovaCron's scheduler, and a VM object that is reused for each request.
    Binpack(Box<(Simulation, Object<Vm>)>),
    /// The first host on which the VM fits.
    FirstFit,
    /// The host with the smallest sum of free CPUs and memory.
    BestFit,
    /// The host in use with the largest dot product of free and requested resources. An empty host
    /// is chosen only if the VM fits on no other.
    DotProduct,
}

impl Rule {
    pub const NAMES: [&'static str; 4] = ["binpack", "first-fit", "best-fit", "dot-product"];

    pub fn new(name: &str) -> Result<Self> {
        Ok(match name {
            "binpack" => {
                let state = fleet::state(HOSTS as usize, Size { cpus: CPUS, memory: MEMORY })?;
                let simulation = Simulation::of(&state, PlacementPolicy::Binpack);
                Self::Binpack(Box::new((simulation, fleet::vm(1, Bytes(0))?)))
            }
            "first-fit" => Self::FirstFit,
            "best-fit" => Self::BestFit,
            "dot-product" => Self::DotProduct,
            _ => bail!("no rule {name}"),
        })
    }

    pub fn choose(&mut self, hosts: &[Host], vm: &Arrival) -> Result<Option<usize>> {
        let dot = |free: [f64; 2]| {
            let requested = host_fraction(vm.cpus, vm.memory);
            free[0] * requested[0] + free[1] * requested[1]
        };
        Ok(match self {
            Self::Binpack(ours) => {
                let (simulation, requested) = &mut **ours;
                (requested.spec.cpus, requested.spec.memory) = (vm.cpus, vm.memory);
                let node = simulation.place(requested);
                node.map(|node| node.as_str()[1..].parse().context("a node's number"))
                    .transpose()?
            }
            Self::FirstFit => hosts.iter().position(|host| host.fits(vm)),
            Self::BestFit => best(hosts, vm, |host| -host.free().iter().sum::<f64>()),
            Self::DotProduct => {
                best(hosts, vm, |host| dot(host.free()) + if host.vms > 0 { 2.0 } else { 0.0 })
            }
        })
    }

    /// Releases the resources of a VM that has left its host.
    pub fn forget(&mut self, host: usize, vm: &Arrival) -> Result<()> {
        if let Self::Binpack(ours) = self {
            let (simulation, removed) = &mut **ours;
            (removed.spec.cpus, removed.spec.memory) = (vm.cpus, vm.memory);
            simulation.remove(removed, &fleet::name(host)?);
        }
        Ok(())
    }
}

/// The host with the best score; the first one in a tie.
fn best(hosts: &[Host], vm: &Arrival, points: impl Fn(&Host) -> f64) -> Option<usize> {
    let fit = hosts.iter().enumerate().filter(|(_, host)| host.fits(vm)).rev();
    fit.max_by(|(_, one), (_, other)| points(one).total_cmp(&points(other))).map(|(host, _)| host)
}
