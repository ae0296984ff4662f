//! Replication between two clusters: tests, failovers, and faults of either site or of their link.

mod application;
mod crashes;
mod fixture;
