//! Container create → running, alternating between the REST API and each engine's own client. The
//! image is already in the engine.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use novacron_lab::ContainerHost;
use serde_json::json;

use super::create::text;
use super::daemon::Daemon;
use super::report::{Report, median};
use crate::tidy::root;

const ROUNDS: usize = 9;

pub fn measure(report: &mut Report) -> Result<()> {
    let mut unpack = Command::new(root().join("setup/unpack-debs"));
    let unpacked = unpack.arg("containers").args(ContainerHost::PACKAGES).output()?;
    ensure!(unpacked.status.success(), "{}", String::from_utf8_lossy(&unpacked.stderr));
    let mut host = ContainerHost::start(Path::new(String::from_utf8(unpacked.stdout)?.trim()))?;
    host.start_docker(false)?;
    let tar = host.build_image("idle", &json!({"Cmd": ["sleep", "1000"]}))?;
    for (driver, peer) in [("containerd", "ctr run"), ("docker", "docker run")] {
        let settings = host.path("novacron.toml");
        let shared_host = "[network]\nallow_loopback = true\n";
        std::fs::write(&settings, shared_host.to_owned() + &host.settings(driver))?;
        let path: &'static str = text(&settings)?.to_owned().leak();
        let daemon = Daemon::start_with(vec!["--config", path].leak())?;
        daemon.cli(&["image", "import", text(&tar)?, "--name", "idle"])?;
        through_rest(&daemon, driver, "first", false)?;
        let (mut alone, mut connected, mut direct) = (Vec::new(), Vec::new(), Vec::new());
        for round in 0..ROUNDS {
            alone.push(through_rest(&daemon, driver, &format!("alone{round}"), false)?);
            direct.push(through_client(&host, driver)?);
            connected.push(through_rest(&daemon, driver, &format!("connected{round}"), true)?);
        }
        let [alone, connected, direct] = [alone, connected, direct].map(|mut it| median(&mut it));
        let details = format!(
            "{alone:.0} ms against {direct:.0} ms, both without a network; {connected:.0} ms on a \
             user network"
        );
        let name = format!("container create → running vs. {peer}");
        report.with_runs(ROUNDS).at_most(&name, alone / direct, 1.2, "×", &details);
    }
    Ok(())
}

/// Milliseconds from the request until the watch shows `running`.
fn through_rest(daemon: &Daemon, driver: &str, name: &str, has_nic: bool) -> Result<f64> {
    let (mut client, watch) = (daemon.client()?, daemon.client()?);
    let nics = if has_nic { json!([{}]) } else { json!([]) };
    let spec = json!({
        "driver": driver, "run": "running", "image": "idle", "cpus": 1, "memory": 64 << 20,
        "nics": nics,
    });
    let started = Instant::now();
    client.post("/v1/projects/default/vms", &json!({"meta": {"name": name}, "spec": spec}))?;
    watch.watch_until("/v1/projects/default/vms?watch=true", |object| {
        object["meta"]["name"] == name && object["status"]["state"] == "running"
    })?;
    let elapsed = started.elapsed().as_secs_f64() * 1e3;
    daemon.cli(&["delete", name, "--yes", "--force"])?;
    Ok(elapsed)
}

/// Milliseconds until the engine's client has started a container with the same limits.
fn through_client(host: &ContainerHost, driver: &str) -> Result<f64> {
    let run = |line: &str| {
        let args: Vec<_> = line.split(' ').collect();
        if driver == "docker" { host.docker(&args) } else { host.ctr("novacron", &args) }
    };
    let (list, options, remove) = if driver == "docker" {
        ("images -q", "--network none --memory 64m --name peer", &["rm -f peer"][..])
    } else {
        let remove = &["tasks rm -f peer", "containers rm peer"][..];
        ("images ls -q", "--null-io --seccomp --memory-limit 67108864", remove)
    };
    let images = run(list)?;
    let image = images.lines().next().context("the engine has no image")?;
    let name = if driver == "docker" { "" } else { " peer" };
    let started = Instant::now();
    run(&format!("run -d --cpus 1 {options} {image}{name}"))?;
    let elapsed = started.elapsed().as_secs_f64() * 1e3;
    for line in remove {
        run(line)?;
    }
    Ok(elapsed)
}
