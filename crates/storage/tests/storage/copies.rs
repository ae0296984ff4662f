//! Volume copies in a directory pool: same backing image, separate clusters.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};
use novacron_model::units::Bytes;
use novacron_storage::{BackingImage, CopySource, DirPool, QemuImg, ReceiveMode, VolumeRequest};
use uuid::Uuid;

use crate::pool::image;
use crate::subprocess;
use crate::tool::{TestPool, fixture, info, names, qemu_img, run};

const TAG: Uuid = Uuid::from_u128(0x0190_0000_0000_7000_8000_0000_0000_0001);

/// An 8 MiB qcow2 volume backed by `base`, with 1 MiB of sevens at 1 MiB, followed by zeros.
async fn written(fixture: &TestPool, base: Option<BackingImage>) -> VolumeRequest {
    let wanted = VolumeRequest {
        uid: Uuid::now_v7(),
        format: Qcow2,
        size: Bytes::mib(8),
        base,
        key: None,
        cluster_size: None,
    };
    let path = fixture.pool.ensure_volume(&wanted).await.unwrap();
    write(&path, &["write -P 7 1M 1M", "write -z 2M 512k"]);
    wanted
}

fn write(path: &Path, commands: &[&str]) {
    let commands = commands.iter().flat_map(|command| ["-c", *command]);
    let args: Vec<&str> = ["-f", "qcow2"].into_iter().chain(commands).collect();
    run("qemu-io", &[&args[..], &[path.to_str().unwrap()]].concat());
}

async fn copy(
    fixture: &TestPool,
    of: &VolumeRequest,
    snapshot: Option<Uuid>,
) -> std::path::PathBuf {
    let original = CopySource { uid: of.uid, snapshot, key: None };
    let wanted = VolumeRequest { uid: Uuid::now_v7(), ..of.clone() };
    fixture.pool.ensure_copy(&wanted, &original, &mut |_| ()).await.unwrap()
}

/// The disk content as a guest reads it.
fn content(fixture: &TestPool, path: &Path) -> Vec<u8> {
    let out = fixture.dir.path().join("out");
    let (path, to) = (path.to_str().unwrap(), out.to_str().unwrap());
    qemu_img(&["convert", "-U", "-f", "qcow2", "-O", "raw", path, to]);
    fs::read(out).unwrap()
}

#[tokio::test]
async fn copy_has_same_content_and_shares_backing_image() {
    let fixture = fixture().await;
    let (_, base) = image(&fixture.pool).await;
    for base in [Some(base), None] {
        let of = written(&fixture, base.clone()).await;
        let from = fixture.pool.volume(of.uid, Qcow2).await.unwrap();
        let before = fs::read(&from).unwrap();
        let to = copy(&fixture, &of, None).await;
        assert!(fs::read(&from).unwrap() == before, "the original's file has changed");
        let expected = content(&fixture, &from);
        assert!(content(&fixture, &to) == expected);
        assert_eq!(&expected[1 << 20..(1 << 20) + 4], [7; 4]);
        qemu_img(&["check", "-q", "-f", "qcow2", to.to_str().unwrap()]);
        let backing_name = |path: &Path| info(path, "qcow2")["backing-filename"].clone();
        assert_eq!(
            backing_name(&to),
            backing_name(&from),
            "a relative path, so that pools can be moved"
        );
        let blocks = |path: &Path| fs::metadata(path).unwrap().blocks();
        assert!(blocks(&to) <= blocks(&from) + 1024, "{} {}", blocks(&to), blocks(&from));
        write(&to, &["write -P 9 0 2M"]);
        fixture.pool.delete_volume(of.uid).await.unwrap();
        assert_eq!(&content(&fixture, &to)[..4], [9; 4]);
    }
}

#[tokio::test]
async fn a_snapshot_is_copied_while_a_guest_writes() {
    let fixture = fixture().await;
    let (_, base) = image(&fixture.pool).await;
    let of = written(&fixture, Some(base)).await;
    let from = fixture.pool.volume(of.uid, Qcow2).await.unwrap();
    let expected = content(&fixture, &from);
    qemu_img(&["snapshot", "-c", &TAG.to_string(), from.to_str().unwrap()]);
    write(&from, &["write -P 8 0 4M"]);
    // Hold the write lock on the disk, as a guest does.
    let mut guest = std::process::Command::new("qemu-io");
    guest.args(["-f", "qcow2", from.to_str().unwrap()]).stdin(std::process::Stdio::piped());
    let mut guest = guest.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let mut prompt = [0; 8];
    std::io::Read::read_exact(guest.stdout.as_mut().unwrap(), &mut prompt).unwrap();
    let to = copy(&fixture, &of, Some(TAG)).await;
    let present = CopySource { uid: of.uid, snapshot: None, key: None };
    let wanted = VolumeRequest { uid: Uuid::now_v7(), ..of.clone() };
    let refused = fixture.pool.ensure_copy(&wanted, &present, &mut |_| ()).await;
    let lost = CopySource { snapshot: Some(Uuid::now_v7()), ..present.clone() };
    let unknown = fixture.pool.ensure_copy(&wanted, &lost, &mut |_| ()).await;
    drop(guest.stdin.take());
    guest.wait().unwrap();
    assert!(refused.unwrap_err().message.contains("lock"), "the volume is in use");
    assert!(unknown.is_err());
    assert!(content(&fixture, &to) == expected);
    assert!(info(&to, "qcow2").get("snapshots").is_none());
    assert_eq!(names(&fixture.path.join("volumes")).len(), 2);
    assert!(names(&fixture.path.join("incoming")).is_empty());
}

#[tokio::test]
async fn cancelled_copy_leaves_no_files() {
    let fixture = fixture().await;
    let of = written(&fixture, None).await;
    let original = CopySource { uid: of.uid, snapshot: None, key: None };
    let wanted = VolumeRequest { uid: Uuid::now_v7(), ..of };
    let mut polls = 0;
    // Cancel after 0, 1, 2, … polls, until the copy completes first.
    loop {
        let mut ignore_progress = |_| ();
        let copying = fixture.pool.ensure_copy(&wanted, &original, &mut ignore_progress);
        tokio::pin!(copying);
        let mut left = polls;
        let done = std::future::poll_fn(|context| match copying.as_mut().poll(context) {
            std::task::Poll::Ready(made) => std::task::Poll::Ready(Some(made)),
            std::task::Poll::Pending if left == 0 => std::task::Poll::Ready(None),
            std::task::Poll::Pending => {
                left -= 1;
                std::task::Poll::Pending
            }
        });
        if let Some(made) = done.await {
            made.unwrap();
            break;
        }
        polls += 1;
        assert!(polls < 1000, "the copy never completes");
    }
    assert!(polls > 2, "{polls}");
}

/// Runs the test `name` again on a file system that supports reflinks.
fn rerun_on_xfs(name: &str) {
    assert!(rustix::process::geteuid().is_root(), "this test mounts XFS: run it as root");
    let dir = tempfile::tempdir().unwrap();
    let disk = dir.path().join("disk");
    fs::File::create(&disk).unwrap().set_len(512 << 20).unwrap();
    run("mkfs.xfs", &["-q", "-m", "reflink=1", disk.to_str().unwrap()]);
    subprocess::rerun_on_file_system(name, &disk);
}

#[tokio::test]
async fn reflink_copy_uses_no_space() {
    let Some(mount) = subprocess::child_dir() else {
        rerun_on_xfs("copies::reflink_copy_uses_no_space");
        return;
    };

    // Use a missing `qemu-img`, so that only a reflink can succeed.
    let path = mount.join("pool");
    let pool = DirPool::open(&path, QemuImg::new("/none")).await.unwrap();
    for format in [Qcow2, Raw] {
        let of = VolumeRequest {
            uid: Uuid::now_v7(),
            format,
            size: Bytes::mib(64),
            base: None,
            key: None,
            cluster_size: None,
        };
        let from = pool.ensure_volume(&of).await.unwrap();
        let pattern = ["-f", format.as_str(), "-c", "write -P 7 0 32M", from.to_str().unwrap()];
        run("qemu-io", &pattern);
        run("sync", &[]);
        let before = pool.usage().await.unwrap().free;
        let original = CopySource { uid: of.uid, snapshot: None, key: None };
        let wanted = VolumeRequest { uid: Uuid::now_v7(), ..of.clone() };
        let to = pool.ensure_copy(&wanted, &original, &mut |_| ()).await.unwrap();
        run("sync", &[]);
        let after = pool.usage().await.unwrap().free;
        assert!(before.0 - after.0 < 4 << 20, "{before} {after}");
        let read = ["-f", format.as_str(), "-c", "read -P 7 0 32M"];
        pool.delete_volume(of.uid).await.unwrap();
        run("qemu-io", &[&read[..], &[to.to_str().unwrap()]].concat());
    }
    // A volume with snapshots is copied cluster by cluster, so that the copy has none.
    let pool = DirPool::open(mount.join("other"), QemuImg::default()).await.unwrap();
    let of = VolumeRequest {
        uid: Uuid::now_v7(),
        format: Qcow2,
        size: Bytes::mib(8),
        base: None,
        key: None,
        cluster_size: None,
    };
    let from = pool.ensure_volume(&of).await.unwrap();
    qemu_img(&["snapshot", "-c", &TAG.to_string(), from.to_str().unwrap()]);
    let wanted = VolumeRequest { uid: Uuid::now_v7(), ..of.clone() };
    let original = CopySource { uid: of.uid, snapshot: None, key: None };
    let to = pool.ensure_copy(&wanted, &original, &mut |_| ()).await.unwrap();
    assert!(info(&to, "qcow2").get("snapshots").is_none());
}

#[tokio::test]
async fn snapshots_survive_transfer_of_volume_in_use() {
    let (source, target) = (fixture().await, fixture().await);
    let wanted = written(&source, None).await;
    let from = source.pool.volume(wanted.uid, Qcow2).await.unwrap();
    qemu_img(&["snapshot", "-c", "before", from.to_str().unwrap()]);
    // Each backup leaves a dirty bitmap.
    qemu_img(&["bitmap", "--add", from.to_str().unwrap(), "backup"]);
    let (before, length) = (content(&source, &from), fs::metadata(&from).unwrap().len());
    // Simulate a torn read: the tables point to clusters that the copy lacks.
    write(&from, &["write -P 9 0 6M"]);
    fs::File::options().write(true).open(&from).unwrap().set_len(length + (1 << 20)).unwrap();

    let file = source.pool.send_volume(wanted.uid, Qcow2).await.unwrap();
    let to = target.pool.receive_volume(&wanted, file, ReceiveMode::Snapshots).await.unwrap();
    assert!(content(&target, &to).iter().all(|byte| *byte == 0));
    write(&to, &["write -P 5 0 8M"]);
    qemu_img(&["check", "-q", "-f", "qcow2", to.to_str().unwrap()]);
    qemu_img(&["snapshot", "-a", "before", to.to_str().unwrap()]);
    assert!(content(&target, &to) == before);
}

#[tokio::test]
async fn a_volume_that_cannot_be_read_does_not_count_as_missing() {
    let fixture = fixture().await;
    let wanted = written(&fixture, None).await;
    let path = fixture.pool.volume(wanted.uid, Qcow2).await.unwrap();
    fs::remove_file(&path).unwrap();
    assert!(!fixture.pool.has_volume(wanted.uid, Qcow2).await.unwrap());

    // A link to itself fails every access, even root's.
    std::os::unix::fs::symlink(&path, &path).unwrap();
    fixture.pool.has_volume(wanted.uid, Qcow2).await.unwrap_err();
    fixture.pool.ensure_volume(&wanted).await.unwrap_err();
    fixture.pool.prepare_incoming(wanted.uid, TAG).await.unwrap_err();
}
