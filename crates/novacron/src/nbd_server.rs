//! `novacron nbd-server`: serves one disk of a backup to a guest, for an instant restore or an
//! attached backup. The daemon starts it, and it outlives the daemon.
//!
//! It reads its configuration from stdin, and prints one line: `ready`, or an error message.
//! Later failures go to `errors.log` beside its socket, which needs no daemon. After a read that has met
//! damage, the file with the socket's name and the extension `damaged` is not empty.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args as ClapArgs;
use novacron_backup::nbd::{DiskServerConfig, serve_until_idle};
use novacron_backup::{IndexCache, Location};
use novacron_model::error::display_chain;
use rustix::process::{Gid, Resource, Rlimit, Uid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

/// The process name differs from the daemon's, so that killing the daemon by name spares it.
const NAME: &str = "novacron-nbd";
/// How long it waits for a new client. The key stays in memory until then.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const NOBODY: u32 = 65534;
const THREADS: usize = 2;
const LOG_FILE: &str = "errors.log";
const LOG_BYTES_MAX: u64 = 1 << 20;

#[derive(ClapArgs)]
pub struct Args {
    /// Socket to create, in a directory that other users cannot enter
    socket: PathBuf,
}

pub fn run(args: &Args) -> ExitCode {
    let Err(error) = serve(args) else { return ExitCode::SUCCESS };
    report(&display_chain(&*error).replace('\n', " "));
    ExitCode::FAILURE
}

/// The daemon may have died, and the next one adopts this process.
fn report(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// Detaches from the daemon, opens the backup, and serves it until no client is left.
fn serve(args: &Args) -> Result<()> {
    let _ = fs::write("/proc/self/comm", NAME);
    // Fails harmlessly if the process is already a session leader.
    let _ = rustix::process::setsid();
    // A core file would hold the key.
    rustix::process::setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;

    let config: DiskServerConfig =
        serde_json::from_reader(io::stdin()).context("cannot read the configuration")?;

    let listener = UnixListener::bind(&args.socket).context("cannot create the NBD socket")?;
    listener.set_nonblocking(true)?;
    // The guest's user gets a link to the socket.
    fs::set_permissions(&args.socket, Permissions::from_mode(0o666))?;

    // These files are opened before privileges are dropped. A guest must get its disk even without them.
    let damage_flag = File::create(args.socket.with_extension("damaged"));
    if let Ok(log) = ErrorLog::open(&args.socket) {
        let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
        subscriber.with_ansi(false).with_target(false).with_writer(Arc::new(log)).init();
    }

    // A bucket needs no local privileges. They are dropped before the runtime starts its threads.
    let cache = if matches!(config.location, Location::S3(_)) {
        let cache = config.cache_dir.as_deref().map(IndexCache::read_only);
        drop_root();
        cache
    } else {
        config.cache_dir.clone().map(IndexCache::new)
    };

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build()?;
    let result = runtime.block_on(async {
        let listener = tokio::net::UnixListener::from_std(listener)?;
        let disk = config.open(cache.unwrap_or_default(), move || raise(&damage_flag)).await?;
        report("ready");
        serve_until_idle(listener, disk, IDLE_TIMEOUT).await;
        Ok(())
    });

    // A read may hang on a dead mount.
    runtime.shutdown_background();
    result
}

/// The file never has more than one byte, however often a guest repeats its read.
fn raise(flag: &io::Result<File>) {
    if let Ok(flag) = flag
        && let Err(error) = flag.write_all_at(b"1", 0)
    {
        tracing::warn!(%error, "cannot tell the daemon that the backup is damaged");
    }
}

/// Does nothing without the privilege. The process must have only one thread.
fn drop_root() {
    let _ = set_thread_groups(&[])
        .and_then(|()| set_thread_gid(Gid::from_raw(NOBODY)))
        .and_then(|()| set_thread_uid(Uid::from_raw(NOBODY)));
}

/// The log that a node's servers share. Each line starts with the UID of its volume.
struct ErrorLog {
    file: File,
    volume: String,
}

impl ErrorLog {
    fn open(socket: &Path) -> io::Result<Self> {
        let path = socket.with_file_name(LOG_FILE);
        let file = File::options().create(true).append(true).mode(0o600).open(path)?;
        let volume = socket.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { file, volume })
    }
}

impl Write for &ErrorLog {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        // A guest that repeats a failing read must not fill the host's disk.
        if self.file.metadata()?.len() >= LOG_BYTES_MAX {
            self.file.set_len(0)?;
        }

        let text = String::from_utf8_lossy(entry).trim_end().replace(['\n', '\r'], " ");
        let line = format!("{} {text}\n", self.volume);
        (&self.file).write_all(line.as_bytes())?;
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_log_starts_again_and_each_line_names_its_volume() {
        let dir = tempfile::tempdir().unwrap();
        let first = ErrorLog::open(&dir.path().join("a.sock")).unwrap();
        let second = ErrorLog::open(&dir.path().join("b.sock")).unwrap();
        first.file.set_len(LOG_BYTES_MAX).unwrap();

        (&first).write_all(b"one\n").unwrap();
        (&second).write_all(b"two\n").unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(LOG_FILE)).unwrap(), "a one\nb two\n");
    }
}
