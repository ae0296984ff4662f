//! Delays the ACPI event that announces a VM generation ID until the whole guest has been loaded.
//!
//! QEMU raises that event whenever it loads a guest. A stream from an affected build has the local
//! APIC of a hot-plugged CPU after the generation ID, so an interrupt for that CPU is lost. The
//! interrupt is level-triggered and stays asserted, which blocks every later ACPI event, such as
//! the power button.
//!
//! The source therefore disables the event in the chipset, and the target enables it again. Only
//! loading raises the event, so it can remain disabled in a guest that stays on the source.

use novacron_model::compute::qemu_defect::LOST_ACPI_INTERRUPT;
use novacron_model::{Error, Result};

use crate::guest::Guest;

/// The I/O ports of the first eight general-purpose events of q35, with BIOS and with UEFI.
const STATUS_PORT: u16 = 0x620;
const ENABLE_PORT: u16 = 0x628;
/// The bit of the generation ID in both registers (QEMU's `docs/specs/vmgenid.rst`).
const GENERATION_EVENT: u8 = 1 << 5;
/// The other events that QEMU raises: those of PCI slots, CPUs and memory.
const HOT_PLUG_EVENTS: u8 = 0b1110;

impl Guest {
    /// Disables the event before a guest is sent, if it could be lost.
    pub(super) async fn delay_generation_event(&self) -> Result<()> {
        let is_affected = LOST_ACPI_INTERRUPT.affects(&self.qemu_version().await?);
        if !is_affected || self.cpu_counts().await?.hot_plugged == 0 {
            return Ok(());
        }

        let enabled = self.read_port(ENABLE_PORT).await?;
        if enabled & GENERATION_EVENT == 0 {
            return Ok(());
        }
        self.enable_events(enabled & !GENERATION_EVENT).await
    }

    /// Enables the event if it has been raised and delayed. A failure is only logged, because it
    /// must not keep the guest paused.
    ///
    /// The registers tell whether one is waiting, so this also works after a restart of the daemon.
    pub(super) async fn deliver_generation_event(&self) {
        if let Err(error) = self.enable_raised_event().await {
            tracing::warn!(uid = %self.handle.uid, %error, "the guest may miss its generation ID");
        }
    }

    async fn enable_raised_event(&self) -> Result<()> {
        let is_raised = self.read_port(STATUS_PORT).await? & GENERATION_EVENT != 0;
        let enabled = self.read_port(ENABLE_PORT).await?;

        // A guest without any enabled event is still booting, and has no handler for it.
        if !is_raised || enabled == 0 || enabled & GENERATION_EVENT != 0 {
            return Ok(());
        }
        self.enable_events(enabled | GENERATION_EVENT).await
    }

    async fn read_port(&self, port: u16) -> Result<u8> {
        // The response has the form `portb[0x0628] = 0x2e`.
        let response = self.hmp(format!("i /b {port:#x}")).await?;
        let value = response.rsplit_once("= 0x").map(|(_, digits)| u8::from_str_radix(digits, 16));

        value.and_then(std::result::Result::ok).ok_or_else(|| {
            Error::unavailable(format!("QEMU did not read I/O port {port:#x}: {response}"))
        })
    }

    /// Enables `events` and the hot-plug events, and disables the others.
    ///
    /// A running guest disables an event while it handles it, and may have enabled it again since
    /// the register was read. Writing that value back would disable the event until the next boot.
    async fn enable_events(&self, events: u8) -> Result<()> {
        let value = events | HOT_PLUG_EVENTS;
        self.hmp(format!("o /b {ENABLE_PORT:#x} {value:#x}")).await.map(drop)
    }
}
