//! The shutdown of the cluster, and its return.

use super::fixture::{Hosts, NODES};
use crate::network::fixture::words;
use crate::support::daemon::{Daemon, eventually, pid_of, state_of};

#[test]
fn guests_stop_in_order_across_nodes_and_return_with_the_power() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    api.import_micro();
    let size = "--cpus 1 --memory 128MiB";
    api.run(&words(&format!("launch micro db {size} --node b --ha restart --start-order 1")));
    api.run(&words(&format!("launch micro web {size} --node c --start-order 2")));
    api.run(&words(&format!("create idle --image micro {size}")));
    // Without an order, `db` would be down first.
    api.sh(
        "web",
        "rm /etc/acpi/PWRF/*; mv $(which poweroff) /tmp; mv $(which shutdown) /tmp || true",
    );
    api.sh("db", "true");
    let pids = ["db", "web"].map(|vm| pid_of(&api.vm(vm)));

    assert!(api.fails_with(2, &words("cluster shutdown")).contains("--yes"));
    let shown = api.run(&words("cluster shutdown --yes --guest-timeout 8s"));
    assert_eq!(shown, "3 of 3 hosts are powering off\n");
    let [db, web] = ["db", "web"].map(|vm| api.vm(vm)["status"]["runtime"].clone());
    assert_eq!([&db["state"], &web["state"]], ["stopped", "stopped"]);
    assert!(db["since"].as_str() > web["since"].as_str(), "{db:#} {web:#}");
    for node in NODES {
        eventually("the power-off", || hosts.file(node, "off").exists());
    }
    for node in NODES {
        hosts.power_off(node);
        std::fs::remove_file(hosts.file(node, "off")).unwrap();
    }

    for node in NODES {
        hosts.power_on(node);
    }
    hosts.lab().ready("a").unwrap();
    for (vm, old) in ["db", "web"].into_iter().zip(pids) {
        api.vm_until(vm, "its return", |vm| state_of(vm) == "running" && pid_of(vm) != old);
        api.sh(vm, "true");
    }
    assert_eq!(state_of(&api.vm("idle")), "stopped");
    assert!(NODES.iter().all(|node| !hosts.file(node, "off").exists()));
}

#[test]
fn guests_shut_down_cleanly_without_their_daemon() {
    let mut daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&words("launch micro web --cpus 1 --memory 128MiB"));
    daemon.sh("web", "true");
    assert!(!daemon.cli(&["shut-down-guests"]).status.success());
    daemon.stop();
    daemon.run(&["shut-down-guests"]);
    daemon.up();
    daemon.wait_for_serial("web", "Power down", 1);
}

#[test]
fn a_worker_shuts_the_cluster_down_with_the_token_of_its_ups() {
    let mut hosts = Hosts::start("");
    hosts.add_worker("d");
    let api = hosts.api("a");
    api.run(&words("user create ups --service"));
    api.run(&words("role create ups --permission cluster:shutdown --permission project:read --permission task:read"));
    api.run(&words("role grant ups --user ups --system"));
    let token = api.run(&words("token create shutdown --user ups"));

    let shutdown = words("cluster shutdown --yes --timeout 6m");
    assert!(!hosts.api("d").cli(&shutdown).status.success());
    let mut command = hosts.api("d").command();
    let output = command.env("NOVACRON_TOKEN", token.trim()).args(shutdown).output().unwrap();

    assert!(output.status.success(), "{output:?}");
    eventually("the power-off", || hosts.file("d", "off").exists());
}
