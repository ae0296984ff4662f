//! Two clusters, with a link between them that can be cut.

use std::fs;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use novacron_lab::{Wan, writer};
use serde_json::Value;
use tempfile::TempDir;

use crate::backup::fixture::{MIB, volume_content};
use crate::cluster::membership::{server, token};
use crate::support::cluster::curl;
use crate::support::daemon::{
    Daemon, FAKETIME, eventually, free_port, novacron, processes, state_of,
};

const ROUND_TRIP: Duration = Duration::from_millis(50);
const SETTINGS: &str = "[network]\nallow_loopback = true\n[metrics]\nscrape_interval = 1\n";
/// That interval, and as long again for a busy machine.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(2);
/// The writer's records are this far apart, from this offset on.
pub const RECORD_BYTES: usize = 4096;

const BOOT_MARK: &str = "\nB\n";

/// The first node of a cluster, or a worker. Its daemon sees a boot ID that the test controls.
pub struct Site {
    pub daemon: Daemon,
    program: PathBuf,
    boot_id: PathBuf,
    /// An offset for libfaketime, such as `+365d`.
    pub clock: &'static str,
}

impl Deref for Site {
    type Target = Daemon;

    fn deref(&self) -> &Daemon {
        &self.daemon
    }
}

impl Site {
    fn start(program: &Path, directory: &Path, name: &str, wan: &Wan, more: &[&str]) -> Self {
        let listen = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let advertise = wan.route_to(listen).unwrap();
        let settings = directory.join(format!("{name}.toml"));
        let sites = format!("[sites]\nlisten = \"{listen}\"\nadvertise = \"{advertise}\"\n");
        fs::write(&settings, format!("{SETTINGS}{sites}")).unwrap();

        let args = [&["--config", settings.to_str().unwrap()], more].concat();
        let daemon = server(directory, name, &args);
        let boot_id = directory.join(format!("{name}.boot"));
        let mut site = Self { daemon, program: program.to_owned(), boot_id, clock: "" };
        site.boot();
        site
    }

    pub fn add_member(&self, name: &str, role: &str, wan: &Wan) -> Self {
        let token = token(self, &["--role", role]);
        let member = Self::start(
            &self.program,
            self.data().parent().unwrap(),
            name,
            wan,
            &["--join", &token],
        );
        self.until(&["node", "show", name], "ready", |node| state_of(node) == "ready");
        member
    }

    /// Starts the daemon as after a reboot of its host.
    pub fn boot(&mut self) {
        fs::write(&self.boot_id, fs::read("/proc/sys/kernel/random/uuid").unwrap()).unwrap();
        self.up();
    }

    pub fn up(&mut self) {
        let script = "mount --bind \"$0\" /proc/sys/kernel/random/boot_id && exec env \"$@\"";
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(&self.boot_id);
        if !self.clock.is_empty() {
            command.args([format!("LD_PRELOAD={FAKETIME}"), format!("FAKETIME={}", self.clock)]);
            command.args(["FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]);
        }
        command.arg(&self.program);

        self.daemon.set_command(command);
        self.daemon.up();
    }

    /// Kills the daemon and starts it again. Its guests keep running.
    pub fn crash(&mut self) {
        self.daemon.kill();
        self.up();
    }

    /// Runs a command line whose arguments have no spaces.
    pub fn line(&self, line: &str) -> String {
        self.run(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a test or a failover, whose guests need not report that they are up.
    pub fn line_without_boot(&self, line: &str) {
        let output = self.cli(&line.split_whitespace().collect::<Vec<_>>());
        let message = String::from_utf8_lossy(&output.stderr);
        let has_started = output.status.success() || message.contains("no guest agent or login");
        assert!(has_started, "{message}");
    }

    pub fn refuses(&self, code: i32, line: &str) -> String {
        self.fails_with(code, &line.split(' ').collect::<Vec<_>>())
    }

    pub fn replication(&self) -> Value {
        self.json(&["replication", "show", "shop"])["status"].clone()
    }

    /// Waits until the replication `shop` exists here, and has this role and state.
    pub fn wait_until(&self, role: &str, state: &str) -> Value {
        let list = self.until(&["replication", "list"], &format!("a {state} {role}"), |list| {
            let status = &list[0]["status"];
            status["ownership"]["role"] == role && status["state"] == state
        });
        list[0]["status"].clone()
    }

    /// Creates the VM `name` of the replication. Its guest appends numbered records to its disk, and
    /// reacts to no power button.
    pub fn create_writer(&self, name: &str, more: &str) {
        if !self.cli(&["image", "show", "writer"]).status.success() {
            let mut disk = writer::boot_sector(1);
            disk.resize(MIB, 0);
            let image = self.data().with_extension("raw");
            fs::write(&image, disk).unwrap();
            self.line(&format!("image import {} --name writer", image.display()));
        }

        let size = "--disk 64MiB --memory 64MiB --cpus 1 --shutdown-timeout 1s";
        self.line(
            format!("create {name} --image writer {size} --label app=shop {more}").trim_end(),
        );
    }

    /// The number of records that a writer has reported as written, in all its boots here.
    pub fn acknowledged(&self, vm: &str) -> usize {
        let last_sector = writer::sectors(&self.run(&["logs", vm])).into_iter().max();
        last_sector.unwrap_or_default() as usize * 512 / RECORD_BYTES
    }

    /// How often a writer has booted here.
    pub fn boots(&self, vm: &str) -> usize {
        String::from_utf8_lossy(&self.cli(&["logs", vm]).stdout).matches(BOOT_MARK).count()
    }

    /// The number of records that a writer finds at the boot that follows `earlier_boots` here.
    pub fn recovered(&self, vm: &str, earlier_boots: usize) -> usize {
        let first_sector = || {
            let log = self.run(&["logs", vm]);
            writer::sectors(log.split(BOOT_MARK).nth(earlier_boots + 1)?).first().copied()
        };
        eventually("a first record", || first_sector().is_some());
        first_sector().unwrap() as usize * 512 / RECORD_BYTES - 1
    }

    /// Checks that a writer finds every record that it has reported at the other site. It may have
    /// been powered off before it reported the last one.
    pub fn assert_has_writes_of(&self, other: &Self, vm: &str, earlier_boots: usize) {
        let acknowledged = other.acknowledged(vm);
        let recovered = self.recovered(vm, earlier_boots);
        assert!(
            (acknowledged..=acknowledged + 1).contains(&recovered),
            "{recovered} of {acknowledged}"
        );
    }

    /// Waits until this standby has everything that the source has written so far.
    pub fn wait_for_point_after_now(&self) {
        wait_for_point_after_now(self);
    }

    /// Waits until a writer has reported some more records, and returns their number.
    pub fn wait_for_records(&self, vm: &str) -> usize {
        let before = self.acknowledged(vm);
        eventually("more records", || self.acknowledged(vm) > before + 10);
        self.acknowledged(vm)
    }

    /// The number of records on a stopped writer's volume. They must be the first ones, without a gap.
    pub fn records(&self, volume: &str) -> usize {
        let disk = volume_content(self, volume);
        let blocks = disk.chunks(RECORD_BYTES).skip(1);
        let is_written: Vec<bool> = blocks.map(|block| block.starts_with(b"rcrd")).collect();

        let count = is_written.iter().take_while(|is_written| **is_written).count();
        assert!(!is_written[count..].contains(&true), "volume {volume} lacks record {}", count + 1);
        count
    }
}

/// Waits until the replicated VMs on a node have a recovery point that is newer than this call. The
/// node must sample its metrics every second.
pub fn wait_for_point_after_now(node: &Daemon) {
    let started = Instant::now();
    eventually("a newer point", || {
        let limit = started.elapsed().saturating_sub(SAMPLE_AGE_MAX).as_secs_f64();
        let ages = lags(node);
        !ages.is_empty() && ages.iter().all(|age| *age < limit)
    });
}

/// The age of each VM's recovery point at the last sample, in seconds.
pub fn lags(node: &Daemon) -> Vec<f64> {
    let output = curl(node, "/metrics").output().unwrap().stdout;
    let metrics = String::from_utf8(output).unwrap();
    let series =
        metrics.lines().filter(|line| line.starts_with("novacron_replication_lag_seconds"));
    series.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

/// `east` calls the other site `west`, and `west` calls it `east`.
pub struct Pair {
    pub east: Site,
    pub west: Site,
    pub wan: Wan,
    _directory: TempDir,
}

impl Pair {
    pub fn start() -> Self {
        Self::start_with_west(Path::new(novacron().get_program()))
    }

    /// Like [`Self::start`], with another binary at the site `west`.
    pub fn start_with_west(program: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let wan = Wan::new(ROUND_TRIP);
        let own_program = PathBuf::from(novacron().get_program());
        let east = Site::start(&own_program, directory.path(), "east", &wan, &[]);
        let west = Site::start(program, directory.path(), "west", &wan, &[]);

        let token = west.line("site token create east");
        east.line(&format!("site add west {}", token.trim()));
        Self { east, west, wan, _directory: directory }
    }

    /// Replicates the VMs with the label `app=shop` from east to west.
    pub fn replicate(&self) {
        self.east.line("replication create shop --to west --selector app=shop --rpo 5s");
        self.east.wait_until("source", "current");
        self.west.wait_until("standby", "current");
    }

    /// Cuts the link first, so that nothing leaves the site that its kernel has only queued.
    pub fn cut_power_of_east(&mut self) {
        self.wan.cut();
        self.east.daemon.lose_power();
    }
}

/// The number of QEMU processes that a site runs.
pub fn guests(site: &Site) -> usize {
    processes(&["qemu-system", &site.data().to_string_lossy()]).len()
}

/// Fails over without waiting for the guests' agents, which writers lack.
pub fn fail_over(site: &Site, flags: &str) {
    site.line("dr set shop --boot-timeout 1s");
    site.line_without_boot(&format!("dr failover shop --yes {flags}"));
}
