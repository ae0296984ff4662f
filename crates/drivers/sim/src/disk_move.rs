//! Simulated disk moves. The target gets the source's content when the disk is held, and a guest
//! with a held disk does not write.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Handle;
use novacron_driver::disk_move::{DiskMove, DiskMoves, MirrorStatus};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::SimHypervisor;
use crate::disks::disk_key;

const COPY_TIME: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct SimMove {
    from: PathBuf,
    to: PathBuf,
    size: Bytes,
    started: Instant,
    duration: Duration,
    pub held: bool,
}

/// A tenth of a simulated disk is allocated.
fn copy_time(plan: &DiskMove) -> Duration {
    let limited = plan.bandwidth.map_or(0, |limit| plan.size.0 / 10 / limit.0.max(1));
    COPY_TIME.max(Duration::from_secs(limited))
}

impl SimHypervisor {
    fn copy_content(&self, plan: &DiskMove) {
        let written = self.world.disk(&disk_key(&plan.from.source)).written;
        self.world.change_disk(&disk_key(&plan.to.source), |disk| disk.written = written);
    }
}

#[async_trait]
impl DiskMoves for SimHypervisor {
    async fn has_disk(&self, handle: &Handle, disk: &DiskSource) -> Result<bool> {
        self.world.update_guest(handle, |guest| Ok(guest.drives.contains_key(&disk_key(disk))))
    }

    async fn start_mirror(&self, handle: &Handle, plan: &DiskMove) -> Result<()> {
        let from = disk_key(&plan.from.source);
        let to = disk_key(&plan.to.source);
        let size = plan.size;
        let started = Instant::now();
        let duration = copy_time(plan);
        self.world.update_guest(handle, |guest| {
            guest.moves.insert(plan.id, SimMove { from, to, size, started, duration, held: false });
            Ok(())
        })
    }

    async fn mirror_status(&self, handle: &Handle, id: Uuid) -> Result<Option<MirrorStatus>> {
        let status = |moving: &SimMove| {
            let percent = moving.started.elapsed().as_millis() * 100 / moving.duration.as_millis();
            match u64::try_from(percent) {
                Ok(percent @ ..100) => MirrorStatus::Copying {
                    done: Bytes(moving.size.0 / 100 * percent),
                    total: moving.size,
                },
                _ => MirrorStatus::Ready,
            }
        };

        self.world.update_guest(handle, |guest| Ok(guest.moves.get(&id).map(status)))
    }

    async fn synchronize_writes(&self, handle: &Handle, _id: Uuid) -> Result<()> {
        self.world.update_guest(handle, |_| Ok(()))
    }

    async fn hold(&self, handle: &Handle, plan: &DiskMove) -> Result<()> {
        self.world.update_guest(handle, |guest| {
            let moving = guest.moves.get_mut(&plan.id);
            moving.ok_or_else(|| Error::conflict("the disk is not being copied"))?.held = true;
            Ok(())
        })?;

        self.copy_content(plan);
        Ok(())
    }

    async fn switch(&self, handle: &Handle, id: Uuid) -> Result<()> {
        self.world.update_guest(handle, |guest| {
            if let Some(moving) = guest.moves.remove(&id).filter(|moving| moving.held)
                && let Some(drive) = guest.drives.remove(&moving.from)
            {
                guest.drives.insert(moving.to, drive);
            }
            Ok(())
        })
    }

    async fn abandon(&self, handle: &Handle, id: Uuid) -> Result<()> {
        self.world.update_guest(handle, |guest| {
            guest.moves.remove(&id);
            Ok(())
        })
    }

    async fn close_unused(&self, handle: &Handle, disk: &DiskSource) -> Result<bool> {
        Ok(!self.has_disk(handle, disk).await?)
    }

    async fn copy_stopped(
        &self,
        plan: &DiskMove,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<()> {
        for percent in [0, 25, 50, 75] {
            progress(percent);
            sleep(copy_time(plan) / 4).await;
        }

        self.copy_content(plan);
        Ok(())
    }
}
