//! The `bridges` capability: creates tap devices for a machine's NICs and keeps them attached.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::{QemuHypervisor, Shared, tuning};
use novacron_driver::{BRIDGES_NEED_ROOT, Bridges, Handle, Machine, NicLink, NicPort};
use novacron_network::namespace::{self, Namespace};
use novacron_network::{Links, Port, Tap};

#[async_trait]
impl Bridges for QemuHypervisor {
    async fn check(&self, bridge: &str) -> Result<()> {
        self.shared.links()?.check(bridge).await
    }

    async fn nic_links(&self, handle: &Handle, nics: &[NicPort]) -> Result<Vec<NicLink>> {
        let mut nic_links = vec![NicLink::Attached; nics.len()];
        for port in ports(handle.uid, nics) {
            nic_links[port.index] = match self.shared.links_of(&nics[port.index]) {
                Ok(links) => links.link_state(&port).await?,
                Err(error) => NicLink::Unavailable(error.message),
            };
        }
        Ok(nic_links)
    }

    async fn attach_nics(&self, handle: &Handle, nics: &[NicPort]) -> Result<()> {
        self.guest(handle)?;
        for port in ports(handle.uid, nics) {
            self.shared.links_of(&nics[port.index])?.attach(&port).await?;
        }
        Ok(())
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        match &self.shared.links {
            Some(links) => links.changes(),
            None => Box::pin(futures::stream::pending()),
        }
    }
}

impl QemuHypervisor {
    /// The function that gives each guest's user id, if guests run as dedicated users.
    pub fn guest_user(&self) -> Option<fn(Uuid) -> u32> {
        self.shared.own_users.then_some(super::user::uid_for as fn(Uuid) -> u32)
    }
}

impl Shared {
    fn links(&self) -> Result<&Arc<Links>> {
        self.links.as_ref().ok_or_else(|| {
            Error::unsupported(BRIDGES_NEED_ROOT)
                .hint("run the server as root, or use a user network")
        })
    }

    /// The links of the namespace that has a NIC's tap.
    fn links_of(&self, nic: &NicPort) -> Result<Arc<Links>> {
        let host = self.links()?;
        let Some(network) = nic.namespace else { return Ok(Arc::clone(host)) };

        let opened = Namespace::open(&namespace::path(&self.config.data_dir, network));
        opened.and_then(Links::in_namespace).map(Arc::new).map_err(|error| {
            Error::unavailable(format!("cannot enter the namespace of its network: {error}"))
        })
    }

    /// Opens the taps of a machine that is about to start, keyed by NIC index. A tap disappears
    /// with its last descriptor: when QEMU exits, or immediately if QEMU fails to start.
    pub(super) async fn taps(&self, machine: &Machine) -> Result<BTreeMap<usize, Tap>> {
        let mut taps = BTreeMap::new();
        for port in ports(machine.uid, &machine.nics) {
            taps.insert(port.index, self.open_tap(machine, &port).await?);
        }
        Ok(taps)
    }

    async fn open_tap(&self, machine: &Machine, port: &Port<'_>) -> Result<Tap> {
        let nic = &machine.nics[port.index];
        let links = self.links_of(nic)?;
        let mut tap = links.open_queues(port, tuning::net_queues(machine, nic)).await?;

        if tuning::uses_vhost_net(machine, nic) {
            let failed = |error| Error::unavailable(format!("cannot open /dev/vhost-net: {error}"));
            tap.open_vhost().map_err(failed)?;
        }
        Ok(tap)
    }

    /// Opens the tap of one NIC; `None` if it is not on a bridge.
    pub(super) async fn tap(&self, machine: &Machine, index: usize) -> Result<Option<Tap>> {
        let port = ports(machine.uid, &machine.nics).find(|port| port.index == index);
        match port {
            Some(port) => self.open_tap(machine, &port).await.map(Some),
            None => Ok(None),
        }
    }
}

/// The NICs that are on bridges.
fn ports(uid: Uuid, nics: &[NicPort]) -> impl Iterator<Item = Port<'_>> {
    let numbered = nics.iter().enumerate();
    numbered.filter_map(move |(index, nic)| {
        let bridge =
            if nic.namespace.is_some() { namespace::BRIDGE } else { nic.bridge.as_deref()? };
        Some(Port { uid, index, mac: nic.mac, bridge })
    })
}
