//! CPU and memory hot-add until the guest has them online, against QMP and the guest agent by hand.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::create::text;
use super::daemon::Daemon;
use super::plain_qemu::{KillOnDrop, PlainQemu, command_line};
use super::report::{Report, median};
use crate::guest::{self, Guest};

const ROUNDS: u64 = 5;
const BOOT_MIB: u64 = 512;
/// One of Linux's memory blocks.
const STEP_MIB: u64 = 128;
const TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub fn measure(report: &mut Report) -> Result<()> {
    let daemon = Daemon::start()?;
    daemon.cli(&[
        "image",
        "import",
        text(&guest::path(Guest::Micro, false)?)?,
        "--name",
        "micro",
    ])?;
    let memory = format!("{BOOT_MIB}MiB");
    daemon.cli(&["launch", "micro", "web", "--cpus", "1", "--memory", &memory])?;
    let compared = compare(report, &daemon);
    daemon.cli(&["delete", "web", "--yes", "--force"])?;
    compared
}

fn compare(report: &mut Report, daemon: &Daemon) -> Result<()> {
    let vm = daemon.client()?.get("/v1/projects/default/vms/web")?;
    let args = command_line(vm["status"]["runtime"]["pid"].as_u64().unwrap_or_default())?;
    let dir = tempfile::tempdir()?;
    let plain = PlainQemu { dir: dir.path(), disk: Path::new("") };
    let _process = KillOnDrop(plain.spawn(&args, &[])?);
    let mut qmp = plain.qmp()?;
    let mut agent = Agent::connect(&dir.path().join("agent.sock"))?;
    until(|| Ok(daemon.cli(&["exec", "web", "--", "true"]).is_ok()))?;
    let [mut cpus, mut memory] = [(); 2].map(|()| (Vec::new(), Vec::new()));
    for round in 1..=ROUNDS {
        // `set` returns once the guest agent has brought the device online.
        cpus.0.push(timed(|| daemon.cli(&["set", "web", "--cpus", &(1 + round).to_string()]))?);
        let slots = qmp.call("query-hotpluggable-cpus", &json!({}))?;
        let mut slots = slots.as_array().into_iter().flatten();
        let slot = slots.find(|it| it["props"]["core-id"] == round).cloned().unwrap_or_default();
        let mut device = slot["props"].clone();
        device["driver"] = slot["type"].clone();
        cpus.1.push(timed(|| {
            qmp.call("device_add", &device)?;
            agent.online("guest-get-vcpus", "guest-set-vcpus", "vcpus")
        })?);

        let size = format!("{}MiB", BOOT_MIB + round * STEP_MIB);
        memory.0.push(timed(|| daemon.cli(&["set", "web", "--memory", &size]))?);
        let id = format!("added{round}");
        let backend = json!({"qom-type": "memory-backend-ram", "id": id, "size": STEP_MIB << 20});
        memory.1.push(timed(|| {
            qmp.call("object-add", &backend)?;
            qmp.call("device_add", &json!({"driver": "pc-dimm", "memdev": id}))?;
            agent.online("guest-get-memory-blocks", "guest-set-memory-blocks", "mem-blks")
        })?);
    }
    let check = format!(
        "[ $(nproc) = {} ] && ! grep -q offline /sys/devices/system/memory/memory*/state",
        1 + ROUNDS
    );
    daemon.cli(&["exec", "web", "--", "sh", "-c", &check])?;
    for (title, (mut ours, mut by_hand)) in [("vCPU", cpus), ("memory", memory)] {
        let runs = ours.len();
        let (ours, by_hand) = (median(&mut ours), median(&mut by_hand));
        let details = format!("{ours:.0} ms against {by_hand:.0} ms, medians of {ROUNDS}");
        report.with_runs(runs).at_most(
            &format!("{title} hot-add vs. QMP"),
            ours / by_hand,
            1.2,
            "×",
            &details,
        );
    }
    Ok(())
}

/// Milliseconds that `work` takes.
fn timed(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let started = Instant::now();
    work()?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

fn until(mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !is_done()? {
        ensure!(started.elapsed() < TIMEOUT, "the guest does not respond or shows no new device");
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// A direct client of the guest agent.
struct Agent(BufReader<UnixStream>);

impl Agent {
    /// Returns once the guest has booted.
    fn connect(socket: &Path) -> Result<Self> {
        let stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut agent = Self(BufReader::new(stream));
        agent.call("guest-ping", &json!({}))?;
        Ok(agent)
    }

    /// The result; null if the agent refused the command.
    fn call(&mut self, command: &str, arguments: &Value) -> Result<Value> {
        writeln!(self.0.get_mut(), "{}", json!({"execute": command, "arguments": arguments}))?;
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(serde_json::from_str::<Value>(&line)?["return"].take())
    }

    /// Waits until `list` shows an offline device, and brings it online with `set`.
    fn online(&mut self, list: &str, set: &str, argument: &str) -> Result<()> {
        until(|| {
            let devices = self.call(list, &json!({}))?;
            let offline = devices.as_array().into_iter().flatten().find(|it| it["online"] == false);
            let Some(mut device) = offline.cloned() else { return Ok(false) };
            device["online"] = json!(true);
            Ok(!self.call(set, &json!({argument: [device]}))?.is_null())
        })
    }
}
