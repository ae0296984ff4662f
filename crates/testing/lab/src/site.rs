//! A site with a replicated pool or a SAN pool: emulated hosts `a`, `b` and perhaps `c` on a LAN in
//! a network namespace. The node `w` runs outside the emulation, and the CLI talks to it.

pub mod array;
mod host;
mod writes;

use std::fs;
use std::io::{Error, Result, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use self::array::Array;
pub use self::host::{Host, START_DAEMON};
pub use self::writes::Writes;
use crate::process::{self, run_checked};
use crate::{Daemon, Netns};

/// The name of the site's pool.
pub const POOL: &str = "vms";
/// The VM of [`Site::launch_writer`], and its volume.
pub const VM: &str = "web";
pub const VOLUME: &str = "web-root";

/// The name of the file behind [`Storage::SharedDisk`], and the disk's serial number.
const SHARED_DISK: &str = "novacron-test-lun";
const OUTER_ADDRESS: &str = "10.89.0.9";
/// The hosts are emulated, and share the machine's cores.
const TIMEOUT: Duration = Duration::from_mins(2);
/// A verification hashes the whole device, and an emulated CPU beside a guest manages 2 MiB/s.
const VERIFY_TIMEOUT: Duration = Duration::from_mins(8);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The roles of a site's nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// `w` is the only voter.
    TwoWorkers,
    ThreeWorkers,
    /// `w` is the witness.
    TwoVoters,
}

/// The kind of a site's pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    Replicated,
    /// An iSCSI LUN of this size, with two paths.
    San {
        gib: u64,
    },
    /// A disk of this size with 4 KiB sectors that all hosts share, as with Fibre Channel.
    SharedDisk {
        gib: u64,
    },
}

/// What a site consists of.
#[derive(Debug, Clone)]
pub struct SiteConfig {
    /// `novacron`. A debug build is so slow on emulated hosts that it misses leases.
    pub program: PathBuf,
    /// The directory from `cargo xtask guest hostkernel`.
    pub kernel: PathBuf,
    pub layout: Layout,
    pub storage: Storage,
}

/// A running site. Dropping it stops all its nodes and deletes their disks.
#[derive(Debug)]
pub struct Site {
    hosts: Vec<Host>,
    program: PathBuf,
    storage: Storage,
    outer_pid: Option<u32>,
    array: Option<Array>,
    lan: Netns,
    dir: TempDir,
}

/// The other one of the hosts `a` and `b`.
pub fn other(name: &str) -> &'static str {
    if name == "a" { "b" } else { "a" }
}

/// The elements of a JSON array; none for any other value.
pub fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

fn common_dir(site_dir: &Path) -> PathBuf {
    site_dir.join("common")
}

impl Site {
    /// Forms the cluster and creates the pool.
    pub fn start(config: &SiteConfig) -> Result<Self> {
        let lan = Netns::create()?;
        let dir = tempfile::tempdir()?;
        fs::create_dir(common_dir(dir.path()))?;
        lan.run(&format!(
            "ip link add lan type bridge
             ip link set lan address 52:54:00:00:00:09 up
             ip address add {OUTER_ADDRESS}/24 dev lan"
        ))?;
        if let Storage::SharedDisk { gib } = config.storage {
            fs::File::create(dir.path().join(SHARED_DISK))?.set_len(gib << 30)?;
        }
        let count = if config.layout == Layout::ThreeWorkers { 3 } else { 2 };
        let names = ["a", "b", "c"].into_iter().zip(1..=count);
        let hosts = std::thread::scope(|scope| {
            let (lan, dir) = (&lan, dir.path());
            let boot = |name| scope.spawn(move || Host::create(config, lan, dir, name));
            let threads: Vec<_> = names.map(boot).collect();
            let panicked = |_| Err(Error::other("the boot of a host panicked"));
            let joined = threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked));
            joined.collect::<Result<Vec<Host>>>()
        })?;
        let array = match config.storage {
            Storage::Replicated | Storage::SharedDisk { .. } => None,
            Storage::San { gib } => Some(Array::start(&lan, dir.path(), gib)?),
        };
        let program = config.program.clone();
        let storage = config.storage;
        let mut site = Self { hosts, program, storage, outer_pid: None, array, lan, dir };
        match site.form(config.layout) {
            Ok(()) => Ok(site),
            Err(error) => Err(Error::other(format!("{error}\n{}", site.diagnostics()))),
        }
    }

    fn form(&mut self, layout: Layout) -> Result<()> {
        match layout {
            Layout::TwoWorkers | Layout::ThreeWorkers => self.form_with_workers()?,
            Layout::TwoVoters => self.form_with_witness()?,
        }
        self.wait_until_ready()?;
        let create = |flags: &[&str]| self.run(&[&["pool", "create", POOL], flags].concat());
        match self.storage {
            Storage::Replicated => drop(create(&["--replicated", "--lvm", "vg0/thin"])?),
            Storage::San { .. } => self.create_iscsi_pool(POOL, array::PORTALS, 1)?,
            Storage::SharedDisk { .. } => {
                create(&["--device", &format!("/dev/disk/by-id/virtio-{SHARED_DISK}")])?;
            }
        }
        self.wait_for_pool(POOL).map(drop)
    }

    /// Waits until all hosts can use the pool.
    pub fn wait_for_pool(&self, name: &str) -> Result<Value> {
        let is_on_all_hosts = |pool: &Value| {
            let nodes = items(&pool["status"]["nodes"]).iter();
            nodes.filter(|node| node["usage"]["error"].is_null()).count() == self.hosts.len()
        };
        self.until(&["pool", "show", name], &format!("pool {name}"), is_on_all_hosts)
    }

    /// Gives the site's iSCSI target another LUN.
    pub fn add_lun(&self, number: u16, gib: u64) -> Result<()> {
        let array = self.array.as_ref().ok_or_else(|| Error::other("the site has no array"))?;
        array.add_lun(&self.lan, number, gib)
    }

    pub fn create_iscsi_pool(&self, name: &str, portals: [&str; 2], lun: u16) -> Result<()> {
        let mut password = tempfile::tempfile()?;
        writeln!(password, "{}", array::CHAP_PASSWORD)?;
        password.rewind()?;
        let mut create = self.cli();
        create.args(["pool", "create", name, "--iscsi", &portals.join(",")]);
        create.args(["--target", array::TARGET, "--lun", &lun.to_string()]);
        create.args(["--chap-user", array::CHAP_USER]);
        let output = create.arg("--password-stdin").stdin(password).output()?;
        let failed = || Error::other(String::from_utf8_lossy(&output.stderr).into_owned());
        output.status.success().then_some(()).ok_or_else(failed)
    }

    fn form_with_workers(&mut self) -> Result<()> {
        self.start_outer_node(&[])?;
        for index in 0..self.hosts.len() {
            let token = self.run(&["cluster", "token", "create", "--role", "worker"])?;
            self.hosts[index].start_daemon_with(&format!("--join {}", token.trim()))?;
        }
        Ok(())
    }

    fn form_with_witness(&mut self) -> Result<()> {
        let first = &mut self.hosts[0];
        first.start_daemon()?;
        first.run("until novacron project list; do sleep 1; done")?;
        let voter = first.run("novacron cluster token create --role voter")?;
        let witness = first.run("novacron cluster token create --role witness")?;
        self.start_outer_node(&["--join", witness.trim()])?;
        self.hosts[1].start_daemon_with(&format!("--join {}", voter.trim()))
    }

    fn start_outer_node(&mut self, args: &[&str]) -> Result<()> {
        let mut server = Command::new("ip");
        server.args(["netns", "exec", self.lan.name()]).arg(&self.program);
        // This machine's own initiators must stay untouched.
        for program in ["iscsiadm", "nvme"] {
            std::os::unix::fs::symlink("/bin/false", self.dir.path().join(program))?;
        }
        let path = std::env::var("PATH").unwrap_or_default();
        server.env("PATH", format!("{}:{path}", self.dir.path().display()));
        server.arg("server").arg("--data-dir").arg(self.outer_data());
        server.args(["--name", "w", "--listen", "127.0.0.1:0"]);
        server.args(["--cluster-listen", &format!("{OUTER_ADDRESS}:7601")]).args(args);
        self.outer_pid = Some(process::start(server, &self.dir.path().join("w.log"))?);
        self.until(&["project", "list"], "the API", |_| true).map(drop)
    }

    /// The namespace of `w`.
    pub fn lan(&self) -> &Netns {
        &self.lan
    }

    /// The data directory of `w`.
    pub fn outer_data(&self) -> PathBuf {
        self.dir.path().join("w")
    }

    /// A directory that all nodes share, under the same path.
    pub fn common_dir(&self) -> PathBuf {
        common_dir(self.dir.path())
    }

    pub fn host(&mut self, name: &str) -> Result<&mut Host> {
        let host = self.hosts.iter_mut().find(|host| host.name == name);
        host.ok_or_else(|| Error::other(format!("the site has no host \"{name}\"")))
    }

    /// Boots a host, without starting its daemon.
    pub fn boot(&mut self, name: &str) -> Result<()> {
        let mut hosts = self.hosts.iter_mut().filter(|host| host.name == name);
        hosts.try_for_each(|host| host.boot(&self.lan))
    }

    pub fn power_on(&mut self, name: &str) -> Result<()> {
        self.boot(name)?;
        self.host(name)?.start_daemon()
    }

    /// Cuts the link between `a` and `b`, and a second later the power of one. A guest whose writes
    /// did not wait for the peer would have several acknowledged in between.
    pub fn cut_link_and_power(&mut self, name: &str) -> Result<()> {
        let isolate = |state: &str| {
            format!(
                "for tap in a0 b0; do ip link set $tap type bridge_slave isolated {state}; done"
            )
        };
        self.lan.run(&isolate("on"))?;
        std::thread::sleep(Duration::from_secs(1));
        self.host(name)?.cut_power();
        self.lan.run(&isolate("off")).map(drop)
    }

    /// Drops all packets from and to these hosts, whose links stay up.
    pub fn isolate(&self, names: &[&str]) -> Result<()> {
        for name in names {
            self.lan.run(&format!("ip link set {name}0 nomaster"))?;
        }
        Ok(())
    }

    /// Undoes [`Self::isolate`].
    pub fn reconnect(&self) -> Result<()> {
        for host in &self.hosts {
            self.lan.run(&format!("ip link set {}0 master lan", host.name))?;
        }
        Ok(())
    }

    /// The CLI, without a command.
    pub fn cli(&self) -> Command {
        let mut cli = Command::new(&self.program);
        cli.arg("--data-dir").arg(self.outer_data()).env_remove("NOVACRON_SOCKET");
        cli
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        run_checked(self.cli().args(args))
    }

    pub fn json(&self, args: &[&str]) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&[&["-o", "json"], args].concat())?)?)
    }

    /// Waits until what a command shows satisfies the condition. The command may fail meanwhile.
    pub fn until(
        &self,
        args: &[&str],
        what: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        self.until_within(TIMEOUT, args, what, condition)
    }

    /// Like [`Self::until`], for work that takes longer than one operation.
    pub fn until_within(
        &self,
        timeout: Duration,
        args: &[&str],
        what: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<Value> {
        let started = Instant::now();
        loop {
            let shown = self.json(args);
            if shown.as_ref().is_ok_and(&condition) {
                eprintln!("{what}: after {:.1?}", started.elapsed());
                return shown;
            }
            if started.elapsed() > timeout {
                return Err(Error::other(format!("timed out waiting for {what}: {:#}", shown?)));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until all hosts are ready.
    pub fn wait_until_ready(&self) -> Result<()> {
        let all_are_ready = |nodes: &Value| {
            let hosts = items(nodes).iter().filter(|node| node["meta"]["name"] != "w");
            hosts.filter(|node| node["status"]["state"] == "ready").count() == self.hosts.len()
        };
        self.until(&["node", "list"], "all hosts", all_are_ready).map(drop)
    }

    /// Waits until a volume has copies in these states, by host, and no others.
    pub fn wait_for_copies(&self, volume: &str, states: [(&str, &str); 2]) -> Result<Value> {
        self.until(&["volume", "show", volume], &format!("copies {states:?}"), |volume| {
            let replicas = items(&volume["status"]["replicas"]);
            let is_wanted = |replica: &Value| {
                states
                    .iter()
                    .any(|(node, state)| replica["node"] == *node && replica["state"] == *state)
            };
            replicas.len() == 2 && replicas.iter().all(is_wanted)
        })
    }

    /// Waits until a volume has two current copies.
    pub fn wait_until_synced(&self, volume: &str) -> Result<Value> {
        self.until(&["volume", "show", volume], "two current copies", |volume| {
            let replicas = items(&volume["status"]["replicas"]);
            replicas.len() == 2 && replicas.iter().all(|replica| replica["state"] == "current")
        })
    }

    /// Compares a volume's copies, and returns the size of the blocks that differ.
    pub fn verify(&self, volume: &str) -> Result<u64> {
        let show = ["volume", "show", volume];
        let before = self.json(&show)?["status"]["verification"].clone();
        self.run(&["volume", "verify", volume])?;
        let has_ended = |volume: &Value| volume["status"]["verification"] != before;
        let volume = self.until_within(VERIFY_TIMEOUT, &show, "the verification", has_ended)?;
        let mismatched = volume["status"]["verification"]["mismatched_bytes"].as_u64();
        mismatched.ok_or_else(|| Error::other("the verification has no result"))
    }

    /// Waits until the VM runs on this host.
    pub fn wait_until_running_on(&self, name: &str) -> Result<()> {
        let is_running = |vm: &Value| {
            let status = &vm["status"];
            status["placement"]["node"] == name
                && status["runtime"]["state"] == "running"
                && status["runtime"]["epoch"] == status["placement"]["epoch"]
        };
        self.until(&["vm", "show", VM], &format!("the VM on {name}"), is_running).map(drop)
    }

    /// The host that has a volume, or its primary copy.
    pub fn primary(&self, volume: &str) -> Result<&'static str> {
        let volume = self.json(&["volume", "show", volume])?;
        let node = &volume["status"]["location"]["node"];
        let mut names = self.hosts.iter().map(|host| host.name);
        names.find(|name| node == name).ok_or_else(|| Error::other("the volume is on no host"))
    }

    /// Launches the [writing guest](crate::writer) from a raw disk, and returns its host once any
    /// copies are current. `flags` are those of `vm create`.
    pub fn launch_writer(&self, disk: &[u8], flags: &[&str]) -> Result<&'static str> {
        let file = self.dir.path().join("writer.raw");
        fs::write(&file, disk)?;
        self.run(&["image", "import", &file.to_string_lossy(), "--name", "writer"])?;
        let size = ["--cpus", "1", "--memory", "32MiB", "--disk", "64MiB", "--no-wait"];
        let create = ["vm", "create", VM, "--image", "writer", "--pool", POOL];
        self.run(&[&create[..], &size, flags].concat())?;
        self.run(&["start", VM, "--no-wait"])?;
        let is_running = |vm: &Value| vm["status"]["state"] == "running";
        self.until(&["vm", "show", VM], "the first start", is_running)?;
        if self.storage == Storage::Replicated {
            self.wait_until_synced(VOLUME)?;
        }
        self.primary(VOLUME)
    }

    pub fn follow_writes(&self) -> Result<Writes> {
        Writes::follow(self.cli())
    }

    /// The logs of all nodes.
    pub fn diagnostics(&mut self) -> String {
        let outer = fs::read_to_string(self.dir.path().join("w.log")).unwrap_or_default();
        let hosts: String = self.hosts.iter_mut().map(Host::diagnostics).collect();
        format!("--- w\n{outer}{hosts}")
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let is_running =
            |pid: &u32| process::daemon_state(*pid, &self.outer_data()) != Daemon::Down;
        if let Some(pid) = self.outer_pid.filter(is_running) {
            // A destructor cannot report the failure.
            let _ = process::signal(pid, rustix::process::Signal::KILL);
        }
    }
}
