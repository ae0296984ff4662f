//! `RaftStore`: the contract, and what must survive bad days.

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
