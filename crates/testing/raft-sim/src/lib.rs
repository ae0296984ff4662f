//! Runs real members of the replicated store in one process, on disks and networks with injectable
//! faults.
//!
//! It implements the `Disk` and `Peers` traits of `novacron_raft`, and knows nothing about nodes or
//! VMs. For tests only.

mod cluster;
mod disk;
mod network;
mod rng;
mod transport;

pub use cluster::{Cluster, fast_options};
pub use disk::{Faults, SimDisk};
pub use network::SimNetwork;
pub use rng::Rng;
pub use transport::SimTransport;
