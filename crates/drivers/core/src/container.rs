//! The part of a machine's description that only container drivers use.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use novacron_model::Bytes;
use novacron_model::compute::vm::container::ImageReference;
use novacron_model::network::Cidr;
use uuid::Uuid;

/// A container's workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    pub image: ContainerImage,
    /// Replaces the image's entry point, and discards its command.
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's user: `USER[:GROUP]`.
    pub user: Option<String>,
    pub shm_size: Option<Bytes>,
    /// Replaces the image's command, unless it is empty.
    pub command: Vec<String>,
    /// `NAME=value` pairs, added to the image's environment.
    pub env: Vec<String>,
    /// The mount point of each drive, by its serial number.
    pub mounts: BTreeMap<String, String>,
    /// The configuration of each NIC on a managed network, by its index.
    pub addresses: BTreeMap<usize, NicAddress>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerImage {
    Registry {
        reference: ImageReference,
        credentials: Option<RegistryCredentials>,
    },
    /// The tar file of the imported image with this uid.
    Archive {
        uid: Uuid,
        path: PathBuf,
    },
}

#[derive(Clone, PartialEq, Eq)]
pub struct RegistryCredentials {
    pub username: String,
    pub password: String,
}

impl fmt::Debug for RegistryCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryCredentials(…)")
    }
}

/// The settings that a VM would get from DHCP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NicAddress {
    pub ipv4: Ipv4Addr,
    /// Its first address is the router, and the default name server.
    pub subnet: Cidr,
    pub ipv6: Option<Ipv6Addr>,
    pub mtu: u32,
    pub dns_servers: Vec<std::net::IpAddr>,
    /// The DNS search list.
    pub search: Vec<String>,
}
