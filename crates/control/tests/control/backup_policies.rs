//! Backup policies: timing, steps, retention, quota, failures and overdue VMs.

mod expiry;
mod prunes;

use novacron_control::backup::{policy, series};
use novacron_model::backup::job::BackupOperation;
use novacron_model::backup::policy::BackupPolicyState;
use novacron_model::monitoring::collect::Scrape;
use novacron_model::{Backup, BackupJob, BackupPolicy, BootTest, Quota, Repository, Vm};
use serde_json::{Value, json};

use super::backup_fixture::Site;
use super::fixture::error_text;

fn site(vms: &[&str], more: &Value) -> Site {
    let mut site = Site::new(vms);
    let mut spec = json!({"selector": {"tier": "db"}, "repository": "vault",
        "schedule": {"at": "02:00"}, "scrub": false, "boot_test": false});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    site.world.create::<BackupPolicy>("nightly", spec).unwrap();
    site.settle();
    site
}

fn run_until(site: &mut Site, time: &str) {
    site.run_until::<BackupPolicy>("nightly", time);
}

/// The daemon is down until this time.
fn restart_at(site: &mut Site, time: &str) {
    site.world.now = time.parse().unwrap();
    run_until(site, time);
}

/// Lets the runs of these days in January happen.
fn run_days(site: &mut Site, days: std::ops::RangeInclusive<u32>) {
    for day in days {
        restart_at(site, &format!("2027-01-{day}T01:59:00Z"));
        run_until(site, &format!("2027-01-{day}T02:15:00Z"));
    }
}

/// The days and times of the complete backups.
fn backups(site: &Site) -> Vec<String> {
    let data = site.world.list::<Backup>().into_iter().filter_map(|backup| backup.status.data);
    data.map(|data| data.taken.to_string()[8..16].to_owned()).collect()
}

fn state(site: &Site) -> BackupPolicyState {
    site.world.get::<BackupPolicy>("nightly").status.state
}

#[test]
fn a_run_backs_up_replicates_scrubs_boots_and_prunes_the_selected_vms() {
    let all = json!({"scrub": true, "boot_test": true, "replicate_to": "offsite"});
    let mut site = site(&["db"], &all);
    site.world.create::<Vm>("web", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    run_until(&mut site, "2027-01-16T01:59:59Z");
    assert!(site.work.is_empty());
    run_until(&mut site, "2027-01-16T03:00:00Z");
    let boot = "boot db on [], labelled: false";
    assert_eq!(site.work, ["back up db", "Sync offsite", "Verify vault", boot]);
    assert_eq!((state(&site), site.world.list::<Vm>().len()), (BackupPolicyState::Scheduled, 2));

    site.work.clear();
    run_days(&mut site, 17..=17);
    assert_eq!(site.work, ["back up db", "Sync offsite", boot]);
    assert_eq!(site.world.list::<BootTest>().len(), 1, "only the latest test is kept");
    assert!(site.world.list::<Backup>().iter().all(|it| it.status.boot_test.is_some()));
    assert!(error_text(site.world.delete::<Repository>("offsite", false)).contains("policies"));
}

#[test]
fn missed_runs_result_in_one_run_and_one_overdue_event() {
    let mut site = site(&["db"], &json!({}));
    restart_at(&mut site, "2027-01-20T12:00:00Z");
    run_until(&mut site, "2027-01-21T03:00:00Z");
    assert_eq!(backups(&site), ["20T12:00", "21T02:00"]);
    assert_eq!(site.events("backup.overdue").len(), 1);
    assert_eq!(state(&site), BackupPolicyState::Scheduled);
}

#[test]
fn a_clock_that_steps_back_repeats_no_run_and_one_that_was_ahead_skips_none() {
    let mut site = site(&["db"], &json!({}));
    run_days(&mut site, 16..=16);
    run_days(&mut site, 16..=16);
    assert_eq!(backups(&site), ["16T02:00"]);
    restart_at(&mut site, "2030-01-01T12:00:00Z");
    run_days(&mut site, 17..=17);
    assert_eq!(backups(&site), ["16T02:00", "17T02:00", "01T12:00"]);
}

#[test]
fn a_backup_from_a_fast_clock_does_not_displace_a_later_one() {
    let mut site = site(&["db"], &json!({"keep": {"last": 2}}));
    restart_at(&mut site, "2027-01-25T12:00:00Z");
    run_days(&mut site, 17..=17);

    restart_at(&mut site, "2027-01-26T12:00:00Z");
    assert_eq!(backups(&site), ["17T02:00", "25T12:00", "26T12:00"]);

    run_days(&mut site, 27..=27);
    assert_eq!(backups(&site), ["26T12:00", "27T02:00"]);
}

#[test]
fn a_paused_policy_neither_runs_nor_catches_up() {
    let mut site = site(&["db"], &json!({"paused": true}));
    restart_at(&mut site, "2027-01-20T12:00:00Z");
    site.world.set::<BackupPolicy>("nightly", &json!({"paused": false})).unwrap();
    run_until(&mut site, "2027-01-21T03:00:00Z");
    assert_eq!(backups(&site), ["21T02:00"]);
    assert!(site.events("backup.overdue").is_empty());
}

#[test]
fn retention_deletes_only_the_policys_own_backups() {
    let mut site = site(&["db"], &json!({"keep": {"daily": 2, "weekly": 2}}));
    site.world.create::<Backup>("by-hand", json!({"vm": "db", "repository": "vault"})).unwrap();
    site.settle();
    run_days(&mut site, 16..=21);
    assert_eq!(backups(&site), ["15T08:00", "17T02:00", "20T02:00", "21T02:00"]);
}

#[test]
fn the_last_backup_that_booted_and_the_last_intact_one_do_not_expire() {
    let mut site = site(&["db"], &json!({"keep": {"last": 1}, "boot_test": true}));
    run_days(&mut site, 16..=17);
    site.unbootable.insert("db");
    run_days(&mut site, 18..=19);
    assert_eq!(backups(&site), ["17T02:00", "19T02:00"]);
    assert_eq!(
        (state(&site), site.events("boot-test.failed").len()),
        (BackupPolicyState::Failed, 2)
    );
    assert_eq!(site.alerts(), ["backup-failed", "backup-damaged"]);

    site.world.set::<BackupPolicy>("nightly", &json!({"keep": {"last": 2}})).unwrap();
    run_days(&mut site, 20..=20);
    let newest = site.world.list::<Backup>().pop().unwrap();
    let damaged = json!({"time": site.world.now, "intact": false});
    site.world.report(&site.world.key::<Backup>(newest.name()), "verification", &damaged);
    run_days(&mut site, 21..=21);
    assert_eq!(backups(&site), ["17T02:00", "19T02:00", "20T02:00", "21T02:00"]);
}

#[test]
fn a_failing_vm_is_retried_reported_and_overdue_while_the_others_are_backed_up() {
    let mut site = site(&["db", "mail"], &json!({"keep": {"last": 1}}));
    run_days(&mut site, 16..=16);
    site.failing.insert("db");
    site.work.clear();
    run_days(&mut site, 17..=17);
    assert_eq!(site.work.iter().filter(|work| *work == "back up db").count(), 3);
    assert_eq!(site.events("backup.failed"), ["VM \"db\" was not backed up: the disk is on fire"]);
    assert_eq!(backups(&site), ["16T02:00", "17T02:00"]);
    run_until(&mut site, "2027-01-17T05:59:00Z");
    assert_eq!(state(&site), BackupPolicyState::Failed);
    run_until(&mut site, "2027-01-17T09:00:00Z");
    assert_eq!(
        (state(&site), site.events("backup.overdue").len()),
        (BackupPolicyState::Overdue, 1)
    );

    let mut scrape = Scrape::default();
    series::collect(&site.world.snapshot(), site.world.now, &mut scrape);
    assert_eq!(scrape.value("novacron_backup_age_seconds", &[("vm", "db")]), Some(31.0 * 3600.0));
    assert_eq!(scrape.value("novacron_backup_policy_overdue_vms", &[]), Some(1.0));
    assert_eq!(site.alerts(), ["backup-failed", "backup-overdue"]);

    site.failing.clear();
    run_days(&mut site, 18..=18);
    assert_eq!(site.world.list::<Backup>().len(), 2, "the failed attempts are removed");
    assert!(site.alerts().is_empty());
    assert_eq!(state(&site), BackupPolicyState::Scheduled);
}

#[test]
fn the_quota_stops_backups_until_space_is_freed() {
    let mut site = site(&["db"], &json!({"quota": "10MiB"}));
    site.usage = 11 << 20;
    run_days(&mut site, 16..=17);
    assert_eq!(backups(&site), ["16T02:00"]);
    assert!(site.events("backup.failed")[0].contains("take 11 MiB, and the policy's quota is 10"));
    site.usage = 0;
    run_days(&mut site, 18..=18);
    assert_eq!(backups(&site), ["16T02:00", "18T02:00"]);
}

#[test]
fn a_boot_test_beyond_the_projects_quota_fails_the_run_without_blocking_it() {
    let mut site = site(&["db"], &json!({"boot_test": true}));
    site.world.create::<Quota>("project.default", json!({"hard": {"vms": 1}})).unwrap();
    let found = site.world.get::<BackupPolicy>("nightly");
    let task = site.world.submit(|request| policy::run_now(request, &found)).unwrap();
    run_until(&mut site, "2027-01-15T08:01:00Z");
    assert!(site.world.outcome(task).contains("no more than 1 VM"), "{}", site.world.outcome(task));
    assert_eq!(site.work, ["back up db"]);
}

#[test]
fn parallel_backups_share_the_bandwidth() {
    let mut site = site(&["a", "b", "c"], &json!({"bandwidth": "10MiB"}));
    let found = site.world.get::<BackupPolicy>("nightly");
    site.world.submit(|request| policy::run_now(request, &found)).unwrap();
    site.world.run_event_driven();
    let running = site.world.list::<Backup>();
    let limits: Vec<_> = running.iter().map(|backup| backup.spec.bandwidth.unwrap().0).collect();
    assert_eq!(limits, [5 << 20, 5 << 20]);
    let found = site.world.get::<BackupPolicy>("nightly");
    assert!(site.world.submit(|request| policy::run_now(request, &found)).is_err());
}

#[test]
fn a_policy_waits_for_another_backup_of_the_same_vm() {
    let mut site = site(&["db"], &json!({}));
    site.world.create::<Backup>("other", json!({"vm": "db", "repository": "vault"})).unwrap();
    let found = site.world.get::<BackupPolicy>("nightly");
    let task = site.world.submit(|request| policy::run_now(request, &found)).unwrap();
    run_until(&mut site, "2027-01-15T08:01:00Z");
    assert_eq!((site.world.outcome(task).as_str(), backups(&site).len()), ("succeeded", 2));
}

#[test]
fn a_vm_that_is_renamed_before_its_turn_is_backed_up() {
    let mut site = site(&["db", "web"], &json!({"parallel": 1}));
    let found = site.world.get::<BackupPolicy>("nightly");
    site.world.submit(|request| policy::run_now(request, &found)).unwrap();
    site.finish_jobs();

    let rename = novacron_control::rename::rename;
    let kind = novacron_model::KindId::Vm;
    site.world.submit(|request| rename(request, kind, "web", &"shop".parse()?)).unwrap();
    run_until(&mut site, "2027-01-15T08:01:00Z");
    assert!(site.work.contains(&"back up shop".to_owned()), "{:?}", site.work);
}

#[test]
fn invalid_settings_name_their_field() {
    let mut site = site(&[], &json!({}));
    for (change, field) in [
        (json!({"schedule": {"time_zone": "Mars/Olympus"}}), "spec.schedule.time_zone"),
        (json!({"schedule": {"every": 0}}), "spec.schedule.every"),
        (json!({"keep": {"daily": 1001}}), "spec.keep.daily"),
        (json!({"selector": {"a b": "c"}}), "spec.selector"),
        (json!({"replicate_to": "vault"}), "spec.replicate_to"),
        (json!({"repository": "nowhere"}), "spec.repository"),
        (json!({"parallel": 0}), "spec.parallel"),
        (json!({"bandwidth": 100}), "spec.bandwidth"),
        (json!({"quota": 500}), "spec.quota"),
        (json!({"boot_timeout": 0}), "spec.boot_timeout"),
    ] {
        let error = site.world.set::<BackupPolicy>("nightly", &change).unwrap_err();
        assert_eq!(error.field.as_deref(), Some(field));
    }
}

#[test]
fn a_policy_follows_its_chosen_vms_and_never_widens_when_they_are_gone() {
    let mut site = site(&["db", "web"], &json!({"selector": {}, "vms": ["web"]}));
    let covered = |site: &mut Site| {
        site.world.advance_clock(61);
        site.settle();
        let status = site.world.get::<BackupPolicy>("nightly").status;
        status.vms().iter().map(|vm| vm.name.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(covered(&mut site), ["web"]);
    let new = novacron_model::Name::new("shop").unwrap();
    let kind = novacron_model::KindId::Vm;
    site.world
        .submit(|request| novacron_control::rename::rename(request, kind, "web", &new))
        .unwrap();
    assert_eq!(covered(&mut site), ["shop"]);
    site.world.set::<Vm>("shop", &json!({"protected": false})).unwrap();
    site.world.delete::<Vm>("shop", true).unwrap();
    site.settle();
    site.world.create::<Vm>("shop", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    assert_eq!(covered(&mut site), [""; 0]);
    site.world
        .set::<BackupPolicy>("nightly", &json!({"selector": {"tier": "db"}, "vms": ["shop"]}))
        .unwrap();
    assert_eq!(covered(&mut site), ["db", "shop"]);
}

#[test]
fn no_maintenance_delays_a_backup_and_none_expires_while_it_waits_for_replication() {
    use BackupOperation::{Prune, Sync, Verify};

    for (operation, kept) in [(Verify, 1), (Prune, 1), (Sync, 4)] {
        let spec = json!({"scrub": true, "replicate_to": "offsite", "keep": {"last": 1}});
        let mut site = site(&["db"], &spec);
        site.stalled = Some(operation);
        run_days(&mut site, 16..=19);
        assert_eq!(site.work.iter().filter(|work| *work == "back up db").count(), 4);
        assert_eq!(backups(&site).len(), kept, "{operation:?}");

        site.stalled = None;
        run_until(&mut site, "2027-01-19T03:00:00Z");
        let maintenance = site.world.get::<BackupPolicy>("nightly").status.maintenance;
        assert!(maintenance.background_steps.is_empty() && maintenance.scrubbed.is_some());
    }
}

#[test]
fn a_scrub_clears_only_the_damage_that_was_found_before_it_began() {
    let mut site = site(&["db"], &json!({"scrub": true}));
    site.stalled = Some(BackupOperation::Verify);
    run_days(&mut site, 16..=16);

    let backup = site.world.list::<Backup>().pop().unwrap();
    let damaged = json!({"time": site.world.now, "intact": false});
    site.world.report(&site.world.key::<Backup>(backup.name()), "verification", &damaged);
    let is_intact =
        |site: &Site| site.world.get::<Backup>(backup.name()).status.verification.unwrap().intact;

    site.stalled = None;
    site.settle();
    assert_eq!(site.work, ["back up db", "Verify vault"]);
    assert!(!is_intact(&site));

    let verification = json!({"operation": "verify", "repository": "vault"});
    site.world.create::<BackupJob>("again", verification).unwrap();
    site.settle();
    assert!(is_intact(&site));
}
