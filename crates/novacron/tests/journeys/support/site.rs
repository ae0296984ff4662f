//! Runs a test on a site of emulated hosts, and the steps that several such tests share.

use std::io::Result;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;

use novacron_lab::site::{Layout, Site, SiteConfig, Storage, VOLUME, Writes};

use super::daemon::{guest, novacron};
use crate::storage::killed_in_steps::incompressible_bytes;
use crate::storage::writer::{self, PAYLOAD_AT, PAYLOAD_MIB};

pub const HA: [&str; 2] = ["--ha", "restart"];

/// The binary for emulated hosts: the release build, if the test run has one.
pub fn optimized_binary() -> PathBuf {
    let release = std::env::var_os("NOVACRON_RELEASE_BIN");
    release.unwrap_or_else(|| novacron().get_program().into()).into()
}

/// Prints the nodes' logs if the test fails.
pub fn run_on_site(layout: Layout, storage: Storage, test: impl FnOnce(&mut Site) -> Result<()>) {
    let program = optimized_binary();
    let config = SiteConfig { program, kernel: guest("hostkernel"), layout, storage };
    let mut site = Site::start(&config).unwrap_or_else(|error| panic!("{error}"));
    let run = AssertUnwindSafe(|| test(&mut site).unwrap_or_else(|error| panic!("{error}")));
    if let Err(panic) = catch_unwind(run) {
        eprintln!("{}", site.diagnostics());
        resume_unwind(panic);
    }
}

/// Returns the guest's host and its writes, once there are some.
pub fn launch_writer(site: &Site, flags: &[&str]) -> Result<(&'static str, Writes)> {
    let host = site.launch_writer(&writer::disk(4), flags)?;
    let mut writes = site.follow_writes()?;
    writes.wait_for_more()?;
    Ok((host, writes))
}

/// Waits until the guest has restarted on this host, and checks that it found every write.
pub fn assert_restarts_on(site: &Site, host: &str, mut before: Writes) -> Result<Writes> {
    before.stop();
    site.wait_until_running_on(host)?;
    let mut after = site.follow_writes()?;
    assert_eq!(after.count_lost(&before)?, 0);
    Ok(after)
}

/// Boots the guest again on its host, and checks that it finds every write.
pub fn assert_keeps_writes(site: &Site, mut before: Writes) -> Result<()> {
    before.wait_for_more()?;
    site.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"])?;
    before.stop();
    site.run(&["start", "web"])?;
    assert_restarts_on(site, site.primary(VOLUME)?, before).map(drop)
}

/// Migrates the guest, and returns the steps that the command has shown.
pub fn migrate(site: &Site, host: &str) -> Result<String> {
    let args = ["migrate", "web", "--to", host, "--max-downtime", "30s", "--timeout", "3m"];
    let output = site.cli().args(args).output()?;
    let steps = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{steps}");
    Ok(steps)
}

/// Checks the constant data of a volume that is not in use, and returns the volume's size.
pub fn assert_payload(site: &Site, volume: &str) -> Result<usize> {
    let output = site.cli().args(["volume", "export", volume, "-", "--format", "raw"]).output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let is_intact = output.stdout[PAYLOAD_AT..].starts_with(&incompressible_bytes(1, PAYLOAD_MIB));
    assert!(is_intact, "volume {volume} is damaged");
    Ok(output.stdout.len())
}

/// Backs up the VM, and returns whether only changes were read.
pub fn backup_is_incremental(site: &Site, name: &str) -> Result<bool> {
    let backup = site.json(&["backup", "create", "web", "--name", name])?;
    let data = &backup["status"]["data"];
    Ok(data["disks"][0]["rescan_reason"].is_null() && data["read"].as_u64().unwrap() < 8 << 20)
}
