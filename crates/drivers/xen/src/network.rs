//! Connects the virtual interfaces (vifs) of domains to bridges.
//!
//! The driver does the work of Xen's hotplug script. A vif gets the name that a tap would have and
//! moves into its network's namespace, so the rules of its port apply to it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_driver::{Bridges, Handle, NicLink, NicPort};
use novacron_model::{Error, Result};
use novacron_network::namespace::{self, Namespace};
use novacron_network::{Links, Port};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{XenHypervisor, xl};

/// A NIC of a domain. With neither a bridge nor a network, it stays disconnected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nic {
    mac: [u8; 6],
    bridge: Option<String>,
    /// The network in whose namespace the bridge is.
    network: Option<Uuid>,
}

impl From<&NicPort> for Nic {
    fn from(nic: &NicPort) -> Self {
        let bridge = nic.namespace.map(|_| namespace::BRIDGE).or(nic.bridge.as_deref());
        Self { mac: nic.mac, bridge: bridge.map(str::to_owned), network: nic.namespace }
    }
}

impl Nic {
    /// The NIC in the syntax of xl-network-configuration(5).
    pub fn spec(&self) -> String {
        format!("mac={},script=/bin/true", self.mac.map(|byte| format!("{byte:02x}")).join(":"))
    }

    pub fn port(&self, uid: Uuid, index: usize) -> Option<Port<'_>> {
        Some(Port { uid, index, mac: self.mac, bridge: self.bridge.as_deref()? })
    }
}

/// The bridges of this host and of its networks.
pub struct Networks {
    host: Arc<Links>,
    data_dir: PathBuf,
}

impl Networks {
    pub fn new(data_dir: &Path) -> Result<Self> {
        let host = Links::new()
            .map_err(|error| Error::unavailable(format!("cannot open netlink: {error}")))?;
        Ok(Self { host: Arc::new(host), data_dir: data_dir.to_owned() })
    }

    /// Checks that the bridges exist, before a domain is created.
    pub async fn check(&self, nics: &[Nic]) -> Result<()> {
        for nic in nics {
            if let Some(bridge) = &nic.bridge {
                self.links(nic)?.check(bridge).await?;
            }
        }
        Ok(())
    }

    /// Attaches the vifs of a new domain.
    pub async fn connect(&self, uid: Uuid, domain: u32, nics: &[Nic]) -> Result<()> {
        for (index, nic) in nics.iter().enumerate() {
            if let Some(port) = nic.port(uid, index) {
                self.links(nic)?.adopt(&self.host, &format!("vif{domain}.{index}"), &port).await?;
            }

            // The back end waits for this report before it connects to the guest.
            let key = format!("/local/domain/0/backend/vif/{domain}/{index}/hotplug-status");
            xl::write_store(&key, "connected").await?;
        }
        Ok(())
    }

    /// The namespace that has a NIC's vif.
    pub fn namespace(&self, nic: &Nic) -> std::io::Result<Namespace> {
        let open = |network| Namespace::open(&namespace::path(&self.data_dir, network));
        nic.network.map_or(Ok(Namespace::HOST), open)
    }

    fn links(&self, nic: &Nic) -> Result<Arc<Links>> {
        if nic.network.is_none() {
            return Ok(Arc::clone(&self.host));
        }
        self.namespace(nic).and_then(Links::in_namespace).map(Arc::new).map_err(|error| {
            Error::unavailable(format!("cannot enter the namespace of its network: {error}"))
        })
    }
}

#[async_trait]
impl Bridges for XenHypervisor {
    async fn check(&self, bridge: &str) -> Result<()> {
        self.host.networks.host.check(bridge).await
    }

    async fn nic_links(&self, handle: &Handle, nics: &[NicPort]) -> Result<Vec<NicLink>> {
        // The vifs are missing while the guest reboots.
        let _guest = self.host.lock(handle.uid).await;

        let mut states = Vec::with_capacity(nics.len());
        for (index, nic) in nics.iter().enumerate() {
            let nic = Nic::from(nic);
            states.push(match (nic.port(handle.uid, index), self.host.networks.links(&nic)) {
                (None, _) => NicLink::Attached,
                (Some(port), Ok(links)) => links.link_state(&port).await?,
                (Some(_), Err(error)) => NicLink::Unavailable(error.message),
            });
        }
        Ok(states)
    }

    async fn attach_nics(&self, handle: &Handle, nics: &[NicPort]) -> Result<()> {
        let _live = self.host.live(handle).await?;
        for (index, nic) in nics.iter().enumerate() {
            let nic = Nic::from(nic);
            if let Some(port) = nic.port(handle.uid, index) {
                self.host.networks.links(&nic)?.attach(&port).await?;
            }
        }
        Ok(())
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        self.host.networks.host.changes()
    }
}
