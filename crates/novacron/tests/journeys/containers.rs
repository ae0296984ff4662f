//! The containerd and Docker drivers against Debian's engines, which each test starts itself.

mod cgroup_v2;
mod contract;
mod egress;
pub mod fixture;
mod lifecycle;
mod networks;
mod user_namespaces;
