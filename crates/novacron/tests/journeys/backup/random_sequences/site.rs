//! The system under test: one or two nodes, a second pool and a repository, and their faults.

mod faults;
mod keys;
mod recovery;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use novacron_backup::{BlockSource, Key, Location, Namespace, Repository};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::content::Content;
use super::step::Fault;
use super::view::{self, View};
use crate::cluster::membership::{server, token};
use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{Daemon, FAKETIME, run_on_host};

pub const DISK_SIZE: &str = "1MiB";
/// The names of the nodes, and of their data directories.
pub const FIRST_NODE: &str = "a";
pub const SECOND_NODE: &str = "b";

/// The second pool's directory, on a file system of its own.
const COLD_POOL: &str = "small/cold";
const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);

pub struct Site {
    daemon: Daemon,
    second_node: Option<Daemon>,
    small_disk: SmallDisk,
    dir: TempDir,
    runtime: Runtime,
    key: Key,
    /// How far the daemon's clock is ahead.
    clock: &'static str,
    /// How often the daemon was started.
    pub starts: usize,
    /// How often the state was saved.
    pub saves: usize,
    /// What was done so far.
    pub script: Vec<String>,
}

impl Site {
    pub fn start(has_second_node: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // Saved memory needs more room than the disks.
        let mib = if has_second_node { 2048 } else { 96 };
        let small_disk = SmallDisk::mount(&dir.path().join("small"), mib);

        let mut daemon = if has_second_node {
            server(dir.path(), FIRST_NODE, &[])
        } else {
            Daemon::stopped(&dir.path().join(FIRST_NODE), &[])
        };
        daemon.up();
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        daemon.run(&["pool", "create", "cold", "--path", &path(COLD_POOL)]);
        daemon.run(&["repository", "create", "vault", "--path", &path("vault")]);
        fs::write(path("base.raw"), Content::IMAGE.bytes()).unwrap();
        daemon.run(&["image", "import", &path("base.raw"), "--name", "base"]);

        // The first backup creates the key.
        daemon.run(&["create", "first", "--disk", DISK_SIZE, "--memory", "64MiB", "--no-ssh-key"]);
        daemon.run(&["backup", "create", "first", "--name", "first"]);
        daemon.run(&["backup", "delete", "first", "--yes"]);
        daemon.run(&["delete", "first", "--yes"]);
        daemon.run(&["repository", "create", "offsite", "--path", &path("offsite")]);
        let key = daemon.run(&["backup", "key", "export"]).trim().parse().unwrap();

        let second_node = has_second_node.then(|| join_second_node(dir.path(), &daemon));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self {
            daemon,
            second_node,
            small_disk,
            dir,
            runtime,
            key,
            clock: "",
            starts: 1,
            saves: 0,
            script: Vec::new(),
        }
    }

    pub fn has_second_node(&self) -> bool {
        self.second_node.is_some()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Calls the API within the default project.
    pub fn call(&self, method: &str, path: &str) -> Value {
        serde_json::from_slice(&self.response_body(method, path)).unwrap()
    }

    fn response_body(&self, method: &str, path: &str) -> Vec<u8> {
        let mut socket = UnixStream::connect(self.path(FIRST_NODE).join("api.sock")).unwrap();
        let request = format!("{method} /v1/projects/default/{path} HTTP/1.0\r\n\r\n");
        socket.write_all(request.as_bytes()).unwrap();
        let mut response = Vec::new();
        socket.read_to_end(&mut response).unwrap();
        let head = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
        response.split_off(head + 4)
    }

    fn list(&self, path: &str) -> Vec<Value> {
        let page = self.call("GET", path);
        page["items"].as_array().unwrap_or_else(|| panic!("{path}: {page}")).clone()
    }

    pub fn view(&self) -> View {
        // The copies in the replica are checked by the recovery on a new cluster.
        let mut backups = self.list("backups?limit=500");
        backups.retain(|backup| backup["spec"]["repository"] == "vault");

        View {
            vms: self.list("vms"),
            volumes: self.list("volumes"),
            snapshots: self.list("snapshots"),
            backups,
            policy: self.list("backup-policies").pop(),
        }
    }

    /// Runs a command and waits for everything that it started. Returns whether it succeeded.
    pub fn run(&mut self, line: &str) -> Result<bool, String> {
        self.run_with(Fault::None, line)
    }

    fn running_tasks(&self) -> Vec<Value> {
        let mut tasks = self.list("tasks?limit=500");
        tasks.retain(|task| view::state(task) == "running");
        tasks
    }

    /// Waits for the work that goes on after the command `line`.
    fn settle(&self, line: &str) -> Result<(), String> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        // A recall has no task if an attachment has started it, or if an attempt has failed.
        let is_recalled = |volume: &Value| {
            let status = &volume["status"];
            // An old state may list the recall of a volume that was deleted, with its archive.
            status["archive"]["phase"] == "recalling"
                && status["search_result"]["error"].is_null()
                && self.read_archive(volume).is_ok()
        };
        let is_retried = |volume: &Value| {
            volume["status"]["restoring"]["mode"] == "in_place" && view::state(volume) == "ready"
        };
        // A stopped VM takes a disk at once. Its node then creates the volume, if it is new or
        // was unused on another node.
        let is_being_added = |volume: &Value| {
            let name = view::name(volume);
            let added_disk = line.split_once("--disk-name ").map(|(_, disk)| disk);
            let is_added = line.starts_with(&format!("volume attach {name} "))
                || added_disk.is_some_and(|disk| name.ends_with(disk));
            is_added && view::state(volume) == "creating"
        };
        let is_busy =
            |volume: &Value| is_recalled(volume) || is_retried(volume) || is_being_added(volume);

        let busy_volume = || self.list("volumes").into_iter().find(is_busy);
        while let Some(work) = self.running_tasks().pop().or_else(busy_volume) {
            if Instant::now() > deadline {
                let daemons = [&self.daemon].into_iter().chain(&self.second_node);
                let logs: String = daemons.map(Daemon::log).collect();
                return Err(format!("this does not end: {work}\n{logs}"));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    fn kill_daemon(&mut self) {
        let pid = self.daemon.pid();
        self.daemon.lose_power();
        // libfaketime removes these only at a normal exit.
        for name in ["faketime_shm", "sem.faketime_sem"] {
            let _absent = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
        }
    }

    fn start_daemon(&mut self) {
        let mut daemon = Daemon::stopped(&self.path(FIRST_NODE), &[]);
        if !self.clock.is_empty() {
            daemon = daemon.env("LD_PRELOAD", FAKETIME).env("FAKETIME", self.clock);
            daemon = daemon.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
        }
        self.daemon = daemon;
        self.daemon.spawn();
        // Polling with the CLI would slow the start down.
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while UnixStream::connect(self.path(FIRST_NODE).join("api.sock")).is_err()
            && Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.daemon.ready();
        self.starts += 1;
    }

    /// Sets the clock ahead, or if it is ahead already, corrects it.
    pub fn step_clock(&mut self, ahead: &'static str) {
        self.clock = if self.clock.is_empty() { ahead } else { "" };
        self.script.push(format!("# restart with the clock offset \"{}\"", self.clock));
        self.daemon.stop();
        self.start_daemon();
    }

    pub fn save_state(&mut self) {
        let file = self.path("state");
        let _missing = fs::remove_file(&file);
        self.daemon.run(&["state", "backup", file.to_str().unwrap()]);
        self.saves += 1;
    }

    /// Goes back to the saved state, if there is one, and scans the repository as the manual says.
    pub fn restore_state(&mut self, has_outdated_keys: bool) -> Result<bool, String> {
        let file = self.path("state");
        if !file.exists() {
            return Ok(false);
        }

        if has_outdated_keys {
            self.restore_state_and_recover_keys()?;
        } else {
            self.daemon.stop();
            self.start_from_state(&file);
        }
        self.run("backup scan --repository vault").map(|_| true)
    }

    fn start_from_state(&mut self, file: &Path) {
        let name = file.file_name().unwrap().display();
        self.script.push(format!("novacron state restore {name} --replace"));
        self.daemon.run(&["state", "restore", file.to_str().unwrap(), "--replace"]);
        self.start_daemon();
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let is_sought = |volume: &Value| {
            !volume["status"]["search_requested_at"].is_null() && view::state(volume) != "failed"
        };
        while self.list("volumes").iter().any(is_sought) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn volume_file(&self, volume: &Value) -> Result<PathBuf, String> {
        let pool = if volume["spec"]["pool"] == "cold" {
            self.path(COLD_POOL)
        } else if view::node_of(volume) == SECOND_NODE {
            self.path(SECOND_NODE).join("pools")
        } else {
            self.path(FIRST_NODE).join("pools")
        };

        let wanted = format!("{}.{}", view::uid(volume), view::format_of(volume));
        let file = files_in(&pool).into_keys().find(|path| path.ends_with(&wanted));
        file.ok_or_else(|| "it has no file".to_owned())
    }

    /// Fills a part of a volume, as its guest would.
    pub fn write(&mut self, volume: &Value, part: Range<usize>, byte: u8) {
        let file = self.volume_file(volume).unwrap();
        let write = format!("write -q -P {byte} {} {}", part.start, part.len());
        self.script.push(format!("# qemu-io -c '{write}' on volume {}", view::name(volume)));
        run_on_host(
            "qemu-io",
            &["-f", view::format_of(volume), "-c", &write, file.to_str().unwrap()],
        );
    }

    pub fn read_volume(&self, volume: &Value) -> Result<Content, String> {
        if view::state(volume) == "archived" {
            return self.read_archive(volume);
        }
        if view::is_encrypted(volume) {
            return self.read_encrypted(volume);
        }

        let path = format!("volumes/{}/export?format=raw", view::name(volume));
        let body = self.response_body("GET", &path);
        match serde_json::from_slice::<Value>(&body) {
            Ok(error) => Err(error.to_string()),
            Err(_) => Content::parse(&body),
        }
    }

    /// Reads a volume's file, or a snapshot in it, without the daemon.
    pub fn read_file(&self, volume: &Value, snapshot: Option<&str>) -> Result<Content, String> {
        let raw = self.path("raw");
        let mut convert = Command::new("qemu-img");
        convert.args(["convert", "--force-share", "-f", view::format_of(volume), "-O", "raw"]);
        if let Some(tag) = snapshot {
            convert.args(["-l", &format!("snapshot.name={tag}")]);
        }

        let output = convert.arg(self.volume_file(volume)?).arg(&raw).output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        Content::parse(&fs::read(raw).unwrap())
    }

    fn read_archive(&self, volume: &Value) -> Result<Content, String> {
        let id = view::text(&volume["status"]["archive"]["id"]);
        self.read_backup(&self.open_repository()?, id, "archive")
    }

    /// The files of the volumes in both pools.
    pub fn pool_files(&self) -> Files {
        let mut files = files_in(&self.path(FIRST_NODE).join("pools"));
        files.extend(files_in(&self.path(SECOND_NODE).join("pools")));
        files.extend(files_in(&self.path(COLD_POOL)));
        files
    }

    pub fn repository_files(&self) -> Files {
        files_in(&self.path("vault"))
    }

    /// Opens the repository with nothing but its key.
    pub fn open_repository(&self) -> Result<Namespace, String> {
        let location = Location::Directory(self.path("vault"));
        let open = async { Repository::open(&location).await?.namespace(&self.key).await };
        self.runtime.block_on(open).map_err(|error| error.to_string())
    }

    pub fn read_backup(&self, from: &Namespace, id: &str, disk: &str) -> Result<Content, String> {
        let read = async {
            let disk = from.open_disk(id, disk).await?;
            disk.read_uncached(0, usize::try_from(disk.size()).unwrap())
                .await
                .map(|parts| parts.concat())
        };
        Content::parse(&self.runtime.block_on(read).map_err(|error| error.to_string())?)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.kill_daemon();
        }
    }
}

fn join_second_node(directory: &Path, first: &Daemon) -> Daemon {
    let mut second = server(directory, SECOND_NODE, &["--join", &token(first, &[])]);
    second.up();
    first.until(&["node", "show", SECOND_NODE], "ready", |node| view::state(node) == "ready");
    second
}

/// The inode, size and modification time of files.
pub type Files = BTreeMap<PathBuf, (u64, u64, i64, i64)>;

fn files_in(directory: &Path) -> Files {
    let mut files = Files::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(file) = entry.metadata() else { continue };
        if file.is_dir() {
            files.extend(files_in(&entry.path()));
        } else {
            files.insert(entry.path(), (file.ino(), file.len(), file.mtime(), file.mtime_nsec()));
        }
    }
    files
}
