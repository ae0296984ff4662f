//! The `[network]` settings, on a single node.

use std::net::TcpListener;

use super::fixture::{greet, serve, wait_for_reply, words};
use crate::support::cluster::TestCluster;
use crate::support::daemon::Daemon;

/// Starts the daemon of node `a` with these `[network]` settings.
fn start(cluster: &mut TestCluster, settings: &str) -> Daemon {
    let file = cluster.dir.path().join("settings.toml");
    std::fs::write(&file, format!("[network]\n{settings}")).unwrap();
    cluster.lab().start_with("a", &["--config".to_owned(), file.display().to_string()]).unwrap();
    cluster.lab().ready("a").unwrap();
    cluster.node("a")
}

fn single_node() -> TestCluster {
    let mut cluster = TestCluster::empty();
    cluster.lab().add("a").unwrap();
    cluster
}

#[test]
fn only_a_new_installation_gets_a_managed_default_network() {
    const SETTING: &str = "default_subnet = \"10.203.0.0/24\"";
    let mut new = single_node();
    let api = start(&mut new, SETTING);
    let [web, db] = ["web", "db"].map(|name| {
        api.run(&words(&format!("create {name} --cpus 1 --memory 32MiB")));
        new.lab().stand_in("default", name).unwrap()
    });
    serve(&db.netns, 80, "db");
    assert_eq!(wait_for_reply(&web, db.address, 80), format!("db sees {}", web.address));

    let mut existing = single_node();
    start(&mut existing, "");
    existing.lab().kill("a").unwrap();
    let api = start(&mut existing, SETTING);
    api.run(&words("create web --cpus 1 --memory 32MiB"));
    assert_eq!(api.vm("web")["spec"]["nics"][0]["network"], "user");
}

#[test]
fn a_setting_lets_tenants_reach_the_loopback() {
    let mut cluster = single_node();
    let api = start(&mut cluster, "allow_loopback = true");
    greet(cluster.lab().enter("a", || TcpListener::bind("127.0.0.1:9000")).unwrap(), "loopback");
    api.run(&words("organization create red"));
    api.run(&words("project create red:shop"));
    let shop = api.in_project("red:shop");
    shop.import_micro();
    shop.run(&words("launch micro web --cpus 1 --memory 192MiB"));
    let probe = "sleep 2 | timeout 5 nc 10.0.2.2 9000 | grep sees";
    assert_eq!(shop.wait_in_guest("web", probe).trim(), "loopback sees 127.0.0.1");
}
