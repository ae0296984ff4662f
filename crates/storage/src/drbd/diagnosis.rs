//! What keeps this host from holding replicated volumes. The checks change nothing.

use std::path::Path;

use novacron_model::Error;
use tokio::process::Command;

use super::copy_dir::{CopyDir, Marker};
use super::{helper, setup};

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
    let has_failed = |copy: &&CopyDir| copy.has(Marker::Failed) || copy.has(Marker::WasFailed);
    for copy in copies.iter().filter(has_failed) {
        let message = format!("the disk of the DRBD resource {} has failed", copy.resource());
        problems.push(Error::conflict(message).hint("check the thin pool with `lvs` and `dmesg`"));
    }
    Some(problems)
}

async fn has_module() -> bool {
    let dry_run = Command::new("modprobe").args(["--dry-run", "drbd"]).output().await;
    dry_run.is_ok_and(|output| output.status.success())
}
