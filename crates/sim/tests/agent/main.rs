//! Whole agents on simulated machines: what users and bad days do to VMs.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on is to end")]

mod access;
mod bridges;
mod chaos;
mod copies;
mod day;
mod exports;
mod failover;
mod fencing;
mod fetched;
mod figures;
mod files;
mod hold;
mod hotplug;
mod lab;
mod leaders;
mod life;
mod migrations;
mod scale;
mod schedules;
mod seats;
mod share;
mod shared;
mod stage;
mod survival;
mod witness;
mod workers;
