//! Chooses the number of physical address bits of a guest's CPU.
//!
//! Most guests keep QEMU's default of 40. The others get no more than they need, so that they can
//! migrate to as many hosts as possible.

use std::sync::LazyLock;

use novacron_driver::Machine;
use novacron_host::hardware::Accelerator;
use novacron_model::compute::host_device::DeviceBus;
use novacron_model::compute::vm::layout::DIMM_SLOTS;
use novacron_model::{Bytes, Error, Result};

/// The 32-bit and 64-bit PCI windows.
const PCI_WINDOWS: Bytes = Bytes::gib(2 + 32);
/// On AMD CPUs, a reserved range starts here. QEMU moves memory that would reach it to [`RELOCATED`].
const RESERVED_START: Bytes = Bytes::gib(1012);
const RELOCATED: Bytes = Bytes::gib(1024);
/// Enough for the memory of any set of GPUs.
const DEVICE_BITS: u32 = 46;
/// What x86-64 allows, and emulation supports.
const BITS_MAX: u32 = 52;

static HOST_BITS: LazyLock<u32> = LazyLock::new(host_bits);

/// The bits to give QEMU, unless its default suffices. Fails if this host has too few.
///
/// `iommu_bits` is the narrowest IOMMU of the guest's host devices. The firmware puts devices at the
/// top of the address space, and VFIO must be able to map them there.
pub(super) fn choose(
    machine: &Machine,
    accelerator: Accelerator,
    iommu_bits: Option<u32>,
) -> Result<Option<u32>> {
    let max_memory = machine.slots.as_ref().map_or(machine.memory, |slots| slots.max_memory);
    let cpu_bits = match accelerator {
        Accelerator::Kvm => *HOST_BITS,
        Accelerator::Tcg => BITS_MAX,
    };
    let available = cpu_bits.min(iommu_bits.unwrap_or(BITS_MAX));

    // The host's own CPU model comes with the host's bits.
    if accelerator == Accelerator::Kvm && machine.cpu.is_none() {
        require(least_bits(max_memory), available)?;
        return Ok((available < cpu_bits).then_some(available));
    }

    let has_pci_device = machine.devices.iter().any(|device| device.bus != DeviceBus::Usb);
    let for_devices = has_pci_device.then_some(DEVICE_BITS.min(available));
    let needed = for_memory(machine.memory, max_memory).max(for_devices);

    // A guest that has run in another process keeps the bits that it knows.
    let recorded = machine.platform.as_ref().and_then(|platform| platform.address_bits);
    let bits = recorded.or(needed);

    // Some hosts have fewer bits than QEMU's default.
    require(bits.unwrap_or(least_bits(machine.memory)), available)?;
    Ok(bits)
}

fn require(bits: u32, available: u32) -> Result<()> {
    if bits <= available {
        return Ok(());
    }

    let message =
        format!("the guest needs {bits} physical address bits, and this host supports {available}");
    Err(Error::unsupported(message)
        .hint("use another node, or lower the VM's memory and max_memory"))
}

/// The bits without which a guest cannot reach this much memory and any device.
fn least_bits(memory: Bytes) -> u32 {
    (memory.0 + 1).next_power_of_two().ilog2()
}

fn for_memory(memory: Bytes, max_memory: Bytes) -> Option<u32> {
    // QEMU leaves a GiB for the alignment of each memory module.
    let alignment = if max_memory > memory { Bytes::gib(DIMM_SLOTS as u64 + 1).0 } else { 0 };
    let end = max_memory.0 + alignment + PCI_WINDOWS.0;
    if end <= RESERVED_START.0 {
        return None;
    }

    // The firmware takes the last eighth of the address space for PCI devices.
    Some(((RELOCATED.0 + end) / 7 * 8).next_power_of_two().ilog2())
}

/// Reads `address sizes : 46 bits physical, 48 bits virtual`. Without that line, QEMU decides.
fn host_bits() -> u32 {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let Some((before, _)) = info.split_once(" bits physical") else { return BITS_MAX };
    let last_word = before.rsplit(' ').next().unwrap_or_default();
    last_word.parse().unwrap_or(BITS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_must_fit_a_host_with_few_bits() {
        assert!(require(least_bits(Bytes::gib(256)), 39).is_ok());
        assert!(require(least_bits(Bytes::gib(512)), 39).is_err());
        assert!(require(least_bits(Bytes::gib(64)), 36).is_err());
    }

    #[test]
    fn only_memory_beyond_the_default_address_space_adds_bits() {
        let bits = [896, 1024, 4096, 16_384].map(|gib| for_memory(Bytes::gib(1), Bytes::gib(gib)));
        assert_eq!(bits, [None, Some(42), Some(43), Some(45)]);
    }
}
