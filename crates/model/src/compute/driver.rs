//! The drivers that run guests, and the capabilities in which they differ.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster::node::HypervisorReport;
use crate::error::{Error, Result};

mod table;

pub use table::markdown;

/// The driver that runs a VM's guest.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[schema(as = VmDriver)]
pub enum Driver {
    #[default]
    Qemu,
    Containerd,
    Docker,
    Xen,
    Vsphere,
    Hyperv,
}

impl Driver {
    pub const ALL: [Self; 6] =
        [Self::Qemu, Self::Containerd, Self::Docker, Self::Xen, Self::Vsphere, Self::Hyperv];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Qemu => "qemu",
            Self::Containerd => "containerd",
            Self::Docker => "docker",
            Self::Xen => "xen",
            Self::Vsphere => "vsphere",
            Self::Hyperv => "hyperv",
        }
    }

    /// The driver with this name in a node report or a handle. The simulator stands in for QEMU.
    pub fn of_name(name: &str) -> Option<Self> {
        let name = if name == "sim" { "qemu" } else { name };
        Self::ALL.into_iter().find(|driver| driver.as_str() == name)
    }

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub fn is_qemu(&self) -> bool {
        *self == Self::Qemu
    }

    pub fn is_container(self) -> bool {
        matches!(self, Self::Containerd | Self::Docker)
    }

    /// Whether the guests run on a host that does not run this daemon.
    pub fn is_remote(self) -> bool {
        matches!(self, Self::Vsphere | Self::Hyperv)
    }

    pub fn supports(self, capability: Capability) -> bool {
        table::capabilities(self).contains(&capability)
    }

    /// Fails with `Unsupported`, and names the driver, unless it has the capability.
    pub fn require(self, capability: Capability) -> Result<()> {
        if self.supports(capability) {
            return Ok(());
        }
        let message = format!("driver {self} does not support {}", capability.description());
        Err(Error::unsupported(message)
            .hint("docs/compute/drivers.md lists what each driver supports"))
    }

    pub fn unsupported(self) -> Vec<Capability> {
        Capability::ALL.iter().copied().filter(|capability| !self.supports(*capability)).collect()
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Driver {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|driver| driver.as_str() == name).ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            Error::invalid("driver", format!("unknown driver \"{name}\"; use one of {known}"))
        })
    }
}

impl HypervisorReport {
    /// Whether this is the report of `driver`.
    pub fn serves(&self, driver: Driver) -> bool {
        Driver::of_name(&self.driver) == Some(driver)
    }
}

macro_rules! capabilities {
    ($($name:ident => $description:literal,)*) => {
        /// A feature that not every driver has.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        #[schema(as = DriverCapability)]
        pub enum Capability {
            $($name,)*
        }

        impl Capability {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Completes "does not support".
            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$name => $description,)*
                }
            }
        }
    };
}

capabilities! {
    Pause => "pausing",
    Reset => "resets",
    Logs => "guest logs",
    Console => "a serial console",
    Screen => "a graphical console",
    Exec => "commands and file copies",
    Metrics => "metrics",
    LiveResize => "live CPU and memory changes",
    Hotplug => "hot-plug of disks and NICs",
    Volumes => "volumes",
    AttachVolumes => "attaching and detaching volumes",
    Images => "imported images",
    CloudInit => "cloud-init",
    Cdroms => "CD-ROM drives",
    Uefi => "UEFI",
    Tpm => "a TPM",
    HostDevices => "host devices",
    Tuning => "profiles, CPU pinning and NUMA policies",
    UserNetworks => "user networks",
    BridgeNetworks => "bridge networks",
    ManagedNetworks => "managed networks",
    Snapshots => "snapshots",
    Clone => "cloning",
    Backups => "backups",
    Export => "exports",
    Migration => "migration",
    Failover => "failover",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_stored_form() {
        for driver in Driver::ALL {
            assert_eq!(serde_json::to_value(driver).unwrap(), driver.as_str());
            assert_eq!(driver.as_str().parse(), Ok(driver));
        }
        assert_eq!(Driver::of_name("sim"), Some(Driver::Qemu));
        assert!("sim".parse::<Driver>().is_err());
    }

    #[test]
    fn a_refusal_names_the_driver() {
        assert!(Driver::Qemu.unsupported().is_empty());
        let error = Driver::Docker.require(Capability::Snapshots).unwrap_err();
        assert_eq!(error.message, "driver docker does not support snapshots");
    }
}
