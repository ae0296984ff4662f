//! Exports of volumes and VMs, and their errors.

use futures::{StreamExt, TryStreamExt};
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::storage::image::{ImageSource, ImageSpec};
use novacron_model::storage::snapshot::SnapshotSpec;
use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};
use novacron_model::task::TaskState;
use novacron_model::{Code, Image, Name, Object, Result, Snapshot, Vm, Volume};

use crate::fixture::Fixture;

/// Exports a volume; its content as text.
async fn export(fixture: &Fixture, name: &str, snapshot: Option<&str>) -> Result<String> {
    let volume = fixture.user.get::<Volume>(name)?.unwrap();
    export_of(fixture, &volume, snapshot).await
}

async fn export_of(
    fixture: &Fixture,
    volume: &Object<Volume>,
    snapshot: Option<&str>,
) -> Result<String> {
    let agent = fixture.agent.as_ref().unwrap();
    let content = agent.export_volume(volume, snapshot, Raw).await?;
    let bytes: Vec<bytes::Bytes> = content.bytes.try_collect().await?;
    let text = String::from_utf8(bytes.concat()).unwrap();
    assert_eq!(content.size.0, text.len() as u64);
    Ok(text)
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_exported_while_its_vm_is_stopped_or_from_a_snapshot() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let error = export(&fixture, "web-root", None).await.unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (Code::Conflict, "VM \"web\" is running"));
    assert!(error.hint.unwrap().contains("--snapshot"));
    let error = export(&fixture, "web-root", Some("before")).await.unwrap_err();
    assert_eq!(error.code, Code::NotFound);

    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let task = fixture.user.create::<Snapshot>("web.before", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let uid = fixture.user.get::<Volume>("web-root").unwrap().unwrap().meta.uid;
    for name in ["before", "web.before"] {
        let text = export(&fixture, "web-root", Some(name)).await.unwrap();
        assert_eq!(text, format!("volume {uid} as raw"));
    }

    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(export(&fixture, "web-root", None).await.unwrap(), format!("volume {uid} as raw"));
    fixture.machine.pools.set_full(true);
    assert_eq!(export(&fixture, "web-root", None).await.unwrap_err().code, Code::StorageFull);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_is_gone_is_not_exported() {
    let fixture = Fixture::new().await;
    let spec = serde_json::from_value(serde_json::json!({"size": 1 << 20})).unwrap();
    let task = fixture.user.create::<Volume>("data", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let volume = fixture.user.get::<Volume>("data").unwrap().unwrap();
    assert!(export_of(&fixture, &volume, None).await.is_ok());
    let error = export_of(&fixture, &volume, Some("before")).await.unwrap_err();
    assert_eq!(error.field.as_deref(), Some("snapshot"), "no VM holds it: {error}");
    fixture.user.delete::<Volume>("data", false).await.unwrap();
    fixture.wait_gone::<Volume>("data").await;
    assert_eq!(export_of(&fixture, &volume, None).await.unwrap_err().code, Code::NotFound);
    let agent = fixture.agent.as_ref().unwrap();
    assert!(agent.export_volume(&volume, None, Qcow2).await.is_err());
}

/// The bytes of a VM's export.
async fn export_vm(fixture: &Fixture, name: &str, snapshot: Option<&str>) -> Result<Vec<u8>> {
    let vm = fixture.user.get::<Vm>(name)?.unwrap();
    let content = fixture.agent.as_ref().unwrap().export_vm(&vm, snapshot).await?;
    let bytes: Vec<bytes::Bytes> = content.bytes.try_collect().await?;
    let bytes = bytes.concat();
    assert_eq!(content.size.0, bytes.len() as u64);
    Ok(bytes)
}

#[tokio::test(start_paused = true)]
async fn a_vm_is_exported_and_uploaded_as_an_image_with_its_machine() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let error = export_vm(&fixture, "web", None).await.unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (Code::Conflict, "VM \"web\" is running"));
    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let task = fixture.user.create::<Snapshot>("web.before", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let of_snapshot = export_vm(&fixture, "web", Some("before")).await.unwrap();
    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(export_vm(&fixture, "web", None).await.unwrap(), of_snapshot);

    let pool = Name::new("default").unwrap();
    let source = ImageSource::Upload {};
    let spec = ImageSpec { source, sha256: None, format: None, pool, os: String::new() };
    let task = fixture.user.create::<Image>("copy", spec).await.unwrap().unwrap();
    let located = |fixture: &Fixture| {
        fixture.user.get::<Image>("copy").unwrap().unwrap().status.location.is_some()
    };
    fixture.wait_until("a node", located).await;
    let image = fixture.user.get::<Image>("copy").unwrap().unwrap();
    let (length, content) =
        (of_snapshot.len() as u64, futures::stream::iter([Ok(of_snapshot.into())]));
    let agent = fixture.agent.as_ref().unwrap();
    agent.upload(&image, Some(length), content.boxed()).await.unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let content = fixture.user.get::<Image>("copy").unwrap().unwrap().status.content.unwrap();
    let machine = content.machine.unwrap();
    assert_eq!((machine.name.as_str(), machine.disks.len()), ("web", 1));
}

#[tokio::test(start_paused = true)]
async fn unfinished_exports_hold_their_slots() {
    let fixture = Fixture::new().await;
    let spec = serde_json::from_value(serde_json::json!({"size": 1 << 20})).unwrap();
    let task = fixture.user.create::<Volume>("data", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let volume = fixture.user.get::<Volume>("data").unwrap().unwrap();
    let agent = fixture.agent.as_ref().unwrap();
    let begin = || agent.export_volume(&volume, None, Raw);
    let (mut first, _second) = (begin().await.unwrap(), begin().await.unwrap());
    while first.bytes.next().await.is_some() {}
    let error = begin().await.err().expect("both export slots are taken");
    assert_eq!(error.message, format!("2 exports are running on node \"{}\"", agent.node()));
    drop(first);
    assert!(begin().await.is_ok());
}
