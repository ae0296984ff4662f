//! Reads and changes the volume group with the `lvm` tool, under the cluster's lock.
//!
//! The group has a system ID that no host has, so the hosts' own LVM commands and boot scripts leave
//! it alone.

use std::fs::File;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use novacron_base::task::spawn;
use novacron_model::{Bytes, Error, Result};
use tokio::process::Command;
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::Coordinator;
use super::layout::{COLUMNS, DELETED, EVICTED, HOLDER, Layout, LogicalVolume, volume_of};
use super::lun::partitions;
use crate::block::{lvm_errors, tool, volume_prefix};
use crate::dir::blocking;
use crate::io_error;

const TIMEOUT: Duration = Duration::from_mins(2);
/// How long the owner of the cluster's lock waits for its own [`PinnedLayout`]s.
const PIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Each command that writes holds a lock on this file, also after the daemon has died.
const LOCK_FILE: &str = "metadata.lock";
const EXTENT: &str = "32m";
/// Half of it can be in use, which is about 400,000 segments.
const METADATA: &str = "128m";
/// The end of the LUN has no extents. A host would take a guest's data there for a RAID
/// superblock or a partition table of its own.
const UNUSED_END: u64 = 16 * Bytes::MIB;
const LUN_MIN: Bytes = Bytes::gib(1);
/// A read without the lock can meet another node's write.
const READ_ATTEMPTS: u32 = 3;
const READ_RETRY_DELAY: Duration = Duration::from_millis(200);

/// What may be done with a LUN that lacks the pool's volume group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Initialization {
    /// Nothing: the pool has existed, so this is another LUN, or a damaged one.
    Never,
    /// The group is created if the LUN has no signature.
    IfEmpty,
    /// The group is created after all signatures have been erased.
    Wipe,
}

/// Whose data a LUN holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LunContent {
    Empty,
    Own,
    Foreign,
}

/// A file system, partition table or RAID member that `wipefs` has found on the LUN.
struct DiskSignature {
    kind: String,
    /// Empty if it has none.
    uuid: String,
}

/// A change of the metadata. Each is one LVM command, and so atomic.
#[derive(Debug)]
pub(super) enum Change {
    Create {
        name: String,
        size: Bytes,
        tags: Vec<String>,
    },
    Retag {
        name: String,
        remove: Vec<String>,
        add: Vec<String>,
    },
    Extend {
        name: String,
        size: Bytes,
    },
    Reduce {
        name: String,
        size: Bytes,
    },
    Remove {
        name: String,
    },
    /// Takes the space of an enlarged LUN.
    Enlarge {
        usable: u64,
    },
}

impl Change {
    /// Plans to remove and add tags; a tag in both lists is added. `None` if nothing would change.
    pub fn retag(
        volume: &LogicalVolume,
        mut remove: Vec<String>,
        mut add: Vec<String>,
    ) -> Option<Self> {
        remove.retain(|tag| volume.has(tag) && !add.contains(tag));
        add.retain(|tag| !volume.has(tag));
        if remove.is_empty() && add.is_empty() {
            return None;
        }

        Some(Self::Retag { name: volume.name.clone(), remove, add })
    }

    /// Logs a change that has been made.
    fn log(&self, pool: Uuid) {
        let uid = |name: &str| volume_of(name).unwrap_or_default();
        match self {
            Self::Create { name, size: Bytes(bytes), .. } => {
                tracing::info!(%pool, volume = %uid(name), bytes, "created a logical volume");
            }
            Self::Retag { name, remove, add } => {
                // Only the tags that decide which nodes may map the volume are logged.
                let removed = access_tags(remove);
                let added = access_tags(add);
                if !removed.is_empty() || !added.is_empty() {
                    let volume = uid(name);
                    tracing::info!(%pool, %volume, ?removed, ?added, "retagged a logical volume");
                }
            }
            Self::Extend { name, size: Bytes(bytes) } => {
                tracing::info!(%pool, volume = %uid(name), bytes, "extended a logical volume");
            }
            Self::Reduce { name, size: Bytes(bytes) } => {
                tracing::info!(%pool, volume = %uid(name), bytes, "trimmed a logical volume");
            }
            Self::Remove { name } => {
                let volume = uid(name);
                tracing::info!(%pool, %volume, "freed a deleted or unfinished logical volume");
            }
            Self::Enlarge { usable } => {
                tracing::info!(%pool, bytes = usable, "added the space of an enlarged LUN");
            }
        }
    }
}

/// The tags that decide which nodes may map a volume. Claims and records stay out of the log.
fn access_tags(tags: &[String]) -> Vec<&String> {
    let prefixes = [HOLDER, EVICTED, DELETED];
    tags.iter().filter(|tag| prefixes.iter().any(|prefix| tag.starts_with(*prefix))).collect()
}

#[derive(Clone)]
pub(super) struct VolumeGroup {
    pool: Uuid,
    name: String,
    device: String,
    state_dir: PathBuf,
    /// Held for as long as this process may own the cluster's lock.
    busy: Arc<tokio::sync::Mutex<()>>,
    /// Held for writing from the decision on a change until it has been made.
    changing: Arc<RwLock<()>>,
    coordinator: Arc<dyn Coordinator>,
}

/// Metadata that this node does not change while the value exists. A change outlives a caller that
/// gives up, so it could otherwise remove the tag or the extents that are just being mapped.
pub(super) struct PinnedLayout {
    layout: Layout,
    _guard: OwnedRwLockReadGuard<()>,
}

impl Deref for PinnedLayout {
    type Target = Layout;

    fn deref(&self) -> &Layout {
        &self.layout
    }
}

/// Locks the [`LOCK_FILE`], which waits for the commands that a crashed daemon has left running.
async fn wait_for_earlier_commands(state_dir: &Path) -> Result<File> {
    let path = state_dir.join(LOCK_FILE);
    blocking(move || {
        let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
        locked.map_err(io_error::at(&path, "lock"))
    })
    .await
}

/// Releases the cluster's lock after a crash or a failed commit has left it with this node.
pub(super) async fn release_stale_lock(
    state_dir: &Path,
    coordinator: &dyn Coordinator,
) -> Result<()> {
    if coordinator.owns_lock() {
        let _lock = wait_for_earlier_commands(state_dir).await?;
        coordinator.unlock().await?;
        tracing::info!(path = %state_dir.display(), "released a stale lock of a SAN pool");
    }
    Ok(())
}

impl VolumeGroup {
    pub fn new(
        pool: Uuid,
        device: &Path,
        state_dir: &Path,
        coordinator: Arc<dyn Coordinator>,
    ) -> Self {
        Self {
            pool,
            name: volume_prefix(pool),
            device: device.display().to_string(),
            state_dir: state_dir.to_owned(),
            busy: Arc::default(),
            changing: Arc::default(),
            coordinator,
        }
    }

    /// An `lvm` command that sees only the pool's LUN, has its system ID and activates nothing.
    fn lvm(&self, args: &[&str]) -> Command {
        let filter = format!(r#"["a|^{}$|","r|.*|"]"#, self.device);
        let config = format!(
            "devices {{ filter={filter} global_filter={filter} use_devicesfile=0 hints=\"none\" \
                        obtain_device_list_from_udev=0 issue_discards=0 }} \
             global {{ activation=0 use_lvmlockd=0 system_id_source=\"lvmlocal\" }} \
             local {{ system_id=\"{}\" }} backup {{ archive=0 }} log {{ report_command_log=0 }}",
            self.name
        );

        let mut command = Command::new("lvm");
        command.env("LVM_SUPPRESS_FD_WARNINGS", "1").args(args).args(["--config", &config]);
        command
    }

    async fn read_once(&self) -> Result<Layout> {
        let format = ["--noheadings", "--units", "b", "--nosuffix", "--separator", "|"];
        let args = [&["pvs", "--segments", "-o", COLUMNS, &self.device], &format[..]].concat();
        let report = tool::run(self.lvm(&args), "pvs", "lvm2", TIMEOUT).await?.text()?;
        Layout::parse(&report, &self.name)
    }

    /// Reads the metadata without the lock, so it may be outdated at once.
    pub async fn read(&self) -> Result<Layout> {
        for _ in 1..READ_ATTEMPTS {
            match self.read_once().await {
                Ok(layout) => return Ok(layout),
                Err(error) => {
                    tracing::debug!(pool = %self.pool, %error, "cannot read metadata; retrying");
                    sleep(READ_RETRY_DELAY).await;
                }
            }
        }

        self.read_once().await
    }

    pub async fn read_pinned(&self) -> Result<PinnedLayout> {
        let guard = self.changing.clone().read_owned().await;
        Ok(PinnedLayout { layout: self.read().await?, _guard: guard })
    }

    /// Makes the change that `decide` derives from the current metadata, if there is one. It asks
    /// first without the lock, which a node that cannot reach the LUN must not take from the others.
    pub async fn change(
        &self,
        decide: impl Fn(&Layout) -> Result<Option<Change>> + Send + Sync + 'static,
    ) -> Result<()> {
        if decide(&self.read().await?)?.is_none() {
            return Ok(());
        }

        self.with_cluster_lock(|group, lock| async move {
            let timed_out = |_| Error::unavailable(format!("{} is not responding", group.device));
            let _changing =
                timeout(PIN_TIMEOUT, group.changing.write()).await.map_err(timed_out)?;

            // Another node may have changed the metadata before this one got the lock.
            let Some(change) = decide(&group.read_once().await?)? else { return Ok(()) };
            group.apply(&change, &lock).await?;
            change.log(group.pool);
            Ok(())
        })
        .await
    }

    /// Runs `work` under the pool's cluster-wide metadata lock. `work` gets a locked local file,
    /// which its LVM commands must inherit, so that a restarted daemon can wait for them.
    ///
    /// The work continues if the caller gives up or times out, because the lock must not be
    /// released while a command may still write. So a change may be made despite an error.
    async fn with_cluster_lock<F: Future<Output = Result<()>> + Send>(
        &self,
        work: impl FnOnce(Self, File) -> F + Send + 'static,
    ) -> Result<()> {
        let pool = self.pool;
        let group = self.clone();
        let queue_and_run = async move {
            // The mutex `busy` queues the changes of this `VolumeGroup` and its clones. The wait is
            // outside the task, so a caller that gives up here leaves no work queued.
            let busy = group.busy.clone().lock_owned().await;

            let task = spawn(async move {
                let _busy = busy;

                // `work` consumes a duplicate of the lock file. The original stays locked until the
                // cluster's lock is released: if this node has opened the pool a second time, that
                // instance has its own `busy`, and only the file makes it wait.
                let lock_file = wait_for_earlier_commands(&group.state_dir).await?;
                let inherited =
                    lock_file.try_clone().map_err(io_error::at(&group.state_dir, "lock"))?;

                let coordinator = group.coordinator.clone();
                tracing::debug!(%pool, "waiting for the lock of a SAN pool");
                coordinator.lock().await?;
                tracing::debug!(%pool, "took the lock of a SAN pool");

                let result = work(group, inherited).await;

                // The result stands even if this fails; `release_stale_lock` tries again.
                if let Err(error) = coordinator.unlock().await {
                    tracing::warn!(
                        %pool,
                        %error,
                        "cannot release the lock of a SAN pool; retrying later"
                    );
                }
                result
            });
            task.await.map_err(|error| Error::internal(error.to_string()))?
        };

        let timed_out = |_| {
            Error::unavailable(format!("the metadata of {} cannot be changed now", self.device))
                .hint("the LUN is not responding, or another node holds the pool's lock")
        };
        timeout(TIMEOUT, queue_and_run).await.map_err(timed_out)?
    }

    /// See [`release_stale_lock`].
    pub async fn release_stale_lock(&self) -> Result<()> {
        // The lock is not stale while a change is in progress.
        let Ok(_busy) = self.busy.try_lock() else { return Ok(()) };
        release_stale_lock(&self.state_dir, &*self.coordinator).await
    }

    async fn write(&self, args: &[&str], lock: &File) -> Result<()> {
        self.run_locked(args, lock).await?.text().map(drop)
    }

    /// Like [`Self::write`], but leaves the exit code for the caller to check.
    async fn run_locked(&self, args: &[&str], lock: &File) -> Result<tool::ToolOutput> {
        let operation = args.first().unwrap_or(&"lvm");
        tool::run_holding(self.lvm(args), lock, operation, "lvm2").await
    }

    /// Runs the LVM command for a change. The caller owns the cluster's lock. The command inherits
    /// the local file `lock`, so that a restarted daemon can wait for it.
    async fn apply(&self, change: &Change, lock: &File) -> Result<()> {
        let path = |name: &str| format!("{}/{name}", self.name);
        let bytes = |size: &Bytes| format!("{}b", size.0);

        match change {
            Change::Create { name, size, tags } => {
                // LVM only allocates the extents, and each node maps them itself with
                // device-mapper. LVM cannot zero or wipe a volume that it does not activate.
                let size = bytes(size);
                let mut args = vec!["lvcreate", "--activate", "n", "--zero", "n", "--size", &size];
                args.extend(["--wipesignatures", "n", "--name", name, &self.name]);
                args.extend(tags.iter().flat_map(|tag| ["--addtag", tag]));
                self.write(&args, lock).await
            }
            Change::Retag { name, remove, add } => {
                let path = path(name);
                let mut args = vec!["lvchange", &path];
                args.extend(remove.iter().flat_map(|tag| ["--deltag", tag]));
                args.extend(add.iter().flat_map(|tag| ["--addtag", tag]));
                self.write(&args, lock).await
            }
            Change::Extend { name, size } => {
                self.write(&["lvextend", "--size", &bytes(size), &path(name)], lock).await
            }
            Change::Reduce { name, size } => {
                // LVM 2.03.17 added `--fs`, and refuses an inactive volume without it. Older
                // versions reject the option, and get the command again without it.
                let args = ["lvreduce", "--force", "--size", &bytes(size), &path(name)];
                let with_option = [&args[..], &["--fs", "ignore"]].concat();
                let output = self.run_locked(&with_option, lock).await?;

                if lvm_errors::is_unknown_option(&output) {
                    return self.write(&args, lock).await;
                }
                output.text().map(drop)
            }
            Change::Remove { name } => self.write(&["lvremove", "--yes", &path(name)], lock).await,
            Change::Enlarge { usable } => {
                let size = format!("--setphysicalvolumesize={usable}b");
                self.write(&["pvresize", "--yes", &size, &self.device], lock).await
            }
        }
    }

    /// Adds extents if the LUN has room for more.
    pub async fn enlarge(&self, lun: Bytes) -> Result<()> {
        let usable = lun.0.saturating_sub(UNUSED_END);
        let plan = move |layout: &Layout| {
            if usable < layout.data.end + layout.extent.0 {
                return Ok(None);
            }
            Ok(Some(Change::Enlarge { usable }))
        };
        self.change(plan).await
    }

    /// Checks that the LUN has the pool's volume group, and otherwise creates it if that is allowed.
    pub async fn ensure(&self, lun: Bytes, initialization: Initialization) -> Result<()> {
        drop(wait_for_earlier_commands(&self.state_dir).await?);

        let Err(error) = self.read().await else { return Ok(()) };
        if initialization == Initialization::Never {
            let message = format!("the pool's volume group is not on the LUN: {}", error.message);
            return Err(Error::unavailable(message));
        }

        self.with_cluster_lock(move |group, lock| async move {
            // Another node may have created the group before this one got the lock.
            if group.read_once().await.is_ok() {
                return Ok(());
            }
            group.create(lun, initialization, &lock).await
        })
        .await
    }

    /// Finds out whose data the LUN holds, and fails if it must not be initialized. `Foreign` is
    /// returned only if that data may be wiped. `lun` is the LUN's size, and `pools` are the pools
    /// whose LUNs are never erased.
    pub async fn check_vacant(
        &self,
        lun: Bytes,
        initialization: Initialization,
        pools: &[Uuid],
    ) -> Result<LunContent> {
        if lun < LUN_MIN {
            return Err(Error::unavailable(format!("the LUN has {lun}; a pool needs {LUN_MIN}")));
        }

        let signatures = self.signatures().await?;
        let Some(DiskSignature { kind, .. }) = signatures.first() else {
            return Ok(LunContent::Empty);
        };

        // A pool's physical volume has the pool's UID. This check comes before that for a wipe,
        // which must not erase a pool of this cluster.
        let belongs_to = |pool: &Uuid| {
            let id = pool.simple().to_string();
            signatures.iter().any(|signature| signature.uuid.replace('-', "") == id)
        };
        if belongs_to(&self.pool) {
            return Ok(LunContent::Own);
        }
        if pools.iter().any(belongs_to) {
            return Err(Error::conflict(format!("{} belongs to another pool", self.device)));
        }

        if initialization == Initialization::Wipe {
            return Ok(LunContent::Foreign);
        }

        if kind == "LVM2_member" {
            let message = format!("{} has an LVM volume group", self.device);
            return Err(Error::conflict(message).hint(
                "it may hold an earlier pool's volumes; wiping the LUN \
                 (CLI: `novacron pool set POOL --wipe`) erases them",
            ));
        }

        let message = format!("{} has a signature of the type {kind}", self.device);
        Err(Error::conflict(message)
            .hint("choose an empty LUN, or erase it (CLI: `novacron pool set POOL --wipe`)"))
    }

    /// Creates the physical volume and the volume group, after a wipe if that is allowed. `lun` is
    /// the LUN's size. The caller owns the cluster's lock.
    async fn create(&self, lun: Bytes, initialization: Initialization, lock: &File) -> Result<()> {
        // The cluster's other pools are not known here. Refusing their LUNs is left to the earlier
        // `SanPool::check_vacant`.
        let content = self.check_vacant(lun, initialization, &[]).await?;
        if content == LunContent::Foreign {
            // This host's device-mapper devices for old partitions would keep the LUN claimed.
            partitions::unmap(Path::new(&self.device)).await?;

            // Without `--force`, `wipefs` refuses a LUN that is mounted or otherwise claimed.
            let mut wipe = Command::new("wipefs");
            wipe.args(["--all", &self.device]);
            tool::run_holding(wipe, lock, "wipefs", "util-linux").await?.text()?;
            tracing::info!(pool = %self.pool, lun = self.device, "erased the LUN's signatures");
        }

        // The physical volume gets the pool's UID, so a retry recognizes its own signature.
        if content != LunContent::Own {
            let id = self.pool.simple().to_string();

            // The end of the LUN stays unused, because a host could mistake a guest's data there
            // for a RAID superblock or a partition table.
            let size = format!("--setphysicalvolumesize={}b", lun.0 - UNUSED_END);
            let create = ["pvcreate", "--yes", "--norestorefile", "--uuid", &id, &size];
            self.write(&[&create[..], &["--metadatasize", METADATA, &self.device]].concat(), lock)
                .await?;
        }

        let name = self.name.as_str();
        self.write(&["vgcreate", "--physicalextentsize", EXTENT, name, &self.device], lock).await?;
        tracing::info!(pool = %self.pool, lun = self.device, "created the pool's volume group");
        Ok(())
    }

    /// Lists the signatures on the LUN. Fails if it cannot be read.
    async fn signatures(&self) -> Result<Vec<DiskSignature>> {
        // This read drops the page cache, since another host may have written the LUN. It also
        // detects an unreadable LUN, which `wipefs` would report as empty.
        let device = PathBuf::from(&self.device);
        blocking(move || {
            let read = crate::qcow2::device::virtual_size(&device);
            read.map_err(io_error::at(&device, "read"))
        })
        .await?;

        let mut list = Command::new("wipefs");
        list.args(["--no-act", "--noheadings", "--output", "TYPE,UUID", &self.device]);
        let text = tool::run(list, "wipefs", "util-linux", TIMEOUT).await?.text()?;

        let parse = |line: &str| {
            let mut words = line.split_whitespace().map(str::to_owned);
            Some(DiskSignature { kind: words.next()?, uuid: words.next().unwrap_or_default() })
        };
        Ok(text.lines().filter_map(parse).collect())
    }
}
