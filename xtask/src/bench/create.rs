//! Create → running, alternating between the REST API, plain QEMU and libvirt.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use serde_json::json;

use super::daemon::Daemon;
use super::libvirt::Libvirt;
use super::plain_qemu;
use super::report::{Report, median};

const ROUNDS: usize = 10;
const MEMORY_MIB: u64 = 128;

pub fn measure(report: &mut Report) -> Result<()> {
    let daemon = Daemon::start()?;
    let dir = tempfile::tempdir()?;
    let disk = dir.path().join("base.qcow2");
    qemu_img(&["create", "-q", "-f", "qcow2", text(&disk)?, "1G"])?;
    daemon.cli(&["image", "import", text(&disk)?, "--name", "base"])?;
    let libvirt = Libvirt::start(dir.path())?;
    let (mut novacron, mut plain, mut virsh) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let name = format!("vm{round}");
        novacron.push(through_rest(&daemon, &name)?);
        // Read it before the VM stops. Its files are needed until it is deleted.
        let command = command_line(&daemon, &name)?;
        daemon.cli(&["stop", &name, "--timeout", "0s", "--force"])?;
        plain.push(plain_qemu::start(dir.path(), &disk, &command)?);
        delete(&daemon, &name)?;
        if let Some(libvirt) = &libvirt {
            virsh.push(libvirt.create(&disk, MEMORY_MIB)?);
        }
    }
    let (novacron, plain) = (median(&mut novacron), median(&mut plain));
    let details = format!("{novacron:.0} ms against {plain:.0} ms");
    report.with_runs(ROUNDS).at_most(
        "create → running vs. plain QEMU",
        novacron / plain,
        1.1,
        "×",
        &details,
    );
    if libvirt.is_some() {
        let virsh = median(&mut virsh);
        let details = format!("{novacron:.0} ms against {virsh:.0} ms");
        report.with_runs(ROUNDS).at_most(
            "create → running vs. virsh create",
            novacron / virsh,
            0.2,
            "×",
            &details,
        );
    }
    Ok(())
}

/// Milliseconds from the request until the watch shows `running`.
fn through_rest(daemon: &Daemon, name: &str) -> Result<f64> {
    let mut client = daemon.client()?;
    let watch = daemon.client()?;
    let vm = json!({
        "meta": {"name": name},
        "spec": {"run": "running", "image": "base", "cpus": 1, "memory": MEMORY_MIB << 20},
    });
    let started = Instant::now();
    client.post("/v1/projects/default/vms", &vm)?;
    watch.watch_until("/v1/projects/default/vms?watch=true", |object| {
        object["meta"]["name"] == name && object["status"]["state"] == "running"
    })?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

/// The QEMU command line that the daemon used for the VM.
fn command_line(daemon: &Daemon, name: &str) -> Result<Vec<String>> {
    let vm = daemon.client()?.get(&format!("/v1/projects/default/vms/{name}"))?;
    plain_qemu::command_line(vm["status"]["runtime"]["pid"].as_u64().context("no pid")?)
}

fn delete(daemon: &Daemon, name: &str) -> Result<()> {
    daemon.cli(&["delete", name, "--yes", "--force"])
}

pub fn qemu_img(args: &[&str]) -> Result<()> {
    let output = Command::new("qemu-img").args(args).output()?;
    if !output.status.success() {
        bail!("qemu-img {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

pub fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path that is not UTF-8")
}

/// A fresh overlay over `base`, as a user would make it.
pub fn overlay(path: &Path, base: &Path) -> Result<()> {
    let (path, base) = (text(path)?, text(base)?);
    qemu_img(&["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", base, path, "10G"])
}
