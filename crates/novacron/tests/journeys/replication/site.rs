//! A site of two emulated hosts, `a` and `b`, with a thin pool each, on a LAN in a network namespace.
//! They are workers, because they are too slow to vote. The only voter, `w`, runs outside the
//! emulation, and the CLI talks to it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use novacron_lab::{Netns, RootFs, TestHost, TestHostConfig};
use serde_json::Value;
use tempfile::TempDir;

use super::writes::Writes;
use crate::storage::writer;
use crate::support::daemon::{Daemon, guest, novacron};

pub const POOL: &str = "mirror";
pub const VOLUME: &str = "web-root";
pub const CURRENT: [&str; 2] = ["current", "current"];
pub const VOTER: &str = "10.89.0.3";
/// The hosts are emulated, and share the machine's cores.
pub const TIMEOUT: Duration = Duration::from_mins(4);

const LOG: &str = "info,openraft=warn,novacron_agent::storage::replica=debug";
const FORMAT: &str = "
    mkfs.ext4 -q /dev/vda
    vgcreate -q vg0 /dev/vdb
    lvcreate -q --type thin-pool --size 600M --name thin vg0
    lvchange -q --errorwhenfull y vg0/thin
";

pub struct Site {
    pub voter: Daemon,
    hosts: [TestHost; 2],
    pub lan: Netns,
    dir: TempDir,
}

fn index(name: &str) -> usize {
    ["a", "b"].iter().position(|host| *host == name).unwrap()
}

pub fn other(name: &str) -> &'static str {
    ["b", "a"][index(name)]
}

pub fn address(name: &str) -> String {
    format!("10.89.0.{}", index(name) + 1)
}

/// The binary for the hosts. An optimized one makes the tests much faster.
fn program() -> PathBuf {
    std::env::var_os("NOVACRON_ON_TEST_HOSTS")
        .unwrap_or_else(|| novacron().get_program().into())
        .into()
}

/// The programs are read ahead, since page faults on the shared file system outlast a lease.
fn after_boot() -> String {
    format!(
        "/lib/systemd/systemd-udevd --daemon
         cat '{}' $(command -v qemu-system-x86_64 qemu-img) > /dev/null",
        program().display()
    )
}

fn boot(lan: &Netns, dir: &Path, name: &str) -> TestHost {
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    let modules =
        "virtio_blk virtio_net crc32c_generic ext4 dm_thin_pool nf_tables nft_reject_inet";
    config.modules.extend(modules.split(' ').map(String::from));
    config.kernel_args.push("net.ifnames=0".to_owned());
    for (disk, size) in [("data", 1 << 30), ("pv", 2 << 30)] {
        let path = dir.join(format!("{name}-{disk}"));
        File::create(&path).unwrap().set_len(size).unwrap();
        // What the host has written survives its power cut in this machine's page cache.
        let drive = format!("file={},format=raw,if=virtio,cache=unsafe", path.display());
        config.qemu_args.extend(["-drive".to_owned(), drive]);
    }
    let tap = format!("tap,id=lan,ifname={name}0,script=no,downscript=no");
    let nic = format!("virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:0{name}");
    config.qemu_args.extend(["-netdev".to_owned(), tap, "-device".to_owned(), nic]);
    let mut host = lan.enter(|| TestHost::start(config)).unwrap();
    host.run(&format!("{}\n{FORMAT}", after_boot())).unwrap();
    host
}

impl Site {
    /// Forms the cluster and creates the replicated pool.
    pub fn start() -> Self {
        let (lan, dir) = (Netns::create().unwrap(), tempfile::tempdir().unwrap());
        lan.run(&format!(
            "ip link add lan type bridge
             ip link set lan address 52:54:00:00:00:0c up
             ip address add {VOTER}/24 dev lan
             for tap in a0 b0; do ip tuntap add $tap mode tap; ip link set $tap master lan up; done"
        ))
        .unwrap();
        let hosts = std::thread::scope(|scope| {
            let booting = ["a", "b"].map(|name| scope.spawn(|| boot(&lan, dir.path(), name)));
            booting.map(|thread| thread.join().unwrap())
        });
        let listen = format!("{VOTER}:7601");
        let args = ["--name", "w", "--cluster-listen", &listen];
        let voter = Daemon::stopped(&dir.path().join("w"), &args).in_namespace(lan.name());
        let mut site = Self { voter, hosts, lan, dir };
        site.voter.up();
        for name in ["a", "b"] {
            let token = site.run(&["cluster", "token", "create", "--role", "worker"]);
            site.prepare(name);
            site.start_daemon_with(name, &format!("--join {}", token.trim()));
        }
        site.until(&["node", "list"], "three nodes", |nodes| {
            nodes
                .as_array()
                .unwrap()
                .iter()
                .filter(|node| node["status"]["state"] == "ready")
                .count()
                == 3
        });
        site.run(&["pool", "create", POOL, "--replicated", "--lvm", "vg0/thin"]);
        site.until(&["pool", "show", POOL], "the pool on both hosts", |pool| {
            let nodes = pool["status"]["nodes"].as_array().unwrap();
            nodes.iter().filter(|node| node["usage"]["error"].is_null()).count() == 2
        });
        site
    }

    /// Runs a script on a host.
    pub fn on(&mut self, name: &str, script: &str) -> String {
        self.hosts[index(name)].run(script).unwrap_or_else(|error| panic!("{error}"))
    }

    pub fn run(&self, args: &[&str]) -> String {
        self.voter.run(args)
    }

    fn prepare(&mut self, name: &str) {
        let address = address(name);
        let script = format!(
            "ip address add {address}/24 dev eth0
             ip link set eth0 up
             mkdir -p /var/lib/novacron
             mount /dev/vda /var/lib/novacron"
        );
        self.on(name, &script);
    }

    /// With a single thread, any slow task would delay the renewal of the lease.
    fn start_daemon_with(&mut self, name: &str, more: &str) {
        let script = format!(
            "printf '[log]\nlevel = \"{LOG}\"' > /run/novacron.toml
             TOKIO_WORKER_THREADS=8 setsid '{}' server --config /run/novacron.toml \
                 --data-dir /var/lib/novacron --name {name} --listen 127.0.0.1:7600 \
                 --cluster-listen {}:7601 {more} >> daemon.log 2>&1 &
             echo $! > /run/daemon.pid",
            program().display(),
            address(name),
        );
        self.on(name, &script);
    }

    pub fn start_daemon(&mut self, name: &str) {
        self.start_daemon_with(name, "");
    }

    /// Sends a signal to a host's daemon, and waits for its exit.
    pub fn stop_daemon(&mut self, name: &str, signal: &str) {
        let script = format!(
            "pid=$(cat /run/daemon.pid); kill -{signal} $pid
             while [ -e /proc/$pid/exe ]; do sleep 0.1; done"
        );
        self.on(name, &script);
    }

    pub fn cut_power(&mut self, name: &str) {
        self.hosts[index(name)].cut_power();
    }

    pub fn power_on(&mut self, name: &str) {
        let host = &mut self.hosts[index(name)];
        self.lan.enter(|| host.power_on()).unwrap();
        self.on(name, &after_boot());
        self.prepare(name);
        self.start_daemon(name);
    }

    /// Waits until what a command shows satisfies the condition. The command may fail meanwhile.
    pub fn until(&self, args: &[&str], what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let started = Instant::now();
        loop {
            let output = self.voter.cli(&[&["-o", "json"], args].concat());
            let shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            if output.status.success() && condition(&shown) {
                eprintln!("{what}: after {:.1?}", started.elapsed());
                return shown;
            }
            assert!(started.elapsed() < TIMEOUT, "timed out waiting for {what}: {shown:#}");
            std::thread::sleep(Duration::from_millis(400));
        }
    }

    /// Waits until the copies of a volume on `a` and `b` have these states.
    pub fn wait_for_copies(&self, volume: &str, states: [&str; 2]) -> Value {
        self.until(&["volume", "show", volume], &format!("copies {states:?}"), |volume| {
            let replicas = volume["status"]["replicas"].as_array().cloned().unwrap_or_default();
            let has = |name: &str| {
                let state = states[index(name)];
                replicas.iter().any(|replica| replica["node"] == name && replica["state"] == state)
            };
            has("a") && has("b")
        })
    }

    /// Compares the copies, and returns the size of the blocks that differ.
    pub fn verify(&self) -> u64 {
        let show = ["volume", "show", VOLUME];
        let before = self.voter.json(&show)["status"]["verification"].clone();
        self.run(&["volume", "verify", VOLUME]);
        let has_ended = |volume: &Value| volume["status"]["verification"] != before;
        let volume = self.until(&show, "the verification", has_ended);
        volume["status"]["verification"]["mismatched_bytes"].as_u64().unwrap()
    }

    /// Waits until the VM `web` runs on this host.
    pub fn wait_until_running_on(&self, name: &str) {
        self.until(&["vm", "show", "web"], &format!("the VM on {name}"), |vm| {
            let status = &vm["status"];
            status["placement"]["node"] == name
                && status["runtime"]["state"] == "running"
                && status["runtime"]["epoch"] == status["placement"]["epoch"]
        });
    }

    /// Launches the writing guest as the VM `web` with the volume `web-root`, and returns its host
    /// once both copies are current.
    pub fn launch_writer(&self, flags: &[&str]) -> &'static str {
        let file = self.dir.path().join("writer.raw");
        fs::write(&file, writer::disk(4)).unwrap();
        self.run(&["image", "import", file.to_str().unwrap(), "--name", "writer"]);
        let size = ["--cpus", "1", "--memory", "32MiB", "--disk", "64MiB", "--no-wait"];
        let launch = ["vm", "create", "web", "--image", "writer", "--pool", POOL];
        self.run(&[&launch[..], &size, flags].concat());
        self.run(&["start", "web", "--no-wait"]);
        let is_running = |vm: &Value| vm["status"]["state"] == "running";
        let vm = self.until(&["vm", "show", "web"], "the first start", is_running);
        self.wait_for_copies(VOLUME, CURRENT);
        other(other(vm["status"]["placement"]["node"].as_str().unwrap()))
    }

    /// Records the guest's serial output outside its host.
    pub fn follow_writes(&self) -> Writes {
        Writes::follow(self.voter.command())
    }

    /// Makes a host drop the packets from these addresses. It still sends its own.
    pub fn drop_from(&mut self, name: &str, addresses: &[&str]) {
        let rule = format!("ip saddr {{ {} }} drop", addresses.join(", "));
        let chain = format!("chain input {{ type filter hook input priority -10; {rule}; }}");
        self.on(name, &format!("echo 'table inet cut {{ {chain}; }}' | nft -f -"));
    }

    pub fn heal(&mut self, name: &str) {
        self.on(name, "nft delete table inet cut");
    }

    /// A counter of the host's only DRBD device, in KiB, such as `sent` or `received`.
    pub fn counter(&mut self, name: &str, counter: &str) -> u64 {
        let state = self.on(name, "drbdsetup events2 --now --statistics all");
        let prefix = format!("{counter}:");
        let value = state.split_whitespace().find_map(|word| word.strip_prefix(&prefix));
        value.unwrap_or_else(|| panic!("{state}")).parse().unwrap()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for host in &mut self.hosts {
            let log = fs::read_to_string(host.shared_dir().join("daemon.log")).unwrap_or_default();
            let kernel = host.run("drbdsetup events2 --now --statistics all; dmesg | tail -60");
            eprintln!("--- host\n{log}\n{}", kernel.unwrap_or_default());
        }
    }
}
