//! Root in a container is not the host's root, and still owns its files and volumes.

use std::os::unix::fs::MetadataExt;

use super::fixture::Fixture;
use crate::support::daemon::pid_of;

const LAUNCH: &str = "web db --user root --mount data:/srv/data:32MiB --port 8080:80";
const WRITE: &str =
    "for dir in /srv/data /etc; do touch $dir/own $dir/app; chown 1000 $dir/app; done";
const OWNERS: &str = "stat -c %u /bin/sh /srv/data/own /srv/data/app /etc/own /etc/app | xargs";

fn host_uid(lab: &Fixture) -> u32 {
    std::fs::metadata(format!("/proc/{}", pid_of(&lab.daemon.vm("db")))).unwrap().uid()
}

fn reports_shared_root(lab: &Fixture) -> bool {
    let nodes = lab.daemon.until(&["node", "list"], "the report", |nodes| {
        nodes[0]["status"]["report"]["remarks"].is_array()
    });
    nodes.to_string().contains("containers have no user namespace")
}

fn root_is_mapped(lab: &Fixture, expected: u32) {
    lab.import_web_server();
    lab.launch(LAUNCH);
    lab.wait_for_page(8080, "db");
    assert_eq!((lab.sh("db", "id -u").as_str(), host_uid(lab)), ("0", expected));
    assert!(!reports_shared_root(lab));
    lab.sh("db", WRITE);
    lab.sh("db", "echo reopened > /proc/1/fd/1");
    lab.daemon.wait_for_serial("db", "reopened", 1);
    lab.run("restart db");
    assert_eq!(lab.sh("db", OWNERS), "0 0 1000 0 1000");
}

#[test]
fn containerd_maps_root_and_the_setting_changes_no_owner() {
    let mut lab = Fixture::with_user_namespaces("containerd");
    root_is_mapped(&lab, 0x8000_0000);
    lab.sh("db", "rm /bin/hostname");

    lab.restart_daemon(|host| {
        let settings = std::fs::read_to_string(host.path("novacron.toml")).unwrap();
        std::fs::write(host.path("novacron.toml"), settings + "user_namespaces = false\n").unwrap();
    });
    lab.run("restart db");
    assert!(host_uid(&lab) == 0 && reports_shared_root(&lab));
    assert_eq!(lab.sh("db", OWNERS), "0 0 1000 0 1000");
    assert_eq!(lab.sh("db", "test -e /bin/hostname || echo gone"), "gone");
}

#[test]
fn docker_maps_root_if_it_is_set_up_to() {
    let lab = Fixture::with_user_namespaces("docker");
    root_is_mapped(&lab, 200_000);
    lab.run("delete db --yes --force");
    drop(lab);
    assert!(reports_shared_root(&Fixture::start("docker")));
}
