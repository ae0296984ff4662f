//! Replication between two clusters: tests, failovers, and faults of either site or of their link.

mod application;
mod clusters;
mod crashes;
mod evidence;
mod exclusion;
pub mod fixture;
mod kept_points;
mod model;
mod pairing;
mod random_sequences;
mod readiness;
mod selection;
pub mod shared_pools;
mod storage;
