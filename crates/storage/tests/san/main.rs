//! SAN pools with real LVM, iSCSI, multipath and NVMe/TCP on the nested test host.

#![expect(clippy::unwrap_used, reason = "a test panics on an unexpected error")]

mod cluster;
mod host;

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};
use novacron_model::{Bytes, Code};
use novacron_storage::san::Initialization::{IfEmpty, Never, Wipe};
use novacron_storage::san::{Chap, Connection, IscsiPath, SanPool, discover_luns};
use novacron_storage::{BackingImage, Claim, CopySource, VolumeRequest};
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::host::{PASSWORD, Transport, ran_on_test_host, shell};

const PATIENCE: Duration = Duration::from_mins(2);
/// Several times as long as a change of the metadata takes.
const WHILE: Duration = Duration::from_secs(6);

fn request(size: Bytes) -> VolumeRequest {
    VolumeRequest {
        uid: Uuid::now_v7(),
        format: Qcow2,
        size,
        base: None,
        key: None,
        cluster_size: None,
    }
}

async fn create(cluster: &Cluster, pool: &SanPool, node: &'static str) -> Uuid {
    let wanted = request(Bytes::mib(512));
    cluster.assign(wanted.uid, &[node]);
    pool.ensure_volume(&wanted).await.unwrap();
    wanted.uid
}

/// Whether all `qemu-io` commands succeed. A read fails if it finds another pattern.
async fn io(device: &Path, commands: &[&str]) -> bool {
    let mut command = Command::new("qemu-io");
    command.args(["-t", "none", "-f", "qcow2"]).args(commands.iter().flat_map(|text| ["-c", text]));
    command.arg(device).status().await.unwrap().success()
}

async fn free(pool: &SanPool) -> Bytes {
    pool.usage().await.unwrap().free
}

async fn wait_for_paths(pool: &SanPool, working: [bool; 2]) {
    let matches = async {
        while pool.paths().await.iter().map(|path| path.error.is_none()).ne(working) {
            sleep(Duration::from_millis(500)).await;
        }
    };
    assert!(timeout(PATIENCE, matches).await.is_ok(), "{:?}", pool.paths().await);
}

/// Drops the packets to these portals without an answer.
fn cut(addresses: &str) {
    let rule = format!("type filter hook input priority 0; ip daddr {{ {addresses} }} drop");
    shell(&format!("echo 'table ip cut {{ chain input {{ {rule}; }}; }}' | nft -f -"));
}

fn enlarge_lun() {
    shell("dmsetup load array --table \"0 $((3 << 21)) linear /dev/vda 0\"; dmsetup resume array");
}

#[tokio::test]
#[ignore = "needs the packages of the group san"]
async fn an_iscsi_lun_is_initialized_once_and_survives_the_loss_of_its_paths() {
    let name = "an_iscsi_lun_is_initialized_once_and_survives_the_loss_of_its_paths";
    if ran_on_test_host(name, Transport::Iscsi) {
        return;
    }
    let refused = Cluster::new(Transport::Iscsi.connection("wrong-password")).open("a", Wipe).await;
    let refused = refused.err().unwrap().message;
    assert!(refused.starts_with("portal 127.0.0.2:3260: "), "{refused}");
    let cluster = Cluster::new(Transport::Iscsi.connection(PASSWORD));
    assert!(cluster.open("a", Never).await.is_err(), "an empty LUN is not the pool");
    shell("mkswap -q /dev/mapper/3*");
    let refused = cluster.open("a", IfEmpty).await.err().unwrap();
    assert!(refused.message.contains("a signature of the type swap"), "{refused}");
    let pool = cluster.open("a", Wipe).await.unwrap();
    let uid = create(&cluster, &pool, "a").await;
    let device = pool.device(uid).await.unwrap();
    assert_eq!(shell("vgchange --activate y; lvs --noheadings"), "", "the host ignores the group");
    let properties = shell(&format!("udevadm info {}", device.display()));
    assert!(properties.contains("DM_UDEV_DISABLE_DISK_RULES_FLAG=1"), "{properties}");

    wait_for_paths(&pool, [true, true]).await;
    cut("127.0.0.2");
    assert!(io(&device, &["write -P 1 0 1M"]).await);
    wait_for_paths(&pool, [false, true]).await;
    cut("127.0.0.3");
    let heal = async {
        wait_for_paths(&pool, [false, false]).await;
        assert!(pool.writable_size(uid).await.is_none());
        shell("nft delete table ip cut");
    };
    let (is_written, ()) = tokio::join!(io(&device, &["write -P 2 1M 1M"]), heal);
    assert!(is_written);
    wait_for_paths(&pool, [true, true]).await;

    // The array gets another password, and drops its sessions.
    let group = "/sys/kernel/config/target/iscsi/iqn*/tpgt_1";
    shell(&format!(
        "cd {group}; printf changed-secret | tee acls/*/auth/password; echo 0 > enable"
    ));
    wait_for_paths(&pool, [false, false]).await;
    shell(&format!("cd {group}; echo 1 > enable"));
    assert!(pool.set_connection(Transport::Iscsi.connection("changed-secret")));
    pool.reconnect().await.unwrap();
    wait_for_paths(&pool, [true, true]).await;

    let before = pool.usage().await.unwrap().total;
    enlarge_lun();
    let pool = cluster.open("a", Wipe).await.unwrap();
    pool.maintain().await.unwrap();
    assert_eq!(pool.usage().await.unwrap().total.0, before.0 + Bytes::GIB);
    assert!(io(&pool.device(uid).await.unwrap(), &["read -P 1 0 1M", "read -P 2 1M 1M"]).await);
}

#[tokio::test]
#[ignore = "needs the packages of the group san"]
async fn volumes_are_thin_grow_ahead_of_their_writers_and_show_no_old_data() {
    let name = "volumes_are_thin_grow_ahead_of_their_writers_and_show_no_old_data";
    if ran_on_test_host(name, Transport::Nvme) {
        return;
    }
    let cluster = Cluster::new(Transport::Nvme.connection(""));
    let pool = cluster.open("a", IfEmpty).await.unwrap();
    wait_for_paths(&pool, [true, true]).await;
    let empty = free(&pool).await;
    let uid = create(&cluster, &pool, "a").await;
    assert_eq!(pool.volume_used(uid).await, Ok(Bytes::mib(128)));
    let device = pool.device(uid).await.unwrap();
    assert!(io(&device, &["write -P 1 4k 4k", "read -P 0 0 4k", "read -P 0 8k 8M"]).await);
    pool.grow_ahead().await.unwrap();
    assert_eq!(pool.volume_used(uid).await, Ok(Bytes::mib(128)), "it has room");
    assert!(!io(&device, &["write -P 1 0 100M", "write -P 1 100M 40M"]).await, "it is outrun");
    assert!(pool.writable_size(uid).await.is_none());
    // A new mapping has counted no writes.
    shell(&format!("dmsetup remove {}", device.display()));
    pool.device(uid).await.unwrap();
    assert!(pool.writable_size(uid).await.is_none());
    pool.grow_ahead().await.unwrap();
    assert!(pool.writable_size(uid).await.is_some());
    assert!(io(&device, &["write -P 1 100M 40M", "read -P 1 99M 41M"]).await);
    pool.grow_ahead().await.unwrap();
    assert_eq!(pool.volume_used(uid).await, Ok(Bytes::mib(256)), "it grows ahead");

    let too_large = pool.ensure_volume(&request(Bytes::gib(100))).await.unwrap_err();
    assert_eq!(too_large.code, Code::StorageFull);
    let clone = request(Bytes::mib(512));
    cluster.assign(clone.uid, &["a"]);
    pool.ensure_copy(&clone, &CopySource { uid, snapshot: None, key: None }, &mut |_| ())
        .await
        .unwrap();
    pool.delete_volume(uid).await.unwrap();
    assert_eq!(pool.grow_volume(clone.uid, Bytes::gib(64), None).await, Ok(Bytes::gib(64)));
    let reads = ["read -P 1 139M 1M", "read -P 0 140M 1M", "read -P 0 63G 1M"];
    assert!(io(&pool.device(clone.uid).await.unwrap(), &reads).await);
    pool.delete_volume(clone.uid).await.unwrap();
    assert_eq!(free(&pool).await, empty);

    shell("qemu-img create -q /tmp/base 512M; qemu-io -f raw -c 'write -P 9 0 1M' /tmp/base");
    let base = Some(BackingImage { path: "/tmp/base".into(), format: Raw });
    let filled = VolumeRequest { base, ..request(Bytes(0)) };
    cluster.assign(filled.uid, &["a"]);
    pool.ensure_volume(&filled).await.unwrap();
    assert_eq!(empty.0 - free(&pool).await.0, Bytes::mib(160).0, "the reservation is returned");
    assert!(io(&pool.device(filled.uid).await.unwrap(), &["read -P 9 0 1M"]).await);
    pool.reserve(filled.uid, Bytes::gib(100)).await.unwrap();
    assert!(free(&pool).await.0.abs_diff(empty.0 / 2) < Bytes::mib(128).0);
    pool.release_reservation(filled.uid).await.unwrap();
    assert_eq!(empty.0 - free(&pool).await.0, Bytes::mib(160).0);
}

#[tokio::test]
#[ignore = "needs the packages of the group san"]
async fn two_nodes_never_share_extents_or_change_the_metadata_at_once() {
    let name = "two_nodes_never_share_extents_or_change_the_metadata_at_once";
    if ran_on_test_host(name, Transport::Nvme) {
        return;
    }
    let cluster = Cluster::new(Transport::Nvme.connection(""));
    let a = cluster.open("a", IfEmpty).await.unwrap();
    let b = cluster.open("b", Never).await.unwrap();
    let empty = free(&a).await;
    let (uid, other) = tokio::join!(create(&cluster, &a, "a"), create(&cluster, &b, "b"));
    let (first, second) =
        tokio::join!(a.reserve(uid, Bytes::mib(100)), b.reserve(other, Bytes::mib(100)));
    first.and(second).unwrap();
    assert_eq!(empty.0 - free(&a).await.0, 2 * Bytes::mib(192).0);

    // The cancelled change of a stalled node keeps the lock until it has been made.
    cluster.is_stalling.store(true, Ordering::SeqCst);
    assert!(timeout(WHILE, a.write_record(uid, Some("late"))).await.is_err());
    a.release_idle().await.unwrap();
    assert_eq!(cluster.state().lock.as_deref(), Some("a"));
    cluster.is_stalling.store(false, Ordering::SeqCst);
    b.delete_volume(other).await.unwrap();
    assert_eq!(b.read_record(uid).await.unwrap().as_deref(), Some("late"));

    migrate(&cluster, &a, &b, uid).await;
    migrate_from_lost_node(&cluster, &b, &a, uid).await;
    a.delete_volume(uid).await.unwrap();
    assert_eq!(a.exists(uid).await, Ok(false));
    assert!(free(&a).await < empty, "the lost node may still write to the extents");
    cluster.state().fenced.insert("b".to_owned());
    a.maintain().await.unwrap();
    assert_eq!(free(&a).await, empty);
}

/// From `a` to `b`, while the volume grows.
async fn migrate(cluster: &Cluster, source: &SanPool, target: &SanPool, uid: Uuid) {
    let old = source.device(uid).await.unwrap();
    cluster.assign(uid, &["a", "b"]);
    assert!(timeout(WHILE, target.device(uid)).await.is_err(), "it has a holder");
    cluster.state().is_migrating = true;
    let new = target.device(uid).await.unwrap();
    let incoming = File::open(&new).unwrap();
    source.reserve(uid, Bytes::mib(300)).await.unwrap();
    assert!(io(&old, &["write -P 3 0 1M"]).await);
    target.refresh(uid).await.unwrap();
    assert_eq!(target.volume_used(uid).await, source.volume_used(uid).await);
    drop(incoming);
    assert!(io(&new, &["read -P 3 0 1M"]).await);
    cluster.assign(uid, &["b"]);
    cluster.state().is_migrating = false;
    source.release_idle().await.unwrap();
    assert!(!old.exists());
    target.device(uid).await.unwrap();
}

/// From `b`, which is lost before it releases the volume, to `a`.
async fn migrate_from_lost_node(cluster: &Cluster, lost: &SanPool, successor: &SanPool, uid: Uuid) {
    let vm = Uuid::now_v7();
    let _still_open = File::open(lost.device(uid).await.unwrap()).unwrap();
    cluster.assign(uid, &["a", "b"]);
    cluster.state().is_migrating = true;
    let guest = File::open(successor.device(uid).await.unwrap()).unwrap();
    cluster.state().is_migrating = false;
    successor.maintain().await.unwrap();
    drop(guest);
    successor.device(uid).await.unwrap();
    successor.claim(uid, &Claim { vm, epoch: 2 }).await.unwrap();
    assert_eq!(lost.claim(uid, &Claim { vm, epoch: 1 }).await.unwrap_err().code, Code::Conflict);
    assert!(timeout(WHILE, lost.device(uid)).await.is_err(), "even with an outdated view");
}

/// Exports the LUN under another name on another port. os-brick's iSCSI connector pairs each portal
/// with its own IQN for such arrays, in `_get_ips_iqns_luns`.
const SECOND_TARGET: &str = "
    tpg=/sys/kernel/config/target/iscsi/iqn.2026-01.com.example:b0/tpgt_1
    acl=$tpg/acls/iqn.2026-01.com.example:host
    mkdir -p $tpg/np/127.0.0.4:3260 $tpg/lun/lun_0 $acl/lun_0
    ln -s /sys/kernel/config/target/core/iblock_0/lun $tpg/lun/lun_0/store
    ln -s $tpg/lun/lun_0 $acl/lun_0/lun
    printf novacron > $acl/auth/userid
    printf open-sesame-42 > $acl/auth/password
    echo 1 > $tpg/enable
";

/// Makes `iscsiadm` fail as it does after a boot, when another call creates its lock directory first.
const LOSE_RACE_FOR_LOCK_DIRECTORY: &str = r#"
    program=$(command -v iscsiadm)
    cp $program /run/iscsiadm
    printf '#!/bin/sh\ntest -d /run/lock/iscsi && exec /run/iscsiadm "$@"' > /run/racing-iscsiadm
    chmod +x /run/racing-iscsiadm
    mount --bind /run/racing-iscsiadm $program
    rm -rf /run/lock/iscsi
"#;

const LIST_SESSIONS: &str = "ls /sys/class/iscsi_session";

async fn discover_two_targets() -> Connection {
    shell(SECOND_TARGET);
    shell(LOSE_RACE_FOR_LOCK_DIRECTORY);
    let portals = [2, 4].map(|host| SocketAddr::from(([127, 0, 0, host], 3260)));
    let refused = discover_luns(portals.to_vec(), None).await;
    assert!(refused.luns.is_empty() && refused.warnings.len() == 2, "{refused:?}");

    let chap = Some(Chap { user: "novacron".to_owned(), password: PASSWORD.to_owned() });
    let discovery = discover_luns(portals.to_vec(), chap.clone()).await;
    assert_eq!(discovery.luns.len(), 1, "{discovery:?}");
    let found = &discovery.luns[0];
    assert_eq!(found.portals, ["127.0.0.2:3260", "127.0.0.4:3260/iqn.2026-01.com.example:b0"]);
    assert_eq!(found.size_bytes, Bytes::gib(2));

    assert_eq!(shell(LIST_SESSIONS), "", "{discovery:?}");
    assert_eq!(shell("iscsiadm --mode node || true"), "", "{discovery:?}");

    let paths = vec![
        IscsiPath { portal: portals[0], target: found.target.clone() },
        IscsiPath { portal: portals[1], target: "iqn.2026-01.com.example:b0".to_owned() },
    ];
    Connection::Iscsi { paths, lun: 0, chap }
}

/// Writes an MBR with a 32 MiB partition of the VMFS type, maps it as udev does, and mounts it.
const MOUNTED_PARTITION: &str = r"
    lun=$(echo /dev/mapper/3*)
    {
        head -c 446 /dev/zero
        printf '\x00\x00\x00\x00\xfb\x00\x00\x00\x00\x08\x00\x00\x00\x00\x01\x00'
        head -c 48 /dev/zero
        printf '\x55\xaa'
    } | dd of=$lun conv=fsync
    udevadm settle
    kpartx -a -s -p -part $lun
    modprobe ext4
    mkfs.ext4 -q $lun-part1
    mkdir /run/old
    mount $lun-part1 /run/old
";

#[tokio::test]
#[ignore = "needs the packages of the group san"]
async fn a_partitioned_lun_with_two_targets_is_discovered_and_wiped_only_when_unused() {
    if ran_on_test_host(
        "a_partitioned_lun_with_two_targets_is_discovered_and_wiped_only_when_unused",
        Transport::Iscsi,
    ) {
        return;
    }
    let cluster = Cluster::new(discover_two_targets().await);
    assert!(cluster.open("a", Never).await.is_err(), "this only creates the multipath device");

    shell(MOUNTED_PARTITION);
    let refused = cluster.open("a", Wipe).await.err().unwrap();
    assert!(refused.message.ends_with("-part1 is in use"), "{refused}");
    let refused = cluster.open("a", IfEmpty).await.err().unwrap();
    assert!(refused.message.contains("a signature of the type dos"), "{refused}");

    shell("umount /run/old");
    let pool = cluster.open("a", Wipe).await.unwrap();
    wait_for_paths(&pool, [true, true]).await;
    assert!(!shell("dmsetup ls").contains("-part1"));

    // The pool has no open volume, but its sessions stay.
    let sessions = shell(LIST_SESSIONS);
    let discovery = discover_luns(vec![SocketAddr::from(([127, 0, 0, 2], 3260))], None).await;
    assert_eq!(discovery.luns.len(), 1, "{discovery:?}");
    assert_eq!(shell(LIST_SESSIONS), sessions);
}
