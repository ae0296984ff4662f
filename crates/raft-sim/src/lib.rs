//! Real members of the replicated store in one process, on disks and lines that do wrong what a test tells them to.
//!
//! It stands behind the two seams of `novacron_raft`, and knows nothing of nodes and VMs. For tests only.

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
