//! Lists the targets and LUNs behind iSCSI portals.

use std::net::SocketAddr;
use std::time::Duration;

use novacron_model::Result;
use novacron_model::storage::pool::{DiscoveredLun, SanDiscovery};
use tokio::time::{Instant, sleep};

use super::{PACKAGE, configure, disk, has_record, iscsiadm, rescan, session, start_session};
use crate::san::lun::{Disk, SCAN_POLL_INTERVAL, entries, multipath, read, run};
use crate::san::{Chap, IscsiPath};

/// The SCSI device type of a disk. Arrays also list their controllers as LUNs.
const DISK_TYPE: &str = "0";
/// How long the kernel may take to create the devices of a scanned target.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Logs in to each target behind the portals. The sessions stay, because a pool or `multipathd` may
/// have begun to use them.
pub async fn discover_luns(portals: Vec<SocketAddr>, chap: Option<Chap>) -> SanDiscovery {
    let mut discovery = SanDiscovery::default();
    let mut paths = Vec::new();
    for portal in portals {
        match list_targets(portal).await {
            Ok(found) if found.is_empty() => {
                discovery.warnings.push(format!("portal {portal} offers no target to this node"));
            }
            Ok(found) => paths.extend(found),
            Err(error) => discovery.warnings.push(format!("portal {portal}: {}", error.message)),
        }
    }

    for path in paths {
        match ensure_session(&path, chap.as_ref()).await {
            Ok(()) => add_luns(&mut discovery, &path).await,
            Err(error) => discovery.warnings.push(format!("{}: {}", path.target, error.message)),
        }
    }
    discovery
}

async fn list_targets(portal: SocketAddr) -> Result<Vec<IscsiPath>> {
    let address = portal.to_string();
    let mut args = vec!["iscsiadm", "--mode", "discovery", "--type", "sendtargets"];
    // By default, it replaces the host's records of all these targets.
    args.extend(["--portal", address.as_str(), "--op", "nonpersistent"]);
    Ok(parse_targets(&run(PACKAGE, &args).await?, portal))
}

/// Reads lines of `ADDRESS,TAG NAME`. An array also lists its other ports, which the user has not
/// chosen. A name becomes an argument and a file name, so it must be plain.
fn parse_targets(listing: &str, portal: SocketAddr) -> Vec<IscsiPath> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte);
    let parse = |line: &str| {
        let (address, rest) = line.split_once(',')?;
        let target = rest.split_whitespace().nth(1)?;
        let is_plain = target.bytes().all(is_allowed) && !target.starts_with(['.', '-']);
        let is_chosen = address.parse::<SocketAddr>() == Ok(portal);
        (is_plain && is_chosen).then(|| IscsiPath { portal, target: target.to_owned() })
    };
    listing.lines().filter_map(parse).collect()
}

/// Changes no existing session or record, which may be a pool's or the operator's.
async fn ensure_session(path: &IscsiPath, chap: Option<&Chap>) -> Result<()> {
    if session(path).is_some() {
        return rescan(path).await;
    }

    let is_new = !has_record(path).await?;
    if is_new {
        configure(path, chap).await?;
    }
    let login = start_session(path).await;
    if is_new && login.is_err() {
        iscsiadm(path, &["--op", "delete"]).await?;
    }
    login?;
    rescan(path).await
}

/// The numbers of a session's disks, whose directories are named `HOST:BUS:TARGET:LUN`.
fn lun_numbers(path: &IscsiPath) -> Vec<u16> {
    let Some(session) = session(path) else { return Vec::new() };
    let mut numbers: Vec<u16> = entries(&session.join("device"), "target")
        .iter()
        .flat_map(|target| entries(target, ""))
        .filter(|unit| read(&unit.join("type")) == DISK_TYPE)
        .filter_map(|unit| unit.to_str()?.rsplit_once(':')?.1.parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers
}

async fn add_luns(discovery: &mut SanDiscovery, path: &IscsiPath) {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    for number in lun_numbers(path) {
        while disk(path, number).is_none() && Instant::now() < deadline {
            sleep(SCAN_POLL_INTERVAL).await;
        }
        match disk(path, number) {
            Some(disk) => add_path(&mut discovery.luns, path, number.into(), &disk),
            None => discovery.warnings.push(format!("{}: LUN {number} has no device", path.target)),
        }
    }
}

/// Paths belong together if they have the same WWID and LUN number.
fn add_path(luns: &mut Vec<DiscoveredLun>, path: &IscsiPath, lun: u32, disk: &Disk) {
    let wwid = multipath::wwid(disk);
    let portal = path.portal.to_string();
    let same =
        luns.iter_mut().find(|known| !wwid.is_empty() && known.wwid == wwid && known.lun == lun);
    let Some(known) = same else {
        let target = path.target.clone();
        luns.push(DiscoveredLun {
            wwid,
            size_bytes: disk.size(),
            portals: vec![portal],
            target,
            lun,
        });
        return;
    };

    // A pool has one path through each portal.
    if known.portals.iter().any(|listed| listed.split('/').next() == Some(portal.as_str())) {
        return;
    }
    let has_same_target = known.target == path.target;
    known.portals.push(if has_same_target { portal } else { format!("{portal}/{}", path.target) });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_targets_of_the_chosen_portal_are_used() {
        let portal = "[fd00::5]:3260".parse().unwrap();
        let listing = "[fd00::5]:3260,1 iqn.x:a\n10.0.1.5:3260,2 iqn.x:b\n[fd00::5]:3260,1 a/b\n";
        let expected = IscsiPath { portal, target: "iqn.x:a".to_owned() };
        assert_eq!(parse_targets(listing, portal), [expected]);
    }
}
