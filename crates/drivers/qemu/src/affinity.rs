//! The `affinity` capability: pins the threads of a guest's process to host CPUs (sched(7)).
//!
//! The process starts on the union of its vCPUs' host CPUs, so that vCPUs never run elsewhere. Once
//! QEMU responds, each vCPU thread and all other threads get their own affinity.

use std::collections::BTreeMap;
use std::fs;

use async_trait::async_trait;
use novacron_model::{CpuSet, Error, Result};
use rustix::io::Errno;
use rustix::process::Pid;
use rustix::thread::{CpuSet as Mask, sched_getaffinity, sched_setaffinity};
use serde_json::Value;

use super::QemuHypervisor;
use super::guest::Guest;
use super::qmp::items;
use novacron_driver::{Affinity, CpuAffinity, Handle};

#[async_trait]
impl Affinity for QemuHypervisor {
    async fn set_affinity(&self, handle: &Handle, affinity: &CpuAffinity) -> Result<()> {
        self.guest(handle)?.set_affinity(affinity).await
    }

    async fn vcpu_affinity(&self, handle: &Handle) -> Result<Vec<CpuSet>> {
        let threads = self.guest(handle)?.cpu_threads().await?;
        let by_number: BTreeMap<_, _> = threads.into_iter().map(|(id, cpu)| (cpu, id)).collect();
        by_number.into_values().map(affinity_of).collect()
    }
}

impl Guest {
    pub(super) async fn set_affinity(&self, affinity: &CpuAffinity) -> Result<()> {
        let vcpu_threads = self.cpu_threads().await?;

        // Threads that the main thread creates from now on inherit its affinity.
        pin_thread(self.process.pid, &affinity.emulator)?;
        for thread in threads(self.process.pid) {
            let cpus = vcpu_threads.get(&thread).and_then(|number| affinity.vcpus.get(*number));
            pin_thread(thread, cpus.unwrap_or(&affinity.emulator))?;
        }
        Ok(())
    }

    /// Maps the thread id of each vCPU to its index.
    async fn cpu_threads(&self) -> Result<BTreeMap<u32, usize>> {
        let response = self.call("query-cpus-fast", Value::Null).await?;
        let thread = |cpu: &Value| {
            let thread = u32::try_from(cpu["thread-id"].as_u64()?).ok()?;
            let index = usize::try_from(cpu["cpu-index"].as_u64()?).ok()?;
            Some((thread, index))
        };
        Ok(items(&response).filter_map(thread).collect())
    }
}

/// The union of the host CPUs of all vCPUs.
pub(super) fn union_mask(affinity: &CpuAffinity) -> Mask {
    mask(&affinity.vcpus.iter().fold(CpuSet::new(), |all, cpus| all.or(cpus)))
}

fn mask(cpus: &CpuSet) -> Mask {
    let mut mask = Mask::new();
    // The system call accepts higher CPU numbers, but its wrapper does not.
    let numbers = cpus.iter().map(|cpu| cpu as usize);
    for cpu in numbers.filter(|cpu| *cpu < Mask::MAX_CPU) {
        mask.set(cpu);
    }
    mask
}

fn threads(pid: u32) -> Vec<u32> {
    let Ok(entries) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

fn pin_thread(thread: u32, cpus: &CpuSet) -> Result<()> {
    match sched_setaffinity(pid(thread), &mask(cpus)) {
        // The thread has just exited.
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(Error::unavailable(format!(
            "a guest cannot run on the host's CPUs {cpus}: {}",
            std::io::Error::from(error)
        ))
        .hint("check that they are online and that the daemon may use them")),
    }
}

fn affinity_of(thread: u32) -> Result<CpuSet> {
    let mask = sched_getaffinity(pid(thread)).map_err(|error| {
        Error::unavailable(format!(
            "cannot read a thread's affinity: {}",
            std::io::Error::from(error)
        ))
    })?;

    let all = 0..u32::try_from(Mask::MAX_CPU).unwrap_or(0);
    Ok(all.filter(|cpu| mask.is_set(*cpu as usize)).collect())
}

fn pid(thread: u32) -> Option<Pid> {
    i32::try_from(thread).ok().and_then(Pid::from_raw)
}
