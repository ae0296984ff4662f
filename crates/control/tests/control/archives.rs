//! Archiving and recalling volumes, with the node's reports written by the test.

use novacron_control::Resource;
use novacron_control::backup::secrets;
use novacron_control::compute::vm;
use novacron_control::rename::rename;
use novacron_control::storage::archive;
use novacron_model::backup::job::LISTED;
use novacron_model::storage::archive::RecallRequest;
use novacron_model::storage::archive::{ArchivePhase, ArchiveRequest, PROGRESS};
use novacron_model::storage::volume::VolumeState;
use novacron_model::storage::volume_search::{REQUESTED_AT, RESULT};
use novacron_model::{
    Backup, BackupJob, BackupKey, Bytes, Error, KindId, Name, Node, Pool, Repository, Result,
    Snapshot, Volume, key,
};
use novacron_store::{Txn, object};
use serde_json::json;
use uuid::Uuid;

use super::backup_fixture::Site;
use super::fixture::{World, error_text};

const VOLUME: &str = "web-root";

fn start(world: &mut World) -> Result<Option<Uuid>> {
    let (volume, wanted) = (world.get::<Volume>(VOLUME), ArchiveRequest::to(Name::new("vault")?));
    world.submit(|request| archive::start(request, &volume, &wanted))
}

fn report(world: &mut World, task: Option<Uuid>, step: &str, error: Option<&Error>) {
    let volume_key = world.key::<Volume>(VOLUME);
    if step == "released" {
        world.commit(&Txn::new().delete(key::section(&volume_key, "data"))).unwrap();
    }
    world.report(&volume_key, PROGRESS, &json!({"id": task, "step": step, "error": error}));
    world.run_control_loop();
}

fn phase(world: &World) -> Option<ArchivePhase> {
    world.get::<Volume>(VOLUME).status.archive.map(|archive| archive.phase)
}

#[test]
fn starting_its_vm_recalls_an_archived_volume() {
    let mut world = Site::new(&["web"]).world;
    let task = start(&mut world).unwrap();
    let volume_key = world.key::<Volume>(VOLUME);
    let secrets = |world: &World, node| secrets::needed_by(&world.snapshot(), &volume_key, node);
    assert_eq!([secrets(&world, "n1").len(), secrets(&world, "n2").len()], [1, 0]);
    report(&mut world, task, "stored", None);
    report(&mut world, task, "released", None);
    assert_eq!(world.outcome(task), "succeeded");
    assert_eq!(world.get::<Volume>(VOLUME).status.state, VolumeState::Archived);
    for refused in [
        world.create::<Backup>("one", json!({"vm": "web", "repository": "vault"})),
        world.set::<Volume>(VOLUME, &json!({"size": 2_u64 << 30})).map(|()| None),
        start(&mut world),
        world.submit(|request| rename(request, KindId::Vm, "web", &Name::new("shop")?)),
    ] {
        assert!(error_text(refused).contains("is archived"));
    }
    assert!(world.delete::<Repository>("vault", false).is_err());
    assert!(world.delete::<BackupKey>("default", false).is_err());

    world.vm_action("web", vm::start).unwrap();
    world.run_control_loop();
    assert_eq!(phase(&world), Some(ArchivePhase::Recalling));
    world.run_event_driven();
    assert_eq!(phase(&world), Some(ArchivePhase::Recalling), "the guest still reads the archive");
    world.report(&volume_key, "restored", &json!({"request": task, "phase": "done"}));
    world.run_control_loop();
    report(&mut world, task, "discarded", None);
    assert_eq!((phase(&world), secrets(&world, "n1").len()), (None, 0));
    world.delete::<Repository>("vault", false).unwrap();
}

#[test]
fn a_repeated_recall_does_not_report_the_error_of_an_earlier_attempt() {
    let error = Error::unavailable("not mounted");
    for section in ["data", "restored"] {
        let mut world = Site::new(&["web"]).world;
        let archive = start(&mut world).unwrap();
        report(&mut world, archive, "stored", None);
        report(&mut world, archive, "released", None);
        let failure = match section {
            "data" => json!({"observed_generation": 1, "used": 0, "error": error}),
            _ => json!({"request": archive, "phase": "writing", "error": error}),
        };
        for _attempt in 0..2 {
            let (volume, body) = (world.get::<Volume>(VOLUME), RecallRequest::default());
            let task = world.submit(|request| archive::recall(request, &volume, body)).unwrap();
            world.run_control_loop();
            assert_eq!(world.outcome(task), "running", "{section}");
            world.report(&world.key::<Volume>(VOLUME), section, &failure);
            world.run_control_loop();
            assert!(world.outcome(task).contains("not mounted"), "{section}");
        }
    }
}

#[test]
fn a_repeated_recall_keeps_what_the_node_has_completed() {
    let mut world = Site::new(&["web"]).world;
    let archive = start(&mut world).unwrap();
    report(&mut world, archive, "stored", None);
    report(&mut world, archive, "released", None);
    let (volume_key, error) = (world.key::<Volume>(VOLUME), Error::unavailable("not mounted"));
    let recall = |world: &mut World| {
        let volume = world.get::<Volume>(VOLUME);
        world.admit(|request| archive::recall(request, &volume, RecallRequest::default()))
    };
    let first = recall(&mut world).unwrap();
    world.commit(&first.txn).unwrap();
    let progress = json!({"request": archive, "phase": "writing", "error": error});
    world.report(&volume_key, "restored", &progress);

    let mut failed = world.fork();
    let data = json!({"observed_generation": 1, "used": 0, "ready": world.now, "error": error});
    failed.report(&volume_key, "data", &data);
    assert!(error_text(recall(&mut failed).map(drop)).contains("has failed: not mounted"));

    let second = recall(&mut world).unwrap();
    world.report(&volume_key, "restored", &json!({"request": archive, "phase": "done"}));
    assert!(world.commit(&second.txn).is_err());
}

#[test]
fn a_start_before_the_commit_point_keeps_the_data_in_the_pool() {
    let mut world = Site::new(&["web"]).world;
    let task = start(&mut world).unwrap();
    world.report(&world.key::<Volume>(VOLUME), PROGRESS, &json!({"id": task, "step": "stored"}));
    let volume_key = world.key::<Volume>(VOLUME).into();
    let commit = novacron_control::plan_object(&world.snapshot(), &volume_key, world.now);
    world.vm_action("web", vm::start).unwrap();
    assert!(world.commit(&commit.txn.unwrap()).is_err());
    world.run_control_loop();
    assert_eq!(phase(&world), Some(ArchivePhase::Discarding));
    assert!(world.outcome(task).starts_with("cancelled"));
}

#[test]
fn a_failed_upload_changes_nothing() {
    let mut world = Site::new(&["web"]).world;
    let (task, error) = (start(&mut world).unwrap(), Error::unavailable("the repository is full"));
    report(&mut world, task, "failed", Some(&error));
    assert_eq!(world.outcome(task), "failed: the repository is full");
    report(&mut world, task, "discarded", Some(&error));
    assert_eq!(world.get::<Volume>(VOLUME).status.state, VolumeState::Ready);
    start(&mut world).unwrap();
}

#[test]
fn a_scrub_reports_a_missing_archive_by_its_volume() {
    let mut world = Site::new(&["web"]).world;
    let archive = start(&mut world).unwrap();
    report(&mut world, archive, "stored", None);
    let mut scrub = |name: &str, listed: &[Option<Uuid>]| {
        let spec = json!({"repository": "vault", "operation": "verify"});
        let task = world.create::<BackupJob>(name, spec).unwrap();
        world.run_control_loop();
        let job_key = world.key::<BackupJob>(name);
        world.report(&job_key, LISTED, &json!(listed));
        world.report(&job_key, "result", &json!({"finished": world.now}));
        world.run_control_loop();
        world.outcome(task)
    };
    assert_eq!(scrub("first", &[archive]), "succeeded");
    let outcome = scrub("second", &[]);
    assert!(outcome.contains("the archive of volume \"web-root\""), "{outcome}");
}

#[test]
fn an_archived_volume_outlives_the_node_of_its_local_pool() {
    let mut world = Site::new(&[]).world;
    world.create::<Volume>(VOLUME, json!({"size": 1 << 30})).unwrap();
    world.run_event_driven();
    let task = start(&mut world).unwrap();
    report(&mut world, task, "stored", None);
    report(&mut world, task, "released", None);
    world.add_node("n2", 8, Bytes::gib(8));
    let usage = json!({"path": "/srv", "total": 1_u64 << 40, "free": 1_u64 << 40});
    world.report(&world.key::<Pool>("default"), "nodes/n2", &json!({"node": "n2", "usage": usage}));
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.snapshot(), None, &world.get::<Node>("n1"));
    world.commit(&txn).unwrap();
    world.run_control_loop();
    assert_eq!(world.get::<Volume>(VOLUME).status.location.unwrap().node.as_str(), "n2");

    let volume = world.get::<Volume>(VOLUME);
    world.submit(|request| archive::recall(request, &volume, RecallRequest::default())).unwrap();
    let refused = world.set::<Volume>(VOLUME, &json!({"size": 2_u64 << 30}));
    assert!(error_text(refused).contains("restored from its archive in repository \"vault\""));
}

#[test]
fn an_archived_volume_stays_with_its_node_until_the_shared_copy_is_deleted() {
    let mut world = Site::new(&[]).world;
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    let report_pool = |world: &mut World, node: &str, error: Option<&str>| {
        let usage =
            json!({"path": "/srv", "total": 1_u64 << 40, "free": 1_u64 << 40, "error": error});
        let section = json!({"node": node, "usage": usage});
        world.report(&world.key::<Pool>("nfs"), &format!("nodes/{node}"), &section);
        world.run_control_loop();
    };
    let node = |world: &World| world.get::<Volume>(VOLUME).status.location.unwrap().node;
    report_pool(&mut world, "n1", None);
    world.create::<Volume>(VOLUME, json!({"size": 1 << 30, "pool": "nfs"})).unwrap();
    world.run_event_driven();
    let task = start(&mut world).unwrap();
    report(&mut world, task, "stored", None);

    world.add_node("n2", 8, Bytes::gib(8));
    report_pool(&mut world, "n2", None);
    report_pool(&mut world, "n1", Some("not responding"));
    assert_eq!(node(&world).as_str(), "n1");
    report(&mut world, task, "released", None);
    assert_eq!(node(&world).as_str(), "n2");
}

#[test]
fn volumes_in_use_or_with_snapshots_are_not_archived() {
    let mut world = Site::new(&["web"]).world;
    let mut running = world.fork();
    running.vm_action("web", vm::start).unwrap();
    assert!(error_text(start(&mut running)).contains("is not stopped"));
    world.create::<Snapshot>("web.before", json!({"vm": "web"})).unwrap();
    world.run();
    assert!(error_text(start(&mut world)).contains("has snapshots"));
}

#[test]
fn a_vm_is_renamed_after_its_archived_volume_was_detached() {
    let mut world = Site::new(&["web"]).world;
    world.set::<novacron_model::Vm>("web", &json!({"protected": false})).unwrap();
    let task = start(&mut world).unwrap();
    report(&mut world, task, "stored", None);
    report(&mut world, task, "released", None);

    let body = serde_json::from_value(json!({"volume": VOLUME})).unwrap();
    world.vm_action("web", |request, web| vm::detach(request, web, &body)).unwrap();
    world.run_event_driven();

    let uid = world.get::<novacron_model::Vm>("web").meta.uid;
    let kind = KindId::Vm;
    world.submit(|request| rename(request, kind, "web", &Name::new("shop")?)).unwrap();
    assert_eq!(world.get::<novacron_model::Vm>("shop").meta.uid, uid);
}

#[test]
fn a_resize_in_a_restored_state_ends_when_its_volume_is_found_in_an_archive() {
    let mut later = Site::new(&["web"]).world;
    let archiving = start(&mut later).unwrap();
    report(&mut later, archiving, "stored", None);
    let archive = later.get::<Volume>(VOLUME).status.archive;

    let mut restored = Site::new(&["web"]).world;
    let volume = restored.get::<Volume>(VOLUME);
    let mut larger = volume.clone();
    larger.spec.size = Bytes::gib(2);
    let resize = restored.submit(|request| Volume::update(request, &volume, larger)).unwrap();

    let volume_key = restored.key::<Volume>(VOLUME);
    let found =
        json!({"pool": "default", "format": "qcow2", "independent": true, "archive": archive});
    restored.report(&volume_key, REQUESTED_AT, &json!(volume.meta.created));
    restored.report(&volume_key, RESULT, &json!({"found": found}));
    restored.run_control_loop();

    assert_eq!(restored.outcome(resize), "cancelled: volume \"web-root\" was archived meanwhile");
}

#[test]
fn a_copy_in_a_restored_state_releases_its_source_when_it_is_found_in_an_archive() {
    let mut later = Site::new(&["web"]).world;
    let archiving = start(&mut later).unwrap();
    report(&mut later, archiving, "stored", None);
    let archive = later.get::<Volume>(VOLUME).status.archive;

    let mut restored = Site::new(&["web"]).world;
    restored.create::<Volume>("copy", json!({"source": {"volume": VOLUME}})).unwrap();
    assert!(restored.get::<Volume>("copy").status.copying.is_some());

    let volume_key = restored.key::<Volume>("copy");
    let found =
        json!({"pool": "default", "format": "qcow2", "independent": true, "archive": archive});
    restored.report(&volume_key, REQUESTED_AT, &json!(restored.now));
    restored.report(&volume_key, RESULT, &json!({"found": found}));
    restored.run_control_loop();

    assert_eq!(restored.get::<Volume>("copy").status.copying, None);
}

#[test]
fn deleting_a_volume_during_its_search_protects_the_key_of_its_archive() {
    let mut world = Site::new(&[]).world;
    world.create::<Volume>(VOLUME, json!({"size": 1 << 30})).unwrap();
    world.run_event_driven();
    let task = start(&mut world).unwrap();
    report(&mut world, task, "stored", None);
    report(&mut world, task, "released", None);

    world.report(&world.key::<Volume>(VOLUME), REQUESTED_AT, &json!(world.now));
    world.delete::<Volume>(VOLUME, false).unwrap();
    world.run_control_loop();

    assert!(world.get::<BackupKey>("default").status.data_kept_at.is_some());
}
