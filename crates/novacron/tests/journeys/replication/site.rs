//! Runs a test on a site, and the steps that several tests share.

use std::io::Result;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use novacron_lab::replication::{Layout, Site, SiteConfig, VOLUME, Writes, items, other};
use serde_json::Value;

use crate::storage::writer;
use crate::support::daemon::{guest, novacron};

pub const HA: [&str; 2] = ["--ha", "restart"];
/// Matches the packets of replication, and no others.
pub const REPLICATION_PACKETS: &str = "tcp dport 24000-24999";

/// Prints the nodes' logs if the test fails.
pub fn with_site(layout: Layout, test: impl FnOnce(&mut Site) -> Result<()>) {
    let release = std::env::var_os("NOVACRON_RELEASE_BIN");
    let program = release.unwrap_or_else(|| novacron().get_program().into()).into();
    let config = SiteConfig { program, kernel: guest("hostkernel"), layout };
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

/// Waits until the copy on `host` is in `state`, and the one on the other host is current.
pub fn wait_for_copy(site: &Site, host: &str, state: &str) -> Result<()> {
    site.wait_for_copies(VOLUME, [(host, state), (other(host), "current")]).map(drop)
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

pub fn reports(volume: &Value) -> &[Value] {
    items(&volume["status"]["replica_reports"])
}

pub fn wait_for_one_primary(site: &Site, volume: &str, host: &str) -> Result<()> {
    let is_settled = |report: &Value| {
        report["is_primary"] == (report["node"] == host) && report["allows_two_primaries"] == false
    };
    let all_are_settled = |volume: &Value| reports(volume).iter().all(is_settled);
    site.until(&["volume", "show", volume], "one primary", all_are_settled)?;
    site.wait_until_synced(volume).map(drop)
}

/// Migrates the guest, and returns the steps that the command has shown.
pub fn migrate(site: &Site, host: &str) -> Result<String> {
    let args = ["migrate", "web", "--to", host, "--max-downtime", "30s", "--timeout", "3m"];
    let output = site.cli().args(args).output()?;
    let steps = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{steps}");
    Ok(steps)
}
