//! Reads discovered VMs for an import. That modifies nothing, so any replica may do it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use novacron_base::task::spawn;
use novacron_driver::remote::{Extents, RemoteConnector, RemoteExport, RemoteHypervisor};
use novacron_model::compute::hypervisor::HypervisorSpec;
use novacron_model::compute::hypervisor::inventory::{PowerState, VmInfo};
use novacron_model::compute::hypervisor::source::{DiskAccess, SourceDisk, SourceVm};
use novacron_model::{Error, Result};
use tokio::sync::mpsc;

use crate::Connector;
use crate::feed::cleaned;

const CHUNK: u64 = 4 << 20;
const READS_IN_FLIGHT: usize = 4;
const INSPECTIONS_IN_FLIGHT: usize = 8;
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Logs out when dropped.
struct Connection(Arc<dyn RemoteHypervisor>);

impl Connection {
    fn export(&self) -> Result<&dyn RemoteExport> {
        self.0
            .export()
            .ok_or_else(|| Error::unsupported("the hypervisor's driver cannot read disks"))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let driver = self.0.clone();
        spawn(async move { driver.close().await });
    }
}

impl Connector {
    /// See [`RemoteExport::folders`].
    pub async fn folders(
        &self,
        hypervisor: &HypervisorSpec,
    ) -> Result<BTreeMap<String, Vec<String>>> {
        Connection(self.connect(hypervisor).await?).export()?.folders().await
    }

    /// One result for each ID.
    pub async fn inspect(
        &self,
        hypervisor: &HypervisorSpec,
        ids: &[String],
    ) -> Result<Vec<Result<SourceVm>>> {
        let connection = Connection(self.connect(hypervisor).await?);
        let export = connection.export()?;
        let inspections: Vec<_> = ids.iter().map(|id| inspect_with_access(export, id)).collect();
        Ok(futures::stream::iter(inspections).buffered(INSPECTIONS_IN_FLIGHT).collect().await)
    }

    /// The raw content of the disk at `position`, over a connection of its own.
    pub async fn read_disk(
        &self,
        hypervisor: &HypervisorSpec,
        vm: VmInfo,
        position: usize,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        let connection = Connection(self.connect(hypervisor).await?);
        let mut source = connection.export()?.inspect(&vm.id).await?;

        // `position` refers to the caller's list of disks, which must still be current.
        let current = connection.0.vm(&vm.id).await?.map(cleaned);
        if !current.is_some_and(|current| current.uuid == vm.uuid && current.disks == vm.disks) {
            return Err(Error::conflict("the VM has just been changed").hint("try again"));
        }
        if source.power != PowerState::Stopped {
            return Err(Error::conflict("the VM is not powered off, so its disks may change")
                .hint("shut it down first"));
        }

        let disk = source.disks.get(position).cloned();
        let disk = disk.ok_or_else(|| Error::conflict(format!("the VM has no disk {position}")))?;
        source.disks = vec![disk.clone()];
        if let Some(obstacle) = source.disk_read_errors(false, None).into_iter().next() {
            return Err(obstacle);
        }

        let (sender, mut receiver) = mpsc::channel(1);
        spawn(async move {
            let sent = async { send_disk(connection.export()?, &vm.id, &disk, &sender).await };
            if let Err(error) = sent.await {
                // The reader may have left.
                let _ = sender.send(Err(error)).await;
            }
        });

        // An error of the first read belongs in the response's status.
        let first = receiver.recv().await.transpose()?;
        let rest = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
        Ok(futures::stream::iter(first.map(Ok)).chain(rest).boxed())
    }
}

async fn inspect_with_access(export: &dyn RemoteExport, id: &str) -> Result<SourceVm> {
    let mut source = export.inspect(id).await?;
    source.access = export.check_access(&source).await;
    Ok(source)
}

async fn send_disk(
    export: &dyn RemoteExport,
    id: &str,
    disk: &SourceDisk,
    sender: &mpsc::Sender<Result<Bytes>>,
) -> Result<()> {
    if disk.access == DiskAccess::Export {
        return send_extents(export.export_disk(id, None, &disk.key).await?, disk.size.0, sender)
            .await;
    }

    let file = export.open_disk(id, None, &disk.key).await?;
    let file = file.as_ref();
    let starts = (0..file.size().div_ceil(CHUNK)).map(|number| number * CHUNK);
    let reads = futures::stream::iter(starts).map(|start| async move {
        Ok((start, file.read(start..file.size().min(start + CHUNK)).await?))
    });
    send_extents(reads.buffered(READS_IN_FLIGHT).boxed(), disk.size.0, sender).await
}

/// Sends ascending extents, with zeros between them and up to `size`.
async fn send_extents(
    mut extents: Extents<'_>,
    size: u64,
    sender: &mpsc::Sender<Result<Bytes>>,
) -> Result<()> {
    let send = async |data: Bytes| {
        sender.send(Ok(data)).await.map_err(|_| Error::unavailable("the reader has left"))
    };

    let mut position = 0;
    loop {
        let extent = extents.try_next().await?;
        let start = extent.as_ref().map_or(size, |(offset, _)| *offset);
        while position < start {
            let length =
                usize::try_from(start - position).map_or(ZEROS.len(), |gap| gap.min(ZEROS.len()));
            send(Bytes::from_static(&ZEROS[..length])).await?;
            position += length as u64;
        }

        let Some((_, data)) = extent else { return Ok(()) };
        position += data.len() as u64;
        send(data).await?;
    }
}
