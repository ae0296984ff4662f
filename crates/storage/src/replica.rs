//! One node's copy of a replicated volume: what can be observed, and the single steps that change
//! it. The agent decides which step is next, and [`crate::drbd`] carries it out.

use novacron_model::{Bytes, Name};
use serde::{Deserialize, Serialize};

/// Everything that a node has of a volume. The default is nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalCopy {
    /// Present from the start of the creation to the end of the deletion.
    pub endpoint: Option<Endpoint>,
    /// The size of the logical volume, once it has been created.
    pub size: Option<Bytes>,
    /// The disk has had an I/O error since it was last attached. This survives a reboot.
    pub has_failed: bool,
    /// The peer is out of the replica set, so writes may continue without it.
    pub is_peer_fenced: bool,
    /// Absent until the copy is attached, which it must be again after each boot.
    pub resource: Option<Resource>,
}

/// What a peer needs in order to connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub port: u16,
    pub public_key: String,
}

/// The other copy's node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub node: Name,
    pub endpoint: Endpoint,
    /// The cluster or data addresses of this node and of the peer, each as `HOST:PORT`.
    pub local_address: String,
    pub address: String,
}

/// The state of a DRBD resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    pub is_primary: bool,
    /// I/O is held.
    pub is_suspended: bool,
    pub disk: DiskState,
    /// The size of the replicated device.
    pub size: Bytes,
    pub link: Link,
    /// The data in which the copies are known to differ.
    pub out_of_sync: Bytes,
    pub settings: Settings,
}

/// What a resource was last configured with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub peer: Option<Peer>,
    pub allows_two_primaries: bool,
    pub resync_rate: Bytes,
}

/// DRBD's disk states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskState {
    Diskless,
    /// A state that ends by itself, during an attach, a detach or a handshake.
    Changing,
    Inconsistent,
    Outdated,
    /// Intact, but not known to be the newest.
    Consistent,
    UpToDate,
}

/// The connection to the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// It is not configured, or DRBD has refused the peer.
    StandAlone,
    Connecting,
    Connected(Connection),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    pub is_peer_primary: bool,
    pub peer_disk: DiskState,
    pub activity: Activity,
}

/// What a connection carries besides writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Idle,
    Resync,
    Verify,
}

/// What DRBD is told about a new copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialContent {
    /// It is all zeros, as the volume was at its creation.
    Zeros,
    /// It needs a full resync.
    Unknown,
    /// No copy may be created; one that exists is adopted.
    Existing,
}

/// What must hold for a disk to be attached. Checking it takes access to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttachCondition {
    /// The thin pool is not full.
    FreeSpace,
    /// The metadata marks the disk as inconsistent, so DRBD cannot take it for an up-to-date one.
    UnfinishedResync,
}

/// One change to a copy. Each can be repeated after a crash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Create {
        size: Bytes,
        content: InitialContent,
    },
    /// Enlarges the logical volume.
    Extend(Bytes),
    /// Enlarges the device to the smaller of both logical volumes, or to this one if it is alone.
    Resize {
        is_alone: bool,
    },
    Attach {
        resync_rate: Bytes,
        condition: Option<AttachCondition>,
    },
    SetResyncRate(Bytes),
    /// With `discards_data`, this copy loses if both have been written independently.
    Connect {
        peer: Peer,
        allows_two_primaries: bool,
        discards_data: bool,
    },
    /// Drops the connection without the peer's consent, so that a primary peer holds its writes.
    Disconnect,
    AllowTwoPrimaries(bool),
    /// Fails while the peer is neither connected nor fenced. `is_forced` accepts an outdated disk.
    Promote {
        is_forced: bool,
    },
    /// Fails while the device is open.
    Demote,
    SetPeerFenced(bool),
    /// Completes the I/O that is held.
    Resume,
    Verify,
    Delete,
}

impl Resource {
    pub fn connection(&self) -> Option<Connection> {
        match self.link {
            Link::Connected(connection) => Some(connection),
            Link::StandAlone | Link::Connecting => None,
        }
    }
}

impl DiskState {
    /// Whether DRBD knows that the disk lacks writes.
    pub fn is_behind(self) -> bool {
        matches!(self, Self::Diskless | Self::Inconsistent | Self::Outdated)
    }
}
