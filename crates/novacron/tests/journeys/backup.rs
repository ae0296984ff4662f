//! Backups and restores of real guests, also with crashes, damage and a lost cluster.

mod crashes;
mod fixture;
mod recovery;
mod served;
mod shadow_copy;
