//! The encrypted overlay, as seen by a capture of all packets of a node.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use novacron_lab::{Lab, StandInGuest};
use rustix::process::Signal;
use serde_json::Value;

use super::fixture::{SUBNET, Site, words};
use crate::support::daemon::{TIMEOUT, eventually, signal};

const MARKER: &str = "marker-5f1c09a7";
/// The payload of a UDP packet of 1450 bytes.
const LARGEST_DATAGRAM: usize = 1422;

/// Records the packets on a node's link to the LAN.
pub struct Capture {
    tcpdump: Child,
    file: PathBuf,
}

impl Capture {
    pub fn start(lab: &Lab, node: &str) -> Self {
        let file = lab.data(node).with_extension("pcap");
        let mut command = lab.exec(node).unwrap();
        command.args(words("tcpdump -Z root -U --immediate-mode -B 262144 -i eth0 -w")).arg(&file);
        let mut tcpdump = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut messages = BufReader::new(tcpdump.stderr.as_mut().unwrap()).lines();
        assert!(messages.any(|line| line.unwrap().contains("listening on")));
        Self { tcpdump, file }
    }

    pub fn finish(mut self) -> Vec<u8> {
        // tcpdump drops what it has not read yet when it is stopped.
        std::thread::sleep(Duration::from_millis(300));
        signal(self.tcpdump.id(), Signal::TERM);
        let summary = std::io::read_to_string(self.tcpdump.stderr.take().unwrap()).unwrap();
        assert!(summary.contains("\n0 packets dropped by kernel"), "{summary}");
        std::fs::read(&self.file).unwrap()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let _exited = self.tcpdump.kill().and_then(|()| self.tcpdump.wait());
    }
}

pub fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Sends one datagram of the largest size, and returns whether it arrived.
fn passes(from: &StandInGuest, to: &StandInGuest) -> bool {
    let receiver = to.netns.enter(|| UdpSocket::bind((to.address, 0))).unwrap();
    let sender = from.netns.enter(|| UdpSocket::bind((from.address, 0))).unwrap();
    receiver.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    let payload = format!("{MARKER:<LARGEST_DATAGRAM$}");
    sender.send_to(payload.as_bytes(), receiver.local_addr().unwrap()).unwrap();
    receiver.recv(&mut [0; 2000]).is_ok_and(|length| length == LARGEST_DATAGRAM)
}

fn connect(from: &StandInGuest, to: &StandInGuest) -> (TcpStream, TcpStream) {
    let listener = to.netns.enter(|| TcpListener::bind((to.address, 0))).unwrap();
    let client = from.netns.enter(|| TcpStream::connect(listener.local_addr()?)).unwrap();
    (client, listener.accept().unwrap().0)
}

fn transfer((client, server): &mut (TcpStream, TcpStream)) {
    let sent = MARKER.repeat(20_000).into_bytes();
    let mut received = vec![0; sent.len()];
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| client.write_all(&sent).unwrap());
        server.read_exact(&mut received).unwrap();
    });
    assert!(received == sent);
}

/// A site with a stand-in guest on each of `a` and `b`.
fn site_with_guests() -> (Site, [StandInGuest; 2]) {
    let mut site = Site::start();
    for node in ["a", "b"] {
        site.lab().shell(node, "echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter").unwrap();
    }
    site.run(&format!("network create app --subnet {SUBNET}"));
    let guests = ["a", "b"].map(|node| site.guest("default", &format!("on-{node}"), node, ""));
    eventually("a datagram between the guests", || passes(&guests[0], &guests[1]));
    (site, guests)
}

fn wait_for_members(site: &Site, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let holds = |members: &Value| {
        members.as_array().unwrap().iter().all(|member| condition(&member["status"]["wireguard"]))
    };
    site.api.until(&words("cluster members"), what, holds)
}

pub fn encrypt(site: &Site) -> Value {
    site.run("cluster set --encrypt-overlay true");
    wait_for_members(site, "the keys", |status| status["public_key"].is_string())
}

fn tunnel(lab: &Lab, node: &str) -> String {
    let link = lab.shell(node, "ip -o link show | grep -o 'ncw[0-9a-f]*'").unwrap();
    link.trim().to_owned()
}

/// That of the only network's VXLAN link on node `a`.
fn gro_flush_timeout(lab: &Lab) -> String {
    let script = r#"nsenter --net="$(echo "$NOVACRON_DATA_DIR"/networks/*/ns)" unshare --mount \
        sh -c 'mount -t sysfs none /sys && cat /sys/class/net/vx0/gro_flush_timeout'"#;
    lab.shell("a", script).unwrap().trim().to_owned()
}

#[test]
fn encryption_is_turned_on_and_off_under_open_connections_and_full_packets_pass() {
    let (mut site, [first, second]) = site_with_guests();
    let mut connection = connect(&first, &second);
    let capture = Capture::start(site.lab(), "a");
    transfer(&mut connection);
    assert!(contains(&capture.finish(), MARKER), "the capture misses plain text");

    encrypt(&site);
    // wireguard-go loses packets while a peer is added.
    let lab = &*site.lab();
    for node in ["a", "b"] {
        let peers =
            "for link in $(ip -o link | grep -o 'ncw[0-9a-f]*'); do wg show $link peers; done";
        eventually("both peers", || lab.shell(node, peers).unwrap().lines().count() == 2);
    }
    eventually("an encrypted datagram", || passes(&first, &second));
    let members = site.run("cluster members");
    assert!(members.contains("\n  WireGuard: ready"), "{members}");
    let capture = Capture::start(site.lab(), "a");
    transfer(&mut connection);
    assert!(passes(&second, &first));
    let mut later = connect(&second, &first);
    transfer(&mut later);
    let packets = capture.finish();
    assert!(packets.len() > 500_000, "{} bytes were captured", packets.len());
    assert!(!contains(&packets, MARKER));
    let sockets = second.netns.run("ss -ti").unwrap();
    assert!(sockets.contains(" mss:1338 "), "new connections need fragments: {sockets}");
    assert_eq!(site.json("network show app")["status"]["mtu"].as_u64().unwrap_or(1450), 1450);

    let has_module = std::path::Path::new("/sys/module/wireguard").exists();
    assert_eq!(gro_flush_timeout(site.lab()) == "0", has_module);

    site.lab().kill("b").unwrap();
    assert!(passes(&first, &second), "the tunnel depends on the daemon");
    site.lab().start("b").unwrap();

    site.run("cluster set --encrypt-overlay false");
    wait_for_members(&site, "the keys to be withdrawn", Value::is_null);
    transfer(&mut connection);
    assert_eq!(gro_flush_timeout(site.lab()), "0");
    let state = site.lab().shell("a", "ip link; ip rule; ip route show table all").unwrap();
    assert!(!state.contains("ncw") && !state.contains("7602"), "{state}");
    assert!(!site.lab().data("a").join("networks/wireguard.key").exists());
}

#[test]
fn a_broken_tunnel_never_falls_back_to_plain_text_and_is_repaired() {
    let (mut site, [first, second]) = site_with_guests();
    encrypt(&site);
    eventually("an encrypted datagram", || passes(&first, &second));
    let lab = site.lab();
    let capture = Capture::start(lab, "a");
    let link = tunnel(lab, "a");
    let faults = [
        format!("ip link delete {link}; nft flush ruleset"),
        "ip route flush table 7602".to_owned(),
        "while ip rule delete pref 76; do :; done".to_owned(),
    ];
    for fault in faults {
        lab.kill("a").unwrap();
        lab.shell("a", &fault).unwrap();
        assert!(!passes(&first, &second), "{fault}");
        lab.start("a").unwrap();
        eventually("the repair", || passes(&first, &second));
    }
    assert!(!contains(&capture.finish(), MARKER));

    // A node that sends plain text is not heard.
    lab.kill("a").unwrap();
    lab.shell("a", "nft flush ruleset; ip route flush table 7602").unwrap();
    assert!(!passes(&first, &second));
}

#[test]
fn a_blocked_port_is_reported_and_the_keys_follow_the_members() {
    let (mut site, [first, second]) = site_with_guests();
    let block = "nft 'add table ip lab; add chain ip lab in { type filter hook input priority 0; }
                      add rule ip lab in udp dport 7602 drop'";
    site.lab().shell("b", block).unwrap();
    let members = encrypt(&site);
    assert!(!passes(&first, &second));
    let names_b = |members: &Value| {
        let error = members[0]["status"]["wireguard"]["error"].as_str();
        error.is_some_and(|error| error.starts_with("no handshake with 10.89.0.2:7602"))
    };
    site.api.until(&words("cluster members"), "the missing handshake", names_b);
    site.lab().shell("b", "nft delete table ip lab").unwrap();
    eventually("an encrypted datagram", || passes(&first, &second));

    let key = members[2]["status"]["wireguard"]["public_key"].as_str().unwrap();
    let peers = format!("wg show {} peers", tunnel(site.lab(), "a"));
    assert!(site.lab().shell("a", &peers).unwrap().contains(key));
    // A new key reaches the peers.
    std::fs::remove_file(site.lab().data("b").join("networks/wireguard.key")).unwrap();
    let old = &members[1]["status"]["wireguard"]["public_key"];
    site.api.until(&words("cluster members"), "a new key", |members| {
        members[1]["status"]["wireguard"]["public_key"] != *old
    });
    eventually("a datagram with the new key", || passes(&first, &second));

    site.run("cluster remove c --yes");
    let lab = &*site.lab();
    eventually("the key to be dropped", || !lab.shell("a", &peers).unwrap().contains(key));
    assert!(passes(&first, &second));
}
