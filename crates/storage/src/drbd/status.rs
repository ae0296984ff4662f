//! Reads the state of a device from `/proc/drbd`.
//!
//! `drbdsetup` can block. A command that waits for a guest's held writes keeps a lock that all
//! others need, and the writes stay held until the agent has seen that the peer is lost.

use std::io::ErrorKind;
use std::path::Path;

use novacron_model::{Bytes, Result};

use super::setup::STATUS_FILE;
use crate::io_error;
use crate::replica::{Activity, Connection, DiskState, Link, Resource, Settings};

/// A number from the device's directory in sysfs.
pub(super) fn attribute(minor: u16, name: &str) -> Option<u64> {
    std::fs::read_to_string(format!("/sys/block/drbd{minor}/{name}")).ok()?.trim().parse().ok()
}

pub(super) fn size(minor: u16) -> Bytes {
    Bytes(attribute(minor, "size").unwrap_or(0) * 512)
}

pub(super) async fn read(minor: u16, settings: Settings) -> Result<Option<Resource>> {
    match tokio::fs::read_to_string(STATUS_FILE).await {
        Ok(text) => Ok(parse(&text, minor, size(minor), settings)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error::at(Path::new(STATUS_FILE), "read")(error)),
    }
}

/// Parses a device's two lines in `/proc/drbd`; `None` if it is not listed or not understood.
/// `size` and `settings` are not in that file, and are only passed on to the result.
///
/// ```text
/// MINOR: cs:CONNECTION ro:ROLE/PEER_ROLE ds:DISK/PEER_DISK PROTOCOL IO_FLAGS
///     ns:8 nr:0 ... oos:OUT_OF_SYNC_KIB
/// ```
fn parse(text: &str, minor: u16, size: Bytes, settings: Settings) -> Option<Resource> {
    let start = format!("{minor}: ");
    let mut lines = text.lines().skip_while(|line| !line.starts_with(&start));
    let states = match lines.next()?.strip_prefix(&start)? {
        // A device with neither a disk nor a connection has no other fields, and no counters.
        "cs:Unconfigured" => "cs:StandAlone ro:Secondary/Unknown ds:Diskless/DUnknown r-----",
        states => states,
    };
    let counters = lines.next().filter(|line| line.starts_with(' ')).unwrap_or_default();

    let (role, peer_role) = field(states, "ro:")?.split_once('/')?;
    let (disk, peer_disk) = field(states, "ds:")?.split_once('/')?;
    let io_flags = states.split_whitespace().next_back()?;

    let connected = |activity| {
        let is_peer_primary = peer_role == "Primary";
        Link::Connected(Connection { is_peer_primary, peer_disk: disk_state(peer_disk), activity })
    };
    let link = match field(states, "cs:")? {
        "StandAlone" => Link::StandAlone,
        "Connected" => connected(Activity::Idle),
        "VerifyS" | "VerifyT" => connected(Activity::Verify),
        name if name.contains("Sync") || name.contains("BitMap") => connected(Activity::Resync),
        // Such as `WFConnection`, `Unconnected` and `NetworkFailure`.
        _ => Link::Connecting,
    };

    let out_of_sync_kib = field(counters, "oos:").and_then(|text| text.parse().ok()).unwrap_or(0);
    Some(Resource {
        is_primary: role == "Primary",
        is_suspended: io_flags.starts_with('s'),
        disk: disk_state(disk),
        size,
        link,
        out_of_sync: Bytes(out_of_sync_kib * Bytes::KIB),
        settings,
    })
}

fn field<'a>(line: &'a str, prefix: &str) -> Option<&'a str> {
    line.split_whitespace().find_map(|word| word.strip_prefix(prefix))
}

fn disk_state(name: &str) -> DiskState {
    match name {
        "Diskless" => DiskState::Diskless,
        "Inconsistent" => DiskState::Inconsistent,
        "Outdated" => DiskState::Outdated,
        "Consistent" => DiskState::Consistent,
        "UpToDate" => DiskState::UpToDate,
        _ => DiskState::Changing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUS: &str = "\
version: 8.4.11 (api:1/proto:86-101)

24000: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:8 nr:0 dw:8 dr:0 al:1 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4096
\t[>....................] sync'ed:  6.3% (4096/4096)K
24001: cs:Unconfigured
24002: cs:WFReportParams ro:Primary/Unknown ds:UpToDate/DUnknown C s-----
    ns:8 nr:0 dw:8 dr:0 al:1 bm:0 lo:0 pe:0 ua:0 ap:1 ep:1 wo:f oos:12
";

    fn resource(minor: u16) -> Option<Resource> {
        parse(STATUS, minor, Bytes::mib(128), Settings::default())
    }

    #[test]
    fn a_resync_source_is_read() {
        let resource = resource(24000).unwrap();
        let (peer_disk, activity) = (DiskState::Inconsistent, Activity::Resync);
        let connection = Connection { is_peer_primary: false, peer_disk, activity };
        assert_eq!(resource.link, Link::Connected(connection));
        assert!(resource.is_primary && !resource.is_suspended);
        assert_eq!(resource.out_of_sync, Bytes::mib(4));
    }

    #[test]
    fn a_peer_in_its_handshake_is_not_connected() {
        let resource = resource(24002).unwrap();
        assert_eq!(resource.link, Link::Connecting);
        assert!(resource.is_suspended);
    }

    #[test]
    fn an_unconfigured_device_differs_from_an_absent_one() {
        let Resource { link, disk, out_of_sync, .. } = resource(24001).unwrap();
        assert_eq!((link, disk, out_of_sync), (Link::StandAlone, DiskState::Diskless, Bytes(0)));
        assert_eq!(resource(24003), None);
    }
}
