//! What keeps this host from holding replicated volumes. The checks change nothing.

use std::path::Path;

use novacron_model::Error;
use tokio::process::Command;

use super::copy_dir::{CopyDir, Marker};
use super::{helper, setup};

const LVM_FILTER: &str = r#""r|^/dev/drbd24...$|""#;

/// The problems of the host and of the copies under `root`. `None` if replication is neither
/// installed nor in use.
pub async fn diagnose(root: &Path) -> Option<Vec<Error>> {
    let copies = CopyDir::list(root);
    let tools = setup::run("drbdsetup", &["xml-help", "attach"]).await;
    if copies.is_empty() && tools.is_err() {
        return None;
    }
    let mut problems = Vec::from_iter(tools.err());
    if setup::is_loaded() {
        problems.extend(setup::check_version().err());
        if !copies.is_empty() && helper::is_replaced(root) {
            let message =
                "DRBD calls another helper than NovaCron's, so failed disks go unrecorded";
            problems.push(Error::conflict(message).hint("restart the daemon"));
        }
    } else if !has_module().await {
        let error = Error::unsupported("this kernel has no module drbd");
        problems.push(error.hint("install the distribution's full kernel"));
    }
    if lvm_reads_copies().await {
        let message = "LVM reads DRBD devices, so its commands hang while one holds its I/O";
        let hint = format!("add {LVM_FILTER} to devices/global_filter in LVM's settings");
        problems.push(Error::conflict(message).hint(hint));
    }
    let has_failed = |copy: &&CopyDir| copy.has(Marker::Failed) || copy.has(Marker::WasFailed);
    for copy in copies.iter().filter(has_failed) {
        let message = format!("the disk of the DRBD resource {} has failed", copy.resource());
        problems.push(Error::conflict(message).hint("check the thin pool with `lvs` and `dmesg`"));
    }
    Some(problems)
}

/// The daemon's own commands bring a filter; the operator's do not.
async fn lvm_reads_copies() -> bool {
    let args = ["lvmconfig", "--typeconfig", "full", "devices"];
    let settings = setup::run("lvm", &args).await.unwrap_or_default();
    let mut lines = settings.lines().map(str::trim);
    !settings.is_empty()
        && !lines.any(|line| {
            line == "use_devicesfile=1" || line.contains("filter=") && line.contains("drbd")
        })
}

async fn has_module() -> bool {
    let dry_run = Command::new("modprobe").args(["--dry-run", "drbd"]).output().await;
    dry_run.is_ok_and(|output| output.status.success())
}
