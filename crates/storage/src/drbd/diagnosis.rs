//! What keeps this host from holding replicated volumes. The checks change nothing.

use std::path::Path;

use novacron_base::tool::{self, Kill, Limit};
use novacron_model::Error;
use tokio::process::Command;

use super::copy_dir::{CopyDir, Marker};
use super::{helper, setup};

const LVM_FILTER: &str = r#""r|^/dev/drbd24...$|""#;
/// It accepts a device under any of its other names.
const ACCEPT_ALL: &str = r#""a|.*|""#;

/// Lists the problems of the host's DRBD setup, and of the volume copies that are recorded under
/// `root`. `None` if replication is neither installed nor in use.
pub async fn diagnose(root: &Path) -> Option<Vec<Error>> {
    let copies = CopyDir::list(root);
    let tools = setup::check_tools().await;
    if copies.is_empty() && tools.is_err() {
        return None;
    }

    let mut problems = Vec::new();
    if let Err(error) = tools {
        problems.push(error);
    }

    if setup::is_loaded() {
        if let Err(error) = setup::check_version() {
            problems.push(error);
        }

        // The helper is the program that the kernel calls when a disk fails. Ours is installed only
        // while the node has copies.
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
        let hint = format!("start LVM's global_filter with {LVM_FILTER}, and remove {ACCEPT_ALL}");
        problems.push(Error::conflict(message).hint(hint));
    }

    for copy in copies.iter().filter(|copy| has_failed_disk(copy)) {
        let message = format!("the disk of the DRBD resource {} has failed", copy.resource());
        problems.push(Error::conflict(message).hint("check the thin pool with `lvs` and `dmesg`"));
    }

    Some(problems)
}

fn has_failed_disk(copy: &CopyDir) -> bool {
    copy.has(Marker::Failed) == Ok(true) || copy.has(Marker::WasFailed) == Ok(true)
}

/// Whether the operator's LVM commands read DRBD devices. The daemon's set their own filter.
async fn lvm_reads_copies() -> bool {
    let args = ["lvmconfig", "--typeconfig", "full", "devices"];
    let settings = setup::run("lvm", &args).await.unwrap_or_default();
    !settings.is_empty() && !settings.lines().map(str::trim).any(hides_copies)
}

/// Whether a setting keeps LVM from reading DRBD devices. A filter's first match wins.
fn hides_copies(setting: &str) -> bool {
    match setting.split_once('=') {
        Some(("global_filter" | "filter", patterns)) => {
            let first = patterns.trim_start_matches('[').split(',').next().unwrap_or_default();
            let rejects_drbd = first.starts_with("\"r") && first.contains("drbd");
            rejects_drbd && !patterns.contains(ACCEPT_ALL)
        }
        _ => setting == "use_devicesfile=1",
    }
}

async fn has_module() -> bool {
    let mut modprobe = Command::new("modprobe");
    modprobe.args(["--dry-run", "drbd"]);
    let dry_run = tool::run(modprobe, Kill::OnDrop, Limit::After(tool::QUICK)).await;
    dry_run.is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filter_that_takes_effect_hides_the_copies() {
        for (setting, hides) in [
            (format!("global_filter={LVM_FILTER}"), true),
            (format!(r#"global_filter=[{LVM_FILTER},"r|/dev/zd.*|"]"#), true),
            ("use_devicesfile=1".to_owned(), true),
            (format!("global_filter=[{LVM_FILTER},{ACCEPT_ALL}]"), false),
            (format!(r#"global_filter=["a|/dev/.*|",{LVM_FILTER}]"#), false),
            (r#"filter="a|/dev/drbd.*|""#.to_owned(), false),
        ] {
            assert_eq!(hides_copies(&setting), hides, "{setting}");
        }
    }
}
