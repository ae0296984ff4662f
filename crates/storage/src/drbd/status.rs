//! Reads the state of a resource from `drbdsetup events2`.

use novacron_model::{Bytes, Result};

use super::setup;
use crate::replica::{Activity, Connection, DiskState, Link, Resource, Settings};

pub(super) async fn read(name: &str, settings: Settings) -> Result<Option<Resource>> {
    let text = setup::run("drbdsetup", &["events2", "--now", "--statistics", name]).await?;
    Ok(parse(&text, settings))
}

/// A resource without its device counts as absent: its creation was interrupted.
fn parse(text: &str, settings: Settings) -> Option<Resource> {
    let field = |object: &str, name: &str| {
        let mut lines = text.lines().map(str::split_whitespace);
        let mut words = lines.find(|words| words.clone().nth(1) == Some(object))?;
        words.find_map(|word| word.strip_prefix(name)?.strip_prefix(':'))
    };
    let kibibytes = |object: &str, name: &str| {
        Bytes(field(object, name).and_then(|text| text.parse().ok()).unwrap_or(0) * Bytes::KIB)
    };
    let activity = match field("peer-device", "replication") {
        None | Some("Off") => None,
        Some("Established") => Some(Activity::Idle),
        Some("VerifyS" | "VerifyT") => Some(Activity::Verify),
        Some(_) => Some(Activity::Resync),
    };
    let link = match (field("connection", "connection"), activity) {
        (None | Some("StandAlone"), _) => Link::StandAlone,
        (Some("Connected"), Some(activity)) => Link::Connected(Connection {
            is_peer_primary: field("connection", "role") == Some("Primary"),
            peer_disk: disk_state(field("peer-device", "peer-disk")?),
            activity,
        }),
        _ => Link::Connecting,
    };
    Some(Resource {
        is_primary: field("resource", "role")? == "Primary",
        is_suspended: field("resource", "suspended")? != "no",
        disk: disk_state(field("device", "disk")?),
        size: kibibytes("device", "size"),
        link,
        out_of_sync: kibibytes("peer-device", "out-of-sync"),
        settings,
    })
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

    const SYNCING: &str = "\
exists resource name:r role:Primary suspended:no write-ordering:flush
exists connection name:r conn-name:peer connection:Connected role:Secondary congested:no
exists device name:r volume:0 minor:24000 disk:UpToDate size:131072 read:0 written:8 blocked:no
exists peer-device name:r conn-name:peer volume:0 replication:SyncSource peer-disk:Inconsistent \
resync-suspended:no received:0 sent:8 out-of-sync:4096 pending:0 unacked:0
exists -
";

    #[test]
    fn a_resync_source_is_read() {
        let resource = parse(SYNCING, Settings::default()).unwrap();
        let (peer_disk, activity) = (DiskState::Inconsistent, Activity::Resync);
        let connection = Connection { is_peer_primary: false, peer_disk, activity };
        assert_eq!(resource.link, Link::Connected(connection));
        assert!(resource.is_primary && !resource.is_suspended);
        assert_eq!([resource.size, resource.out_of_sync], [Bytes::mib(128), Bytes::mib(4)]);
    }

    #[test]
    fn a_peer_in_its_handshake_is_not_connected() {
        let text =
            SYNCING.replace("SyncSource", "Off").replace("suspended:no w", "suspended:fencing w");
        let resource = parse(&text, Settings::default()).unwrap();
        assert_eq!(resource.link, Link::Connecting);
        assert!(resource.is_suspended);
    }

    #[test]
    fn a_resource_without_a_device_is_absent() {
        assert_eq!(parse("exists -\n", Settings::default()), None);
        assert_eq!(parse(SYNCING.lines().next().unwrap(), Settings::default()), None);
    }
}
