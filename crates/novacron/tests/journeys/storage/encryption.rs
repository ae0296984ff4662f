//! Encrypted volumes: their data and their keys are in no file, whatever happens to them.

mod cluster;
mod other_features;
mod recovery;

use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_model::storage::encryption::prefix;
use novacron_model::{Keyring, Secret};

use super::writer::{self, create_pool};
use crate::backup::fixture::{
    BLOCK, MIB, ShadowDisk, assert_same, back_up, create_repository, device, rescan_reason,
    volume_content,
};
use crate::identity::tenants::split_args;
use crate::support::daemon::{Daemon, eventually, pid_of};

pub const MARKER: &str = "marker-7be41d02";

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&split_args(line))
}

/// The files at or below these paths that contain the text.
pub fn files_with(text: &str, paths: &[&Path]) -> String {
    let mut grep = Command::new("grep");
    let found = grep.args(["-rlsF", "--devices=skip", "-e", text]).args(paths).output().unwrap();
    String::from_utf8(found.stdout).unwrap()
}

/// Starts the guest `web` with an encrypted volume `data`, and writes the marker to it.
fn launch(daemon: &Daemon) -> ShadowDisk {
    daemon.import_micro();
    run(daemon, "volume create data --size 32MiB --encrypted");
    run(daemon, "launch micro web --cpus 1 --memory 192MiB --volume data");
    let mut disk = ShadowDisk(vec![0; 32 * MIB]);
    disk.write(daemon, 0, 512, Some(MARKER));
    disk
}

/// The content of a volume that no guest writes to, through an unencrypted copy.
pub fn decrypted(daemon: &Daemon, volume: &str) -> Vec<u8> {
    run(daemon, &format!("volume clone {volume} plain --encrypted=false"));
    let content = volume_content(daemon, "plain");
    run(daemon, "volume delete plain --yes");
    content
}

fn assert_guest_reads(daemon: &Daemon, disk: &ShadowDisk) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &disk.0[..4 * MIB]).unwrap();
    let sum = Command::new("md5sum").arg(file.path()).output().unwrap().stdout;
    let script = "echo 3 > /proc/sys/vm/drop_caches; head -c 4194304 /dev/vda | md5sum";
    assert_eq!(daemon.sh("web", script).as_bytes()[..32], sum[..32]);
}

fn file_of(daemon: &Daemon, volume: &str) -> PathBuf {
    let volume = daemon.json(&["volume", "show", volume]);
    let [pool, uid] = [&volume["spec"]["pool"], &volume["meta"]["uid"]].map(|text| text.as_str());
    daemon.data().join(format!("pools/{}/volumes/{}.qcow2", pool.unwrap(), uid.unwrap()))
}

/// Every key that the volume has had, as a thief finds them on a voter's disk.
fn stolen_keys(daemon: &Daemon, volume: &str) -> Vec<String> {
    let uid = daemon.json(&["volume", "show", volume])["meta"]["uid"].clone();
    let prefix = prefix(uid.as_str().unwrap().parse().unwrap());
    let ring = Keyring::from_bytes(&fs::read(daemon.data().join("data.key")).unwrap()).unwrap();
    let secrets: Vec<Secret> = crate::identity::ca_rotation::sealed_secrets(daemon.data());
    let plain = secrets.iter().filter_map(|secret| ring.open(secret).ok());
    let mut keys: Vec<_> =
        plain.filter_map(|text| Some(text.strip_prefix(&prefix)?.to_owned())).collect();
    keys.sort();
    keys.dedup();
    keys
}

fn opens(file: &Path, key: &str) -> bool {
    let secret = format!("secret,id=key,data={key}");
    let disk = format!("driver=qcow2,file.filename={},encrypt.key-secret=key", file.display());
    let arguments = ["-r", "-U", "--object", &secret, "--image-opts", &disk, "-c", "read 0 512"];
    Command::new("qemu-io").args(arguments).output().unwrap().status.success()
}

#[test]
fn snapshots_clones_resizes_and_moves_keep_the_data_encrypted() {
    let daemon = Daemon::start();
    create_pool(&daemon, "fast", &[]);
    let mut disk = launch(&daemon);
    run(&daemon, "snapshot create web early");
    let early = disk.0.clone();
    disk.write(&daemon, 256, 512, Some(&format!("later-{MARKER}")));
    run(&daemon, "volume clone data copy --snapshot early");
    run(&daemon, "volume move data --pool fast");
    disk.write(&daemon, 900, 8, Some(MARKER));
    assert_guest_reads(&daemon, &disk);

    run(&daemon, "volume attach copy web");
    let copy = device(&daemon, "copy");
    assert_eq!(daemon.sh("web", &format!("head -n 1 /dev/{copy}")).trim(), MARKER);
    run(&daemon, "volume resize copy 40MiB");
    run(&daemon, "volume detach copy web");
    let process = PathBuf::from(format!("/proc/{}", pid_of(&daemon.vm("web"))));
    let keys = [stolen_keys(&daemon, "data"), stolen_keys(&daemon, "copy")].concat();
    assert!(keys.len() == 2 && keys[0] != keys[1], "each volume has one key of its own");
    for text in keys.iter().map(String::as_str).chain([MARKER]) {
        let places = [daemon.data(), &process.join("cmdline"), &process.join("environ")];
        assert_eq!(files_with(text, &places), "");
    }
    assert!(!run(&daemon, "volume show data -o json").contains("sealed"));

    run(&daemon, "stop web");
    run(&daemon, "snapshot create web stopped");
    run(&daemon, "volume move data --pool default");
    assert_same(&decrypted(&daemon, "data"), &disk.0, "after two moves");
    run(&daemon, "volume resize data 48MiB");
    run(&daemon, "snapshot restore web early --yes");
    run(&daemon, "snapshot delete web stopped --yes");
    assert_eq!(files_with(MARKER, &[daemon.data()]), "");
    let restored = decrypted(&daemon, "data");
    assert_same(&restored[..early.len()], &early, "after the restore");
    assert_eq!(restored.len(), 48 * MIB);

    run(&daemon, "volume clone data plain --encrypted=false");
    assert_ne!(files_with(MARKER, &[daemon.data()]), "", "the search misses plain text");
}

#[test]
fn backups_and_their_scratch_files_hold_no_plain_text_and_restore_encrypted() {
    const MARKER_AT: usize = 48 * MIB;
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = launch(&daemon);
    run(&daemon, "volume resize data 64MiB");
    disk.0.resize(64 * MIB, 0);

    // Only unread data is copied to the scratch file. The incompressible data before the marker
    // holds the backup up.
    daemon.sh("web", "dd if=/dev/urandom of=/dev/vda bs=1M seek=2 count=40 conv=fsync");
    disk.write(&daemon, MARKER_AT / BLOCK, 2048, Some(MARKER));
    let first = disk.0[MARKER_AT..].to_vec();

    run(&daemon, "backup create web --name first --bandwidth 2MiB --no-wait");
    let descriptors = format!("/proc/{}/fd", pid_of(&daemon.vm("web")));
    let scratch = || {
        let mut open = fs::read_dir(&descriptors).unwrap().flatten().map(|entry| entry.path());
        open.find(|fd| fs::read_link(fd).is_ok_and(|to| to.to_string_lossy().contains("scratch")))
    };
    eventually("the scratch file", || scratch().is_some());
    let scratch = fs::File::open(scratch().unwrap()).unwrap();
    eventually("the backup's instant", || {
        daemon
            .json(&["task", "list"])
            .as_array()
            .unwrap()
            .iter()
            .any(|task| task["status"]["live"]["total"].as_u64() > Some(0))
    });
    disk.write(&daemon, MARKER_AT / BLOCK, 1024, Some("overwritten"));
    let path = format!("/proc/{}/fd/{}", std::process::id(), scratch.as_raw_fd());
    let copied = scratch.metadata().unwrap().blocks() * 512;
    assert!(copied > 1024 * BLOCK as u64, "the old data was not copied");
    assert_eq!(files_with(MARKER, &[Path::new(&path)]), "");
    daemon.until(&split_args("backup show first"), "its end", |backup| {
        backup["status"]["state"] == "ready"
    });

    assert_eq!(rescan_reason(&back_up(&daemon, "live")), "");
    run(&daemon, "stop web");
    assert_eq!(rescan_reason(&back_up(&daemon, "stopped")), "");
    run(&daemon, "backup restore first --disk data --as restored");
    run(&daemon, "backup restore stopped --as twin --instant");
    let is_filled = |volume: &serde_json::Value| volume["status"]["restoring"].is_null();
    daemon.until(&split_args("volume show twin-data"), "the instant restore", is_filled);
    run(&daemon, "stop twin");
    run(&daemon, "volume archive restored --repository vault");
    run(&daemon, "volume recall restored");
    assert_eq!(files_with(MARKER, &[daemon.data(), vault.path()]), "");
    assert_same(&decrypted(&daemon, "restored")[MARKER_AT..], &first, "the first backup");
    assert_same(
        &decrypted(&daemon, "twin-data")[MARKER_AT..],
        &disk.0[MARKER_AT..],
        "the last backup",
    );
}

#[test]
fn a_key_is_rotated_under_a_running_guest_and_across_crashes() {
    let mut daemon = Daemon::start();
    let disk = launch(&daemon);
    let (file, old) = (file_of(&daemon, "data"), stolen_keys(&daemon, "data").remove(0));
    assert!(opens(&file, &old));
    run(&daemon, "volume rotate-key data");
    assert!(!opens(&file, &old));
    for delay in [0, 30, 90, 200] {
        run(&daemon, "volume rotate-key data --no-wait");
        std::thread::sleep(std::time::Duration::from_millis(delay));
        daemon.kill();
        daemon.up();
        daemon.until(&split_args("volume show data"), "the rotation", |volume| {
            volume["status"]["encryption"]["rotation"] == volume["status"]["key_rotation"]
        });
    }
    let keys = stolen_keys(&daemon, "data");
    assert_eq!((keys.len(), keys.iter().filter(|key| opens(&file, key)).count()), (6, 1));

    run(&daemon, "cluster key rotate");
    run(&daemon, "stop web");
    run(&daemon, "volume rename data renamed");
    daemon.graphql(
        r#"mutation { rotateKeyVolume(project: "default", name: "renamed") { __typename } }"#,
    );
    run(&daemon, "start web");
    assert_guest_reads(&daemon, &disk);
}

#[test]
fn a_default_applies_and_nothing_stores_the_data_unencrypted_instead() {
    let daemon = Daemon::start();
    let is_encrypted =
        |name: &str| daemon.json(&["volume", "show", name])["spec"]["encrypted"] == true;
    let refusal = |line: &str| String::from_utf8(daemon.cli(&split_args(line)).stderr).unwrap();
    create_pool(&daemon, "safe", &["--encrypt-volumes", "true"]);
    run(&daemon, "volume create by-pool --size 8MiB --pool safe");
    run(&daemon, "volume create opted-out --size 8MiB --pool safe --encrypted=false");
    run(&daemon, "volume create earlier --size 8MiB");
    run(&daemon, "vm create web --memory 32MiB --disk 8MiB --encrypted");
    run(&daemon, "set web --add-disk 8MiB");
    run(&daemon, "clone web twin");
    run(&daemon, "project set default --encrypt-volumes true");
    run(&daemon, "volume create by-project --size 8MiB");
    let names = ["by-pool", "by-project", "web-root", "web-disk1", "twin-root"];
    assert!(names.into_iter().all(is_encrypted));
    assert!(!is_encrypted("opted-out") && !is_encrypted("earlier"));

    let file = daemon.data().join("objects.yaml");
    let objects = "kind: volume\nmeta: {name: earlier}\nspec: {size: 8MiB, encrypted: false}\n---\n\
                   kind: vm\nmeta: {name: db}\n\
                   spec: {memory: 32MiB, disks: [{name: data, size: 8MiB, encrypted: true}]}\n";
    fs::write(&file, objects).unwrap();
    for _ in 0..2 {
        daemon.run(&["apply", "-f", file.to_str().unwrap()]);
    }

    run(&daemon, "start web");
    for (line, reason) in [
        ("volume create raw --size 8MiB --format raw", "(CLI: --encrypted=false)"),
        ("volume move by-pool --pool default --format raw", "cannot become raw"),
        ("volume export by-pool - --format raw", "an export would not be"),
        ("volume rotate-key earlier", "is not encrypted"),
        ("snapshot create web all --memory", "the saved memory would not be"),
        ("template create gold --from twin", "an image of its VM would not be"),
    ] {
        assert!(refusal(line).contains(reason), "{line}: {}", refusal(line));
    }

    // A file that was replaced with an unencrypted one is never written to.
    run(&daemon, "stop web --force --timeout 1s");
    fs::copy(file_of(&daemon, "earlier"), file_of(&daemon, "web-root")).unwrap();
    assert!(refusal("start web").contains("No encryption in image header"), "{}", daemon.log());
}

#[test]
fn a_volume_from_an_image_is_encrypted_in_local_and_shared_pools() {
    let (daemon, shared) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_pool(&daemon, "nfs", &["--shared", "--path", shared.path().to_str().unwrap()]);
    let (image, content) = (daemon.data().join("base.raw"), MARKER.repeat(MIB).into_bytes());
    fs::write(&image, &content).unwrap();
    daemon.run(&["image", "import", image.to_str().unwrap(), "--name", "base"]);
    for pool in ["default", "nfs"] {
        run(&daemon, &format!("volume create in-{pool} --image base --pool {pool} --encrypted"));
        assert_eq!(files_with(MARKER, &[shared.path()]), "");
        assert_same(&decrypted(&daemon, &format!("in-{pool}")), &content, pool);
    }
}

#[test]
fn a_root_disk_boots_from_a_snapshot_and_a_backup_that_predate_its_key() {
    let daemon = Daemon::start();
    let image = daemon.data().join("writer.raw");
    fs::write(&image, writer::disk(1)).unwrap();
    daemon.run(&["image", "import", image.to_str().unwrap(), "--name", "writer"]);
    writer::create_repository(&daemon);
    run(&daemon, "vm create web --image writer --cpus 1 --memory 32MiB --disk 64MiB --encrypted");
    run(&daemon, "snapshot create web early");
    back_up(&daemon, "early");
    for restore in ["snapshot restore web early --yes", "backup restore early --in-place --yes"] {
        run(&daemon, "volume rotate-key web-root");
        run(&daemon, restore);
        run(&daemon, "start web");
        writer::wait_for_writes(&daemon);
        writer::power_off(&daemon);
        let file = file_of(&daemon, "web-root");
        assert!(stolen_keys(&daemon, "web-root").iter().any(|key| opens(&file, key)), "{restore}");
    }
    let boots = writer::boots(&daemon);
    assert_eq!(boots[0][0], boots[1][0], "the restore has kept later writes");
}
