//! Bridged guests in private network namespaces, with a real DHCP server.

use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::daemon::{
    Daemon, TIMEOUT, alive, eventually, pid_of, run_on_host, signal, state_of,
};

const MEMORY: [&str; 2] = ["--memory", "256MiB"];

/// Two network namespaces: `host` has the daemon and the bridge `br0`, and `remote` has the DHCP
/// server. A veth pair connects the bridge to the server.
pub struct Lan {
    host: String,
    remote: String,
    dir: TempDir,
    server: Option<Child>,
}

impl Lan {
    pub fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = |part: &str| format!("novacron-{}-{number}-{part}", std::process::id());
        let dir = tempfile::tempdir().unwrap();
        let mut lan = Self { host: name("host"), remote: name("lan"), dir, server: None };
        for namespace in [&lan.host, &lan.remote] {
            run_on_host("ip", &["netns", "add", namespace]);
            run_on_host("ip", &["-n", namespace, "link", "set", "lo", "up"]);
        }
        let veth = ["link", "add", "up0", "type", "veth", "peer", "name", "eth0", "netns"];
        lan.ip(&[&veth[..], &[&lan.remote]].concat());
        lan.ip(&["link", "set", "up0", "up"]);
        lan.add_bridge();
        run_on_host("ip", &["-n", &lan.remote, "link", "set", "eth0", "up"]);
        run_on_host("ip", &["-n", &lan.remote, "address", "add", "10.77.0.1/24", "dev", "eth0"]);
        lan.serve();
        lan
    }

    /// Runs `ip` in the host namespace.
    fn ip(&self, args: &[&str]) -> String {
        run_on_host("ip", &[&["-n", self.host.as_str()], args].concat())
    }

    fn add_bridge(&self) {
        self.ip(&["link", "add", "br0", "mtu", "1400", "type", "bridge"]);
        self.ip(&["link", "set", "up0", "mtu", "1400", "master", "br0"]);
        self.ip(&["link", "set", "br0", "up"]);
    }

    fn remove_bridge(&self) {
        self.ip(&["link", "delete", "br0"]);
    }

    fn leases(&self) -> PathBuf {
        self.dir.path().join("leases")
    }

    fn serve(&mut self) {
        let server = Command::new("ip")
            .args(["netns", "exec", &self.remote, "dnsmasq", "--keep-in-foreground", "--user=root"])
            .args(["--conf-file=/dev/null", "--pid-file=", "--port=0", "--bind-interfaces"])
            .args(["--interface=eth0", "--dhcp-range=10.77.0.100,10.77.0.150,1h", "--no-ping"])
            .arg(format!("--dhcp-leasefile={}", self.leases().display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        self.server = Some(server);
    }

    /// The address leased to this MAC.
    fn leased(&self, mac: &str) -> Option<String> {
        let leases = std::fs::read_to_string(self.leases()).unwrap_or_default();
        let args = leases.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let mut matching = args.filter(|args| args.get(1) == Some(&mac));
        matching.next().map(|args| args[2].to_owned())
    }

    /// Whether the DHCP server's namespace can ping the address through the bridge.
    pub fn reaches(&self, address: &str) -> bool {
        let ping =
            ["netns", "exec", &self.remote, "busybox", "ping", "-c", "1", "-W", "2", address];
        Command::new("ip").args(ping).stdout(Stdio::null()).status().unwrap().success()
    }

    /// NovaCron's tap devices on the host, each with its bridge.
    pub fn taps(&self) -> Vec<(String, String)> {
        let links: Value = serde_json::from_str(&self.ip(&["-json", "link"])).unwrap();
        let links = links.as_array().unwrap().iter();
        let matching = links.filter(|link| {
            link["ifalias"].as_str().is_some_and(|alias| alias.starts_with("novacron:"))
        });
        let text_of = |link: &Value, field: &str| link[field].as_str().unwrap_or("").to_owned();
        matching.map(|link| (text_of(link, "ifname"), text_of(link, "master"))).collect()
    }

    /// Starts a daemon in the host namespace.
    pub fn daemon(&self) -> Daemon {
        let mut daemon = Daemon::stopped(&self.dir.path().join("data"), &["--name", "a"])
            .in_namespace(&self.host);
        daemon.up();
        daemon
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _killed = server.kill();
            let _status = server.wait();
        }
        for namespace in [&self.host, &self.remote] {
            let _killed = Command::new("ip").args(["netns", "delete", namespace]).status();
        }
    }
}

pub fn mac(vm: &Value) -> String {
    vm["status"]["runtime"]["nics"][0]["mac"].as_str().unwrap_or_default().to_owned()
}

/// Waits until the guest has a lease and its agent reports the same address, and returns it.
pub fn address(lan: &Lan, daemon: &Daemon, name: &str) -> String {
    let vm = daemon.vm_until(name, "plugged in", |vm| !mac(vm).is_empty());
    daemon.wait_for_agent(TIMEOUT, name);
    eventually("a lease", || lan.leased(&mac(&vm)).is_some());
    let address = lan.leased(&mac(&vm)).unwrap();
    daemon.vm_until(name, "its reported address", |vm| {
        let reported = vm["status"]["runtime"]["agent"]["addresses"].as_array();
        reported.is_some_and(|reported| reported.iter().any(|item| *item == *address))
    });
    address
}

fn launch(daemon: &Daemon, name: &str) {
    daemon.run(&[&["launch", "micro", name, "--network", "lan"], &MEMORY[..]].concat());
}

#[test]
fn guests_on_a_bridge_get_lan_addresses_and_reach_each_other() {
    let lan = Lan::new();
    let daemon = lan.daemon();
    daemon.import_micro();
    daemon.run(&["network", "create", "lan", "--bridge", "br0"]);
    let message =
        daemon.fails_with(2, &["launch", "micro", "web", "--network", "lan", "--port", "8080:80"]);
    assert!(
        message.contains("spec.nics[0].ports") || message.contains("forwards no ports"),
        "{message}"
    );
    launch(&daemon, "web");
    launch(&daemon, "db");
    let (web, db) = (address(&lan, &daemon, "web"), address(&lan, &daemon, "db"));
    assert_ne!(web, db);
    assert!(daemon.run(&["list"]).contains(&web));
    assert!(lan.reaches(&web) && lan.reaches(&db), "both respond across the bridge");

    // The guest's own view, from its serial console. It has the bridge's MTU.
    let message =
        run_on_console(&daemon, "web", "ip address show eth0; echo end-of-$((40+2))", "end-of-42");
    assert!(
        message.contains(&format!("inet {web}/24")) && message.contains("mtu 1400"),
        "{message}"
    );
    let ping = run_on_console(
        &daemon,
        "web",
        &format!("ping -c 3 {db} && echo end-of-$((20+1))"),
        "end-of-21",
    );
    assert!(ping.contains("3 packets received"), "{ping}");

    let taps = lan.taps();
    assert_eq!(taps.len(), 2);
    assert!(taps.iter().all(|(name, bridge)| name.len() == 15 && bridge == "br0"), "{taps:?}");
    let message = daemon.fails_with(4, &["network", "delete", "lan", "--yes"]);
    assert!(message.contains("is used by VM \"db\", VM \"web\""), "{message}");

    // A restart keeps the MAC and the lease; a stop removes the tap.
    let before = mac(&daemon.vm("web"));
    daemon.run(&["restart", "web", "--force", "--timeout", "0s"]);
    assert_eq!(address(&lan, &daemon, "web"), web);
    assert_eq!(mac(&daemon.vm("web")), before);
    daemon.run(&["stop", "web", "--force", "--timeout", "0s"]);
    assert_eq!(lan.taps().len(), 1);
    daemon.run(&["delete", "web", "db", "--yes", "--force"]);
    assert_eq!(lan.taps(), []);
    daemon.run(&["network", "delete", "lan", "--yes"]);
}

#[test]
fn a_removed_bridge_is_reported_and_the_nic_reconnects_when_it_returns() {
    let lan = Lan::new();
    let daemon = lan.daemon();
    daemon.import_micro();
    daemon.run(&["network", "create", "lan", "--bridge", "br0"]);
    launch(&daemon, "web");
    let web = address(&lan, &daemon, "web");
    let pid = pid_of(&daemon.vm("web"));

    lan.remove_bridge();
    let missing = "bridge \"br0\" does not exist on node \"a\"";
    let vm = daemon.vm_until("web", "unplugged", |vm| {
        vm["status"]["runtime"]["nics"][0]["unplugged"] == missing
    });
    assert_eq!(state_of(&vm), "running");
    assert_eq!(vm["status"]["reason"], format!("NIC 0 is unplugged: {missing}"));
    let network = daemon.until(&["network", "show", "lan"], "failed", |network| {
        network["status"]["state"] == "failed"
    });
    assert_eq!(network["status"]["nodes"][0]["reason"], missing);
    let message = daemon.fails_with(
        4,
        &[&["launch", "micro", "late", "--network", "lan", "--restart", "never"], &MEMORY[..]]
            .concat(),
    );
    assert!(message.contains(missing), "{message}");

    lan.add_bridge();
    let plugged = |vm: &Value| vm["status"]["runtime"]["nics"][0]["unplugged"].is_null();
    let vm = daemon.vm_until("web", "plugged in again", plugged);
    assert_eq!(pid_of(&vm), pid, "the same guest");
    eventually("the guest to respond again", || lan.reaches(&web));
    let events = daemon.json(&["events"]);
    let texts: Vec<&str> =
        events.as_array().unwrap().iter().filter_map(|event| event["text"].as_str()).collect();
    for text in
        [format!("NIC 0 is unplugged: {missing}"), "NIC 0 is in bridge \"br0\" again".into()]
    {
        assert!(texts.contains(&format!("VM \"web\": {text}").as_str()), "{texts:?}");
    }
    daemon.run(&["start", "late"]);
    address(&lan, &daemon, "late");
}

#[test]
fn taps_live_as_long_as_their_guests_across_daemon_crashes() {
    let lan = Lan::new();
    let mut daemon = lan.daemon();
    daemon.import_micro();
    daemon.run(&["network", "create", "lan", "--bridge", "br0"]);
    launch(&daemon, "web");
    let web = address(&lan, &daemon, "web");
    let taps = lan.taps();

    // The bridge is recreated while the daemon is down.
    daemon.kill();
    assert!(lan.reaches(&web), "the guest is on the network without the daemon");
    lan.remove_bridge();
    lan.add_bridge();
    assert_ne!(lan.taps(), taps);
    daemon.up();
    eventually("the adopted guest's tap to be back in the bridge", || lan.taps() == taps);
    eventually("the guest to respond again", || lan.reaches(&web));

    // A guest that dies while the daemon is down leaves no tap.
    let pid = pid_of(&daemon.vm("web"));
    daemon.kill();
    signal(pid, rustix::process::Signal::KILL);
    eventually("the guest to exit", || !alive(pid));
    // The kernel removes taps after the process has exited.
    eventually("removal of its tap", || lan.taps().is_empty());
    daemon.up();
    daemon.vm_until("web", "started again", |vm| state_of(vm) == "running");
    assert_eq!(address(&lan, &daemon, "web"), web);
    assert_eq!(lan.taps(), taps);
}

#[test]
fn a_guest_without_an_agent_has_an_unknown_address() {
    let lan = Lan::new();
    let daemon = lan.daemon();
    daemon.run(&["network", "create", "lan", "--bridge", "br0"]);
    daemon.run(&["vm", "create", "bare", "--network", "lan", "--memory", "64MiB"]);
    daemon.run(&["start", "bare"]);
    daemon.vm_until("bare", "plugged in", |vm| !mac(vm).is_empty());
    assert!(daemon.run(&["info", "bare"]).contains("unknown (no guest agent)"));
    assert!(daemon.run(&["list"]).contains("unknown (no guest agent)"));
}

#[test]
fn a_link_that_is_not_a_bridge_is_refused() {
    let lan = Lan::new();
    let daemon = lan.daemon();
    daemon.run(&["network", "create", "wire", "--bridge", "up0"]);
    let network = daemon.until(&["network", "show", "wire"], "a report", |network| {
        network["status"]["state"] == "failed"
    });
    assert_eq!(network["status"]["reason"], "\"up0\" is not a Linux bridge on node \"a\"");
    let message = daemon.fails_with(2, &["network", "create", "odd", "--bridge", "a/b"]);
    assert!(message.contains("spec.bridge"), "{message}");
}

/// Types `line` into the serial console and returns the output up to `end`.
fn run_on_console(daemon: &Daemon, vm: &str, line: &str, end: &str) -> String {
    daemon.wait_for_serial(vm, "guest is up", 1);
    let mut console = daemon
        .command()
        .args(["console", vm])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut stdin = console.stdin.take().unwrap();
    stdin.write_all(format!("\n{line}\n").as_bytes()).unwrap();
    let mut stdout = console.stdout.take().unwrap();
    let deadline = std::time::Instant::now() + TIMEOUT;
    let (mut text, mut buffer) = (String::new(), [0; 4096]);
    while !text.contains(end) {
        let n = stdout.read(&mut buffer).unwrap();
        assert!(n > 0 && std::time::Instant::now() < deadline, "the console ended:\n{text}");
        text.push_str(&String::from_utf8_lossy(&buffer[..n]));
    }
    console.kill().unwrap();
    console.wait().unwrap();
    text
}

#[test]
fn a_filtered_network_is_connected_as_soon_as_its_bridge_returns() {
    let lan = Lan::new();
    let daemon = lan.daemon();
    let filter = ["--filter", "--guest-addresses", "10.77.0.192/26"];
    daemon.run(&[&["network", "create", "lan", "--bridge", "br0"][..], &filter].concat());
    daemon.run(&["create", "web", "--network", "lan", "--cpus", "1", "--memory", "32MiB"]);
    daemon.run(&["start", "web"]);
    let ports = || lan.ip(&["-oneline", "link", "show", "master", "br0"]).lines().count();
    assert_eq!(ports(), 2);

    // The periodic repair could hide a missed notification once.
    for _ in 0..3 {
        lan.remove_bridge();
        lan.add_bridge();
        let deadline = Instant::now() + Duration::from_secs(5);
        while ports() < 2 {
            assert!(Instant::now() < deadline, "the network waits for its periodic repair");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
