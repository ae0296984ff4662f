//! The chipset's timers and sleep states on the command line.

use novacron_driver::Machine;
use novacron_host::hardware::Accelerator;
use novacron_model::compute::vm::Preset;
use novacron_model::compute::vm::hardware_version::TIMERS_AND_NO_SLEEP;

use super::Args;

impl Args {
    pub(super) fn timers(&mut self, machine: &Machine, accelerator: Accelerator) {
        if machine.preset == Preset::Linux {
            return self.option("-rtc", "base=utc");
        }
        if machine.hardware_version < Some(TIMERS_AND_NO_SLEEP) {
            return self.option("-rtc", "base=localtime");
        }

        // These are Proxmox VE's policies. Windows counts the RTC's interrupts, so missed ones must
        // be made up, and it would prefer the HPET, whose every access leaves the guest.
        self.option("-rtc", "base=localtime,driftfix=slew");
        self.option("-machine", "hpet=off");
        if accelerator == Accelerator::Kvm {
            self.option("-global", "kvm-pit.lost_tick_policy=discard");
        }
    }

    /// Nothing wakes a suspended guest, and the disks of a hibernated one must not be changed.
    pub(super) fn sleep_states(&mut self, machine: &Machine) {
        if machine.hardware_version >= Some(TIMERS_AND_NO_SLEEP) {
            self.option("-global", "ICH9-LPC.disable_s3=1");
            self.option("-global", "ICH9-LPC.disable_s4=1");
        }
    }
}
