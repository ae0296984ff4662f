//! Tests of `RaftStore`: the `Store` contract, and durability under faults.

mod backup;
mod contract;
mod damage;
mod full_disk;
mod kill;
mod ledger;
mod lessons;
mod members;
mod power_loss;
mod restart;
mod snapshots;
mod succession;
mod survivor;
mod wire;
