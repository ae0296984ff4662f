//! Runs real members of the replicated store in one process, on disks and networks with injectable
//! faults.
//!
//! It implements the `Disk` and `Peers` traits of `novacron_raft`, and knows nothing about nodes or
//! VMs. For tests only.

mod chance;
mod cluster;
mod disk;
mod line;
mod switchboard;

pub use chance::Chance;
pub use cluster::{Cluster, quick};
pub use disk::{Faults, SimDisk};
pub use line::Line;
pub use switchboard::Switchboard;
