//! Tests of `RaftStore`: the `Store` contract, and durability under faults.

mod backup;
mod contract;
mod damage;
mod elections;
mod failover;
mod full_disk;
mod kill;
mod ledger;
mod members;
mod power_loss;
mod recovery;
mod regressions;
mod restart;
mod snapshots;
mod transport;
