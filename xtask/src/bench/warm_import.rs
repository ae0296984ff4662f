//! Import plans against the vSphere simulator: the first copy, the cutover, and memory use.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::{VsphereGuest, VsphereSimulator};
use serde_json::{Value, json};

use super::daemon::Daemon;
use super::report::{Report, median};
use crate::tidy::root;

const ROUNDS: usize = 5;
const MIB: u64 = 1 << 20;
const SIZE: u64 = 2048 * MIB;
/// Each disk has 4 MiB of data at the start of every 16 MiB.
const STRIDE: u64 = 16 * MIB;
const PLAN: &str = "/v1/projects/default/bulk-imports/bench";

struct Bench {
    simulator: VsphereSimulator,
    daemon: Daemon,
}

#[expect(clippy::cast_precision_loss, reason = "2 GiB")]
pub fn measure(report: &mut Report) -> Result<()> {
    let bench = Bench::start()?;
    let source = bench.source("db", SIZE)?;
    let mut series: [Vec<f64>; 5] = Default::default();
    for _ in 0..ROUNDS {
        for (values, value) in series.iter_mut().zip(bench.round(&source)?) {
            values.push(value);
        }
    }
    let [first, sent, curl, cutover, cold] = series.map(|mut values| median(&mut values));
    let details = format!("{first:.0} ms against {curl:.0} ms for 2 GiB that are a quarter full");
    let title = "first copy of a running VM vs. curl of its flat file";
    report.with_runs(ROUNDS).at_most(title, first / curl, 0.5, "×", &details);
    let title = "bytes of that copy vs. those of the flat file";
    report.with_runs(ROUNDS).at_most(title, sent / SIZE as f64, 0.3, "×", "");
    let details = format!("{cutover:.0} ms against {cold:.0} ms, from source off to copy started");
    let title = "cutover after 1 % has changed vs. a cold import";
    report.with_runs(ROUNDS).at_most(title, cutover / cold, 0.15, "×", &details);
    drop(bench);

    let mut peaks = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (values, vms) in peaks.iter_mut().zip([2, 20]) {
            values.push(peak_memory(vms)?);
        }
    }
    let [few, many] = peaks.map(|mut values| median(&mut values));
    let details = format!("{many:.0} MiB against {few:.0} MiB, two VMs of 256 MiB at a time");
    let title = "daemon's peak memory for a plan of 20 VMs vs. 2";
    report.with_runs(ROUNDS).at_most(title, many / few, 1.2, "×", &details);
    Ok(())
}

/// In MiB.
fn peak_memory(vms: usize) -> Result<f64> {
    let bench = Bench::start()?;
    for number in 0..vms {
        bench.source(&format!("db{number}"), SIZE / 8)?;
    }
    bench.cli("import-plan create bench --from vc --pattern db* --network lan")?;
    // The copies are never started, so they need not fit.
    bench.cli("import-plan start bench --ignore-capacity")?;
    let status = fs::read_to_string(format!("/proc/{}/status", bench.daemon.pid()))?;
    let peak =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    Ok(peak.context("the kernel reports no peak")?.parse::<f64>()? / 1024.0)
}

fn random(length: u64) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    File::open("/dev/urandom")?.take(length).read_to_end(&mut data)?;
    Ok(data)
}

fn millis(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let started = Instant::now();
    work()?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

impl Bench {
    fn start() -> Result<Self> {
        let simulator = VsphereSimulator::start(&VsphereSimulator::build(&root())?, &[])?;
        let daemon = Daemon::start()?;
        let spec = json!({
            "kind": "vsphere", "url": simulator.url, "fingerprint": simulator.fingerprint,
            "user": VsphereSimulator::USER, "password": VsphereSimulator::PASSWORD,
        });
        daemon.client()?.post("/v1/hypervisors", &json!({"meta": {"name": "vc"}, "spec": spec}))?;
        daemon.cli(&["network", "create", "lan"])?;
        Ok(Self { simulator, daemon })
    }

    fn cli(&self, line: &str) -> Result<()> {
        self.daemon.cli(&line.split(' ').collect::<Vec<_>>())
    }

    fn source(&self, name: &str, size: u64) -> Result<VsphereGuest> {
        let guest = self.simulator.create_guest(&format!("name={name}&disk={size}"))?;
        let flat = File::options().write(true).open(&guest.disks[0])?;
        let data = random(STRIDE / 4)?;
        for number in 0..size / STRIDE {
            flat.write_all_at(&data, number * STRIDE)?;
        }
        flat.sync_all()?;
        self.wait_for_power(&guest, "running")?;
        Ok(guest)
    }

    fn wait_for_power(&self, guest: &VsphereGuest, power: &str) -> Result<()> {
        let (path, started) = (format!("/v1/discovered-vms/vc.{}", guest.id), Instant::now());
        let has_power = |vm: Value| vm["spec"]["vm"]["power"] == power;
        while !self.daemon.client()?.get(&path).is_ok_and(has_power) {
            ensure!(started.elapsed() < Duration::from_mins(1), "{path} is not {power}");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// The first copy and its bytes, `curl`, the cutover and the cold import; times in milliseconds.
    #[expect(clippy::cast_precision_loss, reason = "2 GiB")]
    fn round(&self, source: &VsphereGuest) -> Result<[f64; 5]> {
        self.cli("import-plan create bench --from vc --vm db --network lan")?;
        self.simulator.take_sent()?;
        let first = millis(|| self.cli("import-plan start bench"))?;
        let sent = self.simulator.take_sent()? as f64;
        let cutover = self.cutover(source)?;
        self.cli("import-plan delete bench --yes")?;
        self.cli("delete db --force --yes")?;
        self.wait_for_power(source, "stopped")?;

        let file = self.daemon.data().join("flat.raw");
        let curl = millis(|| {
            let target = file.to_str().context("the data directory has no UTF-8 name")?;
            self.simulator
                .request("/folder/guest-0/disk0-flat.vmdk?dsName=LocalDS_0", &["-o", target])?;
            // The copy is durable too.
            Ok(File::open(&file)?.sync_all()?)
        })?;
        fs::remove_file(file)?;
        let cold = millis(|| self.cli("import --from vc db cold --start"))?;
        self.cli("delete cold --force --yes")?;
        self.cli("image delete cold-root --yes")?;
        // The next plan skips unallocated ranges only if it turns the tracking on itself.
        let untracked = "<spec><changeTrackingEnabled>false</changeTrackingEnabled></spec>";
        self.simulator.call("ReconfigVM_Task", "VirtualMachine", &source.id, untracked)?;
        self.simulator.call("PowerOnVM_Task", "VirtualMachine", &source.id, "")?;
        self.wait_for_power(source, "running")?;
        Ok([first, sent, curl, cutover, cold])
    }

    /// The changes are made while the source shuts down, so that all are copied during the downtime.
    fn cutover(&self, source: &VsphereGuest) -> Result<f64> {
        self.simulator.request("/test/hold?call=ShutdownGuest", &[])?;
        self.cli("import-plan cutover bench --no-wait")?;
        while self.simulator.request("/test/held", &[])? != "true" {
            std::thread::sleep(Duration::from_millis(20));
        }
        let data = random(SIZE / 100 / 20 / 512 * 512)?;
        for number in 0..20 {
            self.simulator.write(source, &format!("offset={}", number * 5 * STRIDE), &data)?;
        }
        self.simulator.request(&format!("/test/set?vm={}&off", source.id), &[])?;
        millis(|| {
            self.simulator.request("/test/release", &[])?;
            loop {
                let status = self.daemon.client()?.get(PLAN)?["status"].take();
                if status["state"] != "cutting_over" {
                    ensure!(status["state"] == "completed", "the cutover failed: {status}");
                    return Ok(());
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        })
    }
}
