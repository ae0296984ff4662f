//! Takes a guest under load through every operation that changes its block graph, and checks the
//! copies that they make.

use super::configuration::{Configuration, Layout};
use super::fixture::Fixture;
use super::load::{Load, Window};
use crate::sites::fixture::wait_for_point_after_now;

/// The first backup is a full one, and the first snapshot shares no cluster with another.
const ROUNDS: usize = 3;

/// Volumes that were made from a snapshot or a backup, with the time of the original.
type Copies = Vec<(&'static str, Window)>;

pub fn run_all(configuration: Configuration) {
    let fixture = Fixture::start(configuration);
    let load = Load::start(&fixture);
    load.start_fio();

    // Its cycles run between and during all the other operations.
    load.during_call("start the replication", || start_replication(&fixture));
    let mut copies = snapshot_and_back_up(&fixture, &load);

    let format = if configuration.layout == Layout::Raw { "--format raw" } else { "" };
    load.during(&format!("volume move data --pool default {format}"));
    load.during(&format!("volume move data --pool {}", fixture.pool()));

    let _b = fixture.add_node();
    for node in ["b", "a"] {
        load.during(&format!("migrate web --to {node} --max-downtime 5s"));
    }

    // This backup relies on the dirty bitmap that the moves and the migrations have carried along.
    // The copies must be on the guest's node.
    fixture.run("node drain b");
    copies.push(("last-backup", load.during("backup create web --name last")));
    fixture.run("backup restore last --disk data --name last-backup");

    let recovery_point = load.during_call("end the replication", || end_replication(&fixture));
    load.stop();
    assert!(load.fio_rounds() >= 4, "fio has not used each of its areas for each job");

    // The guest reads the copies, because an encrypted volume cannot be exported.
    for (volume, window) in copies {
        eprintln!("checking the volume {volume}");
        load.assert_is_copy("default", &load.attach(volume), window);
    }

    fixture.run("--project standby start web");
    load.assert_is_copy("standby", fixture.device(), recovery_point);
}

/// The other site is a project of the same cluster, so the standby has the same QEMU and pool.
fn start_replication(fixture: &Fixture) {
    fixture.run("project create standby");
    fixture.import_guest("standby");
    let token =
        fixture.run(&format!("--project standby site token create --pool {}", fixture.pool()));
    fixture.run(&format!("site add standby {token}"));

    fixture.run("replication create shop --to standby --selector app=shop --rpo 5s");
    wait_for_point_after_now(&fixture.node);
}

/// Leaves the standby as an ordinary VM, with a recovery point that is newer than this call.
fn end_replication(fixture: &Fixture) {
    wait_for_point_after_now(&fixture.node);
    fixture.run("replication delete shop --yes");

    for project in ["default", "standby"] {
        fixture.node.until(&["--project", project, "vm", "show", "web"], "an ordinary VM", |vm| {
            vm["status"]["replication"].is_null()
        });
    }
}

/// Deletes the snapshots again, because they cannot move between all pools.
fn snapshot_and_back_up(fixture: &Fixture, load: &Load) -> Copies {
    let (mut snapshots, mut backups) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        if fixture.configuration.has_snapshots() {
            snapshots.push(load.during(&format!("snapshot create web s{round}")));
        }
        backups.push(load.during(&format!("backup create web --name b{round}")));
    }

    let mut copies = vec![("early-backup", backups[1])];
    fixture.run("backup restore b1 --disk data --name early-backup");
    if let Some(window) = snapshots.first() {
        load.during("volume clone data snapshot --snapshot s0");
        copies.push(("snapshot", *window));
    }

    for round in 0..snapshots.len() {
        load.during(&format!("snapshot delete web s{round} --yes"));
    }
    copies
}
