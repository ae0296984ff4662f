//! The `offline_disks` capability, with `qemu-nbd` and `virt-v2v`. Both die with the daemon.

mod convert;

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use novacron_backup::nbd::NbdClient;
use novacron_backup::{BlockSink, BlockSource};
use novacron_driver::backup::DiskLayers;
use novacron_driver::offline::{OfflineDisks, OpenDisk};
use novacron_model::compute::vm::Firmware;
use novacron_model::{Code, Error, Result};
use novacron_storage::{io_error, layers};
use tokio::process::Child;
use uuid::Uuid;

pub(crate) use self::convert::is_installed as can_convert;
use crate::QemuHypervisor;
use crate::backup::offline::start_server;
use crate::run_dir::RunDir;

const SOCKET: &str = "offline-disk.sock";
/// `qemu-nbd` exits by itself when its client has left.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

struct ServedDisk {
    client: NbdClient,
    server: Child,
    path: Option<PathBuf>,
}

#[async_trait]
impl OfflineDisks for QemuHypervisor {
    async fn open(&self, vm: Uuid, disk: &DiskLayers, writable: bool) -> Result<Box<dyn OpenDisk>> {
        let run = RunDir::new(&self.shared.runs, vm);
        let (image, option) = if writable {
            (layers::writer_options(disk)?, "--discard=unmap")
        } else {
            (layers::checked_options(disk)?, "--read-only")
        };
        let qemu_img = &self.shared.config.qemu_img;
        let (server, stream) =
            start_server(qemu_img, &run, SOCKET, disk, &image, &[option.into()]).await?;

        let client = NbdClient::connect(stream, "", None).await;
        let client = client.map_err(|error| Error::unavailable(error.to_string()))?;
        Ok(Box::new(ServedDisk { client, server, path: disk.source.path().map(Into::into) }))
    }

    async fn convert(&self, vm: Uuid, disks: &[DiskLayers], firmware: Firmware) -> Result<()> {
        convert::run(&RunDir::new(&self.shared.runs, vm), disks, firmware, self.shared.accelerator)
            .await
    }
}

impl ServedDisk {
    fn check<T>(&self, result: novacron_backup::Result<T>) -> Result<T> {
        result.map_err(|error| match (error, &self.path) {
            (novacron_backup::Error::Full(_), Some(path)) => io_error::full(path),
            (novacron_backup::Error::Full(_), None) => {
                Error::new(Code::StorageFull, "the pool is full")
            }
            (error, _) => Error::unavailable(error.to_string()),
        })
    }
}

#[async_trait]
impl OpenDisk for ServedDisk {
    fn size(&self) -> u64 {
        self.client.size()
    }

    async fn read(&self, range: Range<u64>) -> Result<Chunk> {
        let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        self.check(self.client.read_at(range.start, length).await)
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        self.check(self.client.allocated(range).await)
    }

    async fn write(&self, offset: u64, data: Chunk) -> Result<()> {
        self.check(self.client.write_at(offset, data).await)
    }

    async fn write_zeros(&self, range: Range<u64>) -> Result<()> {
        self.check(self.client.write_zeros(range).await)
    }

    async fn flush(&self) -> Result<()> {
        self.check(self.client.flush().await)
    }

    async fn close(self: Box<Self>) {
        let Self { client, mut server, .. } = *self;
        drop(client);
        if tokio::time::timeout(EXIT_TIMEOUT, server.wait()).await.is_err() {
            tracing::warn!(pid = server.id(), "killing a qemu-nbd that did not exit");
            // If this fails, it has just exited.
            let _ = server.kill().await;
        }
    }
}
