//! Floating IPs: external addresses that are translated to VMs on a managed network, or held by a
//! load balancer.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::compute::vm::Protocol;
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Visibility, WriteCheck,
};
use crate::meta::{Kind, ObjectRef, Scope};
use crate::name::Name;

/// The status section with a [`FloatingIpBinding`].
pub const BINDING: &str = "binding";
/// The status section with a [`Holder`].
pub const HOLDER: &str = "holder";

const FORWARDS_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FloatingIp;

impl Kind for FloatingIp {
    const KIND: &'static str = "floating-ip";
    const PLURAL: &'static str = "floating-ips";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::FloatingIp,
        display_name: "floating IP",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::immutable("address").server_default(),
            FieldRule::immutable("pool").server_default(),
        ],
        references: &[
            Reference::new("pool", KindId::AddressPool, OnDelete::ByAdmission),
            Reference::new("vm", KindId::Vm, OnDelete::Detach),
            Reference::new("forwards.vm", KindId::Vm, OnDelete::Detach),
            Reference::new("virtual_address.network", KindId::Network, OnDelete::Restrict),
        ],
        agent: AgentWork::None,
    };
    type Spec = FloatingIpSpec;
    type Status = FloatingIpStatus;
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingIpSpec {
    /// The address pool. Defaults to the first with a free address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// The external IPv4 address. Defaults to a free one of the pool, and cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = Ipv4)]
    pub address: Option<Ipv4Addr>,
    /// The VM that receives all traffic except that of `forwards`, on its first managed network.
    /// Its outbound connections use the address too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<Name>,
    /// An address that guests move among themselves, as with VRRP. It receives the traffic instead
    /// of `vm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_address: Option<VirtualAddress>,
    /// Single ports that are forwarded to VMs on the same network.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub forwards: Vec<FloatingIpForward>,
}

impl FloatingIpSpec {
    pub fn check(&self) -> Result<()> {
        if self.vm.is_some() && self.virtual_address.is_some() {
            let message = "a floating IP leads either to a VM or to a virtual address";
            return Err(Error::invalid("spec.virtual_address", message));
        }

        if self.forwards.len() > FORWARDS_MAX {
            let message = format!("a floating IP forwards at most {FORWARDS_MAX} ports");
            return Err(Error::invalid("spec.forwards", message));
        }
        for (index, forward) in self.forwards.iter().enumerate() {
            let field = format!("spec.forwards[{index}]");
            if forward.port == 0 || forward.guest_port == 0 {
                return Err(Error::invalid(field, "a port must be between 1 and 65535"));
            }

            let listens = (forward.port, forward.protocol);
            if self.forwards[..index].iter().any(|other| (other.port, other.protocol) == listens) {
                let message = format!("port {} is forwarded twice", forward.port);
                return Err(Error::invalid(field, message));
            }
        }
        Ok(())
    }

    /// The VMs that receive traffic.
    pub fn vms(&self) -> impl Iterator<Item = &Name> {
        self.vm.iter().chain(self.forwards.iter().map(|forward| &forward.vm))
    }
}

/// An address that guests move among themselves, as with VRRP. Their NICs must allow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VirtualAddress {
    /// The managed network that the address is on.
    pub network: Name,
    /// The IPv4 address on that network. The guests' NICs must have it in `allowed_addresses`.
    #[schema(value_type = String, format = Ipv4)]
    pub address: Ipv4Addr,
}

impl FromStr for VirtualAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid("spec.virtual_address", "a virtual address has the form NETWORK:ADDRESS")
                .hint("for example app:10.10.0.9")
        };
        let (network, address) = text.trim().split_once(':').ok_or_else(invalid)?;
        Ok(Self { network: Name::new(network)?, address: address.parse().map_err(|_| invalid())? })
    }
}

impl fmt::Display for VirtualAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.network, self.address)
    }
}

/// A port of a floating IP that is forwarded to a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingIpForward {
    /// The transport protocol. Defaults to `tcp`.
    #[serde(default)]
    pub protocol: Protocol,
    /// The port on the floating IP.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// The name of the VM that receives the traffic.
    pub vm: Name,
    /// The port in the guest.
    #[schema(minimum = 1, maximum = 65535)]
    pub guest_port: u16,
}

impl FromStr for FloatingIpForward {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid("spec.forwards", "a forward has the form PORT:VM:GUEST_PORT[/udp]")
                .hint("for example 2222:web:22")
        };

        let (ports, protocol) = match text.trim().split_once('/') {
            None => (text.trim(), Protocol::Tcp),
            Some((ports, word)) if word.eq_ignore_ascii_case("tcp") => (ports, Protocol::Tcp),
            Some((ports, word)) if word.eq_ignore_ascii_case("udp") => (ports, Protocol::Udp),
            Some(_) => return Err(invalid()),
        };

        let fields: Vec<&str> = ports.split(':').collect();
        let [port, vm, guest_port] = fields[..] else { return Err(invalid()) };
        let number = |text: &str| text.parse::<u16>().map_err(|_| invalid());
        let port = number(port)?;
        let guest_port = number(guest_port)?;
        Ok(Self { protocol, port, vm: Name::new(vm)?, guest_port })
    }
}

impl fmt::Display for FloatingIpForward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.protocol == Protocol::Udp { "/udp" } else { "" };
        write!(f, "{}:{}:{}{suffix}", self.port, self.vm, self.guest_port)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingIpStatus {
    /// Where its traffic goes. Writer: the floating IP's planner; admission creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<FloatingIpBinding>,
    /// The object that manages it. Writer: the holder's planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Holder>,
    /// Why the floating IP is not in effect. Derived when read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The ports that a floating IP's VMs resolve to. Their network's gateway translates it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingIpBinding {
    /// The name of the managed network that the floating IP leads to.
    pub network: Name,
    /// The UID of that network.
    pub network_uid: Uuid,
    /// The VMs that receive traffic, with the host addresses of their ports.
    pub targets: Vec<FloatingIpTarget>,
    /// The host address of the virtual address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = Ipv4)]
    pub virtual_host_address: Option<Ipv4Addr>,
}

impl FloatingIpBinding {
    pub fn target(&self, vm: &Name) -> Option<&FloatingIpTarget> {
        self.targets.iter().find(|target| target.vm == *vm)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingIpTarget {
    /// The VM's name.
    pub vm: Name,
    /// The host address of the VM's port.
    #[schema(value_type = String, format = Ipv4)]
    pub host_address: Ipv4Addr,
}

/// An object that listens on a floating IP itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = FloatingIpHolder)]
pub struct Holder {
    /// The object that listens on the address, such as a load balancer.
    pub object: ObjectRef,
    /// The node that has the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The TCP and UDP ports that the node accepts on the address.
    #[serde(default)]
    pub ports: Vec<u16>,
}
