//! The UDP checksums of a network's own replies, as vhost-net would pass them to a guest.

use std::io::{BufRead, BufReader};
use std::net::UdpSocket;
use std::process::{Command, Stdio};

use novacron_lab::Netns;

use super::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::eventually;

/// Asks for the address of `web`.
const DNS_QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x03web\0\0\x01\0\x01";
/// An information request with a client identifier, which asks for the DNS servers.
const DHCPV6_REQUEST: &[u8] =
    b"\x0b\0\0\x01\0\x01\0\x0a\0\x03\0\x01\x52\0\0\0\0\x01\0\x06\0\x02\0\x17";

/// What tcpdump prints about the first reply from a port. A veth, like a tap with offloads, does not
/// complete checksums. `ask` is repeated until the server has started.
fn reply_from(guest: &Netns, port: u16, ask: impl Fn()) -> String {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", guest.name(), "tcpdump", "-Z", "root", "--immediate-mode"]);
    command.args(words(&format!("-nvv -c 1 -i eth0 udp src port {port}")));
    let mut capture = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut messages = BufReader::new(capture.stderr.take().unwrap()).lines();
    assert!(messages.any(|line| line.unwrap().contains("listening")));

    let capture = std::cell::RefCell::new(capture);
    eventually(&format!("a reply from port {port}"), || {
        ask();
        capture.borrow_mut().try_wait().unwrap().is_some()
    });
    String::from_utf8(capture.into_inner().wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn dhcp_and_dns_replies_have_complete_checksums() {
    let mut cluster = TestCluster::empty();
    cluster.lab().form(1).unwrap();
    let api = cluster.node("a");
    api.run(&words("network create app --subnet 10.10.0.0/24 --subnet fd10::/64"));
    api.run(&words("create web --cpus 1 --memory 32MiB --network app"));
    let web = cluster.lab().stand_in("default", "web").unwrap();
    let guest = &web.netns;

    // A send fails while the guest has no IPv6 address yet.
    let send = |from: &str, to: &str, message: &[u8]| {
        let _unsent = guest.enter(|| UdpSocket::bind(from)?.send_to(message, to));
    };
    let dhcp = || drop(guest.run("busybox udhcpc -fqn -t 1 -T 1 -i eth0 -s /bin/true"));
    let replies = [
        reply_from(guest, 67, dhcp),
        reply_from(guest, 547, || send("[::]:546", "[ff02::1:2]:547", DHCPV6_REQUEST)),
        reply_from(guest, 53, || send("0.0.0.0:0", "10.10.0.1:53", DNS_QUERY)),
        reply_from(guest, 53, || send("[::]:0", "[fd10::1]:53", DNS_QUERY)),
    ];
    for reply in replies {
        assert!(reply.contains("udp sum ok"), "{reply}");
    }
}
