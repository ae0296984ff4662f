//! The fixture for the tests of each rule, and tests of how the rules combine.

mod connections;
mod disks;
mod fencing;
mod membership;
mod roles;
mod verification;

use novacron_model::storage::replication::ReplicaDisk;
use novacron_storage::replica::DiskState::{
    Changing, Consistent, Diskless, Inconsistent, Outdated, UpToDate,
};
use novacron_storage::replica::{Endpoint, Settings};

use super::*;

const HERE: &str = "a";
const PEER: &str = "b";
const THIRD: &str = "c";
const THIS_BOOT: &str = "boot-2";
const EARLIER_BOOT: &str = "boot-1";
const NOW: Time = Time(100_000);
const SIZE: Bytes = Bytes::gib(4);
const LARGER_SIZE: Bytes = Bytes::gib(8);
const RATE: Bytes = Bytes::mib(50);
const DIFFERENCES: Bytes = Bytes(4096);

fn name(node: &str) -> Name {
    Name::new(node).unwrap()
}

fn names(nodes: &[&str]) -> Vec<Name> {
    nodes.iter().copied().map(name).collect()
}

fn endpoint(node: &str) -> Endpoint {
    Endpoint { port: 24_000, public_key: format!("key-{node}") }
}

fn peer_on(node: &str) -> Peer {
    Peer {
        node: name(node),
        endpoint: endpoint(node),
        local_address: format!("{HERE}.test:7000"),
        address: format!("{node}.test:7000"),
    }
}

fn report_of(node: &str) -> ReplicaReport {
    ReplicaReport {
        node: name(node),
        boot_id: THIS_BOOT.to_owned(),
        secondary_boot_id: None,
        set_generation: 0,
        disk: ReplicaDisk::Consistent,
        was_created: true,
        size: SIZE,
        is_primary: false,
        allows_two_primaries: false,
        has_peer_failed: false,
        port: None,
        public_key: None,
        resync_percent: None,
        error: None,
    }
}

/// Owns the inputs of a [`View`] on the node [`HERE`]. Its builder methods return changed clones.
#[derive(Clone)]
struct Case {
    node: Name,
    is_location: bool,
    has_guest: bool,
    placement: ReplicaPlacement,
    set: ReplicaSet,
    settings: ReplicationSettings,
    copy: LocalCopy,
    was_created: bool,
    own_report: ReplicaReport,
    peer: Peer,
    peer_report: ReplicaReport,
    image_end: Bytes,
    has_waited_for_peer: bool,
    is_verifying: bool,
    served_verify_request: Option<Time>,
}

/// The volume's location before its promotion. Both copies are current, connected secondaries.
fn unpromoted() -> Case {
    let connection =
        Connection { is_peer_primary: false, peer_disk: UpToDate, activity: Activity::Idle };
    let resource = Resource {
        is_primary: false,
        is_suspended: false,
        disk: UpToDate,
        size: SIZE,
        link: Link::Connected(connection),
        out_of_sync: Bytes(0),
        settings: Settings {
            peer: Some(peer_on(PEER)),
            allows_two_primaries: false,
            resync_rate: RATE,
        },
    };

    Case {
        node: name(HERE),
        is_location: true,
        has_guest: false,
        placement: ReplicaPlacement {
            pool: name("mirrored"),
            nodes: names(&[HERE, PEER]),
            removing: Vec::new(),
            skips_initial_sync: false,
            migration_target: None,
            created_at: Time(0),
            verify_requested_at: None,
        },
        set: ReplicaSet {
            current: names(&[HERE, PEER]),
            device_size: SIZE,
            ..ReplicaSet::default()
        },
        settings: ReplicationSettings { resync_rate: RATE, ..ReplicationSettings::default() },
        copy: LocalCopy {
            endpoint: Some(endpoint(HERE)),
            size: Some(SIZE),
            has_failed: false,
            is_peer_fenced: false,
            resource: Some(resource),
        },
        was_created: true,
        own_report: report_of(HERE),
        peer: peer_on(PEER),
        peer_report: report_of(PEER),
        image_end: Bytes(0),
        has_waited_for_peer: false,
        is_verifying: false,
        served_verify_request: None,
    }
}

/// The primary of a healthy volume with a guest.
fn primary() -> Case {
    unpromoted().with(|case| {
        case.resource().is_primary = true;
        case.has_guest = true;
    })
}

/// The secondary of a healthy volume.
fn secondary() -> Case {
    unpromoted().located_on_peer().peer_primary()
}

impl Case {
    fn view(&self) -> View<'_> {
        View {
            node: &self.node,
            is_location: self.is_location,
            has_guest: self.has_guest,
            placement: &self.placement,
            set: &self.set,
            settings: self.settings,
            copy: &self.copy,
            was_created: self.was_created,
            boot_id: THIS_BOOT,
            own_report: Some(&self.own_report),
            peer: Some(&self.peer),
            peer_report: Some(&self.peer_report),
            virtual_size: Bytes::gib(1),
            image_end: self.image_end,
            has_waited_for_peer: self.has_waited_for_peer,
            is_verifying: self.is_verifying,
            served_verify_request: self.served_verify_request,
            now: NOW,
        }
    }

    fn steps(&self) -> Vec<Step> {
        due_steps(&self.view())
    }

    /// Applies one of the rules that need a DRBD resource.
    fn apply(&self, rule: fn(&View<'_>, &Resource) -> Option<Step>) -> Option<Step> {
        rule(&self.view(), self.copy.resource.as_ref().unwrap())
    }

    /// The next generation of the set, confirmed and with these members.
    fn next_set(&self, nodes: &[&str]) -> ReplicaSet {
        let owned = names(nodes);
        let members: Vec<&Name> = owned.iter().collect();
        self.set.with_current(&members, NOW)
    }

    fn resource(&mut self) -> &mut Resource {
        self.copy.resource.as_mut().unwrap()
    }

    fn connection(&mut self) -> &mut Connection {
        let Link::Connected(connection) = &mut self.resource().link else {
            panic!("the peer is not connected");
        };
        connection
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut case = self.clone();
        change(&mut case);
        case
    }

    fn current(&self, nodes: &[&str]) -> Self {
        self.with(|case| case.set.current = names(nodes))
    }

    fn stale(&self) -> Self {
        self.current(&[PEER])
    }

    fn unconfirmed(&self) -> Self {
        self.with(|case| case.set.is_unconfirmed = true)
    }

    fn forced(&self) -> Self {
        self.with(|case| case.set.is_forced = true)
    }

    fn required_size(&self, size: Bytes) -> Self {
        self.with(|case| case.set.device_size = size)
    }

    fn placed_on(&self, nodes: &[&str]) -> Self {
        self.with(|case| case.placement.nodes = names(nodes))
    }

    fn located_on_peer(&self) -> Self {
        self.with(|case| case.is_location = false)
    }

    fn migrating_to(&self, node: &str) -> Self {
        self.with(|case| case.placement.migration_target = Some(name(node)))
    }

    /// The other copy is placed on [`THIRD`], but DRBD is still configured for [`PEER`].
    fn peer_replaced(&self) -> Self {
        self.placed_on(&[HERE, THIRD]).with(|case| case.peer = peer_on(THIRD))
    }

    fn fenced(&self) -> Self {
        self.with(|case| case.copy.is_peer_fenced = true)
    }

    /// An I/O error is on record, whatever DRBD says about the disk.
    fn failed(&self) -> Self {
        self.with(|case| case.copy.has_failed = true)
    }

    fn without_resource(&self) -> Self {
        self.with(|case| case.copy.resource = None)
    }

    fn without_copy(&self) -> Self {
        self.with(|case| case.copy = LocalCopy::default())
    }

    fn disk(&self, disk: DiskState) -> Self {
        self.with(|case| case.resource().disk = disk)
    }

    fn suspended(&self) -> Self {
        self.with(|case| case.resource().is_suspended = true)
    }

    fn with_differences(&self) -> Self {
        self.with(|case| case.resource().out_of_sync = DIFFERENCES)
    }

    fn verifying(&self) -> Self {
        self.with(|case| case.is_verifying = true)
    }

    fn allowing_two_primaries(&self) -> Self {
        self.with(|case| case.resource().settings.allows_two_primaries = true)
    }

    fn connecting(&self) -> Self {
        self.with(|case| case.resource().link = Link::Connecting)
    }

    fn standalone(&self) -> Self {
        self.with(|case| case.resource().link = Link::StandAlone)
    }

    fn activity(&self, activity: Activity) -> Self {
        self.with(|case| case.connection().activity = activity)
    }

    fn peer_disk(&self, disk: DiskState) -> Self {
        self.with(|case| case.connection().peer_disk = disk)
    }

    fn peer_primary(&self) -> Self {
        self.with(|case| {
            case.connection().is_peer_primary = true;
            case.peer_report.is_primary = true;
        })
    }
}

#[test]
fn a_healthy_volume_needs_no_step() {
    assert_eq!(primary().steps(), []);
    assert_eq!(secondary().steps(), []);
}

#[test]
fn the_fence_is_cleared_before_the_peer_rejoins() {
    let resynced = primary().current(&[HERE]);

    assert_eq!(resynced.fenced().steps(), [Step::Do(Action::SetPeerFenced(false))]);
    assert_eq!(resynced.steps(), [Step::Commit(resynced.next_set(&[HERE, PEER]))]);
}

#[test]
fn a_failover_disconnects_and_fences_the_old_primary_before_the_promotion() {
    let connected = unpromoted().current(&[HERE]).peer_primary();
    assert_eq!(connected.steps(), [Step::Do(Action::Disconnect)]);

    let alone = connected.standalone();
    assert_eq!(alone.steps(), [Step::FencePeer(alone.next_set(&[HERE]))]);
    assert_eq!(alone.fenced().steps(), [Step::Do(Action::Promote { is_forced: false })]);
}

#[test]
fn a_repair_fences_the_peer_before_it_disconnects() {
    let differing = primary().with_differences();
    assert_eq!(differing.steps(), [Step::FencePeer(differing.next_set(&[HERE]))]);

    assert_eq!(differing.current(&[HERE]).fenced().steps(), [Step::Do(Action::Disconnect)]);
}

#[test]
fn only_the_primary_on_the_location_grows_the_device() {
    let fill = |case: &mut Case| case.image_end = SIZE;
    assert!(matches!(primary().with(fill).steps().as_slice(), [Step::Commit(_)]));

    let target = primary().located_on_peer().migrating_to(HERE).allowing_two_primaries();
    assert_eq!(target.with(fill).steps(), []);
    assert_eq!(unpromoted().peer_primary().with(fill).steps(), []);
}
