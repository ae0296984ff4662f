//! SAN pools on this machine, and the tasks that each needs while it is open.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_base::task::spawn;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::pool::{PoolUsage, SanPath, SanSettings, SanTransport};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result, Secret};
use novacron_storage::san::{Chap, Connection, Initialization, IscsiPath, SanConfig, SanPool};
use novacron_storage::{QemuImg, ReceiveMode};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use uuid::Uuid;

use super::{
    ByteStream, Claim, Content, CopySource, ImageStore, IoRecovery, Opening, Pool,
    PoolExportRequest, PoolVolumeRequest, Progress, VolumeClones, VolumeExports, VolumeStore,
    VolumeTransfers,
};

const GROWTH_INTERVAL: Duration = Duration::from_millis(200);
/// Another node may be waiting for the volume.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(10);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(30);
/// A task that keeps failing logs that at most this often.
const WARNING_INTERVAL: Duration = Duration::from_mins(5);

pub(super) struct San {
    pool: Arc<SanPool>,
    tasks: [AbortOnDropHandle<()>; 4],
}

/// How to reach the pool's LUN; `None` if the settings are incomplete.
fn connection(settings: &SanSettings) -> Option<Connection> {
    let chap = match (&settings.chap_user, &settings.chap_password) {
        (Some(user), Some(Secret::Plain(password))) => {
            Some(Chap { user: user.clone(), password: password.clone() })
        }
        _ => None,
    };
    let portals = settings.portal_addresses()?;
    let number = settings.lun_number();

    Some(match settings.transport {
        SanTransport::Iscsi => {
            let lun = u16::try_from(number).ok()?;
            let pairs = portals.into_iter().zip(settings.portal_targets());
            let paths =
                pairs.map(|(portal, target)| IscsiPath { portal, target: target.to_owned() });
            Connection::Iscsi { paths: paths.collect(), lun, chap }
        }
        SanTransport::NvmeTcp => {
            Connection::NvmeTcp { portals, subsystem: settings.target.clone()?, namespace: number }
        }
        SanTransport::Device => Connection::Device(settings.device.clone()?.into()),
    })
}

/// The configuration of the node that initializes the pool.
pub(super) fn config(
    pool: &Opening<'_>,
    state_dir: PathBuf,
    qemu_img: QemuImg,
) -> Result<SanConfig> {
    let incomplete = || Error::internal("the settings of the SAN pool are incomplete");
    let settings = pool.spec.san.as_ref().ok_or_else(incomplete)?;
    Ok(SanConfig {
        uid: pool.uid,
        connection: connection(settings).ok_or_else(incomplete)?,
        initialization: if settings.wipe { Initialization::Wipe } else { Initialization::IfEmpty },
        state_dir,
        qemu_img,
        coordinator: pool.coordinator.ok_or_else(incomplete)?.clone(),
    })
}

/// Runs `work` again and again, with a pause of `interval`, until the handle is dropped.
fn repeat<F: Future<Output = Result<()>> + Send>(
    pool: &Arc<SanPool>,
    interval: Duration,
    failure: &'static str,
    work: impl Fn(Arc<SanPool>) -> F + Send + Sync + 'static,
) -> AbortOnDropHandle<()> {
    let pool = pool.clone();
    let repeated = async move {
        let mut warned_at: Option<tokio::time::Instant> = None;
        loop {
            if let Err(error) = work(pool.clone()).await
                && warned_at.is_none_or(|time| time.elapsed() > WARNING_INTERVAL)
            {
                tracing::warn!(%error, lun = pool.location(), "{failure}; retrying");
                warned_at = Some(tokio::time::Instant::now());
            }
            tokio::time::sleep(interval).await;
        }
    };
    AbortOnDropHandle::new(spawn(repeated.in_current_span()))
}

/// This machine's open SAN pools. Each has one instance, because two would not see each other's
/// locks on its volumes.
#[derive(Default)]
pub(super) struct SanPools(Mutex<HashMap<Uuid, Arc<San>>>);

impl SanPools {
    /// Opens a pool, or gives an open one its changed settings. `all_pools` are those that exist.
    pub async fn open(&self, config: SanConfig, all_pools: &[Uuid]) -> Result<Arc<San>> {
        let uid = config.uid;
        let pools = || self.0.lock();
        pools().retain(|open, _| *open == uid || all_pools.contains(open));

        let open = pools().get(&uid).cloned();
        if let Some(open) = open
            && open.pool.set_connection(config.connection.clone())
        {
            return Ok(open);
        }

        pools().remove(&uid);
        let opened = Arc::new(San::open(config).await?);
        Ok(pools().entry(uid).or_insert(opened).clone())
    }
}

impl San {
    /// Opens the pool and starts its periodic tasks.
    async fn open(config: SanConfig) -> Result<Self> {
        // Only the pool's founder may initialize the LUN, which it does in `Pools::mark`.
        let config = SanConfig { initialization: Initialization::Never, ..config };
        let pool = Arc::new(SanPool::open(config).await?);

        let tasks = [
            repeat(&pool, GROWTH_INTERVAL, "a volume cannot grow", |pool| async move {
                pool.grow_ahead().await
            }),
            repeat(&pool, RELEASE_INTERVAL, "a volume cannot be released", |pool| async move {
                pool.release_idle().await
            }),
            repeat(&pool, RECONNECT_INTERVAL, "a portal cannot be reached", |pool| async move {
                pool.reconnect().await
            }),
            repeat(
                &pool,
                MAINTENANCE_INTERVAL,
                "a SAN pool cannot be checked",
                |pool| async move { pool.maintain().await },
            ),
        ];
        Ok(Self { pool, tasks })
    }
}

#[async_trait]
impl Pool for San {
    async fn usage(&self) -> Result<PoolUsage> {
        let usage = self.pool.usage().await?;
        let path = self.pool.location();
        Ok(PoolUsage { path, total: usage.total, free: usage.free, ..PoolUsage::default() })
    }

    async fn paths(&self) -> Vec<SanPath> {
        self.pool.paths().await
    }

    fn volumes(&self) -> &dyn VolumeStore {
        self
    }

    fn images(&self) -> Option<&dyn ImageStore> {
        None
    }

    async fn release_pool(&self) -> Result<()> {
        self.tasks.iter().for_each(AbortOnDropHandle::abort);
        self.pool.close().await
    }
}

#[async_trait]
impl VolumeStore for San {
    async fn ensure_volume(&self, volume: &PoolVolumeRequest) -> Result<()> {
        self.pool.ensure_volume(&volume.into()).await
    }

    async fn source(&self, uid: Uuid, _format: DiskFormat) -> Result<DiskSource> {
        self.pool.device(uid).await.map(DiskSource::Block)
    }

    async fn exists(&self, uid: Uuid, _format: DiskFormat) -> Result<bool> {
        self.pool.exists(uid).await
    }

    async fn grow_volume(
        &self,
        uid: Uuid,
        _format: DiskFormat,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<Bytes> {
        self.pool.grow_volume(uid, size, key).await
    }

    async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        self.pool.claim(uid, claim).await
    }

    async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        self.pool.check_claim(uid, claim).await
    }

    async fn prepare_switchover(&self, uid: Uuid) -> Result<()> {
        self.pool.refresh(uid).await
    }

    async fn reserve(&self, uid: Uuid, data: Bytes) -> Result<()> {
        self.pool.reserve(uid, data).await
    }

    async fn release_reservation(&self, uid: Uuid) -> Result<()> {
        self.pool.release_reservation(uid).await
    }

    async fn io_recovery(&self, uid: Uuid) -> IoRecovery {
        let capacity = self.pool.writable_size(uid).await;
        match capacity {
            Some(capacity) => IoRecovery::Ready { capacity },
            None => IoRecovery::Waiting,
        }
    }

    async fn volume_used(&self, uid: Uuid) -> Result<Bytes> {
        self.pool.volume_used(uid).await
    }

    async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        self.pool.delete_volume(uid).await
    }

    async fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        self.pool.read_record(uid).await
    }

    async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()> {
        self.pool.write_record(uid, text.as_deref()).await
    }

    fn clones(&self) -> Option<&dyn VolumeClones> {
        Some(self)
    }

    fn exports(&self) -> Option<&dyn VolumeExports> {
        Some(self)
    }

    fn transfers(&self) -> Option<&dyn VolumeTransfers> {
        Some(self)
    }
}

#[async_trait]
impl VolumeClones for San {
    async fn ensure_copy(
        &self,
        volume: &PoolVolumeRequest,
        original: &CopySource,
        progress: Progress,
    ) -> Result<()> {
        let mut report = volume.copy_progress(progress);
        self.pool.ensure_copy(&volume.into(), original, &mut report).await
    }
}

#[async_trait]
impl VolumeExports for San {
    async fn export_volume(&self, export: &PoolExportRequest) -> Result<Content> {
        self.pool.export_volume(&export.into()).await.map(Content::from)
    }
}

fn not_a_file() -> Error {
    Error::unsupported("a volume in a SAN pool cannot be transferred as a file")
}

/// Only moves between pools use it; a migration copies no shared volume.
#[async_trait]
impl VolumeTransfers for San {
    async fn send_volume(&self, _uid: Uuid, _format: DiskFormat) -> Result<ByteStream> {
        Err(not_a_file())
    }

    async fn receive_volume(
        &self,
        _volume: &PoolVolumeRequest,
        _file: ByteStream,
        _keep: ReceiveMode,
    ) -> Result<()> {
        Err(not_a_file())
    }

    async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.pool.prepare_incoming(uid, migration).await
    }

    async fn discard_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.pool.discard_incoming(uid, migration).await
    }
}
