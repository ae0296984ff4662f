//! One emulated host of a site, with its storage and a daemon.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::path::{Path, PathBuf};

use super::{SHARED_DISK, SiteConfig, Storage};
use crate::{Netns, RootFs, TestHost, TestHostConfig};

const MODULES: [&str; 7] = [
    "virtio_blk",
    "virtio_net",
    "crc32c_generic",
    "ext4",
    "dm_thin_pool",
    "nf_tables",
    "nft_reject_inet",
];
const LOG: &str = "info,openraft=warn,novacron_agent::storage::replica=debug";
const THIN_POOL: &str = "
    vgcreate -q vg0 /dev/vdb
    lvcreate -q --type thin-pool --size 600M --name thin vg0
    lvchange -q --errorwhenfull y vg0/thin
";
/// Without `no_path_retry`, I/O fails when all paths are down.
const INITIATOR: &str = "
    mkdir -p /run/lock
    modprobe -a md5 iscsi_tcp sd_mod dm_multipath dm_service_time
    echo InitiatorName=iqn.2026-01.com.example:$name > /etc/iscsi/initiatorname.iscsi
    sed -i '/^iscsid.startup/d' /etc/iscsi/iscsid.conf
    ip address add fd00:89::${address##*.}/64 dev eth0 nodad
    iscsid
    multipathd
    lvm version > /dev/null
";
/// udev starts after the kernel has found the disks.
const DISK_LINKS: &str = "
    mkdir -p /run/lock
    udevadm trigger --settle --subsystem-match=block
    lvm version > /dev/null
";
/// Logged when the daemon resumes a guest after an I/O error.
const RESUMED: &str = "resuming a guest that an I/O error has paused";
/// The line that the guide "Two hosts and a witness" adds to LVM's settings.
const LVM_FILTER: &str = r#"devices { global_filter = [ "r|^/dev/drbd24...$|" ] }"#;
/// A script on the host that starts the daemon. Its arguments are added to `server`.
pub const START_DAEMON: &str = "/run/start-daemon";

/// An emulated host with the thin pool `vg0/thin`, with an iSCSI initiator, or with a shared disk.
#[derive(Debug)]
pub struct Host {
    machine: TestHost,
    pub name: &'static str,
    pub address: String,
    program: PathBuf,
    common_dir: PathBuf,
    storage: Storage,
}

/// The PCI address puts the disk after the host's own.
fn shared_disk_args(dir: &Path) -> [String; 4] {
    let path = dir.join(SHARED_DISK);
    let drive = format!("file={},format=raw,if=none,id=lun,cache=unsafe", path.display());
    let sectors = "logical_block_size=4096,physical_block_size=4096";
    let device =
        format!("virtio-blk-pci,drive=lun,addr=0x10,share-rw=on,serial={SHARED_DISK},{sectors}");
    ["-drive".to_owned(), drive, "-device".to_owned(), device]
}

impl Host {
    /// Boots the host with this number, counted from 1, and formats its disks in `dir`.
    pub(super) fn create(
        site: &SiteConfig,
        lan: &Netns,
        dir: &Path,
        (name, number): (&'static str, u8),
    ) -> Result<Self> {
        let mut config = TestHostConfig::new(site.kernel.clone(), RootFs::Outer);
        config.modules.extend(MODULES.map(String::from));
        config.tune_for_speed();
        for (disk, size) in [("data", 1 << 30), ("pv", 2 << 30)] {
            let path = dir.join(format!("{name}-{disk}"));
            File::create(&path)?.set_len(size)?;
            // What the host has written survives its power cut in this machine's page cache.
            let drive = format!("file={},format=raw,if=virtio,cache=unsafe", path.display());
            config.qemu_args.extend(["-drive".to_owned(), drive]);
        }
        match site.storage {
            Storage::Replicated => {}
            // Hardened usercopy rejects the NVMe target's reads of the initiator's pages.
            Storage::San { .. } => config.kernel_args.push("hardened_usercopy=off".to_owned()),
            Storage::SharedDisk { .. } => config.qemu_args.extend(shared_disk_args(dir)),
        }
        let common_dir = super::common_dir(dir);
        let share =
            format!("local,path={},mount_tag=common,security_model=none", common_dir.display());
        config.qemu_args.extend(["-virtfs".to_owned(), share]);
        config.add_nic(lan, "lan", &format!("{name}0"), &format!("52:54:00:00:00:0{number}"))?;
        let machine = lan.enter(|| TestHost::start(config))?;
        let address = format!("10.89.0.{number}");
        let program = site.program.clone();
        let mut host = Self { machine, name, address, program, common_dir, storage: site.storage };
        let thin_pool = if site.storage == Storage::Replicated { THIN_POOL } else { "" };
        host.prepare(&format!("mkfs.ext4 -q /dev/vda{thin_pool}"))?;
        Ok(host)
    }

    /// The programs are read ahead, since page faults on the shared file system outlast a lease.
    /// With a single thread, any slow task would delay the lease's renewal too.
    fn prepare(&mut self, format: &str) -> Result<()> {
        let Self { name, address, .. } = self;
        let program = self.program.display();
        let common = self.common_dir.display();
        let initiator = match self.storage {
            Storage::Replicated => "",
            Storage::San { .. } => INITIATOR,
            Storage::SharedDisk { .. } => DISK_LINKS,
        };
        let script = format!(
            "/lib/systemd/systemd-udevd --daemon
             cat '{program}' $(command -v qemu-system-x86_64 qemu-img) > /dev/null
             echo '{LVM_FILTER}' >> /etc/lvm/lvmlocal.conf
             {format}
             name={name} address={address}{initiator}
             ip address add {address}/24 dev eth0
             ip link set eth0 up
             mkdir -p /var/lib/novacron '{common}'
             mount /dev/vda /var/lib/novacron
             mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000 common '{common}'
             ln -sf '{program}' /usr/local/bin/novacron
             printf '[log]\nlevel = \"{LOG}\"' > /run/novacron.toml
             echo 'TOKIO_WORKER_THREADS=8 setsid novacron server --config /run/novacron.toml \
                       --data-dir /var/lib/novacron --name {name} --listen 127.0.0.1:7600 \
                       --cluster-listen {address}:7601 \"$@\" >> /shared/daemon.log 2>&1 &
                   echo $! > /run/daemon.pid' > {START_DAEMON}"
        );
        self.run(&script).map(drop)
    }

    /// Runs a script as root, and returns its output.
    pub fn run(&mut self, script: &str) -> Result<String> {
        self.machine.run(script)
    }

    pub fn start_daemon(&mut self) -> Result<()> {
        self.start_daemon_with("")
    }

    pub(super) fn start_daemon_with(&mut self, args: &str) -> Result<()> {
        self.run(&format!("sh {START_DAEMON} {args}")).map(drop)
    }

    /// Sends a signal to the daemon, and waits for its exit.
    pub fn stop_daemon(&mut self, signal: &str) -> Result<()> {
        let script = format!(
            "pid=$(cat /run/daemon.pid); kill -{signal} $pid
             while [ -e /proc/$pid/exe ]; do sleep 0.1; done"
        );
        self.run(&script).map(drop)
    }

    pub fn cut_power(&mut self) {
        self.machine.cut_power();
    }

    /// See [`TestHost::hang`]. Call [`Self::cut_power`] before the next script.
    pub fn hang(&mut self) -> Result<u32> {
        self.machine.hang()
    }

    pub(super) fn boot(&mut self, lan: &Netns) -> Result<()> {
        lan.enter(|| self.machine.power_on())?;
        self.prepare("")
    }

    /// Drops the incoming packets that match an nftables expression, until [`heal`](Self::heal).
    pub fn drop_packets(&mut self, expression: &str) -> Result<()> {
        let chain = format!("type filter hook input priority -10; {expression} drop");
        let table = format!("table inet cut {{ chain input {{ {chain}; }}; }}");
        self.run(&format!("echo '{table}' | nft -f -")).map(drop)
    }

    pub fn heal(&mut self) -> Result<()> {
        self.run("nft delete table inet cut").map(drop)
    }

    /// The IDs of the QEMU processes on this host.
    pub fn guest_pids(&mut self) -> Result<String> {
        self.run("pgrep --runstates R,S,D,T -f 'guest=[w]eb' || true")
    }

    pub fn has_frozen_guest(&mut self) -> Result<bool> {
        Ok(!self.run("pgrep --runstates T -f 'guest=[w]eb' || true")?.is_empty())
    }

    /// A counter of the host's only DRBD device, such as `written` or `received`.
    pub fn counter_kib(&mut self, name: &str) -> Result<u64> {
        let state = self.run("drbdsetup events2 --now --statistics all")?;
        let prefix = format!("{name}:");
        let value = state.split_whitespace().find_map(|word| word.strip_prefix(&prefix));
        let missing = || Error::other(format!("DRBD has no counter \"{name}\": {state}"));
        value.and_then(|value| value.parse().ok()).ok_or_else(missing)
    }

    /// How often the daemon has resumed a guest that was out of space or paths.
    pub fn count_io_pauses(&self) -> Result<usize> {
        Ok(self.daemon_log()?.matches(RESUMED).count())
    }

    pub fn daemon_log(&self) -> Result<String> {
        fs::read_to_string(self.machine.shared_dir().join("daemon.log"))
    }

    /// The daemon's log, the state of the storage and the end of the kernel's log.
    pub(super) fn diagnostics(&mut self) -> String {
        let log = self.daemon_log();
        let kernel = self.run("cat /proc/drbd || dmsetup table; dmesg | tail -150");
        format!("--- {}\n{}\n{}", self.name, log.unwrap_or_default(), kernel.unwrap_or_default())
    }
}
