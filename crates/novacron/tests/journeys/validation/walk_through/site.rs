//! What the guide asks for before you start: three empty Debian 13 hosts, their switches and BMCs,
//! and the servers on their LAN. Names and addresses are the guide's examples.
//!
//! ```text
//!          a         b         c         nas: NFS, NTP, DNS, and DHCP on VLAN 20
//!  lan ────┴─────────┴─────────┴─────────┴──── this machine: packages, webhook and BMCs
//!  trunk ──╨─────────╨─────────╨─────────┴
//! ```

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use novacron_lab::{Netns, RootFs, TestHost, TestHostConfig};
use serde_json::Value;
use tempfile::TempDir;

use super::guide::{Block, HOSTS};
use super::repository::Repository;
use crate::support::bmc::SimulatedBmc;
use crate::support::daemon::{Daemon, FAKETIME, checkout, guest};
use crate::support::web_server::{Authority, serve};

const ROUTER: &str = "192.0.2.1";
const NAS: &str = "192.0.2.10";
const IPMI_PORT: u16 = 623;

/// The hosts' clocks run at a quarter of the real rate. Otherwise the heartbeats and periodic checks
/// of three emulated daemons fill two cores. The clocks start a day ahead, so that they do not fall
/// behind the date of a signature.
const HOST_CLOCK: &str = "+1d x0.25";

/// With Debian's own QEMU, a nested guest sometimes hangs.
static QEMU: LazyLock<PathBuf> = LazyLock::new(|| {
    let built = Command::new(checkout().join("setup/test-host-qemu")).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    String::from_utf8(built.stdout).unwrap().trim_end().into()
});

/// The lines of `site.env` in which this site differs from the guide's examples.
pub const SITE_VALUES: &str = "DISK=/dev/disk/by-id/virtio-data
NICS=eth1,eth2
IMAGE=/shared/image.tar";

const START_SERVERS: &str = "
    printf 'allow 192.0.2.0/24\\nlocal stratum 8\\n' > /etc/chrony/chrony.conf
    mkdir -p /export/novacron
    echo '/export/novacron 192.0.2.0/24(rw,no_root_squash,no_subtree_check)' > /etc/exports
    systemctl start chrony nfs-server

    ip link set eth1 up
    ip link add vlan20 link eth1 up type vlan id 20
    ip address add 198.51.100.1/24 dev vlan20
    dnsmasq --no-resolv --dhcp-range=198.51.100.100,198.51.100.200 --no-ping \
        --dhcp-leasefile=/run/leases";

const DIAGNOSTICS: &str = "set +e
    timeout 60 novacron status; timeout 60 novacron events | tail -40
    journalctl -n 80 -u novacron; dmesg | tail -40";

pub struct Site {
    hosts: Vec<Host>,
    pub nas: Host,
    pub bmcs: Vec<SimulatedBmc>,
    /// The path of each request to the webhook's server.
    pub webhook_requests: Receiver<String>,
    pub switches: Netns,
    _disks: TempDir,
}

pub struct Host {
    name: &'static str,
    machine: TestHost,
}

impl Site {
    pub fn start(repository: &Repository) -> Self {
        let switches = Netns::create().unwrap();
        let bridges = "ip link add lan address 52:54:00:00:00:01 up type bridge
            ip link add trunk up type bridge";
        switches.run(&format!("{bridges}; ip address add {ROUTER}/24 dev lan")).unwrap();

        let bmcs = (101..=103).map(|number| start_bmc(&switches, number)).collect();
        let authority = Authority::new("test");
        let webhook_requests = start_web_servers(&switches, repository, &authority);

        let disks = tempfile::tempdir().unwrap();
        let image = disks.path().join("image.tar");
        export_small_vm(&image);

        let mut hosts = std::thread::scope(|scope| {
            let boot = |(name, number)| {
                let disk = disks.path().join(name);
                let switches = &switches;
                scope.spawn(move || Host::boot(switches, name, number, &disk))
            };
            let threads: Vec<_> = ["nas"].into_iter().chain(HOSTS).zip(10..).map(boot).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        });
        let mut nas = hosts.remove(0);
        nas.run(START_SERVERS);

        for host in &hosts {
            let shared = host.machine.shared_dir();
            fs::write(shared.join("novacron.asc"), repository.public_key()).unwrap();
            fs::write(shared.join("ca.crt"), authority.pem()).unwrap();
            fs::copy(&image, shared.join("image.tar")).unwrap();
        }
        let mut site = Self { hosts, nas, bmcs, webhook_requests, switches, _disks: disks };
        site.run_on_all(&prepare_host());
        site.host("a").run("echo sesame > /root/bmc-password");
        site
    }

    pub fn host(&mut self, name: &str) -> &mut Host {
        self.hosts.iter_mut().find(|host| host.name == name).unwrap()
    }

    pub fn run_on_all(&mut self, script: &str) -> String {
        self.run(&Block { hosts: &HOSTS, is_sequential: false, script: script.to_owned() })
    }

    /// Runs a block on its hosts, and returns the output of all of them.
    pub fn run(&mut self, block: &Block) -> String {
        let hosts = self.hosts.iter_mut().filter(|host| block.hosts.contains(&host.name));
        if block.is_sequential {
            return hosts.map(|host| host.run(&block.script)).collect();
        }

        std::thread::scope(|scope| {
            let threads: Vec<_> =
                hosts.map(|host| scope.spawn(|| host.run(&block.script))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        })
    }
}

impl Host {
    /// Boots a host with an empty disk, and with the address 192.0.2.`number` on `eth0`. The NICs
    /// `eth1` and `eth2` are on the ports `NAME1` and `NAME2` of the trunk.
    fn boot(switches: &Netns, name: &'static str, number: u8, disk: &Path) -> Self {
        let parts = guest("clusterhost");
        let mut config = TestHostConfig::new(parts.clone(), RootFs::Disk(parts.join("disk.qcow2")));
        config.timeout = Duration::from_hours(2);
        config.tune_for_speed();
        config.qemu_program.clone_from(&QEMU);
        config.qemu_env.push(("LD_PRELOAD".to_owned(), FAKETIME.to_owned()));
        config.qemu_env.push(("FAKETIME".to_owned(), HOST_CLOCK.to_owned()));
        // udev may load the driver only after the host accepts commands.
        config.modules.push("virtio_net".to_owned());
        config.kernel_args.push(format!("systemd.hostname={name}"));

        for (index, bridge) in ["lan", "trunk", "trunk"].into_iter().enumerate() {
            let mac = format!("52:54:00:00:{number}:0{index}");
            config.add_nic(switches, bridge, &format!("{name}{index}"), &mac).unwrap();
        }

        File::create(disk).unwrap().set_len(16 << 30).unwrap();
        let drive = format!("file={},format=raw,if=none,id=data,cache=unsafe", disk.display());
        let device = "virtio-blk-pci,drive=data,serial=data";
        config.qemu_args.extend(["-drive", &drive, "-device", device].map(String::from));

        let mut host = Self { name, machine: switches.enter(|| TestHost::start(config)).unwrap() };
        host.run(&format!(
            "ip address add 192.0.2.{number}/24 dev eth0
             ip link set eth0 up
             ip route add default via {ROUTER}
             echo '127.0.1.1 {name}
                   {ROUTER} apt.example.org alerts.example.org
                   {NAS} nas.example.org' >> /etc/hosts"
        ));
        host
    }

    /// Runs a script that must succeed, and returns its standard output.
    pub fn run(&mut self, script: &str) -> String {
        let started = Instant::now();
        let output = self.machine.output(script).unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        println!("--- {}, {:.0?}\n{script}\n{errors}{printed}", self.name, started.elapsed());

        if !output.status.success() {
            let diagnostics = self.machine.output(DIAGNOSTICS).unwrap().stdout;
            panic!("failed on {}: {script}\n{}", self.name, String::from_utf8_lossy(&diagnostics));
        }
        printed
    }

    /// The result of a `novacron` command.
    pub fn json(&mut self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(&format!("novacron -o json {arguments}"))).unwrap()
    }
}

/// Without its list of vendors, which it reads at each start, ipmitool needs seconds less.
fn prepare_host() -> String {
    format!(
        "printf 'server {NAS} iburst\\nmakestep 0.1 3\\n' > /etc/chrony/chrony.conf
         systemctl start chrony
         rm /etc/resolv.conf
         echo 'nameserver {NAS}' > /etc/resolv.conf
         cp novacron.asc /root/
         cp ca.crt /etc/ssl/certs/test.pem
         cat ca.crt >> /etc/ssl/certs/ca-certificates.crt
         rm /usr/share/misc/enterprise-numbers.txt
         chronyc waitsync 60 0 0 2"
    )
}

fn start_bmc(switches: &Netns, number: u8) -> SimulatedBmc {
    let address = Ipv4Addr::new(192, 0, 2, number);
    switches.run(&format!("ip address add {address}/24 dev lan")).unwrap();
    switches.enter(|| Ok(SimulatedBmc::start_at(address, IPMI_PORT))).unwrap()
}

/// Serves the repository and the webhook, and returns the requests to the latter.
fn start_web_servers(
    switches: &Netns,
    repository: &Repository,
    authority: &Authority,
) -> Receiver<String> {
    let listen = |port| switches.enter(|| TcpListener::bind((ROUTER, port))).unwrap();

    let root = repository.root();
    serve(listen(80), None, move |path| {
        fs::read(root.join(path.strip_prefix("/novacron/")?.replace("%7e", "~"))).ok()
    });

    let (sender, requests) = mpsc::channel();
    serve(listen(443), Some(authority.server_config("alerts.example.org")), move |path| {
        sender.send(path.to_owned()).ok().map(|()| Vec::new())
    });
    requests
}

/// Writes the image of the guide's VM: the micro guest with a root disk. An exported VM passes its
/// size on, and the default size would be too slow inside an emulated host.
fn export_small_vm(file: &Path) {
    let daemon = Daemon::start();
    daemon.import_micro();

    let size = ["--cpus", "1", "--memory", "256MiB", "--disk", "64MiB"];
    daemon.run(&[&["create", "small", "--image", "micro"][..], &size].concat());
    daemon.run(&["export", "small", file.to_str().unwrap()]);
}
