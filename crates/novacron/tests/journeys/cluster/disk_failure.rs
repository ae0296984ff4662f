//! A node whose fsync fails stops instead of acknowledging writes that may be lost.

use std::path::{Path, PathBuf};

use crate::cluster::failover::wait_for_failover;
use crate::cluster::membership::three_voters;
use crate::support::daemon::run_on_host;

/// A preload library that fails `fsync` and `fdatasync` while the file `$DISK_FAILS` exists.
const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_or_fail(long call, int fd) {
    const char *fails = getenv("DISK_FAILS");
    if (fails && access(fails, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    return syscall(call, fd);
}
int fsync(int fd) { return sync_or_fail(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_or_fail(SYS_fdatasync, fd); }
"#;

fn library(dir: &Path) -> PathBuf {
    let (source, library) = (dir.join("fails.c"), dir.join("fails.so"));
    std::fs::write(&source, LIBRARY).unwrap();
    let [from, to] = [&source, &library].map(|path| path.to_str().unwrap());
    run_on_host("cc", &["-shared", "-fPIC", "-o", to, from]);
    library
}

#[test]
fn a_node_with_a_failing_disk_stops_and_its_vms_fail_over() {
    let (dir, [a, mut b, c]) = three_voters();
    let (library, fails) = (library(dir.path()), dir.path().join("fails"));
    b.stop();
    let mut b =
        b.env("LD_PRELOAD", library.to_str().unwrap()).env("DISK_FAILS", fails.to_str().unwrap());
    b.up();
    a.run(&["vm", "create", "web", "--cpus", "1", "--memory", "64MiB", "--ha", "restart"]);
    if a.vm("web")["status"]["placement"]["node"] != "b" {
        a.run(&["migrate", "web", "--to", "b"]);
    }
    a.run(&["start", "web"]);
    let web = a.vm_until("web", "running under the lease", |vm| {
        vm["status"]["state"] == "running" && vm["status"]["runtime"]["leased"] == true
    });

    std::fs::write(&fails, "").unwrap();
    a.run(&["project", "create", "meanwhile"]);
    let message = b.wait_for_exit();
    assert!(message.contains("the store cannot write its log"), "{message}");
    wait_for_failover(&c, &web);

    std::fs::remove_file(&fails).unwrap();
    b.up();
    assert!(b.json(&["project", "list"]).to_string().contains("meanwhile"));
    a.until(&["cluster", "status"], "all members reachable", |status| {
        status["members"].as_array().unwrap().iter().all(|member| member["reachable"] == true)
    });
}
