//! A disk that does not keep what it was given: the node stops, rather than tell what may not be true.

use std::path::{Path, PathBuf};

use crate::cluster::failover::moved;
use crate::cluster::membership::three;
use crate::support::daemon::host;

/// Fails to make anything durable for as long as a file is there.
const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int keep(long call, int fd) {
    const char *fails = getenv("DISK_FAILS");
    if (fails && access(fails, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    return syscall(call, fd);
}
int fsync(int fd) { return keep(SYS_fsync, fd); }
int fdatasync(int fd) { return keep(SYS_fdatasync, fd); }
"#;

fn library(dir: &Path) -> PathBuf {
    let (source, library) = (dir.join("fails.c"), dir.join("fails.so"));
    std::fs::write(&source, LIBRARY).unwrap();
    let [from, to] = [&source, &library].map(|path| path.to_str().unwrap());
    host("cc", &["-shared", "-fPIC", "-o", to, from]);
    library
}

#[test]
fn a_node_whose_disk_fails_stops_and_others_go_on_with_its_vms() {
    let (dir, [a, mut b, c]) = three();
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
    let said = b.ended();
    assert!(said.contains("the store cannot write its log"), "{said}");
    moved(&c, &web);

    std::fs::remove_file(&fails).unwrap();
    b.up();
    assert!(b.json(&["project", "list"]).to_string().contains("meanwhile"));
    a.until(&["cluster", "status"], "all there again", |status| {
        status["members"].as_array().unwrap().iter().all(|member| member["reachable"] == true)
    });
}
