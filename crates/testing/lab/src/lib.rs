//! Test environments. A [`Lab`] runs several real nodes on one machine, each in its own network
//! namespace, for `cargo xtask cluster` and for end-to-end tests of failures.
//!
//! ```text
//!  a: eth0 10.89.0.1 ──┐                 ┌── eth0 10.89.0.3 :c   (cut off)
//!  b: eth0 10.89.0.2 ──┴─ bridge lan     └── bridge far
//! ```
//!
//! Both bridges are in a separate namespace, so the host's network is unaffected. Partitioned nodes
//! reach each other but no other node. The lab's directory records everything needed to tear it
//! down, even if the process that created it was killed.
//!
//! [`Postgres`] and [`Ceph`] are servers for such nodes.
//! [`TestHost`] is an emulated machine with KVM, and a [`site::Site`] has several.

mod ceph;
mod containers;
mod debian;
mod guest;
mod network;
mod postgres;
mod process;
pub mod site;
mod test_host;
mod vsphere;
mod wan;
pub mod writer;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

pub use ceph::Ceph;
pub use containers::ContainerHost;
pub use debian::debian_without_cloud_init;
pub use guest::{Netns, StandInGuest};
use network::Network;
pub use postgres::Postgres;
pub use process::kill_guests;
pub use test_host::{RootFs, TestHost, TestHostConfig};
pub use vsphere::{VsphereGuest, VsphereSimulator};
pub use wan::Wan;

/// Long enough for a heavily loaded machine.
const TIMEOUT: Duration = Duration::from_mins(2);
const SETTINGS: &str = "all-nodes.toml";
const PAUSE: Duration = Duration::from_millis(50);
const NODES_MAX: usize = 20;

/// A set of nodes whose files are in one directory.
#[derive(Debug)]
pub struct Lab {
    dir: PathBuf,
    state: State,
}

#[derive(Debug, Serialize, Deserialize)]
struct State {
    network: Network,
    /// `novacron`
    program: PathBuf,
    nodes: BTreeMap<String, Node>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Node {
    /// The last octet of the node's address.
    number: usize,
    /// The pid of the most recently started daemon.
    pid: Option<u32>,
    cut: bool,
}

/// The state of a node's daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    Running,
    Paused,
    Down,
}

/// The status of one node, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    pub name: String,
    /// The API address.
    pub address: String,
    pub daemon: Daemon,
    pub cut: bool,
}

impl Lab {
    /// Creates an empty lab. `name` is the prefix of its namespaces. With `open`, the host can
    /// reach the nodes; only one lab at a time may be open.
    pub fn create(dir: &Path, name: &str, program: &Path, open: bool) -> Result<Self> {
        if dir.join(STATE).exists() {
            return Err(Error::other(format!(
                "there is a lab in {}; take it down first",
                dir.display()
            )));
        }
        fs::create_dir_all(dir)?;
        let state = State {
            network: Network::new(name),
            program: program.to_owned(),
            nodes: BTreeMap::new(),
        };
        let lab = Self { dir: dir.to_owned(), state };
        // Save the state first, so that a partly created lab can be removed.
        lab.save()?;
        lab.state.network.make(open)?;
        Ok(lab)
    }

    /// Opens an existing lab.
    pub fn open(dir: &Path) -> Result<Self> {
        let text = fs::read(dir.join(STATE));
        let text =
            text.map_err(|_| Error::other(format!("there is no lab in {}", dir.display())))?;
        Ok(Self { dir: dir.to_owned(), state: serde_json::from_slice(&text)? })
    }

    /// Gives these settings to every daemon that starts from now on.
    pub fn configure(&self, settings: &str) -> Result<()> {
        fs::write(self.dir.join(SETTINGS), settings)
    }

    /// Starts `count` nodes, named `a`, `b` and so on, and joins them into a cluster.
    pub fn form(&mut self, count: usize) -> Result<()> {
        let names: Vec<String> = ('a'..='z').take(count.min(NODES_MAX)).map(String::from).collect();
        for name in &names {
            self.add(name)?;
            let join = match names.first() {
                Some(first) if first != name => {
                    vec!["--join".to_owned(), self.run(first, &["cluster", "token", "create"])?]
                }
                _ => Vec::new(),
            };
            self.start_with(name, &join)?;
            self.ready(name)?;
        }
        Ok(())
    }

    /// Adds a node's namespace and veth pair, without starting its daemon.
    pub fn add(&mut self, name: &str) -> Result<()> {
        let number = 1 + self.state.nodes.values().map(|node| node.number).max().unwrap_or(0);
        self.state.nodes.insert(name.to_owned(), Node { number, ..Node::default() });
        self.save()?;
        self.state.network.add(name, number)
    }

    /// Starts a node's daemon, or resumes it after [`Lab::pause`].
    pub fn start(&mut self, name: &str) -> Result<()> {
        match self.daemon(name)? {
            Daemon::Running => Ok(()),
            Daemon::Paused => self.signal(name, rustix::process::Signal::CONT),
            Daemon::Down => self.start_with(name, &[]),
        }
    }

    /// Starts a node's daemon with more arguments for `server`.
    pub fn start_with(&mut self, name: &str, more: &[String]) -> Result<()> {
        let address = Network::address(self.node(name)?.number);
        let mut command = self.exec(name)?;
        // The data directory on the command line identifies the process later.
        command.arg(&self.state.program).arg("server").arg("--data-dir").arg(self.data(name));
        command.args(["--name", name]);
        command.args(["--listen", &format!("{address}:7600")]);
        let settings = self.dir.join(SETTINGS);
        if settings.exists() {
            command.arg("--config").arg(settings).args(["--advertise", &address]);
        } else {
            command.args(["--cluster-listen", &format!("{address}:7601")]);
        }
        command.args(more);
        let pid = process::start(command, &self.log(name))?;
        self.change(name, |node| node.pid = Some(pid))
    }

    /// Waits until a node's API responds.
    pub fn ready(&self, name: &str) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while self.run(name, &["project", "list"]).is_err() {
            if Instant::now() > deadline || self.daemon(name)? == Daemon::Down {
                let log = fs::read_to_string(self.log(name)).unwrap_or_default();
                let end: Vec<&str> = log.lines().rev().take(5).collect();
                let end = end.into_iter().rev().collect::<Vec<_>>().join("\n");
                return Err(Error::other(format!("node \"{name}\" is not responding:\n{end}")));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Suspends a node's daemon with SIGSTOP until [`Lab::start`]. Its guests keep running.
    pub fn pause(&self, name: &str) -> Result<()> {
        self.signal(name, rustix::process::Signal::STOP)
    }

    /// Kills a node's daemon with SIGKILL. Its guests keep running.
    pub fn kill(&self, name: &str) -> Result<()> {
        self.signal(name, rustix::process::Signal::KILL)?;
        while self.daemon(name)? != Daemon::Down {
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Partitions these nodes from the others. They still reach each other.
    pub fn cut(&mut self, names: &[&str]) -> Result<()> {
        for name in names {
            self.node(name)?;
        }
        for name in names {
            self.state.network.plug(name, true)?;
            self.change(name, |node| node.cut = true)?;
        }
        Ok(())
    }

    /// Removes the network partition.
    pub fn heal(&mut self) -> Result<()> {
        let cut = self.state.nodes.iter().filter(|(_, node)| node.cut);
        for name in cut.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.state.network.plug(&name, false)?;
            self.change(&name, |node| node.cut = false)?;
        }
        Ok(())
    }

    /// Builds a command that runs in a node's namespace, where `novacron` connects to that node.
    pub fn exec(&self, name: &str) -> Result<Command> {
        self.node(name)?;
        let mut command = self.state.network.inside(name);
        let programs = self.state.program.parent().unwrap_or(Path::new("/"));
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", programs.display()));
        command.env("NOVACRON_DATA_DIR", self.data(name)).env_remove("NOVACRON_SOCKET");
        Ok(command)
    }

    /// Runs a CLI command against a node and returns its output. Fails if the command does.
    pub fn run(&self, name: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.state.program);
        command.arg("--data-dir").arg(self.data(name)).args(args).env_remove("NOVACRON_SOCKET");
        process::run_checked(&mut command).map(|text| text.trim_end().to_owned())
    }

    /// Returns the status of every node.
    pub fn status(&self) -> Result<Vec<NodeStatus>> {
        let node_status = |(name, node): (&String, &Node)| {
            let (name, address) = (name.clone(), format!("{}:7600", Network::address(node.number)));
            Ok(NodeStatus { daemon: self.daemon(&name)?, name, address, cut: node.cut })
        };
        self.state.nodes.iter().map(node_status).collect()
    }

    /// Kills all daemons and guests, and removes the lab's namespaces and files.
    pub fn down(self) -> Result<()> {
        for name in self.state.nodes.keys() {
            if self.daemon(name)? != Daemon::Down {
                self.kill(name)?;
            }
        }
        kill_guests(&self.dir);
        self.state.network.remove(self.state.nodes.keys());
        fs::remove_dir_all(&self.dir)
    }

    /// Data directory of a node.
    pub fn data(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The log file of a node's daemon.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// The pid of a node's most recently started daemon.
    pub fn pid(&self, name: &str) -> Result<u32> {
        let never = || Error::other(format!("node \"{name}\" was never started"));
        self.node(name)?.pid.ok_or_else(never)
    }

    pub fn daemon(&self, name: &str) -> Result<Daemon> {
        let data = self.data(name);
        Ok(self.node(name)?.pid.map_or(Daemon::Down, |pid| process::daemon_state(pid, &data)))
    }

    fn signal(&self, name: &str, signal: rustix::process::Signal) -> Result<()> {
        let pid = self
            .node(name)?
            .pid
            .filter(|pid| process::daemon_state(*pid, &self.data(name)) != Daemon::Down);
        let pid =
            pid.ok_or_else(|| Error::other(format!("the daemon of node \"{name}\" is down")))?;
        process::signal(pid, signal)
    }

    fn node(&self, name: &str) -> Result<&Node> {
        let unknown = || Error::other(format!("there is no node \"{name}\" in this lab"));
        self.state.nodes.get(name).ok_or_else(unknown)
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Node)) -> Result<()> {
        if let Some(node) = self.state.nodes.get_mut(name) {
            change(node);
        }
        self.save()
    }

    fn save(&self) -> Result<()> {
        let (path, part) = (self.dir.join(STATE), self.dir.join("lab.part"));
        fs::write(&part, serde_json::to_vec_pretty(&self.state)?)?;
        fs::rename(part, path)
    }
}

const STATE: &str = "lab.json";
