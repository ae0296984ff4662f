//! Reads the disks of a discovered VM. That modifies nothing, so any replica may do it.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use novacron_driver::remote::RemoteHypervisor;
use novacron_model::compute::hypervisor::HypervisorSpec;
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::{Error, Result};

use crate::Connector;
use crate::feed::cleaned;

/// Logs out when dropped.
struct Connection(Arc<dyn RemoteHypervisor>);

impl Drop for Connection {
    fn drop(&mut self) {
        let driver = self.0.clone();
        tokio::spawn(async move { driver.close().await });
    }
}

impl Connector {
    /// The raw content of the disk at `position`, over a connection of its own.
    pub async fn read_disk(
        self,
        hypervisor: HypervisorSpec,
        vm: VmInfo,
        position: usize,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        let connection = Connection(self.connect(&hypervisor).await?);
        let unsupported =
            || Error::unsupported(format!("driver {} cannot read disks", hypervisor.kind));
        let export = connection.0.export().ok_or_else(unsupported)?;
        let current = connection.0.vm(&vm.id).await?.map(cleaned);
        if !current.is_some_and(|it| it.uuid == vm.uuid && it.disks == vm.disks) {
            return Err(Error::conflict("the VM has just been changed").hint("try again"));
        }
        let content = export.read_disk(&vm.id, position).await?;
        Ok(content
            .inspect(move |_| {
                // The session lasts as long as the stream.
                let _ = &connection;
            })
            .boxed())
    }
}
