//! SAN pools with real LVM on emulated hosts: growth, allocation and creation.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::site::{Layout, POOL, Site, Storage, VM};

use super::replication::on_site;
use super::report::{Report, median};
use crate::guest::{self, Guest};

/// Emulated iSCSI would slow the guest far more than it slows LVM.
const STORAGE: Storage = Storage::SharedDisk { gib: 64 };
const WRITTEN_MIB: u32 = 8192;
const WRITE_POLL_INTERVAL: Duration = Duration::from_secs(5);

const FEW_VOLUMES: usize = 10;
const MANY_VOLUMES: usize = 200;
const CREATIONS: usize = 5;

fn used_gib(site: &Site, volume: &str) -> Result<f64> {
    let volume = site.json(&["volume", "show", volume])?;
    let used = volume["status"]["data"]["used"].as_f64().context("the volume has no usage")?;
    Ok(used / f64::from(1 << 30))
}

pub fn measure_growth(report: &mut Report) -> Result<()> {
    let micro = guest::path(Guest::Micro, false)?;
    on_site(Layout::TwoWorkers, STORAGE, |site| {
        site.run(&["volume", "create", "data", "--size", "100GiB", "--pool", POOL])?;
        let title = "space allocated for a new 100 GiB volume";
        report.with_runs(1).at_most(title, used_gib(site, "data")?, 2.0, "GiB", "");

        site.run(&["image", "import", &micro.to_string_lossy(), "--name", "micro"])?;
        let size = ["--cpus", "1", "--memory", "128MiB", "--node", "a"];
        site.run(&[&["launch", "micro", VM, "--volume", "data"][..], &size].concat())?;
        let seconds = write_sequentially(site)?;
        let pauses = f64::from(u32::try_from(site.host("a")?.count_io_pauses()?)?);
        let used = used_gib(site, "data")?;
        ensure!(used * 1024.0 >= f64::from(WRITTEN_MIB), "the volume has only {used} GiB");
        let rate = f64::from(WRITTEN_MIB) / seconds;
        let details = format!("at {rate:.0} MiB/s; the volume grew to {used:.0} GiB");
        report.with_runs(1).at_most("guest pauses while writing 8 GiB", pauses, 0.0, "", &details);
        Ok(())
    })
}

/// Returns the duration of the writes, in seconds.
fn write_sequentially(site: &Site) -> Result<f64> {
    let exec = ["exec", VM, "--", "sh", "-c"];
    site.until(&["vm", "show", VM], "its agent", |vm| {
        vm["status"]["runtime"]["agent"].is_object()
    })?;
    // QEMU would not allocate zeros.
    let write = format!(
        "head -c 16777216 /dev/urandom > /tmp/block
         (for n in $(seq 0 {}); do
              dd if=/tmp/block of=/dev/vda bs=16M seek=$n oflag=direct || {{ n=failed; break; }}
          done; echo $n > /tmp/last) > /dev/null 2>&1 &",
        WRITTEN_MIB / 16 - 1
    );
    site.run(&[&exec[..], &[&write]].concat())?;
    let started = Instant::now();
    let last = loop {
        match site.run(&[&exec[..], &["cat /tmp/last"]].concat()) {
            Ok(last) => break last,
            Err(_) => std::thread::sleep(WRITE_POLL_INTERVAL),
        }
        ensure!(started.elapsed() < Duration::from_hours(1), "the guest does not finish");
    };
    ensure!(last.trim().parse() == Ok(WRITTEN_MIB / 16 - 1), "a write has failed");
    Ok(started.elapsed().as_secs_f64())
}

pub fn measure_creation(report: &mut Report) -> Result<()> {
    on_site(Layout::TwoWorkers, STORAGE, |site| {
        add_logical_volumes(site, 0..FEW_VOLUMES)?;
        let few = creation_seconds(site)?;
        add_logical_volumes(site, FEW_VOLUMES..MANY_VOLUMES)?;
        let many = creation_seconds(site)?;
        let title = "creating a volume, with 200 against 10 in the pool";
        let details = format!("{many:.1} s against {few:.1} s");
        report.with_runs(CREATIONS).at_most(title, many / few, 3.0, "×", &details);
        Ok(())
    })
}

/// Adds the logical volumes of idle volumes. Creating that many through the API would take an
/// emulated host about 20 minutes. The daemons change no metadata meanwhile.
fn add_logical_volumes(site: &mut Site, numbers: std::ops::Range<usize>) -> Result<()> {
    let script = format!(
        "group=$(vgs --foreign --noheadings -o name | tr -d ' ')
         export LVM_SYSTEM_DIR=$(mktemp -d)
         echo \"global {{ activation=0 system_id_source='lvmlocal' }} local {{ system_id='$group' }}
               backup {{ backup=0 archive=0 }}\" > $LVM_SYSTEM_DIR/lvm.conf
         for n in $(seq {} {}); do
             echo lvcreate -an -Zn -Wn -L128m --addtag ready -n $(printf v_%032x_0 $n) $group
         done | lvm >&2
         lvs --foreign --noheadings | wc -l",
        numbers.start + 1,
        numbers.end
    );
    let count = site.host("a")?.run(&script)?;
    ensure!(count.trim().parse() == Ok(numbers.end), "the pool has {count} logical volumes");
    Ok(())
}

fn creation_seconds(site: &Site) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..CREATIONS {
        let started = Instant::now();
        site.run(&["volume", "create", "new", "--size", "10GiB", "--pool", POOL])?;
        times.push(started.elapsed().as_secs_f64());
        site.run(&["volume", "delete", "new", "--yes"])?;
    }
    Ok(median(&mut times))
}
