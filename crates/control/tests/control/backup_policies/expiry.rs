//! The backups that a policy keeps beyond its retention, and how long a run waits for deletions.

use novacron_control::backup::policy;
use novacron_model::backup::policy::{PolicyRun, PolicyStep};
use novacron_model::{Backup, BackupPolicy, Error, Object};
use novacron_store::{Key, Txn, object};
use serde_json::{Value, json};

use super::{run_days, site};
use crate::backup_fixture::Site;

/// Two backups in `vault`, oldest first, of a policy whose retention now keeps only one.
fn site_with_expired_backup() -> (Site, [Object<Backup>; 2]) {
    let mut site = site(&["db"], &json!({"replicate_to": "offsite"}));
    run_days(&mut site, 16..=17);
    site.world.set::<BackupPolicy>("nightly", &json!({"keep": {"last": 1}})).unwrap();

    let backups = site.world.list::<Backup>();
    (site, [backups[0].clone(), backups[1].clone()])
}

fn report(site: &mut Site, backup: &Object<Backup>, section: &str, value: &Value) {
    site.world.report(&site.world.key::<Backup>(backup.name()), section, value);
}

/// Adds a copy of a backup to `offsite`. Like every backup from a scan, it has no `source`.
fn add_replica(site: &mut Site, original: &Object<Backup>) -> Object<Backup> {
    let mut replica = original.clone();
    replica.meta.name.push_str("-replica");
    replica.meta.uid = site.world.fresh_uid();
    replica.spec.repository = "offsite".parse().unwrap();

    let mut txn = Txn::new();
    let project = Some(site.world.project().meta.uid);
    object::create(&mut txn, project, &replica, object::label_rows(&replica.meta)).unwrap();
    site.world.commit(&txn).unwrap();

    report(site, &replica, "data", &json!(original.status.data));
    site.world.get::<Backup>(replica.name())
}

/// The reasons for which a prune would keep a backup now.
fn kept_by(site: &Site, backup: &Object<Backup>) -> Vec<String> {
    let nightly = site.world.get::<BackupPolicy>("nightly");
    let preview = policy::preview_prune(&site.world.snapshot(), &nightly, site.world.now).unwrap();
    let mut decisions = preview.backups.into_iter();
    decisions.find(|decision| decision.backup.as_str() == backup.name()).unwrap().kept_by
}

/// Starts a prune whose deletions no agent carries out.
fn start_prune(site: &mut Site) {
    let nightly = site.world.get::<BackupPolicy>("nightly");
    site.world.submit(|request| policy::prune_now(request, &nightly)).unwrap();
    site.world.run_control_loop();
}

/// Advances the clock, reconciles the policy once, and returns its run.
fn reconcile_after(site: &mut Site, seconds: i64) -> PolicyRun {
    site.world.advance_clock(seconds);
    let policy_key = Key::from(site.world.key::<BackupPolicy>("nightly"));
    site.world.plan(&policy_key);
    site.world.get::<BackupPolicy>("nightly").status.run.unwrap()
}

#[test]
fn an_immutable_backup_expires_when_its_lock_ends() {
    let (mut site, [old, _]) = site_with_expired_backup();
    let mut data = json!(old.status.data);
    data["locked_until"] = json!("2027-01-17T03:00:00Z");
    report(&mut site, &old, "data", &data);
    assert_eq!(kept_by(&site, &old), ["immutable"]);

    site.world.now = "2027-01-17T03:00:00Z".parse().unwrap();
    assert!(kept_by(&site, &old).is_empty());
}

#[test]
fn only_a_passed_boot_test_keeps_a_backup() {
    let (mut site, [old, _]) = site_with_expired_backup();
    let now = site.world.now;
    let result = |state: &str| json!({"test": "db", "state": state, "time": now});

    report(&mut site, &old, "boot_test", &result("failed"));
    assert!(kept_by(&site, &old).is_empty());

    report(&mut site, &old, "boot_test", &result("passed"));
    assert_eq!(kept_by(&site, &old), ["newest that booted"]);
}

#[test]
fn the_newest_backup_that_booted_stays_while_it_is_marked_as_damaged() {
    let (mut site, [old, new]) = site_with_expired_backup();
    let now = site.world.now;
    let passed = json!({"test": "db", "state": "passed", "time": now});
    report(&mut site, &old, "boot_test", &passed);

    report(&mut site, &old, "verification", &json!({"time": now, "intact": false}));
    assert_eq!(kept_by(&site, &old), ["newest that booted"]);

    report(&mut site, &new, "boot_test", &passed);
    assert!(kept_by(&site, &old).is_empty());
}

#[test]
fn a_backup_without_data_expires_only_if_it_failed_in_an_earlier_run() {
    let mut site = site(&["db", "web"], &json!({}));
    let nightly = site.world.get::<BackupPolicy>("nightly");
    site.world.submit(|request| policy::run_now(request, &nightly)).unwrap();
    site.world.run_event_driven();
    let backups = site.world.list::<Backup>();
    let failed = &backups[0];
    let unfinished = &backups[1];

    report(&mut site, failed, "error", &json!(Error::unavailable("read error")));
    assert_eq!(kept_by(&site, failed), ["part of the current run"]);

    // A preview describes a run that starts now.
    site.world.advance_clock(1);
    assert!(kept_by(&site, failed).is_empty());
    assert_eq!(kept_by(&site, unfinished), ["part of the current run"]);
}

#[test]
fn a_replica_expires_with_its_original_unless_the_original_is_pinned() {
    let (mut site, [old, new]) = site_with_expired_backup();
    let replica = add_replica(&mut site, &old);
    add_replica(&mut site, &new);
    assert!(kept_by(&site, &old).is_empty());
    assert!(kept_by(&site, &replica).is_empty());

    report(&mut site, &old, "pin", &json!({"stored": true}));
    assert_eq!(kept_by(&site, &old), ["pinned"]);
    assert_eq!(kept_by(&site, &replica), ["original is kept"]);
}

#[test]
fn the_last_replica_is_kept_when_its_original_expires() {
    let (mut site, [old, _]) = site_with_expired_backup();
    let replica = add_replica(&mut site, &old);

    assert!(kept_by(&site, &old).is_empty());
    assert_eq!(kept_by(&site, &replica), ["last"]);
}

#[test]
fn replicas_do_not_expire_in_a_repository_that_the_policy_no_longer_names() {
    let (mut site, [old, new]) = site_with_expired_backup();
    let replica = add_replica(&mut site, &old);
    add_replica(&mut site, &new);

    site.world.set::<BackupPolicy>("nightly", &json!({"replicate_to": null})).unwrap();
    assert_eq!(kept_by(&site, &replica), ["in another repository"]);
}

#[test]
fn replicas_of_another_clusters_vm_do_not_expire() {
    let (mut site, backups) = site_with_expired_backup();
    let foreign_vm = site.world.fresh_uid();
    let [old, _] = backups.map(|mut backup| {
        backup.status.data.as_mut().unwrap().vm_uid = foreign_vm;
        add_replica(&mut site, &backup)
    });

    assert_eq!(kept_by(&site, &old), ["found by a scan"]);
}

#[test]
fn a_run_waits_ten_minutes_for_its_deletions() {
    let (mut site, _) = site_with_expired_backup();
    start_prune(&mut site);

    assert_eq!(reconcile_after(&mut site, 599).step, PolicyStep::Expire);
    assert_eq!(reconcile_after(&mut site, 1).step, PolicyStep::Prune);
}

#[test]
fn a_pending_deletion_does_not_delay_the_next_run() {
    let (mut site, _) = site_with_expired_backup();
    site.world.now = "2027-01-18T01:59:00Z".parse().unwrap();
    start_prune(&mut site);

    assert_eq!(reconcile_after(&mut site, 59).step, PolicyStep::Expire);
    assert_eq!(reconcile_after(&mut site, 1).step, PolicyStep::Prune);
}

#[test]
fn a_failed_deletion_is_reported_without_waiting() {
    let (mut site, [old, _]) = site_with_expired_backup();
    start_prune(&mut site);
    report(&mut site, &old, "delete_error", &json!(Error::unavailable("write error")));

    let run = reconcile_after(&mut site, 0);
    assert_eq!(run.step, PolicyStep::Prune);
    assert_eq!(run.errors, ["the expiry failed: write error"]);
}
