//! The store of one daemon through crashes, damage and a full disk.

use std::path::{Path, PathBuf};

use super::fixture::{number, run, sample_times, start, tenant, wait_for};
use crate::support::daemon::{eventually, list_dir, run_on_host};

const CPU: &str = "novacron_vm_cpu_seconds_total[1h]";

#[test]
fn history_survives_a_crash_and_damaged_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = start(dir.path(), "");
    tenant(&daemon, "own", "web");
    wait_for(&daemon, &format!("count_over_time({CPU}) >= 3"));
    let top = daemon.run(&["metrics", "query", "topk(5, rate(novacron_vm_cpu_seconds_total[5m]))"]);
    assert!(top.contains(r#"{project="own", vm="web"}"#), "{top}");
    for family in ["node_cpus", "pool_free_bytes", "raft_term", "api_request_seconds_count", "vms"]
    {
        wait_for(&daemon, &format!("novacron_{family}"));
    }
    let mut before = sample_times(&daemon, CPU);
    daemon.kill();
    // The last scrape may have been visible before it was on disk.
    before.pop();

    let store = daemon.data().join("metrics");
    let log = list_dir(&store).into_iter().rfind(|name| name.contains(".wal")).unwrap();
    let torn = [std::fs::read(store.join(&log)).unwrap(), vec![0x7f; 9]].concat();
    std::fs::write(store.join(log), torn).unwrap();
    std::fs::write(store.join("0000000900.block"), b"NCBL\x01 not a block").unwrap();
    daemon.up();
    assert!(sample_times(&daemon, CPU).starts_with(&before));
    assert!(daemon.log().contains("0000000900.corrupt is damaged"), "{}", daemon.log());
    let count = number(&daemon, "max(count_over_time(novacron_node_cpus[1h]))");
    wait_for(&daemon, &format!("count_over_time(novacron_node_cpus[1h]) > {count}"));
}

/// A small file system that is unmounted on drop.
struct Mount(PathBuf);

impl Mount {
    fn new(dir: &Path) -> Self {
        std::fs::create_dir_all(dir).unwrap();
        run_on_host("mount", &["-t", "tmpfs", "-o", "size=80m", "tmpfs", dir.to_str().unwrap()]);
        Self(dir.to_owned())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        run_on_host("umount", &["--lazy", self.0.to_str().unwrap()]);
    }
}

#[test]
fn a_full_disk_stops_neither_the_daemon_nor_its_queries() {
    let dir = tempfile::tempdir().unwrap();
    let mount = Mount::new(&dir.path().join("data/metrics"));
    let daemon = start(dir.path(), "");
    wait_for(&daemon, "novacron_tsdb_disk_bytes > 0");
    let filler = mount.0.join("filler");
    assert!(std::fs::write(&filler, vec![0; 80 << 20]).is_err());
    wait_for(&daemon, "novacron_tsdb_failed_writes_total >= 2");
    run(&daemon, "project create still-works");
    std::fs::remove_file(filler).unwrap();
    eventually("writes to resume", || daemon.log().contains("metrics are written to disk again"));
    assert_eq!(daemon.log().matches("cannot write metrics").count(), 1);
}
