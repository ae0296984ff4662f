//! The settings of SAN pools, their paths, and the record that coordinates their nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::name::Name;
use crate::secret::Secret;
use crate::units::Bytes;

const ISCSI_PORT: u16 = 3260;
const NVME_TCP_PORT: u16 = 4420;

/// A LUN that every node of the pool can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SanSettings {
    /// How the nodes reach the LUN.
    pub transport: SanTransport,
    /// The array's addresses, each as `IP` or `IP:PORT`, one for each path. Required for `iscsi`
    /// and `nvme_tcp`. An iSCSI portal whose target is not `target` ends with `/IQN`.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub portals: Vec<String>,
    /// The IQN of the iSCSI target, or the NQN of the NVMe subsystem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The number of the iSCSI LUN, by default 0, or the NVMe namespace ID, by default 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lun: Option<u32>,
    /// The LUN's path on every node, such as a link in `/dev/disk/by-id`. Required for `device`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// The CHAP user name with which the nodes log in to the iSCSI target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_user: Option<String>,
    /// That user's CHAP password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_password: Option<Secret>,
    /// Erase the LUN if it has a file system, a partition table or another signature. It has no
    /// effect once the pool has been initialized.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wipe: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SanTransport {
    #[default]
    Iscsi,
    NvmeTcp,
    /// A block device that each host provides, as with Fibre Channel.
    Device,
}

impl SanSettings {
    /// The number of the LUN or of the namespace.
    pub fn lun_number(&self) -> u32 {
        self.lun.unwrap_or(u32::from(self.transport == SanTransport::NvmeTcp))
    }

    /// Whether a portal names its own target.
    pub fn has_portal_targets(&self) -> bool {
        self.portals.iter().any(|portal| portal.contains('/'))
    }

    /// The target behind each portal, in their order.
    pub fn portal_targets(&self) -> impl Iterator<Item = &str> {
        let default = self.target.as_deref().unwrap_or_default();
        self.portals
            .iter()
            .map(move |portal| portal.split_once('/').map_or(default, |(_, own)| own))
    }

    /// `None` if a portal is not an address.
    pub fn portal_addresses(&self) -> Option<Vec<SocketAddr>> {
        let port = if self.transport == SanTransport::NvmeTcp { NVME_TCP_PORT } else { ISCSI_PORT };
        let parse = |portal: &String| {
            let portal = portal.split_once('/').map_or(portal.as_str(), |(address, _)| address);
            let without_port = || portal.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, port));
            portal.parse().or_else(|_| without_port()).ok()
        };
        self.portals.iter().map(parse).collect()
    }
}

/// The iSCSI array whose LUNs are to be listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SanDiscoveryRequest {
    /// The array's addresses, each as `IP` or `IP:PORT`, one for each path.
    #[schema(max_items = 16)]
    pub portals: Vec<String>,
    /// The CHAP user name with which the node logs in to the targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_user: Option<String>,
    /// That user's CHAP password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chap_password: Option<Secret>,
}

/// What an iSCSI array offers to one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SanDiscovery {
    /// The LUNs, each with all its paths.
    pub luns: Vec<DiscoveredLun>,
    /// The portals and targets that could not be read, with the reasons.
    pub warnings: Vec<String>,
}

/// A LUN, with the `portals`, `target` and `lun` that a pool on it needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiscoveredLun {
    /// Its worldwide identifier; empty if it has none.
    pub wwid: String,
    /// Its capacity.
    pub size_bytes: Bytes,
    /// The portals that lead to it. One whose target is not `target` ends with `/IQN`.
    pub portals: Vec<String>,
    /// The IQN of the first portal's target.
    pub target: String,
    /// Its number.
    pub lun: u32,
}

/// One way from a node to a SAN pool's LUN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SanPath {
    /// The portal, or the name of the path's device.
    pub name: String,
    /// Why the path carries no I/O; absent while it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The lock on a SAN pool's LVM metadata, and the nodes that may use the LUN. It is not a section of
/// the pool, so that taking the lock wakes none of the pool's watchers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SanLock {
    pub pool_uid: Uuid,
    /// Writer: that node. The pool's planner releases the lock of a fenced or removed node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Name>,
    /// The boot ID of each node that may have volumes open; `None` if a restored state cannot know
    /// it. Writers: as for `owner`.
    #[serde(default)]
    pub boot_ids: BTreeMap<Name, Option<String>>,
    /// Present once the cluster's state has been restored: the nodes that were fenced or removed
    /// since. Any other node may have volumes open, even if this state has never heard of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_since_restore: Option<BTreeSet<Name>>,
}

impl SanLock {
    /// The start of the store keys, which end with the pool's name.
    pub const PREFIX: &str = "san-lock/";

    pub fn key(pool: &str) -> String {
        format!("{}{pool}", Self::PREFIX)
    }

    /// Whether that boot of that node can no longer write to the LUN.
    pub fn has_ended(&self, node: &str, boot_id: &str) -> bool {
        let is_node = |name: &Name| name.as_str() == node;
        match self.boot_ids.iter().find(|(name, _)| is_node(name)) {
            Some((_, known)) => known.as_ref().is_some_and(|known| known != boot_id),
            None => self.ended_since_restore.as_ref().is_none_or(|ended| ended.iter().any(is_node)),
        }
    }

    /// The record without what it says about this node.
    #[must_use]
    pub fn without(&self, node: &str) -> Self {
        let mut rest = self.clone();
        rest.owner.take_if(|owner| owner.as_str() == node);
        rest.boot_ids.retain(|name, _| name.as_str() != node);
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_portal_has_the_port_of_its_transport() {
        let portals = ["10.0.0.5", "fd00::5", "[fd00::5]:99"].map(String::from).to_vec();
        let iscsi = SanSettings { portals, ..SanSettings::default() };
        let addresses = iscsi.portal_addresses().unwrap();
        let shown: Vec<String> = addresses.iter().map(SocketAddr::to_string).collect();
        assert_eq!(shown, ["10.0.0.5:3260", "[fd00::5]:3260", "[fd00::5]:99"]);
        let nvme = SanSettings { transport: SanTransport::NvmeTcp, ..iscsi };
        assert_eq!(nvme.portal_addresses().unwrap()[0].port(), 4420);
        assert_eq!(nvme.lun_number(), 1);
    }

    #[test]
    fn a_boot_has_ended_only_if_its_node_is_absent_or_has_another() {
        let name = |name: &str| Name::new(name).unwrap();
        let boot_ids = [(name("a"), Some("2".to_owned())), (name("b"), None)].into();
        let lock = SanLock { boot_ids, ..SanLock::default() };
        assert!(lock.has_ended("a", "1") && lock.has_ended("c", "1"));
        assert!(!lock.has_ended("a", "2") && !lock.has_ended("b", "1"));
        let restored = SanLock { ended_since_restore: Some([name("d")].into()), ..lock };
        assert!(!restored.has_ended("c", "1") && restored.has_ended("d", "1"));
    }
}
