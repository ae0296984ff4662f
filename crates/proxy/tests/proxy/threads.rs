//! A proxy with several threads behaves as one: its limits, health and counters are shared.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::client::{connect, get, read_to_end, read_until, served_by};
use crate::fixture::Proxy;
use crate::target::Target;

const THREADS: usize = 3;

async fn start(targets: &[&Target], change: impl FnOnce(&mut Value)) -> Proxy {
    let addresses: Vec<_> = targets.iter().map(|target| target.address).collect();
    let with_threads = |config: &mut Value| {
        config["threads"] = json!(THREADS);
        change(config);
    };
    Proxy::start("http", &addresses, with_threads).await
}

/// Opens one connection on each thread of an idle proxy.
async fn connect_to_each(proxy: &mut Proxy) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for open in 1..=THREADS as u64 {
        streams.push(connect(proxy.address).await);
        proxy.until("the connection", |status| status.open_connections == open).await;
    }
    streams
}

async fn send(stream: &mut TcpStream, path: &str) {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).await.unwrap();
}

/// The names of the targets that serve one request on each connection.
async fn targets_of(streams: &mut [TcpStream]) -> String {
    let mut names = String::new();
    for stream in streams {
        send(stream, "/").await;
        names += served_by(&read_until(stream, "\n\n").await);
    }
    names
}

#[tokio::test]
async fn connections_spread_over_the_threads_and_are_counted_together() {
    let target = Target::start("a").await;
    let mut proxy = start(&[&target], |_| {}).await;
    assert_eq!(targets_of(&mut connect_to_each(&mut proxy).await).await, "aaa");
    // One thread would have reused its connection.
    assert_eq!(target.connections.load(Relaxed), THREADS);
    let status = proxy.until("the ends", |status| status.open_connections == 0).await;
    assert_eq!((status.counters.connections, status.counters.responses[1]), (3, 3));
    assert_eq!((status.targets[0].total, status.log.len()), (3, THREADS));
}

#[tokio::test]
async fn the_limit_of_a_target_and_its_draining_cover_all_threads() {
    let target = Target::start("a").await;
    let mut proxy =
        start(&[&target], |config| config["backends"][0]["max_active"] = json!(2)).await;
    let mut streams = connect_to_each(&mut proxy).await;
    send(&mut streams[0], "/hold").await;
    send(&mut streams[1], "/hold").await;
    proxy.until("two requests", |status| status.targets[0].active == 2).await;
    send(&mut streams[2], "/").await;
    read_until(&mut streams[2], "at capacity\n").await;
    proxy.set_mode(0, "disabled");
    target.release.add_permits(2);
    proxy.until("the drain", |status| status.targets[0].active == 0).await;
    for stream in &mut streams {
        send(stream, "/").await;
        read_until(stream, "no healthy target\n").await;
    }
    proxy.set_mode(0, "active");
    assert_eq!(targets_of(&mut streams).await, "aaa");
}

#[tokio::test]
async fn an_ejection_on_one_thread_spares_the_requests_of_the_others() {
    let broken = Target::start("a").await;
    let good = Target::start("b").await;
    broken.is_broken.store(true, Relaxed);
    let mut proxy =
        start(&[&broken, &good], |config| config["backends"][0]["eject_after"] = json!(1)).await;
    assert_eq!(targets_of(&mut connect_to_each(&mut proxy).await).await, "bbb");
    assert_eq!(broken.requests.load(Relaxed), 1);
}

#[tokio::test]
async fn violations_add_up_to_a_ban_that_closes_connections_on_all_threads() {
    let target = Target::start("a").await;
    let mut proxy = start(&[&target], |config| config["protection"]["ban_after"] = json!(2)).await;
    let mut streams = connect_to_each(&mut proxy).await;
    for stream in &mut streams[1..] {
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        read_to_end(stream).await;
    }
    assert_eq!(read_to_end(&mut streams[0]).await, "");
    assert_eq!(proxy.status().bans.len(), 1);
}

#[tokio::test]
async fn a_full_proxy_evicts_idle_connections_of_other_threads() {
    let target = Target::start("a").await;
    let mut proxy =
        start(&[&target], |config| config["protection"]["connections"] = json!(1)).await;
    let mut idle = connect(proxy.address).await;
    assert_eq!(served_by(&get(proxy.address, "/", "").await), "a");
    assert_eq!(read_to_end(&mut idle).await, "");
    proxy.until("the ends", |status| status.open_connections == 0).await;
}

#[tokio::test]
async fn a_change_of_the_threads_interrupts_no_request() {
    let target = Target::start("a").await;
    let mut proxy = start(&[&target], |_| {}).await;
    let mut streams = connect_to_each(&mut proxy).await;
    for stream in &mut streams {
        send(stream, "/hold").await;
    }
    proxy.until("the requests", |status| status.targets[0].active == 3).await;
    proxy.config["threads"] = json!(1);
    proxy.apply().unwrap();
    assert_eq!(served_by(&get(proxy.address, "/", "").await), "a");
    target.release.add_permits(THREADS);
    for stream in &mut streams {
        assert!(read_to_end(stream).await.starts_with("HTTP/1.1 200"));
    }
}

#[tokio::test]
async fn repeated_changes_do_not_accumulate_processes() {
    let target = Target::start("a").await;
    let mut proxy = start(&[&target], |_| {}).await;
    let mut streams = Vec::new();
    for (open, threads) in (1..).zip([1, 2, 1, 2]) {
        streams.push(connect(proxy.address).await);
        proxy.until("the connection", |status| status.open_connections == open).await;
        proxy.config["threads"] = json!(threads);
        proxy.apply().unwrap();
    }
    assert_eq!(read_to_end(&mut streams[0]).await, "");
    assert_eq!(targets_of(&mut streams[1..]).await, "aaa");
}
