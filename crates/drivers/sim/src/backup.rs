//! The simulated `backups` capability. A disk's content is its number followed by zeros. There is
//! no change tracking.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use novacron_backup::BlockSource;
use novacron_backup::nbd::{DiskServerConfig, NbdClient, serve};
use novacron_base::task::spawn;
use novacron_driver::Handle;
use novacron_driver::backup::{
    BackupServer, Backups, Capture, CaptureDisk, CapturePurpose, DirtyBitmap, DiskExport,
    DiskLayers, DiskWriter, Fill, NbdExport,
};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use uuid::Uuid;

use super::SimHypervisor;
use super::disks::disk_key;

const PIPE: usize = 256 << 10;
const SECTOR: u64 = 512;

struct Content {
    number: u64,
    size: u64,
}

#[async_trait]
impl BlockSource for Content {
    fn size(&self) -> u64 {
        self.size
    }

    async fn read_at(&self, offset: u64, length: usize) -> novacron_backup::Result<bytes::Bytes> {
        let mut data = vec![0; length];
        let skipped = usize::try_from(offset).unwrap_or(usize::MAX);
        for (to, from) in data.iter_mut().zip(self.number.to_be_bytes().into_iter().skip(skipped)) {
            *to = from;
        }
        Ok(data.into())
    }

    async fn allocated(&self, range: Range<u64>) -> novacron_backup::Result<Vec<Range<u64>>> {
        let first_sector = range.start..range.end.min(SECTOR);
        Ok(Some(first_sector).into_iter().filter(|part| !part.is_empty()).collect())
    }
}

#[async_trait]
impl Backups for SimHypervisor {
    async fn bitmaps(&self, _: Option<&Handle>, _: &DiskLayers) -> Result<Vec<DirtyBitmap>> {
        Ok(Vec::new())
    }

    async fn remove_bitmap(&self, _: Option<&Handle>, _: &DiskLayers, name: &str) -> Result<()> {
        Err(Error::conflict(format!("the disk has no dirty bitmap \"{name}\"")))
    }

    async fn prepare(&self, _: &Capture) -> Result<()> {
        self.latency().await;
        Ok(())
    }

    /// [`Self::export`] reads all disks at once.
    async fn capture(&self, _: &Capture) -> Result<()> {
        Ok(())
    }

    async fn export(&self, capture: &Capture) -> Result<Vec<DiskExport>> {
        let state = self.world.lock();
        let export = |disk: &CaptureDisk| {
            let number =
                state.disks.get(&disk_key(&disk.layers.source)).map_or(0, |disk| disk.written);
            let (local, remote) = tokio::io::duplex(PIPE);
            let server = spawn(serve(remote, "", Arc::new(Content { number, size: disk.size.0 })));
            DiskExport {
                view: NbdExport::Stream(Box::new(local)),
                bitmap: None,
                changes: None,
                current: None,
                close: async move { server.abort() }.boxed(),
            }
        };

        Ok(capture.disks.iter().map(export).collect())
    }

    async fn release(&self, _: Uuid, _: CapturePurpose) -> Result<()> {
        Ok(())
    }

    async fn write_disk(&self, disk: &DiskLayers, _: bool) -> Result<DiskWriter> {
        let (local, remote) = tokio::io::duplex(PIPE);
        let world = self.world.clone();
        let path = disk_key(&disk.source);
        let done = async move {
            let failed = |error: novacron_backup::Error| Error::unavailable(error.to_string());
            let client = NbdClient::connect(remote, "", None).await.map_err(failed)?;
            let data = client.read_at(0, size_of::<u64>()).await.map_err(failed)?;
            let number = data.first_chunk().copied().map_or(0, u64::from_be_bytes);
            world.change_disk(&path, |disk| disk.written = number);
            Ok(())
        };

        Ok(DiskWriter { stream: Box::new(local), done: done.boxed() })
    }

    async fn find_server(&self, volume: Uuid, _: Option<Uuid>) -> Result<Option<BackupServer>> {
        let is_running = self.world.lock().disks.contains_key(&server_key(&volume.to_string()));
        Ok(is_running.then(|| server(volume)))
    }

    /// The server is a disk in the simulated world that holds the backup's number.
    async fn start_server(
        &self,
        volume: Uuid,
        _: Option<Uuid>,
        config: &[u8],
    ) -> Result<BackupServer> {
        let failed = |error: novacron_backup::Error| Error::unavailable(error.to_string());
        let config: DiskServerConfig =
            serde_json::from_slice(config).map_err(|error| Error::internal(error.to_string()))?;

        let cache = novacron_backup::IndexCache::default();
        let disk = config.open(cache, || {}).await.map_err(failed)?;
        let data = disk.read_at(0, size_of::<u64>()).await.map_err(failed)?;
        let number = data.first_chunk().copied().map_or(0, u64::from_be_bytes);

        self.world.change_disk(&server_key(&volume.to_string()), |disk| disk.written = number);
        Ok(server(volume))
    }

    /// A simulated server reads nothing after its start.
    async fn take_damage_flag(&self, _volume: Uuid) -> Result<bool> {
        Ok(false)
    }

    async fn forget_server(&self, volume: Uuid) -> Result<()> {
        self.world.put_disk(&server_key(&volume.to_string()), None);
        Ok(())
    }

    async fn fill_live(
        &self,
        handle: &Handle,
        disk: &DiskLayers,
        _: Option<Bytes>,
    ) -> Result<Fill> {
        let key = disk_key(&disk.source);
        if !self.world.update_guest(handle, |guest| Ok(guest.drives.contains_key(&key)))? {
            return Ok(Fill::NotOpen);
        }

        self.fill(&key);
        Ok(Fill::Complete)
    }

    async fn fill_stopped(&self, disk: &DiskLayers) -> Result<()> {
        self.fill(&disk_key(&disk.source));
        Ok(())
    }
}

impl SimHypervisor {
    /// Gives a disk its server's number, unless the guest has written another. A disk's file is
    /// named after its volume.
    fn fill(&self, disk: &Path) {
        let volume = disk.file_stem().unwrap_or_default().to_string_lossy();
        let number = self.world.disk(&server_key(&volume)).written;
        self.world.change_disk(disk, |disk| {
            if disk.written == 0 {
                disk.written = number;
            }
        });
    }
}

fn server_key(volume: &str) -> PathBuf {
    Path::new("/nbd").join(volume)
}

fn server(volume: Uuid) -> BackupServer {
    let source = DiskSource::Nbd(server_key(&volume.to_string()));
    BackupServer { source, exited: futures::future::pending().boxed() }
}
