//! DR plans: recovery points, start order, network mapping, failures and repeated failovers.

use novacron_control::backup::dr_plan;
use novacron_control::{DeleteOptions, task};
use novacron_model::backup::dr_plan::{DrMode, DrPlanState, DrPlanStatus, DrRequest};
use novacron_model::{Backup, DrPlan, Network, Result, Vm};
use novacron_store::{Put, Txn};
use serde_json::json;
use uuid::Uuid;

use super::backup_fixture::Site;
use super::fixture::error_text;

/// `db` and `web` have backups. The plan starts `db` first.
fn site() -> Site {
    let mut site = Site::new(&["db", "web"]);
    for vm in ["web", "db"] {
        site.world.create::<Backup>(vm, json!({"vm": vm, "repository": "vault"})).unwrap();
        site.settle();
        site.world.advance_clock(60);
    }
    site.world.create::<Network>("standby", json!({"kind": "user"})).unwrap();
    let spec = json!({"repository": "vault", "rpo_target": "1h",
        "vms": [{"name": "web", "order": 2}, {"name": "db", "order": 1}],
        "networks": [{"from": "user", "to": "standby"}, {"from": "unused", "to": "standby"}]});
    site.world.create::<DrPlan>("shop", spec).unwrap();
    site.settle();
    site.work.clear();
    site
}

fn lose_vms(site: &mut Site, names: &[&str]) {
    for name in names {
        site.world.delete_with::<Vm>(name, DeleteOptions { force: true, unprotect: true }).unwrap();
    }
    site.settle();
}

fn start(site: &mut Site, mode: DrMode, body: DrRequest) -> Result<Option<Uuid>> {
    site.world.advance_clock(1);
    let plan = site.world.get::<DrPlan>("shop");
    site.world.submit(|request| dr_plan::start(request, &plan, mode, body))
}

fn run(site: &mut Site, mode: DrMode) -> String {
    let task = start(site, mode, DrRequest::default()).unwrap();
    site.settle();
    site.world.outcome(task)
}

fn status(site: &Site) -> DrPlanStatus {
    site.world.get::<DrPlan>("shop").status
}

#[test]
fn the_rpo_is_that_of_the_vm_with_the_oldest_backup() {
    let mut site = site();
    let point = status(&site).readiness.unwrap().recovery_point.unwrap();
    assert_eq!(
        (point.to_string().as_str(), status(&site).state),
        ("2027-01-15T08:00:00Z", DrPlanState::Ready)
    );
    site.run_until::<DrPlan>("shop", "2027-01-15T10:00:00Z");
    let warning =
        "DR plan \"shop\" is at risk: the newest backup of VM \"web\" misses the RPO target";
    assert_eq!(site.events("dr-plan.at-risk"), [warning]);
    assert_eq!(site.alerts(), ["dr-plan-at-risk"]);
    site.world.set::<DrPlan>("shop", &json!({"vms": [{"name": "db"}, {"name": "typo"}]})).unwrap();
    site.settle();
    assert_eq!(status(&site).readiness.unwrap().recovery_point, None);
    assert!(status(&site).reason.unwrap().contains("\"typo\" has no backup"));
}

fn back_up_at(site: &mut Site, vm: &str, name: &str, clock_offset: i64) {
    site.world.advance_clock(60 + clock_offset);
    site.world.create::<Backup>(name, json!({"vm": vm, "repository": "vault"})).unwrap();
    site.settle();
    site.world.advance_clock(-clock_offset);
}

fn chosen_backup(site: &mut Site, vm: &str) -> String {
    site.world.run();
    let points = status(site).readiness.unwrap().vms;
    points.into_iter().find(|point| point.vm.as_str() == vm).unwrap().backup.unwrap().to_string()
}

#[test]
fn a_backup_from_the_future_gives_no_recovery_point() {
    let mut site = site();
    back_up_at(&mut site, "web", "ahead", 365 * 86_400);
    assert_eq!(chosen_backup(&mut site, "web"), "ahead");
    assert_eq!(status(&site).state, DrPlanState::AtRisk);
    assert!(status(&site).reason.unwrap().contains("\"web\" is dated in the future"));
    back_up_at(&mut site, "web", "later", 0);
    assert_eq!(chosen_backup(&mut site, "web"), "later");
    assert_eq!(status(&site).state, DrPlanState::Ready);
}

#[test]
fn a_deleted_vm_with_a_backup_from_the_future_does_not_hide_its_successor() {
    let mut site = site();
    back_up_at(&mut site, "web", "ahead", 365 * 86_400);
    lose_vms(&mut site, &["web"]);
    site.world.create::<Vm>("web", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    site.settle();
    back_up_at(&mut site, "web", "successor", 0);
    assert_eq!(chosen_backup(&mut site, "web"), "successor");
}

#[test]
fn a_deleted_vm_does_not_stand_in_for_its_renamed_successor() {
    let mut site = site();
    lose_vms(&mut site, &["web"]);
    site.world.create::<Vm>("web", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    site.settle();
    back_up_at(&mut site, "web", "successor", 0);
    back_up_at(&mut site, "web", "renamed", 0);

    // A standby sees a rename only as another name in the later backups.
    let state = site.world.snapshot();
    let record = state.get(&site.world.key::<Backup>("renamed")).unwrap();
    let mut document: serde_json::Value = serde_json::from_str(record.value.get()).unwrap();
    document["spec"]["vm"] = "store".into();
    let put = Put::json(record.key.clone(), &document).unwrap();
    let puts = vec![Put { index: record.index.to_vec(), ..put }];
    site.world.commit(&Txn { puts, ..Txn::new() }).unwrap();

    site.run_until::<DrPlan>("shop", "2027-01-15T08:30:00Z");
    assert!(status(&site).reason.unwrap().contains("\"web\" has no backup"));
}

#[test]
fn a_test_boots_isolated_copies_in_order_measures_the_rto_and_deletes_them() {
    let mut site = site();
    assert_eq!(run(&mut site, DrMode::Test), "succeeded");
    assert_eq!(site.work, ["boot db on [], labelled: false", "boot web on [], labelled: false"]);
    assert_eq!(status(&site).rto.unwrap().duration_ms, 20_000);
    assert_eq!(site.world.list::<Vm>().len(), 2);
}

#[test]
fn a_later_step_waits_for_the_earlier_one_and_a_cancelled_test_leaves_nothing() {
    let mut site = site();
    let uid = start(&mut site, DrMode::Test, DrRequest::default()).unwrap();
    site.finish_jobs();
    assert_eq!(site.world.list::<Vm>().len(), 3, "only the copy of db has started");
    assert!(error_text(site.world.delete::<DrPlan>("shop", false)).contains("is running"));
    let running = site.world.task(uid);
    site.world.submit(|request| task::cancel(request, &running)).unwrap();
    site.settle();
    assert_eq!((site.world.outcome(uid).as_str(), site.world.list::<Vm>().len()), ("cancelled", 2));
    assert_eq!(status(&site).rto, None);
}

#[test]
fn a_test_finds_the_network_that_a_failover_would_lack() {
    let mut site = site();
    assert!(error_text(site.world.delete::<Network>("standby", false)).contains("DR plan"));
    // Release 0.2.0 allowed the deletion.
    let deletion = novacron_store::Txn::new().delete(site.world.key::<Network>("standby"));
    site.world.commit(&deletion).unwrap();
    site.settle();
    let outcome = run(&mut site, DrMode::Test);
    assert!(outcome.contains("2 of 2 VMs") && outcome.contains("\"standby\""), "{outcome}");
}

#[test]
fn a_failover_never_replaces_a_vm_and_continues_past_one_that_fails() {
    let mut site = site();
    let refused = start(&mut site, DrMode::Failover, DrRequest::default());
    assert!(error_text(refused).contains("exists already"));
    lose_vms(&mut site, &["db", "web"]);
    site.unbootable.insert("db");
    let outcome = run(&mut site, DrMode::Failover);
    assert!(outcome.contains("1 of 2 VMs were not seen to come up: VM \"db\" is running, not"));
    assert_eq!(site.work[1], "boot web on [\"standby\"], labelled: true");
    assert_eq!(status(&site).rto, None);

    let web = site.world.get::<Vm>("web").meta.uid;
    lose_vms(&mut site, &["db"]);
    site.unbootable.clear();
    assert_eq!(run(&mut site, DrMode::Failover), "succeeded");
    assert_eq!(site.world.get::<Vm>("web").meta.uid, web);
    assert_eq!((status(&site).state, status(&site).rto), (DrPlanState::FailedOver, None));
}

#[test]
fn a_run_can_use_the_backups_from_before_an_incident() {
    let mut site = site();
    let before = Some(site.world.now);
    site.world.advance_clock(60);
    site.world.create::<Backup>("infected", json!({"vm": "db", "repository": "vault"})).unwrap();
    site.settle();
    for (before, expected) in [(before, "db"), (None, "infected")] {
        start(&mut site, DrMode::Test, DrRequest { before, ..DrRequest::default() }).unwrap();
        site.settle();
        let used = status(&site).last_test.unwrap().vms.remove(0).backup.unwrap();
        assert_eq!(used.as_str(), expected);
    }
}

#[test]
fn a_fixed_address_is_kept_only_on_a_network_that_has_it_free() {
    let mut site = site();
    for (name, subnet) in [("lan", "10.1.0.0/24"), ("far", "10.2.0.0/24")] {
        site.world.create::<Network>(name, json!({"kind": "managed", "subnet": subnet})).unwrap();
    }
    let nics = json!({"nics": [{"network": "lan", "ip": "10.1.0.50"}]});
    site.world.set::<Vm>("db", &nics).unwrap();
    site.settle();
    site.world.create::<Backup>("fixed", json!({"vm": "db", "repository": "vault"})).unwrap();
    site.settle();
    assert_eq!(run(&mut site, DrMode::Test), "succeeded", "the original still has the address");
    for (target, expected) in [("lan", Some([10, 1, 0, 50].into())), ("far", None)] {
        let change = json!({"networks": [{"from": "lan", "to": target}]});
        site.world.set::<DrPlan>("shop", &change).unwrap();
        lose_vms(&mut site, &["db", "web"]);
        assert_eq!(run(&mut site, DrMode::Failover), "succeeded");
        assert_eq!(site.world.get::<Vm>("db").spec.nics.unwrap()[0].ip, expected);
    }
}
