//! A Ceph cluster from Debian's packages: one monitor, one manager and one OSD that
//! keeps its data in memory. Authentication is on.

use std::fs::{self, File};
use std::io::Result;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{self, run_checked};

const FSID: &str = "6e6f7661-6372-4f6e-8000-000000000001";
const SETTINGS: &str = "
admin_socket =
client_mount_timeout = 60
osd_objectstore = memstore
memstore_device_bytes = 2147483648
osd_pool_default_size = 1
osd_pool_default_pg_autoscale_mode = off
osd_crush_chooseleaf_type = 0
osd_numa_auto_affinity = false
mon_data_avail_crit = 0
paxos_propose_interval = 0.05
mgr_initial_modules =
mgr_stats_period = 1
mgr_tick_period = 1
";
/// Each entity with its capabilities for monitors, OSDs and managers.
const ENTITIES: [(&str, [&str; 3]); 5] = [
    ("mon.", ["allow *", "allow *", "allow *"]),
    ("client.admin", ["allow *", "allow *", "allow *"]),
    ("client.novacron", ["profile rbd", "profile rbd pool=vms", "profile rbd pool=vms"]),
    ("osd.0", ["allow profile osd", "allow *", "allow profile osd"]),
    ("mgr.a", ["allow profile mgr", "allow *", "allow *"]),
];

/// A running cluster, which is killed on drop.
#[derive(Debug)]
pub struct Ceph {
    daemons: Vec<Child>,
    monitor: SocketAddrV4,
    dir: TempDir,
}

impl Ceph {
    /// An empty RBD pool.
    pub const POOL: &str = "vms";
    /// A user with Ceph's usual capabilities for RBD clients on that pool.
    pub const USER: &str = "novacron";

    /// Starts the cluster on loopback, with its monitor on this port.
    pub fn start(port: u16) -> Result<Self> {
        Self::start_at(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
    }

    /// Starts the cluster on the monitor's IP address, and waits until the pool is writable.
    pub fn start_at(monitor: SocketAddrV4) -> Result<Self> {
        let mut ceph = Self { daemons: Vec::new(), monitor, dir: tempfile::tempdir()? };
        ceph.write_configuration()?;
        let address = format!("v2:{}", ceph.monitor());
        let addresses = format!("[{address}]");
        ceph.run("monmaptool", &["--create", "--fsid", FSID, "--addv", "a", &addresses, "monmap"])?;
        ceph.run("ceph-mon", &["-i", "a", "--mkfs", "--monmap", "monmap"])?;
        ceph.spawn("ceph-mon", &["-i", "a", "--public-addr", &address])?;
        ceph.run("ceph", &["osd", "create"])?;
        ceph.run("ceph-osd", &["-i", "0", "--mkfs"])?;
        ceph.spawn("ceph-osd", &["-i", "0"])?;
        ceph.spawn("ceph-mgr", &["-i", "a"])?;
        ceph.run("ceph", &["osd", "pool", "create", Self::POOL, "8"])?;
        ceph.run("rbd", &["pool", "init", Self::POOL])?;
        fs::write(ceph.key_file(), ceph.key()?)?;
        ceph.wait_for_statistics()?;
        Ok(ceph)
    }

    fn write_configuration(&self) -> Result<()> {
        for name in ["mon", "osd", "mgr"] {
            fs::create_dir(self.dir.path().join(name))?;
        }
        let (dir, monitor, ip) = (self.dir.path().display(), self.monitor, self.monitor.ip());
        let text = format!(
            "[global]\nfsid = {FSID}\nmon_host = v2:{monitor}\nkeyring = {dir}/keyring\n\
             public_addr = {ip}\ncluster_addr = {ip}\n\
             run_dir = {dir}\ncrash_dir = {dir}\nlog_file = {dir}/$name.log\n\
             mon_cluster_log_file = {dir}/cluster.log\nmon_data = {dir}/mon\n\
             osd_data = {dir}/osd\nmgr_data = {dir}/mgr\nmgr_module_path = {dir}/mgr{SETTINGS}"
        );
        fs::write(self.configuration(), text)?;
        self.run("ceph-authtool", &["--create-keyring", "keyring"])?;
        for (name, [mon, osd, mgr]) in ENTITIES {
            let capabilities = ["--cap", "mon", mon, "--cap", "osd", osd, "--cap", "mgr", mgr];
            let args = [&["keyring", "--name", name, "--gen-key"][..], &capabilities].concat();
            self.run("ceph-authtool", &args)?;
        }
        Ok(())
    }

    /// The manager reports the pool's capacity a few seconds after its creation.
    fn wait_for_statistics(&self) -> Result<()> {
        for _ in 0..60 {
            let report = self.run("ceph", &["df", "--format", "json"])?;
            if report.contains("\"max_avail\":") && !report.contains("\"max_avail\":0") {
                return Ok(());
            }
            std::thread::sleep(std::time::Duration::from_secs(1));
        }
        Err(std::io::Error::other("Ceph reports no capacity for its pool"))
    }

    /// The administrator's `ceph.conf`.
    pub fn configuration(&self) -> PathBuf {
        self.dir.path().join("ceph.conf")
    }

    pub fn monitor(&self) -> String {
        self.monitor.to_string()
    }

    /// The cephx key of [`Self::USER`].
    pub fn key(&self) -> Result<String> {
        let args = ["keyring", "--name", "client.novacron", "--print-key"];
        Ok(self.run("ceph-authtool", &args)?.trim().to_owned())
    }

    /// A file with that key.
    pub fn key_file(&self) -> PathBuf {
        self.dir.path().join("key")
    }

    /// Runs one of Ceph's tools as the administrator, and returns its output.
    pub fn run(&self, program: &str, args: &[&str]) -> Result<String> {
        run_checked(self.command(program).args(args))
    }

    /// Signals all daemons. With `STOP`, the cluster is unreachable until `CONT`.
    pub fn signal(&self, signal: Signal) {
        for daemon in &self.daemons {
            // A daemon that has exited makes the test fail by itself.
            let _ = process::signal(daemon.id(), signal);
        }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir.path()).env("CEPH_CONF", self.configuration());
        command
    }

    fn spawn(&mut self, program: &str, args: &[&str]) -> Result<()> {
        let log = File::create(self.dir.path().join(format!("{program}.out")))?;
        let mut command = self.command(program);
        command.arg("-f").args(args).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.daemons.push(command.spawn()?);
        Ok(())
    }
}

impl Drop for Ceph {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _ = daemon.kill().and_then(|()| daemon.wait());
        }
    }
}
