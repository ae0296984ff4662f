//! Backups and restores of real guests, also with crashes, damage and a lost cluster.

mod boot_tests;
mod crashes;
mod disaster_recovery;
mod fixture;
mod recovery;
mod served;
mod shadow_copy;
