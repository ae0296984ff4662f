//! Reads and writes disks that no guest has open, with `qemu-nbd` and `qemu-img`. Both die with the
//! daemon.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::FutureExt;
use novacron_base::process::die_with_parent;
use novacron_driver::backup::{CaptureDisk, DiskExport, DiskLayers, DiskWriter, NbdExport};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Error, Result};
use novacron_storage::early_sync;
use novacron_storage::qemu_img::TOOL_ENVIRONMENT;
use novacron_storage::{io_error, keys, layers};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::run_dir::RunDir;

const SOCKET: &str = "offline-backup.sock";
const SOCKET_BUFFER_BYTES: usize = 2 << 20;
const START_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn export(
    qemu_img: &Path,
    run: &RunDir,
    disk: &CaptureDisk,
) -> Result<DiskExport> {
    let mut options = Vec::new();
    if let Some(bitmap) = &disk.base_bitmap {
        options.push(format!("--bitmap={bitmap}"));
    }
    options.push("--read-only".to_owned());

    let image = layers::checked_options(&disk.layers)?;
    let (mut child, stream) =
        start_server(qemu_img, run, SOCKET, &disk.layers, &image, &options).await?;
    Ok(DiskExport {
        view: NbdExport::Stream(Box::new(stream)),
        bitmap: disk.base_bitmap.clone(),
        changes: None,
        current: None,
        // It only reads. Waiting for its exit ensures that the disk is unlocked.
        close: async move { drop(child.kill().await) }.boxed(),
    })
}

/// Starts `qemu-nbd` for one client, and connects to it through `socket` in the run directory.
/// `image` has the disk's `--image-opts`. Dropping the returned child kills the server.
pub(crate) async fn start_server(
    qemu_img: &Path,
    run: &RunDir,
    socket: &str,
    disk: &DiskLayers,
    image: &str,
    options: &[String],
) -> Result<(Child, UnixStream)> {
    run.create()?;
    run.remove_socket(socket)?;

    let mut command = Command::new(qemu_img.with_file_name("qemu-nbd"));
    // The directory's own path may be too long for a socket.
    command.current_dir(run.path()).arg(format!("--socket=/proc/self/cwd/{socket}"));
    keys::pass(&mut command, &disk.key)?;
    command.args(options).arg("--image-opts").arg(image);
    let mut child = spawn(command.stdin(Stdio::null()), "qemu-nbd")?;

    // The socket accepts a connection only once the tool has started.
    let deadline = Instant::now() + START_TIMEOUT;
    let stream = loop {
        if let Ok(stream) = run.connect(socket).await {
            break stream;
        }

        let has_exited = !matches!(child.try_wait(), Ok(None));
        if has_exited || Instant::now() > deadline {
            // The kill matters only after a timeout. If the tool has failed, `wait` returns its own
            // message.
            let _ = child.start_kill();
            wait(child, &disk.source).await?;
            return Err(Error::unavailable("qemu-nbd exited without exporting the disk"));
        }
        sleep(POLL_INTERVAL).await;
    };

    // The only client is connected, so the socket's name is no longer needed.
    run.remove_socket(socket)?;
    Ok((child, stream))
}

/// Starts `qemu-img convert`, which copies into the disk what the caller serves over NBD on the
/// returned stream. `is_empty` says that nothing has been written to the disk yet.
pub(super) fn write(qemu_img: &Path, disk: &DiskLayers, is_empty: bool) -> Result<DiskWriter> {
    let no_pair = |error| Error::internal(format!("no socket pair for a restore: {error}"));
    let (local, remote) = UnixStream::pair().map_err(no_pair)?;
    // Best effort: with the default size, the two processes wake each other more often.
    let _ = rustix::net::sockopt::set_socket_send_buffer_size(&local, SOCKET_BUFFER_BYTES);
    let remote = OwnedFd::from(remote.into_std().map_err(no_pair)?);

    let mut command = Command::new(qemu_img);
    // `convert` does not flush in its default cache mode, and in the others it ignores the errors
    // of its final flush. So `finish_writing` flushes a file or block device itself. A Ceph image
    // has no path to flush, and is written without a cache instead.
    let cache = if disk.source.path().is_some() { "writeback" } else { "none" };
    // `-n` writes into the existing image, and `-W` allows writes out of order.
    command.args(["convert", "-n", "-W", "-t", cache, "--image-opts", "--target-image-opts"]);
    // 16 is the most parallel requests that `qemu-img` allows. They hide the repository's latency.
    command.args(["-m", "16"]);
    // Zeros need not be written to an empty disk, unless a backing image would show through.
    let reads_as_zeros = is_empty && disk.backing.is_none();
    if reads_as_zeros {
        command.arg("--target-is-zero");
    }
    keys::pass(&mut command, &disk.key)?;
    // The source is the socket on the child's standard input, descriptor 0.
    command.arg("driver=nbd,server.type=fd,server.str=0").arg(layers::writer_options(disk)?);

    let child = spawn(command.stdin(remote), "qemu-img")?;
    let source = disk.source.clone();
    let done = async move { finish_writing(child, &source).await };
    Ok(DiskWriter { stream: Box::new(local), done: done.boxed() })
}

async fn finish_writing(child: Child, disk: &DiskSource) -> Result<()> {
    let Some(path) = disk.path() else { return wait(child, disk).await };
    // It also reports the errors of the final flush, which `qemu-img` ignores.
    early_sync::during_uncached(path, Box::pin(wait(child, disk))).await
}

fn spawn(command: &mut Command, program: &str) -> Result<Child> {
    command.envs(TOOL_ENVIRONMENT).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    die_with_parent(command);

    let child = command.spawn().map_err(|error| {
        Error::unavailable(format!("{program} cannot be run: {error}")).hint("install qemu-utils")
    })?;
    tracing::debug!(program, pid = child.id(), "started a disk tool");
    Ok(child)
}

pub(super) async fn wait(child: Child, disk: &DiskSource) -> Result<()> {
    let output = child.wait_with_output().await;
    let output = output.map_err(|error| Error::internal(format!("a disk tool failed: {error}")))?;

    if output.status.success() {
        return Ok(());
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    if let Some(path) = disk.path()
        && io_error::is_no_space(&stderr)
    {
        return Err(io_error::full(path));
    }
    let reason = stderr.lines().next().map_or_else(|| output.status.to_string(), str::to_owned);
    Err(Error::unavailable(reason))
}
