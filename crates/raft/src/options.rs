//! Tuning options; the defaults suit a real node.

use std::time::Duration;

/// The store's Raft timing and disk usage.
#[derive(Debug, Clone)]
pub struct Options {
    /// This member's number in the cluster.
    pub node: u64,
    /// Whether an empty store bootstraps a new cluster; otherwise it waits to be added to one.
    pub bootstrap: bool,
    /// The heartbeat interval, which is also a follower's response timeout. It must be long enough
    /// that a follower with a slow disk does not look dead.
    pub heartbeat: Duration,
    /// The minimum election timeout: how long a follower waits without hearing from a leader.
    pub election: Duration,
    /// The maximum random time added to `election`, to avoid split votes. A follower first waits
    /// for the sum of both, during which the previous leader may still be followed. Nodes must find
    /// the next leader before their leases expire.
    pub election_spread: Duration,
    /// Size of a log segment in bytes; segments are zero-filled in advance.
    pub segment_bytes: u64,
    /// A snapshot is due after this many log entries.
    pub snapshot_entries: u64,
    /// A snapshot is also due after this many bytes of log, or the size of the last snapshot if
    /// that is larger.
    pub snapshot_bytes: u64,
    /// Size in bytes of the file that reserves space for deletions.
    pub reserve_bytes: u64,
    /// Bytes that are reserved in addition, so that writes continue on a disk that others have
    /// filled.
    pub headroom_bytes: u64,
    /// The disk counts as full when its free space and the headroom are less than this.
    pub low_water_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            node: 1,
            bootstrap: true,
            heartbeat: Duration::from_millis(350),
            election: Duration::from_millis(800),
            election_spread: Duration::from_millis(400),
            segment_bytes: 8 << 20,
            snapshot_entries: 10_000,
            snapshot_bytes: 16 << 20,
            reserve_bytes: 64 << 20,
            headroom_bytes: 256 << 20,
            low_water_bytes: 16 << 20,
        }
    }
}
