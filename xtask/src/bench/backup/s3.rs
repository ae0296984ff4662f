//! Backup and restore with a distant S3 server: MinIO behind a relay that delays each request.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

use super::{daemon_with_vm, fill_volume, seconds};
use crate::bench::create::text;
use crate::bench::report::{Report, median};

const LATENCY: Duration = Duration::from_millis(50);
const USER: &str = "novacron";
const SECRET: &str = "bench-secret";

struct Minio(Child);

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a server with the bucket `backups`.
fn start_minio(directory: &Path) -> Result<(Minio, SocketAddr)> {
    fs::create_dir_all(directory.join("backups"))?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let process = Command::new("minio")
        .args(["server", "--quiet", "--address", &address.to_string(), text(directory)?])
        .envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", SECRET)])
        .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
        .stdout(Stdio::null())
        .spawn();
    let minio = Minio(process.context("install minio")?);

    let started = Instant::now();
    while TcpStream::connect(address).is_err() {
        ensure!(started.elapsed() < Duration::from_mins(1), "MinIO does not start");
        thread::sleep(Duration::from_millis(100));
    }
    Ok((minio, address))
}

/// Relays connections to `server` until the process exits. Returns the relay's address.
fn start_relay(server: SocketAddr, latency: Duration) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(&client, &TcpStream::connect(server)?, latency));
        }
    });
    Ok(address)
}

fn relay(client: &TcpStream, server: &TcpStream, latency: Duration) -> io::Result<()> {
    thread::scope(|scope| {
        scope.spawn(|| forward(client, server, Duration::ZERO));
        forward(server, client, latency)
    })
}

/// Delays the start of each HTTP response, and leaves the bandwidth unlimited.
fn forward(mut from: &TcpStream, mut to: &TcpStream, latency: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; 256 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if buffer[..length].starts_with(b"HTTP/1.1 ") {
            thread::sleep(latency);
        }
        to.write_all(&buffer[..length])?;
    }
    to.shutdown(Shutdown::Both)
}

pub fn measure_latency(report: &mut Report, rounds: usize) -> Result<()> {
    let (daemon, volume) = daemon_with_vm("2GiB", "qcow2")?;
    fill_volume(daemon.data(), &volume)?;
    let (_minio, server) = start_minio(&daemon.data().join("minio"))?;
    let relays = [start_relay(server, LATENCY)?, start_relay(server, Duration::ZERO)?];
    let secret = daemon.data().join("secret");
    fs::write(&secret, SECRET)?;

    let mut backups = [Vec::new(), Vec::new()];
    let mut restores = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        for (side, relay) in relays.iter().enumerate() {
            let name = &format!("r{round}-{side}");
            let url = format!("http://{relay}/backups/{name}");
            let connect = ["repository", "create", name, "--s3", &url, "--access-key-id", USER];
            daemon.cli_with_input(&connect, fs::File::open(&secret)?.into())?;

            let create = ["backup", "create", "web", "--name", name, "--repository", name];
            backups[side].push(seconds(|| daemon.cli(&create))?);
            let restore = ["backup", "restore", name, "--disk", "data", "--name", "copy"];
            restores[side].push(seconds(|| daemon.cli(&restore))?);
            daemon.cli(&["volume", "delete", "copy", "--yes"])?;
        }
    }

    for (title, times) in [("backup", backups), ("restore", restores)] {
        let [far, near] = times.map(|mut side| median(&mut side));
        let title = format!("{title} with 50 ms of latency to S3 vs. none");
        report.with_runs(rounds).at_most(
            &title,
            far / near,
            1.3,
            "×",
            &format!("{far:.1} s against {near:.1} s"),
        );
    }
    Ok(())
}
