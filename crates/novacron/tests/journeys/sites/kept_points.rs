//! Earlier recovery points of a standby, which outlast whatever its source does.

use super::fixture::{Pair, Site};

fn disk_names(site: &Site, vm: &str) -> Vec<String> {
    let disks = site.vm(vm)["spec"]["disks"].as_array().unwrap().clone();
    disks.iter().map(|disk| disk["name"].as_str().unwrap().to_owned()).collect()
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
