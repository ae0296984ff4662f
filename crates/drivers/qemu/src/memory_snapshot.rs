//! Saves a guest's memory by migrating it into a volume, and loads it as an incoming migration.
//! `savevm` is not used, because it needs every writable drive to be qcow2, which UEFI variables
//! and block pools are not.

use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use novacron_driver::{Handle, MemorySnapshots, Migration};
use novacron_model::compute::qemu_defect::{SATA_TRIM_DEADLOCK, SUBCLUSTER_ZERO_WRITE};
use novacron_model::compute::vm::MigrationMethod;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::snapshot::SavedMemory;
use novacron_model::{Bytes, Code, Error, Result};
use novacron_storage::image::hex;
use novacron_storage::io_error;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::time::{sleep, timeout};

use super::QemuHypervisor;
use super::guest::Guest;
use super::migration::{BANDWIDTH, MigrateMode, POLL_INTERVAL};
use super::run_dir::io_failed;

const BUFFER_BYTES: usize = 1 << 20;
/// How long QEMU may take to connect, to send more data, or to finish.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);

#[async_trait]
impl MemorySnapshots for QemuHypervisor {
    async fn save(
        &self,
        handle: &Handle,
        volume: &DiskSource,
        capacity: Bytes,
        resume: bool,
    ) -> Result<SavedMemory> {
        let guest = self.guest(handle)?;
        guest.check_as_started().map_err(|error| error.hint("restart the VM first"))?;

        guest.refuse_if_exposed(&[&SUBCLUSTER_ZERO_WRITE, &SATA_TRIM_DEADLOCK]).await?;

        let saved = guest.save_memory(path_of(volume)?, capacity).await;
        // After a migration, QEMU opens the disks again only when the guest continues.
        self.roll_back(handle, !resume).await?;
        saved
    }

    async fn save_and_halt(
        &self,
        handle: &Handle,
        volume: &DiskSource,
        capacity: Bytes,
    ) -> Result<SavedMemory> {
        let guest = self.guest(handle)?;
        guest.check_as_started().map_err(|error| error.hint("restart the VM first"))?;

        // A rollback lets the guest run for a moment, in which it could write to its disks.
        let saved = guest.save_memory(path_of(volume)?, capacity).await;
        if saved.is_err() {
            self.roll_back(handle, true).await?;
        }
        saved
    }

    async fn verify(&self, volume: &DiskSource, saved: &SavedMemory) -> Result<()> {
        let path = path_of(volume)?;
        let read =
            async { copy(File::open(path).await?.take(saved.size.0), tokio::io::sink()).await };
        let found = read.await.map_err(|error| io_failed("read", path, &error))?;
        if found == *saved {
            return Ok(());
        }
        Err(Error::conflict("the saved memory is damaged"))
    }

    /// Feeds the memory that is saved in `volume` to a guest that was started for an incoming
    /// migration, and waits until QEMU has loaded it.
    ///
    /// The digest is not checked here, so the caller must have called `verify`.
    async fn load(&self, handle: &Handle, volume: &DiskSource, saved: &SavedMemory) -> Result<()> {
        let path = path_of(volume)?;
        let file = File::open(path).await.map_err(|error| io_failed("open", path, &error))?;

        let guest = self.guest(handle)?;
        self.receive(handle, MigrationMethod::default()).await?;
        let mut stream = self.connect_incoming(handle).await?;

        // QEMU closes the socket once it has what it needs, so only its run state tells the result.
        // An error of the copy serves only to explain a failure.
        let sent = copy(file.take(saved.size.0), &mut stream).await;
        drop(stream);

        // QEMU exits if it cannot load the stream, which fails this query.
        let loaded = async {
            while guest.run_state().await? == "inmigrate" {
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let loaded = timeout(STALL_TIMEOUT, loaded).await.unwrap_or_else(|_| Err(stalled()));

        loaded.map_err(|error| {
            let cause = match sent {
                Err(send_error) => send_error.to_string(),
                Ok(_) => error.message,
            };
            Error::unavailable(format!("QEMU did not accept the saved memory: {cause}"))
                .hint("the VM's QEMU log has the reason")
        })
    }
}

impl Guest {
    /// Migrates the guest into the file at `path`, which holds `capacity` bytes, and flushes it.
    /// Returns the size and the digest of the data.
    ///
    /// A completed migration leaves the guest paused and its disks inactive, so it can continue
    /// only after a rollback.
    async fn save_memory(&self, path: &Path, capacity: Bytes) -> Result<SavedMemory> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => io_error::full(path),
            _ => io_failed("save the memory in", path, &error),
        };
        let file = File::options().write(true).open(path).await.map_err(failed)?;

        // QEMU retains the capabilities of an earlier migration, so they are turned off explicitly.
        let unused = ["return-path", "auto-converge", "pause-before-switchover", "dirty-bitmaps"];
        let capabilities = unused.map(|name| (name, false));
        let limits = json!({"max-bandwidth": BANDWIDTH});
        self.configure_migration(MigrationMethod::default(), &capabilities, limits).await?;

        // The default method uses a single connection.
        let mut streams = self.migrate(MigrateMode::Start).await?;
        let Ok(Some(stream)) = timeout(STALL_TIMEOUT, streams.next()).await else {
            return Err(stalled());
        };

        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        let saved = copy(stream.take(capacity.0), &mut file).await.map_err(failed)?;
        // The copy stops at the capacity, so a full volume may lack the end of the stream.
        if saved.size == capacity {
            return Err(Error::conflict("the guest's memory does not fit into its volume"));
        }

        // `copy` has flushed the `BufWriter`, so this sync covers all of the data.
        file.get_ref().sync_all().await.map_err(failed)?;
        // The stream also ends if the migration fails, so QEMU must confirm that it is complete.
        timeout(STALL_TIMEOUT, self.migration_result()).await.map_err(|_| stalled())??;
        tracing::debug!(uid = %self.handle.uid, bytes = saved.size.0, "saved the guest's memory");
        Ok(saved)
    }

    async fn migration_result(&self) -> Result<()> {
        loop {
            let info = self.call("query-migrate", Value::Null).await?;
            match info["status"].as_str() {
                Some("completed") => return Ok(()),
                None | Some("failed" | "cancelled") => {
                    let reason = info["error-desc"].as_str().unwrap_or("the transfer ended early");
                    return Err(Error::unavailable(format!(
                        "QEMU did not save the memory: {reason}"
                    )));
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

/// Copies everything, and returns its size and digest.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<SavedMemory> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut digest = Sha256::new();
    let mut size = Bytes(0);

    loop {
        let length = timeout(STALL_TIMEOUT, from.read(&mut buffer)).await??;
        if length == 0 {
            to.flush().await?;
            return Ok(SavedMemory { size, sha256: hex(&digest.finalize()) });
        }

        digest.update(&buffer[..length]);
        timeout(STALL_TIMEOUT, to.write_all(&buffer[..length])).await??;
        size.0 += length as u64;
    }
}

fn path_of(volume: &DiskSource) -> Result<&Path> {
    volume.path().ok_or_else(|| {
        Error::unsupported("saved memory must be in a directory or LVM pool").hint(
            "move its volume to another pool (CLI: `novacron volume move VOLUME --pool POOL`)",
        )
    })
}

fn stalled() -> Error {
    Error::new(Code::Timeout, "QEMU stopped transferring the memory")
}
