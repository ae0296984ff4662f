//! OpenTofu with the provider, on simulated hosts: the time of an apply, and how the time of a plan
//! without changes grows with the number of VMs.

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;

use super::daemon::{Daemon, binary};
use super::report::{Report, median};

const ROUNDS: usize = 5;
const VMS: usize = 100;
const MANY_VMS: usize = 1000;
const PROVIDER: &str = "terraform-provider-novacron";
const SOURCE: &str = "novacron.local/novacron/novacron";

pub fn measure(report: &mut Report) -> Result<()> {
    let mut applies = Vec::new();
    let mut floors = Vec::new();
    for _ in 0..ROUNDS {
        applies.push(Workspace::new(VMS)?.time(&["apply", "-auto-approve"])?);
        floors.push(apply_without_provider()?);
    }
    let details = format!("{:.2} s without a provider", median(&mut floors));
    report.with_runs(ROUNDS).without_goal("apply of 100 VMs", median(&mut applies), "s", &details);

    let workspaces = [Workspace::new(VMS)?, Workspace::new(MANY_VMS)?];
    let mut times = [Vec::new(), Vec::new()];
    for workspace in &workspaces {
        workspace.time(&["apply", "-auto-approve"])?;
    }
    for _ in 0..ROUNDS {
        for (workspace, times) in workspaces.iter().zip(&mut times) {
            times.push(workspace.time(&["plan", "-detailed-exitcode"])?);
        }
    }
    let [few, many] = times.map(|mut times| median(&mut times));
    let details = format!("{many:.1} s against {few:.2} s");
    let title = "plan without changes, 1,000 vs. 100 VMs";
    report.with_runs(ROUNDS).at_most(title, many / few, 12.0, "×", &details);
    Ok(())
}

/// Each simulated host has room for 32 VMs.
fn simulated() -> Result<Daemon> {
    Daemon::start_with(&["--sim", "32"])
}

/// What OpenTofu needs for as many of its built-in resources, which do nothing.
fn apply_without_provider() -> Result<f64> {
    let workspace = Workspace::new(VMS)?;
    let configuration = json!({"resource": {"terraform_data": {"all": {"count": VMS}}}});
    fs::write(workspace.dir.path().join("main.tf.json"), configuration.to_string())?;
    workspace.time(&["apply", "-auto-approve"])
}

/// A configuration with running VMs, and a daemon of its own.
struct Workspace {
    dir: TempDir,
    daemon: Daemon,
}

impl Workspace {
    fn new(vms: usize) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let mirror = dir.path().join("mirror");
        let package = mirror.join(SOURCE).join("0.5.0/linux_amd64");
        fs::create_dir_all(&package)?;
        fs::copy(binary().with_file_name(PROVIDER), package.join(PROVIDER))
            .context("run `make terraform-provider` first")?;
        let settings =
            json!({"provider_installation": [{"filesystem_mirror": [{"path": mirror}]}]});
        fs::write(dir.path().join("cli.tfrc.json"), settings.to_string())?;
        let vm = json!({"count": vms, "name": "vm-${count.index}", "memory": "64MiB"});
        let configuration = json!({
            "terraform": {"required_providers": {"novacron": {"source": SOURCE}}},
            "resource": {"novacron_vm": {"all": vm}},
        });
        fs::write(dir.path().join("main.tf.json"), configuration.to_string())?;
        let workspace = Self { dir, daemon: simulated()? };
        workspace.time(&["init"])?;
        Ok(workspace)
    }

    /// In seconds.
    fn time(&self, args: &[&str]) -> Result<f64> {
        let mut tofu = Command::new("tofu");
        tofu.args(args).current_dir(&self.dir).env("NOVACRON_DATA_DIR", self.daemon.data());
        tofu.env("TF_CLI_CONFIG_FILE", self.dir.path().join("cli.tfrc.json"));
        let started = Instant::now();
        let output = tofu.env("CHECKPOINT_DISABLE", "1").output().context("put tofu on PATH")?;
        ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(started.elapsed().as_secs_f64())
    }
}
