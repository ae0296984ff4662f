//! SAN pools with real iSCSI, NVMe/TCP, multipath and LVM, on two nested test hosts.

mod contract;
mod device;
mod failover;
mod guest;
mod outages;
mod transports;
mod volumes;

use std::io::Result;

use novacron_lab::site::{Layout, POOL, Site, Storage, items};
use serde_json::Value;

use crate::support::site::run_on_site;

const SHOW_POOL: [&str; 3] = ["pool", "show", POOL];

fn with_lun(gib: u64, test: impl FnOnce(&mut Site) -> Result<()>) {
    run_on_site(Layout::TwoWorkers, Storage::San { gib }, test);
}

/// The pool's usage, as one host reports it.
fn usage_on<'a>(pool: &'a Value, host: &str) -> &'a Value {
    let report = items(&pool["status"]["nodes"]).iter().find(|report| report["node"] == host);
    report.map_or(&Value::Null, |report| &report["usage"])
}

/// Waits until a host reports these paths as working.
fn wait_for_paths(site: &Site, host: &str, working: [bool; 2]) -> Result<Value> {
    site.until(&SHOW_POOL, &format!("paths {working:?} of {host}"), |pool| {
        let paths = items(&usage_on(pool, host)["paths"]);
        paths.iter().map(|path| path["error"].is_null()).eq(working)
    })
}

/// Waits until the pool has no logical volume, and no host maps one.
fn wait_until_empty(site: &mut Site) -> Result<()> {
    for host in ["a", "b"] {
        let left = "dmsetup ls --target linear | grep -v 'No devices'; lvs --foreign --noheadings";
        let wait = format!("while [ -n \"$({left})\" ]; do sleep 1; done");
        site.host(host)?
            .run(&format!("cat > /run/wait <<'END'\n{wait}\nEND\ntimeout 90 sh /run/wait"))?;
    }
    Ok(())
}
