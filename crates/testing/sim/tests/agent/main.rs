//! Whole agents on simulated machines: what users and bad days do to VMs.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on is to end")]

mod access;
mod affinity;
mod bridges;
mod chaos;
mod day;
mod exports;
mod failover;
mod fencing;
mod files;
mod fixture;
mod hold;
mod hotplug;
mod image_replication;
mod lab;
mod leaders;
mod lifecycle;
mod metrics;
mod migrations;
mod partial_view;
mod recording_driver;
mod restarts;
mod scale;
mod schedules;
mod shared;
mod volume_copies;
mod workers;
