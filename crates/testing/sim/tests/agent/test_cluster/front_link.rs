//! A host's front link, which has its default route. The cluster's own traffic takes another link.

use std::net::Ipv4Addr;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use novacron_model::Result;
use novacron_network::driver::{Failures, NetworkDriver, NodeNetworks};
use novacron_network::uplinks::{Carriers, LinkMonitor};
use tokio::sync::watch;

const NAME: &str = "front";

/// A network driver that builds nothing, and observes one link. Clones share its cable.
#[derive(Clone)]
pub struct FrontLink {
    has_carrier: watch::Sender<bool>,
}

impl FrontLink {
    pub fn plugged_in() -> Self {
        Self { has_carrier: watch::Sender::new(true) }
    }

    pub fn set_carrier(&self, has_carrier: bool) {
        self.has_carrier.send_replace(has_carrier);
    }
}

#[async_trait]
impl NetworkDriver for FrontLink {
    fn check(&self) -> Result<()> {
        Ok(())
    }

    async fn node_addresses(&self) -> Vec<Ipv4Addr> {
        Vec::new()
    }

    fn link_monitor(&self) -> Option<&dyn LinkMonitor> {
        Some(self)
    }

    async fn apply(&self, _desired: NodeNetworks, _repair: bool) -> Failures {
        Failures::default()
    }
}

#[async_trait]
impl LinkMonitor for FrontLink {
    async fn carriers(&self) -> Result<Carriers> {
        Ok(Carriers {
            links: [(NAME.to_owned(), *self.has_carrier.borrow())].into(),
            default_links: [NAME.to_owned()].into(),
            ..Carriers::default()
        })
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        Box::pin(stream::unfold(self.has_carrier.subscribe(), async |mut cable| {
            cable.changed().await.ok()?;
            Some(((), cable))
        }))
    }
}
