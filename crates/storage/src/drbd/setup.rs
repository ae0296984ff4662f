//! The `drbdsetup` commands, with the options that the replica set's safety depends on.

use std::net::{SocketAddr, SocketAddrV4};
use std::path::Path;
use std::time::Duration;

use novacron_model::{Bytes, Error, Result};
use tokio::process::Command;

use super::backing::Devices;
use crate::block::tool;
use crate::io_error;

const TIMEOUT: Duration = Duration::from_mins(1);
/// For commands that wait for the guest's writes. If the peer is lost meanwhile, they end only
/// after the agent has gone on to fence it.
const SUSPENDING_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const STATUS_FILE: &str = "/proc/drbd";
pub(super) const PACKAGE: &str = "drbd-utils";

/// A dead peer is detected after three seconds of silence and two more without an answer to a ping.
/// One whose disk hangs is dropped after seven timeouts of 2.5 s.
const NET_OPTIONS: [&str; 10] = [
    "--protocol=C",
    "--ping-int=3",
    "--ping-timeout=20",
    "--timeout=25",
    "--ko-count=7",
    "--connect-int=3",
    "--socket-check-timeout=5",
    "--max-buffers=8000",
    "--cram-hmac-alg=sha256",
    "--verify-alg=sha1",
];
/// A resync discards blocks of zeros instead of writing them, which keeps the copy thin.
const DISK_OPTIONS: [&str; 4] = [
    "--fencing=resource-and-stonith",
    "--on-io-error=call-local-io-error",
    "--discard-zeroes-if-aligned=yes",
    "--rs-discard-granularity=65536",
];

/// Runs a command with the time limit of its subcommand, and returns its output.
pub(super) async fn run(program: &str, args: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(args);

    // Errors and the log name only the subcommand, because the options may hold the shared secret.
    let subcommand = if program == "drbdsetup" { args.first() } else { args.last() };
    let operation = format!("{program} {}", subcommand.unwrap_or(&""));

    let suspends_io = matches!(subcommand, Some(&("resize" | "verify" | "disk-options")));
    let timeout = if suspends_io { SUSPENDING_TIMEOUT } else { TIMEOUT };
    tool::run(command, &operation, PACKAGE, timeout).await?.text()
}

async fn drbdsetup(args: &[&str]) -> Result<()> {
    run("drbdsetup", args).await.map(drop)
}

/// Checks that this host has DRBD 8.4 and its tools, and loads the module.
pub(super) async fn check_host() -> Result<()> {
    if !is_loaded() {
        let mut modprobe = Command::new("modprobe");
        modprobe.arg("drbd");
        let loaded = tool::run(modprobe, "modprobe drbd", "kmod", TIMEOUT).await?.text();
        loaded.map_err(|error| error.hint("replicated pools need root and the module drbd"))?;
        tracing::info!("loaded the kernel module drbd");
    }

    check_version()?;
    check_tools().await
}

/// Does not ask the kernel, where another command may be holding the lock.
pub(super) async fn check_tools() -> Result<()> {
    drbdsetup(&["xml-help", "attach"]).await
}

pub(super) fn is_loaded() -> bool {
    Path::new(STATUS_FILE).exists()
}

pub(super) fn check_version() -> Result<()> {
    let text = std::fs::read_to_string(STATUS_FILE).unwrap_or_default();
    let found = text.split_whitespace().nth(1).unwrap_or("of an unknown version");
    if !found.starts_with("8.4.") {
        return Err(Error::unsupported(format!("DRBD {found} is loaded, and 8.4 is required"))
            .hint("use the module of the distribution's kernel"));
    }
    Ok(())
}

pub(super) async fn on_minor(subcommand: &str, minor: u16, options: &[&str]) -> Result<()> {
    drbdsetup(&[&[subcommand, &minor.to_string()], options].concat()).await
}

/// A primary that has lost both disks holds its I/O instead of failing it.
pub(super) async fn create_resource(name: &str, minor: u16) -> Result<()> {
    drbdsetup(&["new-resource", name, "--on-no-data-accessible=suspend-io"]).await?;
    drbdsetup(&["new-minor", name, &minor.to_string(), "0"]).await
}

pub(super) async fn take_down(name: &str) -> Result<()> {
    drbdsetup(&["down", name]).await
}

/// Runs `drbdmeta` on the metadata of a copy that is not attached.
pub(super) async fn on_metadata(minor: u16, metadata: &str, args: &[&str]) -> Result<()> {
    drbdmeta(minor, metadata, args).await.map(drop)
}

async fn drbdmeta(minor: u16, metadata: &str, args: &[&str]) -> Result<String> {
    let device = ["--force", &minor.to_string(), "v08", metadata, "flex-external"];
    run("drbdmeta", &[&device, args].concat()).await
}

pub(super) async fn require_inconsistent(minor: u16, devices: &Devices) -> Result<()> {
    if drbdmeta(minor, &devices.metadata, &["dstate"]).await?.starts_with("Inconsistent") {
        return Ok(());
    }
    Err(Error::unavailable("the disk stays detached until the other copy is connected"))
}

/// The resync controller aims at this rate, whatever the guest does.
fn rate_options(rate: Bytes) -> [String; 4] {
    let kib = rate.0 / Bytes::KIB;
    [
        format!("--c-max-rate={kib}"),
        format!("--resync-rate={kib}"),
        format!("--c-min-rate={}", kib / 4),
        "--c-fill-target=2048".to_owned(),
    ]
}

pub(super) async fn attach(minor: u16, devices: &Devices, resync_rate: Bytes) -> Result<()> {
    // After a crash, this marks what the primary may have been writing as out of sync.
    on_metadata(minor, &devices.metadata, &["apply-al"]).await?;
    limit_discards(&devices.data)?;

    let rate = rate_options(resync_rate);
    let rate = rate.each_ref().map(String::as_str);
    let devices = [devices.data.as_str(), &devices.metadata, "flexible"];
    on_minor("attach", minor, &[&devices[..], &DISK_OPTIONS, &rate].concat()).await
}

/// Limits the device's discards to 1 GiB each.
///
/// DRBD computes the disk's largest discard in 32 bits. A thin volume's 16 GiB then become zero,
/// which turns `rs-discard-granularity` off. The kernel resets the limit when the volume grows.
pub(super) fn limit_discards(device: &str) -> Result<()> {
    let device = Path::new(device).canonicalize().map_err(io_error::at(device.as_ref(), "read"))?;
    let block = Path::new("/sys/block").join(device.file_name().unwrap_or_default());
    let limit = block.join("queue/discard_max_bytes");

    let current = std::fs::read_to_string(&limit).map_err(io_error::at(&limit, "read"))?;
    if current.trim().parse().is_ok_and(|bytes: u64| bytes <= Bytes::GIB) {
        return Ok(());
    }

    std::fs::write(&limit, Bytes::GIB.to_string()).map_err(io_error::at(&limit, "write"))
}

pub(super) async fn set_resync_rate(minor: u16, rate: Bytes) -> Result<()> {
    on_minor("disk-options", minor, &rate_options(rate).each_ref().map(String::as_str)).await
}

/// The new part of both logical volumes reads as zeros, so it needs no resync.
pub(super) async fn resize(minor: u16, is_alone: bool) -> Result<()> {
    let alone = flag("assume-peer-has-space", is_alone);
    on_minor("resize", minor, &["--assume-clean=yes", &alone]).await
}

pub(super) async fn promote(minor: u16, is_forced: bool) -> Result<()> {
    on_minor("primary", minor, &[&flag("force", is_forced)]).await
}

fn flag(name: &str, is_set: bool) -> String {
    format!("--{name}={}", if is_set { "yes" } else { "no" })
}

/// The IPv4 address of a cluster address, with another port.
pub(super) async fn resolve(address: &str, port: u16) -> Result<SocketAddrV4> {
    if let Ok(sockets) = tokio::net::lookup_host(address).await {
        for socket in sockets {
            if let SocketAddr::V4(socket) = socket {
                return Ok(SocketAddrV4::new(*socket.ip(), port));
            }
        }
    }

    Err(Error::unavailable(format!("the cluster address \"{address}\" has no IPv4 address")))
}

#[derive(Clone, Copy)]
pub(super) struct ConnectOptions<'a> {
    pub secret: &'a str,
    pub allows_two_primaries: bool,
    pub discards_data: bool,
}

pub(super) async fn connect(
    name: &str,
    addresses: [SocketAddrV4; 2],
    options: ConnectOptions<'_>,
) -> Result<()> {
    let [local, remote] = addresses.map(|address| address.to_string());
    let secret = format!("--shared-secret={}", options.secret);
    let two_primaries = flag("allow-two-primaries", options.allows_two_primaries);
    let discard = flag("discard-my-data", options.discards_data);
    let args = ["connect", name, &local, &remote, &secret, &two_primaries, &discard];
    drbdsetup(&[&args[..], &NET_OPTIONS].concat()).await
}

/// Without `--force`, a primary peer would outdate this copy and continue without its helper.
pub(super) async fn disconnect(addresses: [SocketAddrV4; 2]) -> Result<()> {
    let [local, remote] = addresses.map(|address| address.to_string());
    drbdsetup(&["disconnect", &local, &remote, "--force=yes"]).await
}

pub(super) async fn allow_two_primaries(addresses: [SocketAddrV4; 2], allow: bool) -> Result<()> {
    let [local, remote] = addresses.map(|address| address.to_string());
    drbdsetup(&["net-options", &local, &remote, &flag("allow-two-primaries", allow)]).await
}
