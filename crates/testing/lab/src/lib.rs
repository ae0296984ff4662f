//! Several real nodes on one machine, each in a network namespace of its own: what a developer plays with
//! (`cargo xtask cluster`), and the ground for journeys through bad days.
//!
//! ```text
//!  a: eth0 10.89.0.1 ──┐                 ┌── eth0 10.89.0.3 :c   (cut off)
//!  b: eth0 10.89.0.2 ──┴─ bridge lan     └── bridge far
//! ```
//!
//! Both bridges are in a namespace of their own, so nothing of the network shows on the machine itself.
//! Nodes that are cut off together reach each other, and none of the rest. All that must be known to take
//! a lab down again stands in its directory; whoever made it may have been killed.
//!
//! [`Postgres`] is a database server for such nodes. [`TestHost`] is an emulated machine with KVM.

mod network;
mod postgres;
mod process;
mod test_host;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use network::Network;
pub use postgres::Postgres;
pub use process::end_guests;
pub use test_host::{RootFs, TestHost, TestHostConfig};

/// A loaded machine takes its time.
const TIMEOUT: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(50);
const NODES_MAX: usize = 20;

/// Some nodes, in a directory that is theirs.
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
    /// Last part of its address.
    number: usize,
    /// Of its daemon, as it was started last.
    pid: Option<u32>,
    cut: bool,
}

/// How a node's daemon is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    Runs,
    Paused,
    Down,
}

/// One node, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    pub name: String,
    /// Of its API.
    pub address: String,
    pub daemon: Daemon,
    pub cut: bool,
}

impl Lab {
    /// An empty lab. `name` tells its namespaces from those of others. With `open`, the machine itself
    /// reaches the nodes: one lab at a time can have that.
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
        // First, so that whatever is made can be removed.
        lab.save()?;
        lab.state.network.make(open)?;
        Ok(lab)
    }

    /// The lab that lies in a directory.
    pub fn open(dir: &Path) -> Result<Self> {
        let text = fs::read(dir.join(STATE));
        let text =
            text.map_err(|_| Error::other(format!("there is no lab in {}", dir.display())))?;
        Ok(Self { dir: dir.to_owned(), state: serde_json::from_slice(&text)? })
    }

    /// Starts so many nodes, `a`, `b` and so on, and lets them form a cluster.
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

    /// A node with a namespace and a cable, and no daemon yet.
    pub fn add(&mut self, name: &str) -> Result<()> {
        let number = 1 + self.state.nodes.values().map(|node| node.number).max().unwrap_or(0);
        self.state.nodes.insert(name.to_owned(), Node { number, ..Node::default() });
        self.save()?;
        self.state.network.add(name, number)
    }

    /// Starts a node's daemon, or lets it go on after [`Lab::pause`].
    pub fn start(&mut self, name: &str) -> Result<()> {
        match self.daemon(name)? {
            Daemon::Runs => Ok(()),
            Daemon::Paused => self.signal(name, rustix::process::Signal::CONT),
            Daemon::Down => self.start_with(name, &[]),
        }
    }

    /// Starts a node's daemon with more arguments for `server`.
    pub fn start_with(&mut self, name: &str, more: &[String]) -> Result<()> {
        let address = Network::address(self.node(name)?.number);
        let mut command = self.exec(name)?;
        // By its data directory it is known later.
        command.arg(&self.state.program).arg("server").arg("--data-dir").arg(self.data(name));
        command.args(["--name", name]);
        command.args(["--listen", &format!("{address}:7600")]);
        command.args(["--cluster-listen", &format!("{address}:7601")]).args(more);
        let pid = process::start(command, &self.log(name))?;
        self.change(name, |node| node.pid = Some(pid))
    }

    /// Waits until a node answers.
    pub fn ready(&self, name: &str) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while self.run(name, &["project", "list"]).is_err() {
            if Instant::now() > deadline || self.daemon(name)? == Daemon::Down {
                let log = fs::read_to_string(self.log(name)).unwrap_or_default();
                let end: Vec<&str> = log.lines().rev().take(5).collect();
                let end = end.into_iter().rev().collect::<Vec<_>>().join("\n");
                return Err(Error::other(format!("node \"{name}\" does not answer:\n{end}")));
            }
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Stops a node's daemon where it stands; [`Lab::start`] lets it go on. Its guests run.
    pub fn pause(&self, name: &str) -> Result<()> {
        self.signal(name, rustix::process::Signal::STOP)
    }

    /// Ends a node's daemon as a crash would. Its guests run.
    pub fn kill(&self, name: &str) -> Result<()> {
        self.signal(name, rustix::process::Signal::KILL)?;
        while self.daemon(name)? != Daemon::Down {
            std::thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Cuts nodes off from the others, but not from each other.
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

    /// All nodes reach each other again.
    pub fn heal(&mut self) -> Result<()> {
        let cut = self.state.nodes.iter().filter(|(_, node)| node.cut);
        for name in cut.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.state.network.plug(&name, false)?;
            self.change(&name, |node| node.cut = false)?;
        }
        Ok(())
    }

    /// A command inside a node's namespace that is yet to run; `novacron` there speaks to that node.
    pub fn exec(&self, name: &str) -> Result<Command> {
        self.node(name)?;
        let mut command = self.state.network.inside(name);
        let programs = self.state.program.parent().unwrap_or(Path::new("/"));
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", programs.display()));
        command.env("NOVACRON_DATA_DIR", self.data(name)).env_remove("NOVACRON_SOCKET");
        Ok(command)
    }

    /// Runs the command line against a node, which must succeed; returns what it printed.
    pub fn run(&self, name: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.state.program);
        command.arg("--data-dir").arg(self.data(name)).args(args).env_remove("NOVACRON_SOCKET");
        process::succeed(&mut command).map(|said| said.trim_end().to_owned())
    }

    /// What stands where.
    pub fn look(&self) -> Result<Vec<Seen>> {
        let seen = |(name, node): (&String, &Node)| {
            let (name, address) = (name.clone(), format!("{}:7600", Network::address(node.number)));
            Ok(Seen { daemon: self.daemon(&name)?, name, address, cut: node.cut })
        };
        self.state.nodes.iter().map(seen).collect()
    }

    /// Ends all daemons and guests and removes everything that the lab has made.
    pub fn down(self) -> Result<()> {
        for name in self.state.nodes.keys() {
            if self.daemon(name)? != Daemon::Down {
                self.kill(name)?;
            }
        }
        end_guests(&self.dir);
        self.state.network.remove(self.state.nodes.keys());
        fs::remove_dir_all(&self.dir)
    }

    /// Data directory of a node.
    pub fn data(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// What a node's daemon has said.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Process id of a node's daemon, as it was started last.
    pub fn pid(&self, name: &str) -> Result<u32> {
        let never = || Error::other(format!("node \"{name}\" was never started"));
        self.node(name)?.pid.ok_or_else(never)
    }

    pub fn daemon(&self, name: &str) -> Result<Daemon> {
        let data = self.data(name);
        Ok(self.node(name)?.pid.map_or(Daemon::Down, |pid| process::look(pid, &data)))
    }

    fn signal(&self, name: &str, signal: rustix::process::Signal) -> Result<()> {
        let pid = self
            .node(name)?
            .pid
            .filter(|pid| process::look(*pid, &self.data(name)) != Daemon::Down);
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
