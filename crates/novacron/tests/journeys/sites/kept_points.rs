//! Earlier recovery points of a standby, which outlast whatever its source does.

use serde_json::Value;

use super::fixture::{Pair, Site};
use crate::support::daemon::state_of;

fn disk_names(site: &Site, vm: &str) -> Vec<String> {
    let disks = site.vm(vm)["spec"]["disks"].as_array().unwrap().clone();
    disks.iter().map(|disk| disk["name"].as_str().unwrap().to_owned()).collect()
}

/// Waits until `db` has one kept point that is not `earlier`, and returns its short name.
fn wait_for_point(standby: &Site, earlier: &str) -> String {
    let name = |list: &Value| {
        let [point] = list.as_array()?.as_slice() else { return None };
        let name = point["meta"]["name"].as_str()?.strip_prefix("db.")?;
        (state_of(point) == "ready" && name != earlier).then(|| name.to_owned())
    };
    name(&standby.until(&["snapshot", "list", "db"], "a point", |list| name(list).is_some()))
        .unwrap()
}

#[test]
fn a_point_expires_only_when_a_newer_one_replaces_it() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();

    let message = pair.east.refuses(4, "replication set shop --keep-daily 1");
    assert!(message.contains("set this at site \"west\""), "{message}");
    pair.west.line("replication set shop --keep-daily 1");
    let first = wait_for_point(&pair.west, "");

    // The source's own changes do not reset the standby's setting.
    pair.east.line("replication set shop --rpo 6s");
    pair.west.until(&["replication", "show", "shop"], "the RPO", |shop| shop["spec"]["rpo"] == 6);
    pair.west.clock = "+2d";
    pair.west.crash();
    wait_for_point(&pair.west, &first);
}

#[test]
fn a_point_outlasts_the_removal_of_its_disk_its_vm_and_its_replication() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("set db --add-disk 4MiB --disk-name data");
    east.line("start db");
    let safe = east.wait_for_records("db");
    east.line("stop db --force");
    pair.replicate();
    west.line("replication set shop --keep-daily 7");
    let point = wait_for_point(west, "");

    east.line("volume detach db-root db");
    west.vm_until("db", "the disk's removal", |vm| vm.to_string().contains("removed-1"));
    east.line("set db --memory 32MiB");
    west.vm_until("db", "less memory", |vm| vm["spec"]["memory"] == 32 << 20);
    east.line("delete db --yes");

    west.line(&format!("clone db first --snapshot {point}"));
    assert_eq!(disk_names(west, "first"), ["root", "data"]);
    assert_eq!(west.vm("first")["spec"]["memory"], 64 << 20);
    assert!(west.records("first-root") >= safe);

    east.line("replication delete shop --yes");
    west.until(&["replication", "list"], "its end", |list| list.as_array().unwrap().is_empty());
    let clone = format!("clone db second --snapshot {point}");
    assert!(west.refuses(4, &clone).contains("attach it to the VM again"));
    west.line("volume attach db-root db");
    west.line(&clone);
    assert_eq!(west.records("second-root"), west.records("first-root"));
}

#[test]
fn a_standby_is_cloned_and_exported_while_its_source_writes() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("start db");
    pair.replicate();

    // `records` fails if a copy is not of one instant.
    let safe = east.wait_for_records("db");
    west.wait_for_point_after_now();
    west.line("clone db copy");
    assert_eq!(disk_names(west, "copy"), ["root"]);
    assert!(west.records("copy-root") >= safe);

    let file = west.data().with_extension("tar");
    let export = format!("export db {}", file.display());
    west.line("snapshot create db now");
    west.line(&format!("{export} --snapshot now"));
    west.line(&format!("import {} imported", file.display()));
    assert!(west.records("imported-root") >= safe);

    west.wait_for_point_after_now();
    assert!(west.refuses(4, &format!("{export}.2")).contains("export one of its snapshots"));
}
