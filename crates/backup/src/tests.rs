//! Tests of the public API.

mod backups;
mod damage;
mod failures;
mod fixtures;
mod nbd;
mod prefetching;
mod pruning;
mod repositories;
