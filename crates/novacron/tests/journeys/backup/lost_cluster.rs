//! A Debian guest is backed up to S3 under load, its cluster is destroyed, and a new one restores
//! it.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use super::fixture::{back_up, rescan_reason};
use crate::cluster::membership::three_voters;
use crate::compute::debian::BOOT;
use crate::identity::tenants::run_with_stdin;
use crate::support::daemon::{Daemon, eventually, free_port, guest, run_on_host};

const SECRET: &str = "test-secret";
/// Keeps rewriting files, each named by its checksum once it is complete.
const LOAD: &str = "mkdir -p /srv/load; cd /srv/load; while :; do \
    head -c 256K /dev/urandom > new; sync; mv new sum-$(md5sum < new | cut -c1-32); \
    ls -t | tail -n +40 | xargs -r rm; sleep 0.2; done";
const CHECK_LOAD: &str = "cd /srv/load; for file in sum-*; do \
    [ $file = sum-$(md5sum < $file | cut -c1-32) ] || exit 1; done";

struct Minio {
    process: Child,
    address: String,
}

impl Minio {
    fn start(directory: &Path) -> Self {
        fs::create_dir_all(directory.join("data/backups")).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let process = Command::new("minio")
            .args(["server", "--quiet", "--certs-dir", "certs", "--address", &address, "data"])
            .envs([("MINIO_ROOT_USER", "novacron"), ("MINIO_ROOT_PASSWORD", SECRET)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
            .current_dir(directory)
            .stdout(Stdio::null())
            .spawn();
        let minio = Self { process: process.expect("minio is on PATH"), address };
        eventually("MinIO's port", || TcpStream::connect(&minio.address).is_ok());
        minio
    }

    fn connect(&self, daemon: &Daemon) {
        let url = format!("http://{}/backups/site", self.address);
        let create = ["repository", "create", "vault", "--s3", &url, "--access-key-id", "novacron"];
        run_with_stdin(daemon.command().args(create), SECRET);
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _killed = self.process.kill();
        let _status = self.process.wait();
    }
}

fn wait_for_boot(daemon: &Daemon, vm: &str) {
    daemon.retry_until_success(BOOT, &["exec", vm, "--", "true"]);
}

fn start_load(daemon: &Daemon) {
    wait_for_boot(daemon, "web");
    daemon.sh("web", &format!("({LOAD}) </dev/null >/dev/null 2>&1 &"));
    daemon.retry_until_success(BOOT, &["exec", "web", "--", "sh", "-c", "ls /srv/load/sum-*"]);
}

fn back_up_changes(daemon: &Daemon, name: &str) {
    let data = back_up(daemon, name);
    assert_eq!((rescan_reason(&data), &data["consistency"]), ("", &"filesystem".into()), "{data}");
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn a_new_cluster_restores_a_debian_guest_from_minio() {
    let outside = tempfile::tempdir().unwrap();
    let path = |name: &str| outside.path().join(name).to_str().unwrap().to_owned();
    let minio = Minio::start(outside.path());
    let (dir, nodes) = three_voters();
    let old = &nodes[0];
    minio.connect(old);
    old.run(&["image", "import", guest("debian").to_str().unwrap(), "--name", "debian"]);
    old.run(&["launch", "debian", "web", "--memory", "768MiB", "--cpus", "1", "--disk", "4GiB"]);
    back_up(old, "first");
    start_load(old);
    back_up_changes(old, "loaded");
    old.run(&["stop", "web", "--timeout", "180s"]);
    old.run(&["start", "web"]);
    start_load(old);
    back_up_changes(old, "rebooted");
    old.run(&["migrate", "web"]);
    back_up_changes(old, "migrated");
    // The last backup adds only the changes since then to those that were taken under load.
    old.run(&["stop", "web", "--force"]);
    assert_eq!(rescan_reason(&back_up(old, "last")), "");
    old.run(&["volume", "export", "web-root", &path("original.qcow2")]);
    fs::write(path("key"), old.run(&["backup", "key", "export"])).unwrap();
    drop(nodes);
    drop(dir);

    let new = Daemon::start();
    minio.connect(&new);
    new.run(&["backup", "key", "import", &path("key"), "--repository", "vault"]);
    let started = Instant::now();
    new.run(&["backup", "restore", "migrated", "--instant"]);
    wait_for_boot(&new, "web");
    println!("the guest was up {:?} after the instant restore began", started.elapsed());
    new.sh("web", CHECK_LOAD);
    new.run(&["stop", "web", "--force"]);
    new.run(&["backup", "restore", "last", "--as", "copy"]);
    new.run(&["volume", "export", "copy-root", &path("restored.qcow2")]);
    run_on_host("qemu-img", &["compare", &path("original.qcow2"), &path("restored.qcow2")]);
}
