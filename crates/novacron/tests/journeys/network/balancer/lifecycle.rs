//! Clients see no error while the guests behind a load balancer are migrated and restarted.

use super::client::{slow_flood, steady_client};
use super::{CREATE, launch_web, until_healthy};
use crate::network::fixture::{OUTSIDE, Site};

const ADDRESS: &str = "10.89.0.1:8080";
/// Each round has a migration, a restart and a reload.
const ROUNDS: usize = 7;

#[test]
fn no_request_fails_while_guests_migrate_and_restart_during_a_slow_flood() {
    let mut site = Site::start();
    site.lab().add("flood").unwrap();
    site.api.import_micro();
    for name in ["web0", "web1"] {
        launch_web(&site.api, name, "");
    }
    let limits = "--limit header-timeout=2s --limit ban-after=500 --limit ban-for=3s";
    site.run(&format!("{CREATE} --health http:/ --node a {limits}"));
    until_healthy(&site.api, 2);
    let flood = slow_flood(site.lab(), "flood", ADDRESS);
    let clients = [(); 2].map(|()| steady_client(site.lab(), OUTSIDE, ADDRESS));
    for round in 0..ROUNDS {
        let vm = format!("web{}", round % 2);
        let from = site.api.vm(&vm)["status"]["placement"]["node"].clone();
        let mut nodes = ["a", "b", "c", "a"].into_iter().skip_while(|node| from != *node);
        site.run(&format!("migrate {vm} --to {}", nodes.nth(1).unwrap()));
        until_healthy(&site.api, 2);
        site.run(&format!("restart {vm} --force --timeout 30s"));
        until_healthy(&site.api, 2);
        let algorithm = ["least-connections", "round-robin"][round % 2];
        site.run(&format!("lb set shop --algorithm {algorithm}"));
    }
    site.run("delete web1 --force --yes");
    until_healthy(&site.api, 1);
    for tally in clients.map(super::client::Background::finish) {
        assert!(tally.failed.is_empty() && tally.served > ROUNDS, "{tally:?}");
        println!("{} requests were served", tally.served);
    }
    flood.finish();
    let traffic = site.cluster.node("b").json(&["lb", "traffic", "shop"]);
    // A retry would mean that a request was sent to a guest that had not been drained.
    assert_eq!((&traffic["errors"], &traffic["retries"]), (&0.into(), &0.into()), "{traffic}");
    assert!(traffic["rejected"].as_u64().unwrap() >= 500, "{traffic}");
    assert!(site.run("events --limit 1000").contains("banned 10.89.0.5"));
}
