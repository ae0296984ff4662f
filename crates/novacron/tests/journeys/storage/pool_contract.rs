//! The contract of a node's volume store, which directory, LVM-thin, RBD and SAN pools keep.

use std::sync::Arc;

use futures::TryStreamExt;
use novacron_agent::storage::pool::{
    Claim, CopySource, HostPools, Opening, Pool, PoolExportRequest, PoolVolumeRequest, Pools,
    Progress, VolumeStore,
};
use novacron_model::Bytes;
use novacron_model::storage::pool::{PoolKind, PoolSpec};
use novacron_model::storage::volume::DiskFormat;
use novacron_storage::image::Limits;
use novacron_storage::san::Coordinator;
use novacron_storage::{BackingImage, QemuImg, ReceiveMode, layers};
use uuid::Uuid;

use crate::support::daemon::run_on_host;

const SIZE: Bytes = Bytes::mib(8);
/// What a small volume takes in a SAN pool, which allocates ahead of the writer.
const SAN_ALLOCATION: Bytes = Bytes::mib(128);

struct Subject {
    pool: Arc<dyn Pool>,
    /// The format in which the pool's volumes can have snapshots.
    format: DiskFormat,
    kind: PoolKind,
}

/// Checks every property on an empty pool, and leaves it empty.
pub async fn check(spec: &PoolSpec) {
    check_with(spec, None).await;
}

pub async fn check_with(spec: &PoolSpec, coordinator: Option<Arc<dyn Coordinator>>) {
    let dir = tempfile::tempdir().unwrap();
    let pools = HostPools::new(dir.path(), QemuImg::default(), Limits::default());
    let opening = Opening {
        name: "test",
        uid: Uuid::now_v7(),
        spec,
        node: "a",
        was_opened: false,
        all_pools: &[],
        coordinator: coordinator.as_ref(),
    };
    let kind = spec.kind;
    if kind == PoolKind::San {
        pools.check_vacant(&opening).await.unwrap();
        pools.mark(&opening).await.unwrap();
    }
    let format = kind.required_format().unwrap_or(DiskFormat::Qcow2);
    let subject = Subject { pool: pools.open(&opening).await.unwrap(), format, kind };
    let usage = subject.pool.usage().await.unwrap();
    assert!(usage.free > SIZE && usage.free <= usage.total, "{usage:?}");

    let original = subject.a_new_volume_is_thin_and_keeps_its_data().await;
    drop(subject);
    let subject = Subject { pool: pools.open(&opening).await.unwrap(), format, kind };
    subject.a_volume_grows_and_never_shrinks(original).await;
    if kind != PoolKind::San {
        subject.a_volume_is_transferred(original).await;
    }
    if spec.shared {
        subject.an_older_epoch_is_rejected(original).await;
    }
    let tag = subject.a_snapshot_keeps_its_content(original).await;
    subject.clones_outlive_their_original(original, tag).await;
    subject.a_new_volume_has_no_data_of_a_deleted_one().await;

    let path = dir.path().join("image.raw");
    std::fs::write(&path, vec![9; 1 << 20]).unwrap();
    subject.a_volume_starts_with_its_image(BackingImage { path, format: DiskFormat::Raw }).await;
}

impl Subject {
    fn store(&self) -> &dyn VolumeStore {
        self.pool.volumes()
    }

    fn request(&self) -> PoolVolumeRequest {
        PoolVolumeRequest {
            uid: Uuid::now_v7(),
            size: SIZE,
            format: self.format,
            image: None,
            key: None,
            cluster_size: None,
        }
    }

    async fn options(&self, uid: Uuid) -> String {
        let source = self.store().source(uid, self.format).await.unwrap();
        layers::source_options((&source, self.format), None).unwrap()
    }

    /// Runs `qemu-io` commands, which fail if a read finds another pattern.
    async fn io(&self, uid: Uuid, commands: &[&str]) {
        let options = self.options(uid).await;
        let mut args = vec!["--image-opts", options.as_str()];
        args.extend(commands.iter().flat_map(|command| ["-c", *command]));
        run_on_host("qemu-io", &args);
    }

    async fn a_new_volume_is_thin_and_keeps_its_data(&self) -> Uuid {
        let request = self.request();
        assert!(self.store().source(request.uid, self.format).await.is_err());
        self.store().ensure_volume(&request).await.unwrap();
        let is_san = self.kind == PoolKind::San;
        let used = self.store().volume_used(request.uid).await.unwrap();
        assert!(if is_san { used == SAN_ALLOCATION } else { used < Bytes::mib(1) }, "{used}");
        self.io(request.uid, &["read -P 0 0 8M", "write -P 1 0 2M"]).await;
        self.store().ensure_volume(&request).await.unwrap();
        let used = self.store().volume_used(request.uid).await.unwrap();
        assert!(Bytes::mib(2) <= used && (is_san || used < SIZE), "{used}");
        request.uid
    }

    async fn a_volume_grows_and_never_shrinks(&self, uid: Uuid) {
        for size in [Bytes::mib(12), SIZE] {
            let grown = self.store().grow_volume(uid, self.format, size, None).await.unwrap();
            assert_eq!(grown, Bytes::mib(12));
        }
        self.io(uid, &["read -P 1 0 2M", "read -P 0 2M 10M"]).await;
    }

    async fn a_volume_is_transferred(&self, original: Uuid) {
        let (transfers, request) = (self.store().require_transfers().unwrap(), self.request());
        let task = Uuid::now_v7();
        transfers.prepare_incoming(request.uid, task).await.unwrap();
        let file = transfers.send_volume(original, self.format).await.unwrap();
        transfers.receive_volume(&request, file, ReceiveMode::All).await.unwrap();
        self.io(request.uid, &["read -P 1 0 2M", "read -P 0 2M 10M"]).await;
        transfers.discard_incoming(request.uid, task).await.unwrap();
        assert!(self.store().source(request.uid, self.format).await.is_err());
    }

    async fn an_older_epoch_is_rejected(&self, uid: Uuid) {
        let vm = Uuid::now_v7();
        self.store().claim(uid, &Claim { vm, epoch: 2 }).await.unwrap();
        assert!(self.store().claim(uid, &Claim { vm, epoch: 1 }).await.is_err());
        self.store().check_claim(uid, &Claim { vm, epoch: 3 }).await.unwrap();
    }

    /// Afterwards the snapshot holds ones, and the volume threes.
    async fn a_snapshot_keeps_its_content(&self, uid: Uuid) -> Uuid {
        let (tag, options) = (Uuid::now_v7(), self.options(uid).await);
        if let Some(snapshots) = self.store().snapshots() {
            snapshots.ensure_snapshot(uid, tag).await.unwrap();
            self.io(uid, &["write -P 2 0 2M"]).await;
            snapshots.ensure_snapshot(uid, tag).await.unwrap();
            snapshots.restore_snapshot(uid, tag).await.unwrap();
        } else {
            run_on_host(
                "qemu-img",
                &["snapshot", "--image-opts", "-c", &tag.to_string(), &options],
            );
        }
        self.io(uid, &["read -P 1 0 2M", "write -P 3 0 2M"]).await;
        let (format, into) = (self.format, DiskFormat::Raw);
        let export = PoolExportRequest { uid, format, backing: None, snapshot: Some(tag), into };
        let content = self.store().require_exports().unwrap().export_volume(&export).await.unwrap();
        let bytes: Vec<bytes::Bytes> = content.bytes.try_collect().await.unwrap();
        assert!(bytes.concat().starts_with(&vec![1; 2 << 20]));
        tag
    }

    async fn clones_outlive_their_original(&self, uid: Uuid, tag: Uuid) {
        let (old, new) =
            (self.request(), PoolVolumeRequest { size: Bytes::mib(16), ..self.request() });
        let (clones, progress): (_, Progress) =
            (self.store().require_clones().unwrap(), Arc::new(drop));
        for (request, snapshot) in [(&old, Some(tag)), (&new, None), (&new, Some(tag))] {
            let original = CopySource { uid, snapshot, key: None };
            clones.ensure_copy(request, &original, progress.clone()).await.unwrap();
        }
        if let Some(snapshots) = self.store().snapshots() {
            snapshots.delete_snapshot(uid, tag).await.unwrap();
            assert!(!snapshots.has_snapshot(uid, tag).await.unwrap());
        }
        self.io(uid, &["write -P 4 0 2M"]).await;
        self.store().delete_volume(uid).await.unwrap();
        self.io(old.uid, &["read -P 1 0 2M"]).await;
        self.io(new.uid, &["read -P 3 0 2M", "read -P 0 2M 14M"]).await;
        for volume in [uid, old.uid, new.uid] {
            self.store().delete_volume(volume).await.unwrap();
        }
    }

    /// A small write makes a thin pool allocate a whole block, which another volume had before.
    async fn a_new_volume_has_no_data_of_a_deleted_one(&self) {
        let boot_signature = ["write -P 7 0 8M", "write -P 0x55 510 1", "write -P 0xaa 511 1"];
        let small_write = ["write -P 1 4k 4k", "read -P 0 0 4k", "read -P 0 8k 8184k"];
        for commands in [boot_signature, small_write] {
            let request = self.request();
            self.store().ensure_volume(&request).await.unwrap();
            self.io(request.uid, &commands).await;
            self.store().delete_volume(request.uid).await.unwrap();
            assert!(!self.store().exists(request.uid, self.format).await.unwrap());
        }
    }

    async fn a_volume_starts_with_its_image(&self, image: BackingImage) {
        let format = self.kind.required_format().unwrap_or(DiskFormat::Raw);
        let copy = Self { pool: self.pool.clone(), format, kind: self.kind };
        let request = PoolVolumeRequest { image: Some(image), ..copy.request() };
        copy.store().ensure_volume(&request).await.unwrap();
        copy.io(request.uid, &["read -P 9 0 1M", "read -P 0 1M 7M"]).await;
        copy.store().delete_volume(request.uid).await.unwrap();
    }
}

#[tokio::test]
async fn a_directory_pool_keeps_the_contract() {
    check(&PoolSpec::default()).await;
}
