//! The steps that several tests of replicated pools share.

use std::io::Result;

use novacron_lab::site::{Layout, Site, Storage, VOLUME, items, other};
use serde_json::Value;

use crate::support::site::run_on_site;

/// Matches the packets of replication, and no others.
pub const REPLICATION_PACKETS: &str = "tcp dport 24000-24999";

pub fn with_site(layout: Layout, test: impl FnOnce(&mut Site) -> Result<()>) {
    run_on_site(layout, Storage::Replicated, test);
}

/// Waits until the copy on `host` is in `state`, and the one on the other host is current.
pub fn wait_for_copy(site: &Site, host: &str, state: &str) -> Result<()> {
    site.wait_for_copies(VOLUME, [(host, state), (other(host), "current")]).map(drop)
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
