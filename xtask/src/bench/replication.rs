//! Replicated pools with real DRBD on two emulated hosts: power cuts, synced writes and a resync.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use novacron_lab::site::{
    Host, Layout, POOL, Site, SiteConfig, Storage, VM, VOLUME, Writes, other,
};
use novacron_lab::writer;

use super::daemon::binary;
use super::report::{Report, median};
use crate::guest::{self, Guest};

/// Power cuts of the primary. There are as many of the secondary.
const POWER_CUTS: usize = 10;
/// Power cuts of a primary that is also the Raft leader.
const LEADER_CUTS: usize = 5;
/// The lease plus 5 s.
const FAILOVER_GOAL_SECONDS: f64 = 10.0;
/// The guest's pause between two writes, in ticks of 55 ms.
const TICKS: u8 = 3;

const WRITE_ROUNDS: usize = 9;
const WRITES: u32 = 1000;
const DATA: &str = "data";
const DATA_MIB: u64 = 100;
const BLOCK_KIB: u64 = 4;

/// A resource as DRBD's user guide sets it up, with its defaults.
const MANUAL_RESOURCE: &str = "
    lvcreate -q --virtualsize 128M --thin vg0/thin --name manual
    cat > /etc/drbd.conf <<END
global { usage-count no; }
resource manual {
    device minor 1; disk /dev/vg0/manual; meta-disk internal;
    floating 10.89.0.1:7789; floating 10.89.0.2:7789;
}
END
    drbdadm create-md --force manual
    drbdadm up manual
";

pub(super) fn on_site(
    layout: Layout,
    storage: Storage,
    measure: impl FnOnce(&mut Site) -> Result<()>,
) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("skipped, because network namespaces need root");
        return Ok(());
    }
    let kernel = guest::path(Guest::HostKernel, false)?;
    let config = SiteConfig { program: binary(), kernel, layout, storage };
    let mut site = Site::start(&config)?;
    site.run(&["cluster", "set", "--ha-timeout", "5s"])?;
    measure(&mut site).inspect_err(|_| eprintln!("{}", site.diagnostics()))
}

/// The times of all power cuts, in seconds.
#[derive(Default)]
struct PowerCuts {
    failover: Vec<f64>,
    hold: Vec<f64>,
    detection: Vec<f64>,
    lost_writes: usize,
}

pub fn measure_power_cuts(report: &mut Report) -> Result<()> {
    on_site(Layout::TwoWorkers, Storage::Replicated, |site| {
        let mut primary = site.launch_writer(&writer::boot_sector(TICKS), &["--ha", "restart"])?;
        let mut writes = site.follow_writes()?;
        let mut cuts = PowerCuts::default();
        for _ in 0..POWER_CUTS {
            cuts.cut_secondary(site, primary, &mut writes)?;
            writes = cuts.cut_primary(site, primary, writes)?;
            primary = other(primary);
        }
        writes.stop();
        let start = plain_start(site, primary)?;
        cuts.record(report, start);
        Ok(())
    })
}

/// Each cut has a new site, because the witness may stay the leader after the first.
pub fn measure_leader_cuts(report: &mut Report) -> Result<()> {
    let mut failover = Vec::new();
    for _ in 0..LEADER_CUTS {
        on_site(Layout::TwoVoters, Storage::Replicated, |site| {
            failover.push(cut_leader(site)?);
            Ok(())
        })?;
    }
    if failover.is_empty() {
        return Ok(());
    }
    let worst = failover.iter().copied().fold(0.0, f64::max);
    let details = format!("worst {worst:.1} s");
    let title = "power cut of the leader → its VM running on the other host";
    let time = median(&mut failover);
    report.with_runs(LEADER_CUTS).at_most(title, time, FAILOVER_GOAL_SECONDS, "s", &details);
    Ok(())
}

/// Returns the seconds until the VM runs again.
fn cut_leader(site: &mut Site) -> Result<f64> {
    const LEADER: &str = "a";
    if site.launch_writer(&writer::boot_sector(TICKS), &["--ha", "restart"])? != LEADER {
        site.run(&["migrate", VM, "--to", LEADER, "--max-downtime", "30s"])?;
    }
    let mut old = site.follow_writes()?;
    old.wait_for_more()?;
    let status = site.json(&["cluster", "status"])?;
    ensure!(status["leader"] == LEADER, "the first voter is no longer the leader: {status}");
    site.cut_link_and_power(LEADER)?;
    let cut_at = Instant::now();
    site.wait_until_running_on(other(LEADER))?;
    let seconds = cut_at.elapsed().as_secs_f64();
    old.stop();
    let lost = site.follow_writes()?.count_lost(&old)?;
    ensure!(lost == 0, "{lost} acknowledged writes were lost");
    Ok(seconds)
}

fn bring_back(site: &mut Site, host: &str) -> Result<()> {
    site.power_on(host)?;
    site.wait_until_ready()?;
    site.wait_until_synced(VOLUME)?;
    Ok(())
}

/// The seconds that a start of the stopped VM takes on an emulated host.
fn plain_start(site: &Site, host: &str) -> Result<f64> {
    site.run(&["stop", VM, "--force", "--timeout", "1s", "--yes"])?;
    let started = Instant::now();
    site.run(&["start", VM, "--no-wait"])?;
    site.wait_until_running_on(host)?;
    Ok(started.elapsed().as_secs_f64())
}

impl PowerCuts {
    /// The failover after it shows whether the resync has lost a write.
    fn cut_secondary(&mut self, site: &mut Site, primary: &str, writes: &mut Writes) -> Result<()> {
        writes.wait_for_more()?;
        site.host(other(primary))?.cut_power();
        let cut_at = Instant::now();
        let detect = "grep -q -m1 'change connection' < <(drbdsetup events2 all)";
        site.host(primary)?.run(detect)?;
        self.detection.push(cut_at.elapsed().as_secs_f64());
        writes.wait_for(1)?;
        self.hold.push(cut_at.elapsed().as_secs_f64());
        bring_back(site, other(primary))
    }

    fn cut_primary(&mut self, site: &mut Site, primary: &str, mut old: Writes) -> Result<Writes> {
        old.wait_for_more()?;
        site.cut_link_and_power(primary)?;
        let cut_at = Instant::now();
        site.wait_until_running_on(other(primary))?;
        self.failover.push(cut_at.elapsed().as_secs_f64());
        old.stop();
        let mut new = site.follow_writes()?;
        self.lost_writes += new.count_lost(&old)?;
        bring_back(site, primary)?;
        Ok(new)
    }

    fn record(mut self, report: &mut Report, start: f64) {
        let title = "acknowledged writes lost in power cuts";
        let lost = f64::from(u32::try_from(self.lost_writes).unwrap_or(u32::MAX));
        let details =
            format!("{POWER_CUTS} cuts of the primary, and {POWER_CUTS} of the secondary");
        report.with_runs(2 * POWER_CUTS).at_most(title, lost, 0.0, "", &details);

        let worst = self.failover.iter().copied().fold(0.0, f64::max);
        let details = format!("worst {worst:.1} s; lease 5 s, a plain start takes {start:.1} s");
        let title = "power cut → VM running on the other host";
        let time = median(&mut self.failover);
        report.with_runs(POWER_CUTS).at_most(title, time, FAILOVER_GOAL_SECONDS, "s", &details);

        let hold = median(&mut self.hold);
        let detection = median(&mut self.detection);
        let details = format!("{hold:.1} s against {detection:.1} s");
        let title = "writes held vs. DRBD's detection of the dead peer";
        report.with_runs(POWER_CUTS).at_most(title, hold / detection, 1.2, "×", &details);
    }
}

pub fn measure_writes(report: &mut Report) -> Result<()> {
    on_site(Layout::TwoWorkers, Storage::Replicated, |site| {
        let size = format!("{DATA_MIB}MiB");
        site.run(&["volume", "create", DATA, "--size", &size, "--pool", POOL])?;
        site.wait_until_synced(DATA)?;
        let primary = site.primary(DATA)?;
        let host = site.host(primary)?;
        let device = host.run("ls /dev/drbd24???")?.trim().to_owned();
        host.run(&format!("qemu-io -t none -f qcow2 -c 'write -P 1 0 {DATA_MIB}M' {device}"))?;
        resync(report, site, primary, &device)?;
        synced_writes(report, site, primary, &device)
    })
}

/// Changes every hundredth block while the secondary is off.
fn resync(report: &mut Report, site: &mut Site, primary: &str, device: &str) -> Result<()> {
    let secondary = other(primary);
    site.host(secondary)?.cut_power();
    site.wait_for_copies(DATA, [(primary, "current"), (secondary, "stale")])?;
    let volume_kib = DATA_MIB * 1024;
    let count = volume_kib / BLOCK_KIB / 100;
    let blocks = format!("-c {count} -s {BLOCK_KIB}k -S {}k --pattern 2", 100 * BLOCK_KIB);
    site.host(primary)?.run(&format!("qemu-img bench -w -t none -f qcow2 {blocks} {device}"))?;
    site.power_on(secondary)?;
    site.wait_until_synced(DATA)?;
    let received = site.host(secondary)?.counter_kib("received")?;
    ensure!(received >= count * BLOCK_KIB, "only {received} KiB were resynced");
    ensure!(site.verify(DATA)? == 0, "the copies differ after the resync");
    let percent =
        100.0 * f64::from(u32::try_from(received)?) / f64::from(u32::try_from(volume_kib)?);
    let details = format!("{received} KiB of {DATA_MIB} MiB");
    report.with_runs(1).at_most("resynced after changes to 1 %", percent, 3.0, "%", &details);
    Ok(())
}

fn synced_writes(report: &mut Report, site: &mut Site, primary: &str, device: &str) -> Result<()> {
    for name in ["a", "b"] {
        site.host(name)?.run(MANUAL_RESOURCE)?;
    }
    let host = site.host(primary)?;
    host.run(
        "drbdadm wait-connect manual
         drbdadm new-current-uuid --clear-bitmap manual/0
         drbdadm primary manual
         qemu-io -t none -f raw -c 'write -P 1 0 8M' /dev/drbd1",
    )?;
    let mut managed = Vec::new();
    let mut manual = Vec::new();
    for _ in 0..WRITE_ROUNDS {
        managed.push(write_rate(host, "qcow2", device)?);
        manual.push(write_rate(host, "raw", "/dev/drbd1")?);
    }
    let managed = median(&mut managed);
    let manual = median(&mut manual);
    let details = format!("{managed:.0}/s against {manual:.0}/s");
    let title = "synced writes vs. a DRBD resource set up by hand";
    report.with_runs(WRITE_ROUNDS).at_least(title, managed / manual, 0.95, "×", &details);
    Ok(())
}

/// Writes per second, each followed by a flush.
fn write_rate(host: &mut Host, format: &str, device: &str) -> Result<f64> {
    let options = format!("-w -t none -d 1 --flush-interval 1 -s {BLOCK_KIB}k --pattern 3");
    let output = host.run(&format!("qemu-img bench {options} -c {WRITES} -f {format} {device}"))?;
    let seconds = output.split_whitespace().nth_back(1).and_then(|word| word.parse::<f64>().ok());
    Ok(f64::from(WRITES) / seconds.with_context(|| format!("qemu-img bench printed {output}"))?)
}
