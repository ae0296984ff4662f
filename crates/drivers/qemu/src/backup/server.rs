//! Starts and adopts the processes that serve backups to guests: `novacron nbd-server`.
//!
//! A volume's server listens on `<data>/nbd/UID.sock`. A successful connection is the only sign
//! that it is running, and also keeps it running.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Stdio;

use futures::FutureExt;
use novacron_base::task::{spawn, spawn_blocking};
use novacron_driver::backup::BackupServer;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Error, Result};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use uuid::Uuid;

use crate::QemuHypervisor;
use crate::cgroup::Cgroups;
use crate::run_dir::io_failed;

/// The line that a server prints once it has opened its disk. Any other line is an error message.
const READY: &str = "ready";

pub(super) fn exited() -> Error {
    Error::unavailable("the backup's NBD server exited unexpectedly")
}

fn socket_name(volume: Uuid) -> String {
    format!("{volume}.sock")
}

impl QemuHypervisor {
    fn server_dir(&self) -> PathBuf {
        self.shared.config.data_dir.join("nbd")
    }

    /// Connects to the NBD server process that serves a volume's backup, and makes it reachable for
    /// the guest of `vm`. Returns `None` if no server is running. During an instant restore, this
    /// export is the volume's backing image.
    ///
    /// The returned `exited` future holds the connection, which keeps the server running.
    pub(super) async fn connect_server(
        &self,
        volume: Uuid,
        vm: Option<Uuid>,
    ) -> Result<Option<BackupServer>> {
        let socket = self.server_dir().join(socket_name(volume));
        let connect = async {
            // The directory's own path may be too long for a socket address.
            let dir = fs::File::open(self.server_dir())?;
            let path = format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), socket_name(volume));
            let connected = UnixStream::connect(path).await;
            drop(dir);
            connected
        };
        let mut stream = match connect.await {
            Ok(stream) => stream,
            Err(error) if is_absent(&error) => return Ok(None),
            Err(error) => return Err(io_failed("connect to", &socket, &error)),
        };

        // QEMU reconnects through a hard link to the socket in its own working directory. That link
        // may still lead to the socket of an earlier server, so it is replaced.
        if let Some(vm) = vm
            && let Some(guest) = self.shared.find(vm)?
        {
            guest.run.link_socket(&socket)?;
        }

        let exited = async move {
            // The server sends its greeting and then waits, so the stream ends or fails only when
            // the server exits.
            drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
        };
        Ok(Some(BackupServer { source: DiskSource::Nbd(socket), exited: exited.boxed() }))
    }

    /// Starts a volume's server, and returns once it has opened its disk.
    pub(super) async fn spawn_server(&self, volume: Uuid, config: &[u8]) -> Result<()> {
        let dir = self.server_dir();
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created.map_err(|error| io_failed("create", &dir, &error))?;
        self.remove_server_files(volume)?;

        // The running executable, even if an upgrade has replaced the file on disk.
        let mut command = Command::new("/proc/self/exe");
        command.arg("nbd-server").arg(socket_name(volume)).current_dir(&dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let failed = |error: io::Error| io_failed("start an NBD server in", &dir, &error);
        let mut child = command.spawn().map_err(failed)?;

        let first_line = configure(&mut child, config).await.map_err(failed)?;
        match first_line.trim() {
            READY => {}
            "" => return Err(exited()),
            reason => return Err(Error::unavailable(reason.to_owned())),
        }

        tracing::info!(%volume, pid = child.id(), "started a backup's NBD server");
        spawn(supervise(child, volume, self.shared.cgroups.clone()));
        Ok(())
    }

    fn damage_flag(&self, volume: Uuid) -> PathBuf {
        self.server_dir().join(format!("{volume}.damaged"))
    }

    /// Empties a server's flag, and returns whether it was raised. The file stays, because a server
    /// without privileges could not create it again. A server of an earlier release has none.
    pub(super) fn reset_damage_flag(&self, volume: Uuid) -> Result<bool> {
        let path = self.damage_flag(volume);
        match fs::metadata(&path) {
            Ok(flag) if flag.len() == 0 => return Ok(false),
            Ok(_) => {}
            Err(error) if is_absent(&error) => return Ok(false),
            Err(error) => return Err(io_failed("read", &path, &error)),
        }

        fs::write(&path, []).map_err(|error| io_failed("empty", &path, &error))?;
        Ok(true)
    }

    pub(super) fn remove_server_files(&self, volume: Uuid) -> Result<()> {
        self.shared.cgroups.remove(volume);

        for path in [self.server_dir().join(socket_name(volume)), self.damage_flag(volume)] {
            if let Err(error) = fs::remove_file(&path)
                && !is_absent(&error)
            {
                return Err(io_failed("remove", &path, &error));
            }
        }
        Ok(())
    }
}

/// Moves a server into its own cgroup, so that it outlives the daemon, and reaps it.
async fn supervise(mut server: Child, volume: Uuid, cgroups: Cgroups) {
    let pid = server.id();
    if let Some(pid) = pid {
        // The child has not been reaped, so its pid cannot have been reused.
        let cgroups = cgroups.clone();
        let add = move || cgroups.add_process(volume, pid, || true);
        drop(spawn_blocking(add).await);
    }

    if let Ok(status) = server.wait().await {
        tracing::info!(%volume, pid, %status, "a backup's NBD server exited");
    }
    cgroups.remove(volume);
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused)
}

/// Sends the configuration to a new server, and returns its first line.
async fn configure(child: &mut Child, config: &[u8]) -> io::Result<String> {
    let mut stdin = child.stdin.take().ok_or(ErrorKind::Other)?;
    let stdout = child.stdout.take().ok_or(ErrorKind::Other)?;

    stdin.write_all(config).await?;
    drop(stdin);

    let mut line = String::new();
    BufReader::new(stdout).read_line(&mut line).await?;
    Ok(line)
}
