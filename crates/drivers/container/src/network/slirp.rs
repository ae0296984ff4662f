//! The slirp4netns process of a NIC on a user network. It outlives the daemon.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::process::Stdio;
use std::time::Duration;

use novacron_base::process::Process;
use novacron_base::task::spawn;
use novacron_driver::Forward;
use novacron_model::network::Cidr;
use novacron_model::{Error, Result};
use novacron_network::namespace::{Namespace, find_program};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use crate::{ContainerDir, io_error, signal};

const PROGRAM: &str = "slirp4netns";
/// Prefix of the files that identify the processes.
const RECORD: &str = "slirp-process-";
/// The container's host number in its subnet.
pub(super) const GUEST: u32 = 100;
pub(super) const MTU: u32 = 65_520;
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
struct Record {
    pid: u32,
    start_ticks: u64,
}

pub(super) fn subnet(nic: usize) -> Cidr {
    Cidr::v4(Ipv4Addr::new(10, 0, u8::try_from(nic + 2).unwrap_or(u8::MAX), 0), 24)
}

pub(super) fn check() -> Result<()> {
    find_program(PROGRAM).map(drop).ok_or_else(|| {
        Error::unsupported("a container on a user network needs slirp4netns")
            .hint("install it on the node (sudo apt install slirp4netns), or use a managed network")
    })
}

/// Creates the link `ethNIC` in the namespace of process `pid`, with its port forwards.
pub(super) async fn start(
    dir: &ContainerDir,
    nic: usize,
    pid: u32,
    forwards: &[Forward],
) -> Result<()> {
    let failed = |error: io::Error| Error::unavailable(format!("cannot run {PROGRAM}: {error}"));
    let log_path = dir.path.join("slirp.log");
    let log = File::create(&log_path).map_err(io_error(&log_path))?;
    dir.remove(&socket_name(nic))?;

    let mut command = tokio::process::Command::from(Namespace::HOST.command("unshare"));
    command
        // Its sandbox unmounts everything, which would propagate to the host's shared mounts.
        .args(["--mount", "--propagation", "slave", PROGRAM])
        .args(["--disable-host-loopback", "--enable-sandbox", "--enable-seccomp"])
        .arg(format!("--mtu={MTU}"))
        .arg(format!("--cidr={}", subnet(nic)))
        .arg(format!("--api-socket={}", socket_name(nic)))
        .args([pid.to_string(), format!("eth{nic}")])
        .current_dir(&dir.path)
        // The node's firewall knows the process by its group. The sandbox needs the user root.
        .gid(novacron_network::guest_id(dir.uid))
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);
    let mut child = command.spawn().map_err(failed)?;

    if let Some(process) = signal::open(child.id().unwrap_or_default())? {
        let record = Record { pid: process.pid, start_ticks: process.start_ticks };
        dir.write(&format!("{RECORD}{nic}"), &record)?;
    }

    let ready = async {
        while list(dir, nic).await.is_err() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let is_ready = tokio::select! {
        ready = timeout(TIMEOUT, ready) => ready.is_ok(),
        _ = child.wait() => false,
    };
    if !is_ready {
        let log = std::fs::read_to_string(&log_path).unwrap_or_default();
        return Err(failed(io::Error::other(log.lines().last().unwrap_or("no response"))));
    }

    spawn(async move { child.wait().await });
    change_forwards(dir, nic, &[], forwards).await
}

/// Stops the container's processes, and returns once their ports are free.
pub(crate) async fn detach(dir: &ContainerDir) -> Result<()> {
    for name in dir.names(RECORD)? {
        if let Some(process) = process(dir, &name)? {
            let failed = |error| Error::unavailable(format!("cannot stop {PROGRAM}: {error}"));
            process.kill().map_err(failed)?;
            process.ended().await;
        }
        dir.remove(&name)?;
    }
    Ok(())
}

/// Reports a process that has died.
pub(crate) fn problem(dir: &ContainerDir) -> Option<String> {
    let records = dir.names(RECORD).ok()?;
    let is_dead = records.iter().any(|name| matches!(process(dir, name), Ok(None)));
    is_dead.then(|| format!("{PROGRAM} has exited, so the user network is down: restart the VM"))
}

fn process(dir: &ContainerDir, name: &str) -> Result<Option<Process>> {
    let Some(record) = dir.read::<Record>(name)? else { return Ok(None) };
    let Some(process) = signal::open(record.pid)? else { return Ok(None) };

    let is_ours = process.start_ticks == record.start_ticks
        && process.mentions(PROGRAM).map_err(crate::dir::io_error(&dir.path))?;
    Ok(is_ours.then_some(process))
}

/// Idempotent. After a failure, calling it with the lists swapped restores the earlier forwards.
pub(crate) async fn change_forwards(
    dir: &ContainerDir,
    nic: usize,
    to_remove: &[Forward],
    to_add: &[Forward],
) -> Result<()> {
    if to_remove.is_empty() && to_add.is_empty() {
        return Ok(());
    }

    let arguments = |forward: &Forward| {
        json!({
            "proto": forward.protocol, "host_addr": forward.address, "host_port": forward.host,
            "guest_addr": subnet(nic).nth_v4(GUEST), "guest_port": forward.guest,
        })
    };
    let existing = list(dir, nic).await?;
    let id_of = |forward: &Forward| {
        let wanted = arguments(forward);
        let keys = ["proto", "host_addr", "host_port", "guest_port"];
        let entry = existing.iter().find(|entry| keys.iter().all(|key| entry[key] == wanted[key]));
        entry.map(|entry| entry["id"].clone())
    };

    let ids: Vec<Value> = to_remove.iter().filter_map(id_of).collect();
    for id in ids {
        request(dir, nic, "remove_hostfwd", json!({ "id": id })).await?;
    }

    for forward in to_add {
        if id_of(forward).is_none() || to_remove.contains(forward) {
            request(dir, nic, "add_hostfwd", arguments(forward)).await.map_err(|_| {
                let port = forward.host;
                let address = forward.address;
                Error::conflict(format!("port {port} on {address} cannot be forwarded"))
                    .hint("use a free port on an IPv4 address of the node")
            })?;
        }
    }
    Ok(())
}

async fn list(dir: &ContainerDir, nic: usize) -> Result<Vec<Value>> {
    let response = request(dir, nic, "list_hostfwd", json!({})).await?;
    // Older versions omit the `return` around the list.
    let entries = response.get("return").unwrap_or(&response)["entries"].as_array();
    Ok(entries.cloned().unwrap_or_default())
}

async fn request(dir: &ContainerDir, nic: usize, name: &str, arguments: Value) -> Result<Value> {
    let message = json!({ "execute": name, "arguments": arguments }).to_string();
    let failed = |reason: String| Error::unavailable(format!("{PROGRAM} failed: {reason}"));
    let response = timeout(TIMEOUT, exchange(dir, nic, &message)).await;
    let response = response.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let response = response.map_err(|error| failed(error.to_string()))?;

    match response["error"]["desc"].as_str() {
        Some(reason) => Err(failed(reason.to_owned())),
        None => Ok(response),
    }
}

async fn exchange(dir: &ContainerDir, nic: usize, message: &str) -> io::Result<Value> {
    // The full path may be too long for a socket address.
    let directory = File::open(&dir.path)?;
    let path = format!("/proc/self/fd/{}/{}", directory.as_raw_fd(), socket_name(nic));
    let mut stream = UnixStream::connect(path).await?;

    stream.write_all(message.as_bytes()).await?;
    stream.shutdown().await?;

    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(serde_json::from_slice(&response)?)
}

fn socket_name(nic: usize) -> String {
    format!("slirp{nic}.sock")
}
