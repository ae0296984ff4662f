//! Three members on loopback, each a process with its own data directory: NovaCron's store, or
//! Debian's etcd with default settings.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use super::{api, slow};

const MEMBERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub enum System {
    /// The program `member`.
    NovaCron(PathBuf),
    Etcd,
}

pub struct Cluster {
    system: System,
    /// Added to every fsync and fdatasync.
    delay: Duration,
    dir: TempDir,
    members: Vec<SocketAddr>,
    /// The client address of each member.
    pub clients: Vec<SocketAddr>,
    processes: Vec<Child>,
}

impl Cluster {
    pub fn start(system: System, delay: Duration) -> Result<Self> {
        let (dir, processes) = (tempfile::tempdir()?, Vec::new());
        let (members, clients) = (free_addresses()?, free_addresses()?);
        let mut cluster = Self { system, delay, dir, members, clients, processes };
        for number in 0..MEMBERS {
            let process = cluster.spawn(number)?;
            cluster.processes.push(process);
        }
        cluster.leader()?;
        Ok(cluster)
    }

    fn spawn(&self, number: usize) -> Result<Child> {
        let mut command = match &self.system {
            System::NovaCron(binary) => self.member(binary, number),
            System::Etcd => self.etcd(number),
        };
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        slow::spawn(command, self.delay)
    }

    fn member(&self, binary: &Path, number: usize) -> Command {
        let mut command = Command::new(binary);
        command.arg(self.dir.path()).arg((number + 1).to_string());
        command.arg(self.clients[number].to_string());
        command.args(self.members.iter().map(ToString::to_string));
        command
    }

    fn etcd(&self, number: usize) -> Command {
        let url = |address: &SocketAddr| format!("http://{address}");
        let (member, client) = (url(&self.members[number]), url(&self.clients[number]));
        let all = self.members.iter().enumerate();
        let all: Vec<_> =
            all.map(|(number, address)| format!("m{number}={}", url(address))).collect();
        let mut command = Command::new("etcd");
        command
            .args(["--name", &format!("m{number}"), "--data-dir"])
            .arg(self.dir.path().join(number.to_string()))
            .args(["--listen-peer-urls", &member, "--initial-advertise-peer-urls", &member])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--initial-cluster", &all.join(",")]);
        command
    }

    /// Waits until all members agree on a leader, and returns its index.
    pub fn leader(&self) -> Result<usize> {
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            if let Some(leader) = api::leader(&self.clients) {
                return Ok(leader);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("no leader after {} s", TIMEOUT.as_secs())
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, number: usize) -> Result<()> {
        let process = self.processes.get_mut(number).context("no such member")?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    pub fn restart(&mut self, number: usize) -> Result<()> {
        self.processes[number] = self.spawn(number)?;
        self.leader()?;
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _killed = process.kill();
            let _status = process.wait();
        }
    }
}

fn free_addresses() -> Result<Vec<SocketAddr>> {
    let bound: Vec<_> = (0..MEMBERS).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    bound.into_iter().map(|listener| Ok(listener?.local_addr()?)).collect()
}
