//! A node `a` with the QEMU, the pool and the volume `data` of a configuration, and the VM `web`.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use novacron_lab::Ceph;
use tempfile::TempDir;

use super::configuration::{Bus, Configuration, Encryption, Layout, Pool, Qemu, Thread};
use crate::backup::fixture::create_repository;
use crate::cluster::membership::{free_address, server, token};
use crate::storage::ceph;
use crate::storage::writer::create_pool;
use crate::support::daemon::{Daemon, checkout, free_port, guest, pid_of, run_on_host, state_of};

/// A VM's further virtio disks are on a SCSI controller.
const VIRTIO_BLK_DISKS: usize = 12;
const MEMORY_KIB: u64 = 512 << 10;

pub struct Fixture {
    pub configuration: Configuration,
    pub node: Daemon,
    ceph: Option<Ceph>,
    dir: TempDir,
}

impl Fixture {
    /// Starts the node, and the guest with its empty disk.
    pub fn start(configuration: Configuration) -> Self {
        eprintln!("{configuration:?}");
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(configuration, dir.path(), "a", &[]);
        let ceph = (configuration.pool == Pool::Ceph).then(|| Ceph::start(free_port()).unwrap());
        let fixture = Self { configuration, node, ceph, dir };

        create_repository(&fixture.node, &fixture.dir.path().join("vault"));
        fixture.create_pools();
        fixture.create_volume();
        fixture.import_guest("default");
        fixture.start_vm();
        fixture
    }

    /// Runs a command line whose arguments have no spaces.
    pub fn run(&self, line: &str) -> String {
        self.node.run(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// The pool of the volume `data`.
    pub fn pool(&self) -> &'static str {
        match self.configuration.pool {
            Pool::Directory => "local",
            Pool::SharedDirectory => "shared",
            Pool::Ceph => "ceph",
        }
    }

    /// The guest's name for the volume `data`.
    pub fn device(&self) -> &'static str {
        match self.configuration.bus {
            Bus::VirtioBlk => "/dev/vda",
            Bus::VirtioScsi | Bus::Sata => "/dev/sda",
        }
    }

    pub fn import_guest(&self, project: &str) {
        let bundle = guest("fio");
        let import = ["image", "import", bundle.to_str().unwrap(), "--name", "fio"];
        self.node.run(&[&["--project", project][..], &import].concat());
    }

    /// Starts the worker `b`, and waits until it can use the pool.
    pub fn add_node(&self) -> Daemon {
        let token = token(&self.node, &["--role", "worker"]);
        let node = start_node(self.configuration, self.dir.path(), "b", &["--join", &token]);

        self.node.until(&["node", "show", "b"], "node b", |node| state_of(node) == "ready");
        self.node.until(&["pool", "show", self.pool()], "the pool on node b", |pool| {
            pool["status"]["reason"].is_null() && pool["status"]["nodes"][1].is_object()
        });
        node
    }

    fn create_pools(&self) {
        let shared = self.dir.path().join("shared");
        fs::create_dir(&shared).unwrap();
        create_pool(&self.node, "shared", &["--shared", "--path", shared.to_str().unwrap()]);
        create_pool(&self.node, "local", &[]);

        if let Some(cluster) = &self.ceph {
            ceph::add_pool(&self.node, cluster);
        }
    }

    fn create_volume(&self) {
        let Configuration { layout, encryption, .. } = self.configuration;
        let format = match layout {
            Layout::Raw => "--format raw".to_owned(),
            _ => format!("--cluster-size {}KiB", layout.cluster_bytes() >> 10),
        };
        let is_encrypted = encryption == Encryption::Luks;
        let pool = self.pool();
        self.run(&format!(
            "volume create data --size 64MiB --pool {pool} {format} --encrypted={is_encrypted}"
        ));

        if layout == Layout::Subclusters {
            self.enable_subclusters();
        }
    }

    /// Turns the new volume into the file that release 0.4.0 would have created. While it has no L2
    /// table, only a feature bit differs. Unlike `qemu-img create`, this keeps the volume's key.
    fn enable_subclusters(&self) {
        const INCOMPATIBLE_FEATURES_AT: u64 = 72;
        const EXTENDED_L2: u64 = 1 << 4;

        let pool = match self.configuration.pool {
            Pool::SharedDirectory => self.dir.path().join("shared"),
            _ => self.node.data().join("pools/local"),
        };
        let volume = self.node.json(&["volume", "show", "data"]);
        let path = pool.join(format!("volumes/{}.qcow2", volume["meta"]["uid"].as_str().unwrap()));

        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(&EXTENDED_L2.to_be_bytes(), INCOMPATIBLE_FEATURES_AT).unwrap();
        let info = run_on_host("qemu-img", &["info", "-U", path.to_str().unwrap()]);
        assert!(info.contains("extended l2: true"), "{info}");
    }

    fn start_vm(&self) {
        let profile = match self.configuration.thread {
            Thread::IoThread => "balanced",
            Thread::MainLoop => "dense",
        };
        self.run(&format!(
            "vm create web --image fio --cpus 1 --memory {MEMORY_KIB}KiB --profile {profile} \
             --restart never --no-ssh-key --label app=shop"
        ));

        if self.configuration.bus == Bus::VirtioScsi {
            for number in 0..VIRTIO_BLK_DISKS {
                self.run(&format!("volume create filler{number} --size 1MiB --pool shared"));
                self.run(&format!("volume attach filler{number} web"));
            }
        }
        let bus = if self.configuration.bus == Bus::Sata { "sata" } else { "virtio" };
        self.run(&format!("volume attach data web --bus {bus}"));

        self.run("start web");
        self.node.sh("web", &wait_for_device(self.device()));

        // With an I/O thread, each of the three builds can hang or crash its guest.
        if self.configuration.qemu != Qemu::Installed {
            let pid = pid_of(&self.node.vm("web"));
            let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
            assert!(!arguments.contains("\"iothread\""), "{arguments}");
        }
    }
}

impl Drop for Fixture {
    /// The message of a wait that has timed out does not say what the node was doing.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.node.log();
            let lines: Vec<_> = log.lines().collect();
            eprintln!(
                "--- the end of the log\n{}",
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}

/// A shell command for the guest, whose SCSI and SATA disks appear in the background.
pub fn wait_for_device(device: &str) -> String {
    format!("until [ -b {device} ]; do sleep 0.1; done")
}

fn start_node(configuration: Configuration, dir: &Path, name: &str, args: &[&str]) -> Daemon {
    let gateway = free_address();
    let settings = dir.join(format!("{name}.toml"));
    let text = format!(
        "[network]\nallow_loopback = true\n[metrics]\nscrape_interval = 1\n\
         [sites]\nlisten = \"{gateway}\"\nadvertise = \"{gateway}\"\n"
    );
    fs::write(&settings, text).unwrap();
    let mut node = server(dir, name, &[&["--config", settings.to_str().unwrap()], args].concat());

    // The setting `qemu.binary` would leave `qemu-img` and `qemu-nbd` as they are.
    if let Some(suite) = configuration.qemu.suite() {
        let script = checkout().join("setup/unpack-qemu");
        let programs = run_on_host(script.to_str().unwrap(), &[suite]);
        let mut path = format!("{}:{}", programs.trim(), std::env::var("PATH").unwrap());
        if configuration.qemu == Qemu::Bookworm {
            let bin = dir.join(format!("{name}-bin"));
            write_unaligned_memory_wrapper(&bin, programs.trim());
            path = format!("{}:{path}", bin.display());
        }
        node = node.env("PATH", &path);
    }

    node.up();
    node
}

/// Before QEMU 9.0, the migration of an emulated guest can miss writes to its memory, which KVM
/// does not. Only the tracking of a multiple of 256 KiB has this defect, so the wrapper takes 8 KiB
/// from the guest.
fn write_unaligned_memory_wrapper(bin: &Path, programs: &str) {
    let (asked, given) = (MEMORY_KIB, MEMORY_KIB - 8);
    let (asked_bytes, given_bytes) = (asked << 10, given << 10);
    let script = format!(
        r#"#!/bin/bash
set -- "${{@/#size={asked}k/size={given}k}}"
set -- "${{@/'ram","size":{asked_bytes}'/'ram","size":{given_bytes}'}}"
exec {programs}/qemu-system-x86_64 "$@"
"#
    );

    let wrapper = bin.join("qemu-system-x86_64");
    fs::create_dir(bin).unwrap();
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
}
