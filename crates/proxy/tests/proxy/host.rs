//! nftables, wildcard addresses and ACME, each in a network namespace of its own. They need root.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use novacron_proxy::acme::{AccountSecret, Directory, Order, generate_key};
use novacron_proxy::certificate::Validity;
use novacron_proxy::host::firewall::{Firewall, enable_syn_cookies};
use serde_json::json;

use crate::client::{connect_from, spread};
use crate::fixture::{Proxy, TIMEOUT, certificate};
use crate::target::Target;

/// Runs a test on a new thread, whose threads and processes can reach only their own loopback.
fn in_namespace(test: impl AsyncFnOnce() + Send + 'static) {
    let thread = std::thread::spawn(|| {
        // SAFETY: the call takes only flags, and this flag does not affect descriptors.
        assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0, "this test needs root");
        output("ip", &["link", "set", "lo", "up"]);
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(test());
    });
    thread.join().unwrap();
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_kernel_drops_denied_sources_on_the_listeners_ports_only() {
    in_namespace(async || {
        let target = Target::start("a").await;
        let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
        let mut firewall = Firewall::new("test", proxy.directory.path());
        proxy.config["deny"] = json!([
            {"source": "127.0.0.4/30"}, {"source": "127.0.0.7", "until": 32_503_680_000_000_i64},
            {"source": "127.0.0.7"}, {"source": "2001:db8::/32", "until": 253_402_300_799_000_i64},
        ]);
        firewall.apply(&proxy.typed_config(), &[]).unwrap();
        let dropped = connect_from(5, proxy.address);
        assert!(tokio::time::timeout(Duration::from_millis(300), dropped).await.is_err());
        assert!(connect_from(5, target.address).await.is_ok());
        assert_eq!(spread(proxy.address, 1).await, "a");
        assert!(output("nft", &["list", "ruleset"]).contains(" expires "));
        Firewall::new("test", proxy.directory.path()).remove().unwrap();
        assert_eq!(output("nft", &["list", "ruleset"]), "");
    });
}

#[test]
fn connections_to_targets_are_probed_while_they_are_silent() {
    in_namespace(async || {
        let target = Target::start("a").await;
        let proxy = Proxy::start("tcp", &[target.address], |_| {}).await;
        let mut sender = crate::client::http1(proxy.address).await;
        crate::client::text(sender.send_request(crate::client::request("/")).await.unwrap()).await;
        let sockets = output("ss", &["-tno", "dst", &target.address.to_string()]);
        assert!(sockets.contains("keepalive"), "{sockets}");
    });
}

#[test]
fn half_open_connections_do_not_lock_clients_out() {
    in_namespace(async || {
        let settings = [("core/somaxconn", "64"), ("ipv4/tcp_syncookies", "0")];
        for (name, value) in settings {
            std::fs::write(format!("/proc/sys/net/{name}"), value).unwrap();
        }
        let target = Target::start("a").await;
        let proxy = Proxy::start("http", &[target.address], |_| {}).await;
        // This source never sees a response, so its connections stay half-open.
        let chain = "chain input { type filter hook input priority 0; ip daddr 127.0.0.9 drop; }";
        output("nft", &[&format!("table ip test {{ {chain}; }}")]);
        for _ in 0..500 {
            let attempt = tokio::time::timeout(Duration::ZERO, connect_from(9, proxy.address));
            assert!(attempt.await.is_err());
        }
        let attempt = connect_from(1, proxy.address);
        assert!(tokio::time::timeout(Duration::from_millis(300), attempt).await.is_err());
        enable_syn_cookies().unwrap();
        let served = tokio::time::timeout(TIMEOUT, spread(proxy.address, 3)).await;
        assert_eq!(served.unwrap(), "aaa");
        assert!(output("ss", &["-tn", "state", "syn-recv"]).lines().count() > 60);
    });
}

#[test]
fn a_listener_can_change_between_one_address_and_all() {
    in_namespace(async || {
        let target = Target::start("a").await;
        let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
        for address in ["0.0.0.0".to_owned(), "::".to_owned(), proxy.address.ip().to_string()] {
            proxy.config["address"] = json!(address);
            proxy.apply().unwrap();
            assert!(crate::client::get(proxy.address, "/", "").await.contains("for: 127.0.0.1\n"));
        }
        proxy.config["address"] = json!("192.0.2.1");
        assert_eq!(
            proxy.apply().unwrap_err().to_string(),
            "192.0.2.1 is not an address of this host"
        );
        proxy.config["floating"] = json!(true);
        proxy.apply().unwrap();
    });
}

#[test]
fn a_floating_ip_shares_its_port_with_a_listener_on_all_addresses_in_either_order() {
    in_namespace(async || {
        let (a, b) = (Target::start("a").await, Target::start("b").await);
        for (port, is_floating_first) in [(80, true), (81, false)] {
            let start = async |floating: bool| {
                let (target, address) = if floating { (&b, "127.0.0.2") } else { (&a, "0.0.0.0") };
                let listen = |config: &mut serde_json::Value| {
                    config["listeners"][0]["port"] = json!(port);
                    config["address"] = json!(address);
                    config["floating"] = json!(floating);
                };
                Proxy::start("http", &[target.address], listen).await
            };
            let mut proxies = [start(is_floating_first).await, start(!is_floating_first).await];
            let at = |host: u8| std::net::SocketAddr::from(([127, 0, 0, host], port));
            assert_eq!(spread(at(1), 4).await + &spread(at(2), 4).await, "aaaabbbb");

            let wildcard = &mut proxies[usize::from(is_floating_first)];
            wildcard.config["deny"] = json!([{"source": "0.0.0.0/0"}]);
            let mut firewall = Firewall::new("test", wildcard.directory.path());
            firewall.apply(&wildcard.typed_config(), &[]).unwrap();
            // From a new address, so that no earlier connection's `TIME_WAIT` socket matches.
            let dropped = connect_from(3, at(1));
            assert!(tokio::time::timeout(Duration::from_millis(300), dropped).await.is_err());
            assert_eq!(tokio::time::timeout(TIMEOUT, spread(at(2), 1)).await.unwrap(), "b");
        }
    });
}

#[test]
fn udp_responses_come_from_the_address_that_the_client_used() {
    in_namespace(async || {
        let target = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for all in ["0.0.0.0", "::"] {
            let wildcard = |config: &mut serde_json::Value| config["address"] = json!(all);
            let proxy = Proxy::start("udp", &[target.local_addr().unwrap()], wildcard).await;
            let (client, mut buffer) =
                (tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap(), [0; 8]);
            client.send_to(b"?", proxy.address).await.unwrap();
            let (_, session) = target.recv_from(&mut buffer).await.unwrap();
            target.send_to(b"!", session).await.unwrap();
            let response = tokio::time::timeout(TIMEOUT, client.recv_from(&mut buffer)).await;
            assert_eq!(response.unwrap().unwrap().1, proxy.address);
        }
    });
}

struct Server(Child);

impl Server {
    async fn start(command: &mut Command, port: u16) -> Self {
        let spawned = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let (server, started) =
            (Self(spawned.expect("the package pebble is needed")), Instant::now());
        while connect_from(1, ([127, 0, 0, 1], port).into()).await.is_err() {
            assert!(started.elapsed() < TIMEOUT, "{command:?} does not listen");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _already_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts pebble, and a DNS server that resolves every name to the proxy.
async fn start_pebble(proxy: &Proxy) -> (Directory, [Server; 2]) {
    let path = |name| proxy.directory.path().join(name);
    let own = certificate("localhost");
    let config = json!({"pebble": {
        "listenAddress": "127.0.0.1:14000", "certificate": path("chain"), "privateKey": path("key"),
        "httpPort": proxy.address.port(), "tlsPort": 1,
    }});
    for name in ["chain", "key"] {
        std::fs::write(path(name), own[name].as_str().unwrap()).unwrap();
    }
    std::fs::write(path("pebble.json"), config.to_string()).unwrap();
    let mut dns = Command::new("pebble-challtestsrv");
    dns.args(["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6=", "-defaultIPv4"]);
    let dns = Server::start(dns.arg(proxy.address.ip().to_string()), 8053).await;
    let mut pebble = Command::new("pebble");
    pebble.args(["-dnsserver", "127.0.0.1:8053", "-config"]).arg(path("pebble.json"));
    pebble.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0");
    let pebble = Server::start(&mut pebble, 14_000).await;
    let url = "https://localhost:14000/dir".to_owned();
    (Directory { url, ca_file: Some(path("chain")) }, [dns, pebble])
}

#[test]
fn an_acme_order_succeeds_only_if_the_proxy_serves_its_challenges() {
    in_namespace(async || {
        let mut proxy = Proxy::start("http", &[], |_| {}).await;
        let (directory, _servers) = start_pebble(&proxy).await;
        let domains = ["shop.test".to_owned(), "www.shop.test".to_owned()];
        let key = AccountSecret::Key(generate_key().unwrap());
        let mut unserved =
            Order::start(&directory, key.clone(), Some("a@b.test"), &domains).await.unwrap();
        let error = unserved.finish().await.err().unwrap().message;
        assert!(error.contains("503"), "{error}");

        let mut order = Order::start(&directory, key, None, &domains).await.unwrap();
        assert_eq!((&order.credentials, order.challenges.len()), (&unserved.credentials, 2));
        proxy.config["challenges"] = json!(order.challenges);
        proxy.apply().unwrap();
        let issued = order.finish().await.unwrap();
        let validity = Validity::of(&issued.chain).unwrap();
        assert!(
            validity.not_before < validity.renew_at() && validity.renew_at() < validity.not_after
        );
        proxy.config["certificates"] = json!([issued]);
        proxy.apply().unwrap();
    });
}
