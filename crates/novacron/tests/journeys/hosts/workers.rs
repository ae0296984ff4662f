//! The operations on hosts, for a node without a replica.

use serde_json::Value;

use super::fixture::Hosts;
use crate::network::fixture::words;
use crate::support::daemon::run_on_host;

#[test]
fn a_worker_builds_uplinks_is_updated_and_is_in_a_support_bundle() {
    let mut hosts = Hosts::start("[cluster]\ndata_network = \"10.89.0.0/24\"\n");
    hosts.add_worker("d");
    let api = hosts.api("a");
    let nic = "ip link add eno2 up type veth peer name vethend; ip link set vethend up";
    hosts.lab().shell("d", nic).unwrap();
    api.run(&words("uplink create lan --node-nics d=eno2"));
    api.until(&words("uplink show lan"), "the worker", |uplink| {
        uplink["status"]["nodes"][3]["link"] == "up"
    });
    api.run(&words("network create office --uplink lan"));
    api.run(&words("create web --cpus 1 --memory 32MiB --network office"));
    api.run(&words("start web"));
    assert_eq!(super::fixture::node_of(&api.vm("web")), "d");
    assert_eq!(api.json(&words("cluster members"))[3]["status"]["data_address"], "10.89.0.4");

    let plan = api.graphql("{ dryRunClusterUpdate(input: {reboot: always}) { problems } }");
    assert!(plan.to_string().contains("VM \\\"web\\\" cannot leave node"), "{plan}");
    api.run(&words("cluster update --node d"));
    assert_eq!(hosts.take_journal(), ["update d"]);

    let archive = hosts.file("d", "tar.gz");
    let archive = archive.to_str().unwrap();
    assert!(hosts.api("d").fails_with(1, &["support-bundle", archive]).contains("on a voter"));
    api.run(&["support-bundle", archive]);
    assert!(run_on_host("tar", &["-tf", archive]).contains("nodes/d/doctor.txt"));

    // A NIC that was enabled stays so, and another uplink can take it.
    for line in ["delete web --force", "network delete office", "uplink delete lan"] {
        api.run(&words(&format!("{line} --yes")));
    }
    let is_free = |nics: &Value| nics[0]["name"] == "eno2" && nics[0]["usage"] == "free";
    assert_eq!(api.until(&words("node nics d"), "the release", is_free)[0]["link"], "up");
    api.run(&words("uplink create other --node-nics d=eno2"));
}
