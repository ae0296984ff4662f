//! Lists the targets and LUNs behind iSCSI portals.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use novacron_model::storage::pool::{DiscoveredLun, SanDiscovery};
use novacron_model::{Error, Result};
use tokio::time::{Instant, sleep};

use super::{
    configure, disk, iscsiadm, read_record, rescan, run_iscsiadm, run_on_session, session,
    start_session,
};
use crate::dir::blocking;
use crate::io_error;
use crate::san::lun::{
    Disk, SCAN_POLL_INTERVAL, SESSION_LOCK, entries, multipath, read, settle_udev,
};
use crate::san::{Chap, IscsiPath};

/// The SCSI device type of a disk. Arrays also list their controllers as LUNs.
const DISK_TYPE: &str = "0";
/// How long the kernel may take to create the devices of a scanned target.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Lists the LUNs of each target behind the portals. It removes the sessions and records that it
/// creates, and warns of those that the host has begun to use.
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
        if let Err(error) = scan_target(&mut discovery, &path, chap.as_ref()).await {
            discovery.warnings.push(format!("{}: {}", path.target, error.message));
        }
    }
    discovery
}

async fn list_targets(portal: SocketAddr) -> Result<Vec<IscsiPath>> {
    let address = portal.to_string();
    let mut args = vec!["--mode", "discovery", "--type", "sendtargets"];
    // By default, it replaces the host's records of all these targets.
    args.extend(["--portal", address.as_str(), "--op", "nonpersistent"]);
    Ok(parse_targets(&run_iscsiadm(&args).await?.text()?, portal))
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
        is_plain.then(|| (target.to_owned(), is_chosen))
    };
    let mut targets: Vec<_> = listing.lines().filter_map(parse).collect();

    // Behind NAT or a group address, no line names the portal. The login then shows what it serves.
    if targets.iter().any(|(_, is_chosen)| *is_chosen) {
        targets.retain(|(_, is_chosen)| *is_chosen);
    }

    targets.sort();
    targets.dedup();
    targets.into_iter().map(|(target, _)| IscsiPath { portal, target }).collect()
}

/// Adds the LUNs of one target to the discovery. Changes no existing session or record, which may
/// be a pool's or the operator's.
async fn scan_target(
    discovery: &mut SanDiscovery,
    path: &IscsiPath,
    chap: Option<&Chap>,
) -> Result<()> {
    let _sessions = SESSION_LOCK.write().await;
    if session(path).is_some() {
        return add_luns(discovery, path).await;
    }
    if read_record(path).await?.is_some() {
        return scan_in_new_session(discovery, path).await;
    }

    let scanned = match configure(path, chap).await {
        Ok(()) => scan_in_new_session(discovery, path).await,
        Err(error) => Err(error),
    };

    // The record holds the password. `iscsiadm` refuses to delete it while it has a session.
    let deleted = iscsiadm(path, &["--op", "delete"]).await;
    scanned.and(deleted)
}

async fn scan_in_new_session(discovery: &mut SanDiscovery, path: &IscsiPath) -> Result<()> {
    let devices = Path::new("/sys/block");
    let existing = list_disks(devices).map_err(io_error::at(devices, "read"))?;

    start_session(path).await?;
    let scanned = add_luns(discovery, path).await;

    log_out_if_unused(path, &existing).await.map_err(|error| Error {
        message: format!("the node stays logged in to portal {}: {}", path.portal, error.message),
        ..error
    })?;
    scanned
}

/// Unlisted multipath maps are removed later, so a failed read must be an error.
fn list_disks(directory: &Path) -> io::Result<Vec<Disk>> {
    let mut disks = Vec::new();
    for entry in fs::read_dir(directory)? {
        disks.push(Disk::from_path(&entry?.path()));
    }
    Ok(disks)
}

/// Ends a session that the discovery has started, and fails if the host has begun to use one of its
/// disks. `existing` are the host's block devices before the login.
async fn log_out_if_unused(path: &IscsiPath, existing: &[Disk]) -> Result<()> {
    // `iscsiadm` also matches a session that the operator has opened under the portal's host name.
    let session =
        session(path).ok_or_else(|| Error::conflict("the session has another address"))?;

    // udev probes each new disk, and may hand it to `multipathd` or LVM.
    settle_udev().await?;

    for number in lun_numbers(path) {
        let Some(disk) = disk(path, number) else { continue };

        // An older map is a pool's or the operator's, and this may be its only working path.
        for holder in disk.related("holders") {
            if multipath::is_map(&holder) && !existing.contains(&holder) {
                multipath::remove_map(&holder).await?;
            }
        }
        blocking(move || check_unclaimed(&disk.node())).await?;
    }

    run_on_session(&session, "--logout").await?;
    tracing::info!(portal = %path.portal, iqn = path.target, "logged out after an iSCSI discovery");
    Ok(())
}

/// Fails if the disk or one of its partitions is mounted, or is part of another device.
fn check_unclaimed(device: &Path) -> Result<()> {
    let flags = libc::O_EXCL | libc::O_NONBLOCK;
    match File::options().read(true).custom_flags(flags).open(device) {
        Ok(_) => Ok(()),
        Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
            Err(Error::conflict(format!("{} is in use; see `lsblk`", device.display())))
        }
        Err(error) => Err(io_error::from_io(device, "open", &error)),
    }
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

async fn add_luns(discovery: &mut SanDiscovery, path: &IscsiPath) -> Result<()> {
    rescan(path).await?;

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
    Ok(())
}

/// Adds a path to the LUN in `luns` with the same WWID and number, or else as a new LUN. A disk
/// without a WWID cannot be recognized on another path, so it is always a new LUN.
fn add_path(luns: &mut Vec<DiscoveredLun>, path: &IscsiPath, lun: u32, disk: &Disk) {
    let wwid = multipath::wwid(disk);
    let portal = path.portal.to_string();

    let same_lun =
        luns.iter_mut().find(|known| !wwid.is_empty() && known.wwid == wwid && known.lun == lun);
    let Some(known) = same_lun else {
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

    // A pool has one path through each portal, so a second one is dropped. A path is listed as
    // `PORTAL`, or as `PORTAL/TARGET` if its target differs from that of the first path.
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
    fn a_target_behind_nat_is_tried_at_the_chosen_portal() {
        let portal = "192.0.2.5:3260".parse().unwrap();
        let listing = "10.0.1.5:3260,1 iqn.x:a\n10.0.2.5:3260,-1 iqn.x:a\n";
        let expected = IscsiPath { portal, target: "iqn.x:a".to_owned() };
        assert_eq!(parse_targets(listing, portal), [expected]);
    }

    #[test]
    fn only_plain_targets_of_the_chosen_portal_are_used() {
        let portal = "[fd00::5]:3260".parse().unwrap();
        let listing = "[fd00::5]:3260,1 iqn.x:a\n10.0.1.5:3260,2 iqn.x:b\n[fd00::5]:3260,1 a/b\n";
        let expected = IscsiPath { portal, target: "iqn.x:a".to_owned() };
        assert_eq!(parse_targets(listing, portal), [expected]);
    }
}
