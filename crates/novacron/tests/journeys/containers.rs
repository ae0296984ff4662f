//! The containerd and Docker drivers against Debian's engines, which each test starts itself.

mod contract;
mod fixture;
mod lifecycle;
mod networks;
