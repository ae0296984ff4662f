//! The alerts and metrics for disks, NICs and clocks, and the notice of an upgraded QEMU.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::Value;

use super::bonds::{start_host, wait_for};
use super::fixture::Hosts;
use crate::cluster::membership::{server, token};
use crate::network::fixture::words;
use crate::support::daemon::{Daemon, FAKETIME, eventually, run_on_host};
use crate::support::debs;

#[test]
fn a_failing_disk_and_a_lost_link_raise_alerts() {
    let smartctl = debs::unpacked("smartmontools", &["smartmontools"]).join("usr/sbin/smartctl");
    // Bit 2 of the critical warning says that the disk's reliability is degraded.
    let disks = "-drive if=none,id=bad,driver=null-co -drive if=none,id=good,driver=null-co \
        -device nvme,drive=bad,serial=BAD1,smart_critical_warning=4 -device nvme,drive=good,serial=GOOD1";
    let prepare = format!(
        "ln -s '{}' /usr/local/bin/smartctl
         modprobe -a crct10dif_generic crc64_rocksoft_generic || true
         modprobe nvme
         until [ -e /dev/nvme1 ]; do sleep 1; done
         ip link add eno1 up type veth; ip address add 10.77.0.2/24 dev eno1",
        smartctl.display()
    );
    let mut host = start_host(&words(disks), &prepare);
    let alerts = "novacron -o json alert list";
    wait_for(&mut host, alerts, "(serial BAD1) of node \\\"a\\\" fails its SMART health check");
    assert!(!host.run(alerts).unwrap().contains("GOOD1"));
    wait_for(&mut host, alerts, "NIC eno1 of node \\\"a\\\" has no link");
    for series in
        ["disk_healthy == 0", "disk_temperature_celsius", "nic_up == 0", "clock_offset_seconds"]
    {
        let query = format!("novacron -o json metrics query 'novacron_node_{series}'");
        wait_for(&mut host, &query, "\"node\": \"a\"");
    }
}

/// One disk, whose serial number and health are in files beside the script.
const SMARTCTL: &str = r#"#!/bin/sh
case "$*" in
*--scan*) echo '{"devices": [{"name": "/dev/sdx", "type": "scsi"}]}' ;;
*) printf '{"serial_number": "%s", "smart_status": {"passed": %s}}' $(cat "$0.serial" "$0.passed") ;;
esac
"#;

/// Writes `SMARTCTL` and its files to `dir`, and returns a `PATH` that finds it.
fn install_smartctl(dir: &Path, serial: &str, is_healthy: bool) -> String {
    let smartctl = dir.join("smartctl");
    fs::write(&smartctl, SMARTCTL).unwrap();
    fs::set_permissions(&smartctl, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(smartctl.with_extension("serial"), format!("{serial}\n")).unwrap();
    fs::write(smartctl.with_extension("passed"), is_healthy.to_string()).unwrap();
    format!("{}:{}", dir.display(), std::env::var("PATH").unwrap())
}

#[test]
fn a_disk_that_is_gone_after_a_restart_has_an_alert_until_it_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let path = install_smartctl(dir.path(), "OLD1", true);
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &["--name", "a"]).env("PATH", &path);
    daemon.up();
    eventually("the list of disks", || daemon.data().join("disks.json").exists());

    daemon.stop();
    install_smartctl(dir.path(), "NEW1", true);
    daemon.up();
    let has_alert = |alerts: &Value| {
        let is_active = |alert: &&Value| alert["status"]["state"] != "resolved";
        let mut active = alerts.as_array().unwrap().iter().filter(is_active);
        active.any(|alert| alert.to_string().contains("(serial OLD1)"))
    };
    daemon.until(&words("alert list"), "the alert", has_alert);

    daemon.run(&words("node forget-disks a"));
    daemon.until(&words("alert list"), "the end of the alert", |alerts| !has_alert(alerts));
}

#[test]
fn the_alert_for_a_failing_disk_outlasts_the_restart_of_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let path = install_smartctl(dir.path(), "BAD1", false);
    let settings = dir.path().join("settings.toml");
    fs::write(&settings, "[alerts]\ninterval = 8\n").unwrap();

    let names = ["a", "b", "c"];
    let mut nodes: Vec<Daemon> = Vec::new();
    for name in names {
        let config = ["--config", settings.to_str().unwrap()];
        let mut node = server(dir.path(), name, &config).env("PATH", &path);
        if let Some(first) = nodes.first() {
            node.add_args(&["--join", &token(first, &["--role", "voter"])]);
        }
        node.up();
        nodes.push(node);
    }

    let status = nodes[0].until(&words("cluster status"), "voters", |view| view["voters"] == 3);
    let mut leader = nodes.remove(names.iter().position(|name| status["leader"] == *name).unwrap());
    let client = &nodes[0];
    let wait_for_alerts = |rule: &str, state: &str, count: usize| {
        let matching = |alerts: &Value| -> Vec<Value> {
            let mut alerts = alerts.as_array().unwrap().clone();
            alerts
                .retain(|alert| alert["spec"]["rule"] == rule && alert["status"]["state"] == state);
            alerts.iter().map(|alert| alert["meta"]["uid"].clone()).collect()
        };
        let what = format!("{count} {state} alerts of {rule}");
        matching(&client.until(&words("alert list"), &what, |all| matching(all).len() == count))
    };

    client.run(&words("alert-rule create warm-up --expr vector(1)"));
    wait_for_alerts("warm-up", "firing", 1);
    let before = wait_for_alerts("disk-failing", "firing", 3);

    // The new leader's first evaluation gets no answer from the old one.
    leader.stop();
    wait_for_alerts("quorum-at-risk", "pending", 1);
    leader.up();

    // This alert ends with the new leader's warm-up. The next one proves a further evaluation.
    client.run(&words("alert-rule set warm-up --expr vector(1)>1"));
    wait_for_alerts("warm-up", "firing", 0);
    client.run(&words("alert-rule create marker --expr vector(1)"));
    wait_for_alerts("marker", "firing", 1);

    assert_eq!(wait_for_alerts("disk-failing", "firing", 3), before);
}

#[test]
fn a_clock_that_differs_from_the_others_raises_an_alert() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    let skew = format!("export LD_PRELOAD={FAKETIME} FAKETIME=+20 FAKETIME_DONT_FAKE_MONOTONIC=1");
    fs::write(hosts.file("c", "env"), skew).unwrap();
    hosts.power_off("c");
    hosts.power_on("c");
    let of_clocks = |alerts: &Value| -> Vec<String> {
        let alerts = alerts.as_array().unwrap().iter().map(Value::to_string);
        alerts.filter(|alert| alert.contains("clock-skew")).collect()
    };
    let alerts = api.until(&words("alert list"), "the alert", |all| !of_clocks(all).is_empty());
    let [alert] = &of_clocks(&alerts)[..] else { panic!("{alerts:#}") };
    assert!(alert.contains("node \\\"c\\\""), "{alert}");
}

#[test]
fn a_guest_shows_that_its_qemu_was_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_str().unwrap();
    // QEMU finds its firmware and its modules relative to its own path.
    let install =
        format!("install -D $(command -v qemu-system-x86_64) {root}/bin/qemu-system-x86_64");
    run_on_host("sh", &["-ec", &format!("{install}; ln -s /usr/share /usr/lib {root}")]);
    let settings = dir.path().join("settings.toml");
    fs::write(&settings, format!("[qemu]\nbinary = \"{root}/bin/qemu-system-x86_64\"")).unwrap();
    let daemon = Daemon::start_with(&["--config", settings.to_str().unwrap()]);
    daemon.run(&words("create web --cpus 1 --memory 32MiB"));
    daemon.run(&words("start web"));
    let is_outdated = |vm: &Value| vm["status"]["runtime"]["outdated_hypervisor"] == true;
    assert!(!is_outdated(&daemon.vm("web")));

    run_on_host("sh", &["-ec", &install]);
    daemon.vm_until("web", "the notice", is_outdated);
    assert!(daemon.run(&words("show web")).contains("older than the installed one"));
    daemon.run(&words("restart web --force --timeout 0s"));
    assert!(!is_outdated(&daemon.vm("web")));
    // The cleanup finds guests only by the usual path of QEMU.
    daemon.run(&words("delete web --force --yes"));
}
