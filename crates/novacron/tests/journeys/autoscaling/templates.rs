//! A template keeps the disk of its source VM.

use crate::support::boot_sector::disk_that_prints;
use crate::support::daemon::Daemon;

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&line.split(' ').collect::<Vec<_>>())
}

/// Waits until the group has one member of this template version, and returns its name.
fn only_member(daemon: &Daemon, version: u32) -> String {
    let group = daemon.until(&["scaling-group", "show", "web"], "one serving member", |group| {
        let members = group["status"]["fleet"]["members"].as_array().cloned().unwrap_or_default();
        let [member] = &members[..] else { return false };
        member["phase"] == "serving" && member["template"]["version"] == version
    });
    group["status"]["fleet"]["members"][0]["name"].as_str().unwrap().to_owned()
}

#[test]
fn members_boot_from_a_copied_disk_and_follow_a_new_version() {
    let daemon = Daemon::start();
    for name in ["first", "second"] {
        let file = daemon.data().join(format!("{name}.raw"));
        std::fs::write(&file, disk_that_prints(&format!("the {name} disk"))).unwrap();
        daemon.run(&["image", "import", file.to_str().unwrap(), "--name", name]);
        run(&daemon, &format!("create {name} --image {name} --disk 4MiB --memory 64MiB --cpus 1"));
    }
    run(&daemon, "template create web --from first");
    // The template does not depend on its source.
    run(&daemon, "delete first --yes");
    run(&daemon, "image delete first --yes");
    let flags = "--size 1 --max 1 --health-check running --rollout-pause 0s";
    run(&daemon, &format!("scaling-group create web --template web {flags}"));
    daemon.wait_for_serial(&only_member(&daemon, 1), "the first disk", 1);

    // A running VM can be the source too.
    run(&daemon, "start second");
    run(&daemon, "template set web --from second");
    daemon.wait_for_serial(&only_member(&daemon, 2), "the second disk", 1);

    run(&daemon, "scaling-group delete web --yes");
    run(&daemon, "template delete web --yes");
    for list in [&["list"][..], &["image", "list"]] {
        daemon.until(list, "only the second source", |all| all.as_array().unwrap().len() == 1);
    }
    assert_eq!(daemon.json(&["snapshot", "list", "second"]), serde_json::json!([]));
}
