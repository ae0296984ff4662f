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
    east.line("set db --memory 32MiB --hostname intruder");
    west.vm_until("db", "less memory", |vm| vm["spec"]["memory"] == 32 << 20);
    east.line("delete db --yes");

    west.line(&format!("clone db first --snapshot {point}"));
    assert_eq!(disk_names(west, "first"), ["root", "data"]);
    assert_eq!(west.vm("first")["spec"]["memory"], 64 << 20);
    assert!(west.records("first-root") >= safe);

    let file = west.data().with_extension("tar");
    west.line(&format!("export db {} --snapshot {point}", file.display()));
    west.line(&format!("import {} imported", file.display()));
    assert!(!west.vm("imported").to_string().contains("intruder"));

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

#[test]
fn overwritten_data_comes_back_from_an_earlier_point() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    let write =
        |text: &str| east.sh("db", &format!("echo {text} | dd of=/dev/vda conv=fsync 2>&1"));
    let read = |site: &Site, vm: &str| site.sh(vm, "head -n 1 /dev/vda");
    west.import_micro();
    east.import_micro();
    east.line("create db --image micro --memory 192MiB --disk 8MiB --label app=shop");
    east.line("start db");
    write("orders");
    pair.replicate();
    assert!(west.refuses(4, "dr failover shop --at now --yes").contains("no VM has a kept point"));
    west.line("replication set shop --keep-daily 7");
    wait_for_point(west, "");

    write("ransom");
    east.line("set db --add-disk 4MiB --disk-name later");
    west.wait_for_point_after_now();
    east.line("stop db");
    west.vm_until("db", "the stop", |vm| vm["status"]["replication"]["was_running"].is_null());

    west.line("dr test shop --at now --keep 1h");
    let plan = west.json(&["dr", "show", "shop"]);
    let copy = plan["status"]["last_test"]["vms"][0]["restored_as"].as_str().unwrap();
    assert_eq!(read(west, copy), "orders\n");

    west.line("dr failover shop --at now --yes");
    assert_eq!(read(west, "db"), "orders\n");
    assert_eq!(disk_names(west, "db"), ["root"]);

    let snapshots = west.line("snapshot list db");
    let saved = snapshots.split([' ', '.', '\n']).find(|word| word.starts_with("before-rollback"));
    let file = west.data().with_extension("newest");
    let export = format!("volume export db-root {} --format raw", file.display());
    west.line(&format!("{export} --snapshot {}", saved.unwrap()));
    assert!(std::fs::read(file).unwrap().starts_with(b"ransom"));

    // The former source gets the data of the point, and not only the writes since the failover.
    east.wait_until("diverged", "diverged");
    east.line("replication discard shop --yes");
    east.wait_until("standby", "current");
    east.line("dr failover shop --planned --yes");
    assert_eq!(read(east, "db"), "orders\n");
}

#[test]
fn a_point_outlasts_the_growth_and_the_rollback_of_its_source() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("snapshot create db empty");
    east.line("start db");
    let safe = east.wait_for_records("db");
    pair.replicate();
    west.line("replication set shop --keep-daily 7");
    let point = wait_for_point(west, "");

    east.line("stop db --force");
    east.line("snapshot restore db empty --yes");
    east.line("volume resize db-root 128MiB");
    west.until(&["volume", "show", "db-root"], "growth", |root| root["spec"]["size"] == 128 << 20);
    west.wait_until("standby", "current");
    west.wait_for_point_after_now();

    west.line("clone db newest");
    assert_eq!(west.records("newest-root"), 0);
    west.line(&format!("clone db earlier --snapshot {point}"));
    assert!(west.records("earlier-root") >= safe);

    west.line("dr set shop --boot-timeout 1s");
    west.line_without_boot("dr failover shop --at now --yes");
    assert!(west.recovered("db", 0) >= safe);
}

#[test]
fn an_operators_snapshots_and_clones_neither_expire_nor_disturb_the_replication() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();
    pair.west.line("replication set shop --keep-daily 1");
    let point = wait_for_point(&pair.west, "");

    let west = &mut pair.west;
    west.line(&format!("clone db copy --snapshot {point}"));
    let copied = west.records("copy-root");
    for name in ["kept", "deleted"] {
        west.line(&format!("snapshot create db {name}"));
    }
    west.line("snapshot delete db deleted --yes");
    assert!(west.refuses(4, "snapshot restore db kept --yes").contains("standby"));

    west.clock = "+2d";
    west.crash();
    let list = west.until(&["snapshot", "list", "db"], "the point's expiry", |list| {
        list.as_array()
            .unwrap()
            .iter()
            .all(|snapshot| snapshot["meta"]["name"] != format!("db.{point}"))
    });
    assert!(list.to_string().contains("db.kept"), "{list}");
    assert_eq!(west.records("copy-root"), copied);

    let safe = pair.east.wait_for_records("db");
    pair.west.wait_for_point_after_now();
    pair.west.line("clone db newest");
    assert!(pair.west.records("newest-root") >= safe);
}
