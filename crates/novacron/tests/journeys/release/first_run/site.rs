//! A fresh Debian 13 test host with an ordinary user, on a LAN whose router stands in for the
//! internet: its resolver, the publisher of the cloud image and the package mirror.

use std::fs;
use std::net::TcpListener;
use std::process::{Child, Command, Output};
use std::time::Duration;

use novacron_lab::{Netns, RootFs, TestHost, TestHostConfig};
use novacron_storage::catalogue::Catalogue;

use crate::release::package::{NEW, build_packages};
use crate::support::daemon::{guest, run_on_host};
use crate::support::web_server::{Authority, mirror_file, serve};

pub const ROUTER: &str = "192.0.2.1";
/// The address of every name. Only the router has a route to it.
pub const INTERNET: &str = "198.51.100.1";

pub struct Site {
    pub host: TestHost,
    pub lan: Netns,
    resolver: Child,
}

impl Site {
    /// The user `ana` has an SSH key, may use sudo, and has the packages in `~/dist`.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// A site for the VM `web`. The emulated host can crash if a KVM guest shares its two CPUs with
    /// other tasks, and a single CPU is too slow. So those stay on the first, and `web` gets the
    /// second.
    pub fn start_for_guest() -> Self {
        let mut site = Self::start_with(&["isolcpus=1", "systemd.cpu_affinity=0-1"]);
        site.root(
            "systemd-run sh -c 'until pid=$$(pgrep -o -x vm-web); do sleep 3; done; \
             sleep 3; taskset -a -p 2 $$pid'",
        );
        site
    }

    fn start_with(kernel_args: &[&str]) -> Self {
        let lan = Netns::create().unwrap();
        lan.run(&format!(
            "ip tuntap add tap0 mode tap
             ip address add {ROUTER}/24 dev tap0
             ip address add {INTERNET}/32 dev lo
             ip link set tap0 up"
        ))
        .unwrap();
        let mut dnsmasq = Command::new("dnsmasq");
        dnsmasq.args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--pid-file=",
        ]);
        dnsmasq.args([&format!("--address=/#/{INTERNET}"), "--local=/#/"]);
        let resolver = lan.enter(|| dnsmasq.spawn()).unwrap();
        let authority = serve_publisher_and_mirror(&lan);

        let parts = guest("debian13host");
        let mut config = TestHostConfig::new(parts.clone(), RootFs::Disk(parts.join("disk.qcow2")));
        (config.cpus, config.memory_mib, config.timeout) = (2, 6144, Duration::from_mins(20));
        // Compiling the distribution's AppArmor profiles takes minutes under emulation.
        config
            .kernel_args
            .extend(["net.ifnames=0", "systemd.mask=apparmor.service"].map(String::from));
        config.kernel_args.extend(kernel_args.iter().map(ToString::to_string));
        let nic = [
            "-netdev",
            "tap,id=lan,ifname=tap0,script=no,downscript=no",
            "-device",
            "virtio-net-pci,netdev=lan,romfile=",
        ];
        config.qemu_args.extend(nic.map(String::from));
        let mut site = Self { host: lan.enter(|| TestHost::start(config)).unwrap(), lan, resolver };

        build_packages(&site.host.shared_dir().join("dist"), NEW);
        fs::write(site.host.shared_dir().join("ca.crt"), authority.pem()).unwrap();
        site.root(&format!(
            "ip address add 192.0.2.2/24 dev eth0
             ip link set eth0 up
             ip route add default via {ROUTER}
             rm /etc/resolv.conf
             echo 'nameserver {ROUTER}' > /etc/resolv.conf
             echo '127.0.1.1 test-host' >> /etc/hosts
             cp ca.crt /etc/ssl/certs/test.pem
             cat ca.crt >> /etc/ssl/certs/ca-certificates.crt
             useradd --create-home --shell /bin/bash ana
             echo 'ana ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ana
             install -d -o ana /home/ana/dist
             cp dist/*.deb /home/ana/dist/"
        ));
        site.user("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519");
        site
    }

    pub fn root(&mut self, script: &str) -> String {
        self.host.run(script).unwrap_or_else(|error| panic!("{error}\n{}", self.logs()))
    }

    /// Runs a command line in a login shell of `ana`.
    pub fn try_user(&mut self, line: &str) -> Output {
        fs::write(self.host.shared_dir().join("line"), line).unwrap();
        let started = std::time::Instant::now();
        let output =
            self.host.output("runuser --login ana --command \"$(cat line)\" 2>&1").unwrap();
        println!(
            "$ {line}    # {:.0?}\n{}",
            started.elapsed(),
            String::from_utf8_lossy(&output.stdout)
        );
        output
    }

    /// Like [`Self::try_user`], for a line that must succeed. Returns all its output.
    pub fn user(&mut self, line: &str) -> String {
        let output = self.try_user(line);
        assert!(output.status.success(), "`{line}` failed\n{}", self.logs());
        String::from_utf8(output.stdout).unwrap()
    }

    fn logs(&mut self) -> String {
        let script = "journalctl -n 60 -u novacron -u firewalld; novacron network show default; \
                      novacron logs web | tail -60";
        let output = self.host.output(&format!("set +e; {script}")).unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _killed = self.resolver.kill();
        let _status = self.resolver.wait();
    }
}

/// Serves the catalogue's `debian/12` at its real URLs, and returns the CA that the host must trust.
fn serve_publisher_and_mirror(lan: &Netns) -> Authority {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let entries = runtime.block_on(Catalogue::default().entries()).unwrap();
    let entry = entries.into_iter().find(|entry| entry.name == "debian/12").unwrap();
    let (image_url, sums_url) = (entry.url, entry.sums.unwrap());
    let publisher = image_url.split('/').nth(2).unwrap().to_owned();
    let parts = guest("cloudimage");
    let (disk, mirror) = (parts.join("disk.qcow2"), parts.join("mirror"));
    let sum = run_on_host("sha512sum", &[disk.to_str().unwrap()]);
    let sums = format!("{}  {}\n", &sum[..128], image_url.rsplit('/').next().unwrap());

    let authority = Authority::new("test");
    let listen = |port| lan.enter(|| TcpListener::bind((INTERNET, port))).unwrap();
    serve(listen(443), Some(authority.server_config(&publisher)), move |path| {
        let url = format!("https://{publisher}{path}");
        (url == sums_url)
            .then(|| sums.clone().into_bytes())
            .or_else(|| (url == image_url).then(|| fs::read(&disk).unwrap()))
    });
    serve(listen(80), None, move |path| mirror_file(&mirror, path));
    authority
}
